//! `TestState`: runs one state alone, once, and shows its data after each stage.
//!
//! The state's data flows through the code that executions use. Only its work is replaced: by a mock, or for a task by
//! one call. A `Wait` state does not wait, and a retrier is only named.

mod mock;
mod schema;

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::cell::Cell;

use serde_json::{Map, Value, json};

use self::mock::Mock;
use crate::definition::{self, Definition, Kind};
use crate::execution::fault::{Fault, pause};
use crate::execution::flow::{Exit, Frame};
use crate::execution::task::{Request, has_token, waits_for_token};
use crate::execution::{Call, CallFailure, Limits, fork, items};
use crate::expression::uuid;
use crate::time::{self, Millis};
use crate::{Host, json};

/// The name of an exception, and its message.
type Refusal = (&'static str, String);
type Caller<'a> = &'a mut dyn FnMut(Call) -> Result<Value, CallFailure>;

/// Checks the mocked result of `aws-sdk:SERVICE:ACTION`, given the service, the action, the result and the `fieldValidationMode`, which is
/// `STRICT` or `PRESENT`. The error is the flaw. `None` if the action is not known.
pub type ResultCheck = fn(&str, &str, &Value, &str) -> Option<Result<(), String>>;

/// What the context calls the state, as in AWS.
const STATE_NAME: &str = "StateName";
/// How many flaws of a definition a refusal lists.
const DIAGNOSTICS_MAX: usize = 20;

/// Answers a `TestState` request, given as the API's JSON. `call` carries out a task that has no mock.
///
/// # Errors
/// The name of the exception and its message, if the request is not valid.
pub fn test_state(
    request: &Value,
    now: Millis,
    host: &mut dyn Host,
    check: ResultCheck,
    call: &mut dyn FnMut(Call) -> Result<Value, CallFailure>,
) -> Result<Value, (&'static str, String)> {
    let source = request["definition"].as_str().unwrap_or_default();
    let name = request["stateName"].as_str();
    let definition = match name {
        Some(_) => Definition::parse(source, false, host),
        None => Definition::parse_state(source, STATE_NAME, host),
    };
    let definition = definition.map_err(|diagnostics| {
        let list: Vec<_> = diagnostics.iter().take(DIAGNOSTICS_MAX).map(ToString::to_string).collect();
        ("InvalidDefinition", format!("Invalid State Machine Definition: '{}'", list.join(", ")))
    })?;
    let name = name.unwrap_or(STATE_NAME);
    let state = definition.states.get(name).ok_or_else(|| invalid("State not found in definition"))?;
    let mock = Mock::read(request, &definition, state, check)?;
    let input_text = request["input"].as_str().unwrap_or("{}");
    let input = json::parse(input_text)
        .map_err(|reason| ("InvalidExecutionInput", format!("Invalid State Machine Execution Input: '{reason}'")))?;
    let variables = match request["variables"].as_str().map(json::parse) {
        None => Map::new(),
        Some(Ok(Value::Object(variables))) => variables,
        Some(_) => return Err(invalid("Variables must be a JSON object.")),
    };
    let retries = request["stateConfiguration"]["retrierRetryCount"].as_u64().unwrap_or(0);
    let id = uuid(host.random(), host.random());
    let context = mock::context(request, state)?.unwrap_or_else(|| {
        let mut context = default_context(request, &input, now, &id, &uuid(host.random(), host.random()));
        if matches!(state.kind, Kind::Task(_) | Kind::Parallel(_) | Kind::Map(_)) {
            context["State"]["RetryCount"] = retries.into();
        }
        if matches!(&state.kind, Kind::Task(task) if waits_for_token(&task.resource) || has_token(&task.resource) && source.contains("Task.Token")) {
            context["Task"]["Token"] = id.as_str().into();
        }
        // A definition that does not ask for it sees the context exactly as AWS has it.
        if matches!(state.kind, Kind::Task(_)) && source.contains("OperationId") {
            context["Task"]["OperationId"] = id.as_str().into();
        }
        if is_within_map(&definition, name) {
            context["Map"] = json!({"Item": {"Index": 0, "Value": input}});
        }
        context
    });

    let item = Cell::new(None);
    let context = |_| {
        let mut context = context.clone();
        let current: Option<Value> = item.take();
        if let Some(current) = &current {
            context["Map"] = json!({"Item": current});
        }
        item.set(current);
        context
    };
    let variable = |name: &str| variables.get(name).cloned();
    let inspection = Some(Map::from_iter([("input".into(), input.clone())]));
    let paid = &core::cell::Cell::new(0);
    let frame = Frame { name, state, input: &input, context: &context, variable: &variable, paid, host, inspection };
    let mut test = Test { frame, item: &item, details: Map::new(), refusal: None };
    let exit = test.run(mock.as_ref(), now, &id, call);
    let (mut answer, exit) = test.conclude(exit.map_err(|fault| fault.within(name, 2)), retries);
    if let Some(reason) = test.refusal {
        return Err(invalid(reason));
    }

    let sources = [request["mock"]["result"].as_str().unwrap_or_default(), input_text];
    let mut assigned = variables.clone();
    if let Some(exit) = exit {
        answer["output"] = as_written(exit.output.as_ref().unwrap_or(&input), sources).into();
        assigned.extend(exit.assigned);
        if let Some(next) = exit.next {
            answer["nextState"] = next.into();
        }
    }
    if matches!(request["inspectionLevel"].as_str(), Some("DEBUG" | "TRACE")) {
        let mut stages = test.frame.inspection.take().unwrap_or_default();
        stages.extend((!assigned.is_empty()).then(|| ("variables".into(), assigned.into())));
        let stages = stages.into_iter().map(|(stage, data)| (stage, as_written(&data, sources).into()));
        answer["inspectionData"] = stages.chain(test.details).collect::<Map<_, _>>().into();
    }
    Ok(answer)
}

struct Test<'a, 'h> {
    frame: Frame<'a, 'h>,
    /// What the context has as `Map.Item`.
    item: &'a Cell<Option<Value>>,
    /// The members of `inspectionData` that are not data.
    details: Map<String, Value>,
    /// A flaw of the request that shows only while the state runs.
    refusal: Option<&'static str>,
}

impl Test<'_, '_> {
    fn run(&mut self, mock: Option<&Mock>, now: Millis, id: &str, call: Caller) -> Result<Exit, Fault> {
        let result = match (&self.frame.state.kind, mock) {
            (Kind::Task(task), _) => {
                let Request { arguments: parameters, role_arn, .. } = Request::evaluate(&mut self.frame, task)?;
                let result = match mock {
                    Some(mock) => mock.outcome.clone()?,
                    None => {
                        let resource = task.resource.clone();
                        call(Call::Invoke { resource, parameters, operation_id: id.into(), attempt: 0, role_arn })?
                    }
                };
                self.frame.inspect("result", &result);
                result
            }
            (Kind::Parallel(_), Some(mock)) => {
                self.frame.arguments(&*self.frame.data()?)?;
                mock.outcome.clone()?
            }
            (Kind::Map(map), Some(mock)) => self.iterate(map, mock)?,
            _ => {
                self.frame.wait_end(now)?;
                return self.frame.pass();
            }
        };
        self.frame.finish(result)
    }

    /// Evaluates all that a `Map` state does around its iterations.
    fn iterate(&mut self, map: &definition::Map, mock: &Mock) -> Result<Value, Fault> {
        let frame = &mut self.frame;
        let data = frame.data()?;
        if !frame.is_jsonata() {
            frame.inspect("afterInputPath", &data);
        }
        let mut limits = Limits::default();
        limits.evaluate_concurrency(frame, map, &data)?;
        limits.evaluate_tolerance(frame, map, &data)?;
        self.details.insert("maxConcurrency".into(), limits.concurrency_max.into());
        self.details.extend(limits.tolerated_count.map(|count| ("toleratedFailureCount".into(), count.into())));
        self.details.extend(limits.tolerated_percentage.map(|part| ("toleratedFailurePercentage".into(), part.into())));
        let mut items = match (&map.item_reader, &mock.reader_data) {
            (None, _) => fork::items(frame, map, &data)?,
            (Some(_), Some(file)) => items::read(frame, map, file.as_str().into())?,
            (Some(_), None) => Vec::new(),
        };
        let total = items.len() as u64;
        if mock.failed_items > total {
            let reason = "Map iteration failure count must be less than or equal to the number of Map iterations";
            self.refusal = Some(reason);
        }
        if !frame.is_jsonata() {
            frame.inspect("afterItemsPath", &items.as_slice().into());
        }
        if let Some(selector) = &map.item_selector {
            // The input counts too, since the context of each item has a copy of it.
            let (mut bytes, input_bytes) = (0, json::text(frame.input).len());
            for (index, item) in items.iter_mut().enumerate() {
                self.item.set(Some(json!({"Index": index, "Value": item.take(), "Source": items::STATE_DATA})));
                let selected = frame.evaluate(selector, &data);
                self.item.set(None);
                *item = frame.bounded(selected?)?;
                bytes += json::text(item).len() + input_bytes / 256;
                if bytes > items::READ_BYTES_MAX {
                    return Err(Fault::too_large(frame.name));
                }
            }
            frame.inspect("afterItemSelector", &items.as_slice().into());
        }
        if let Some(mut batcher) = items::batcher(frame, map, &data)? {
            let batches = batcher.batch_all(&items).ok_or_else(|| Fault::too_large(frame.name))?;
            frame.inspect("afterItemBatcher", &batches);
        }
        let result = mock.outcome.clone()?;
        if limits.tolerates(mock.failed_items, total) { Ok(result) } else { Err(Fault::too_many_failures()) }
    }

    /// Finds out what would handle a failure. Returns the answer so far, and how the state is left.
    fn conclude(&mut self, exit: Result<Exit, Fault>, retries: u64) -> (Value, Option<Exit>) {
        let mut fault = match exit {
            Ok(exit) => return (json!({"status": "SUCCEEDED"}), Some(exit)),
            Err(fault) => fault,
        };
        let state = self.frame.state;
        let (mut status, mut exit, mut details) = ("FAILED", None, Map::new());
        if let Some((index, retrier)) = fault.retrier(&state.retriers) {
            details.insert("retryIndex".into(), index.into());
            if retries < retrier.attempts_max {
                details.insert("retryBackoffIntervalSeconds".into(), (pause(retrier, retries) / 1000).into());
                status = "RETRIABLE";
            }
        }
        let catcher = state.catchers.iter().position(|catcher| fault.is_caught_by(&catcher.errors));
        if let Some(index) = catcher.filter(|_| status == "FAILED") {
            details.insert("catchIndex".into(), index.into());
            match self.frame.catch(&state.catchers[index], &fault) {
                Ok(caught) => (status, exit) = ("CAUGHT_ERROR", Some(caught)),
                Err(next) => fault = next.within(self.frame.name, 2),
            }
        }
        self.details.extend((!details.is_empty()).then(|| ("errorDetails".into(), details.into())));
        (json::without_nulls(json!({"status": status, "error": fault.error, "cause": fault.cause})), exit)
    }
}

/// Whether the iterations of some `Map` state can reach this state.
fn is_within_map(definition: &Definition, name: &str) -> bool {
    let firsts = definition.states.values().filter_map(|state| match &state.kind {
        Kind::Map(map) => Some(&map.start_at),
        _ => None,
    });
    let (mut open, mut reached) = (Vec::from_iter(firsts), BTreeSet::new());
    while let Some(next) = open.pop() {
        let Some(state) = definition.states.get(next).filter(|_| reached.insert(next.as_str())) else { continue };
        open.extend(state.next.iter().chain(state.catchers.iter().map(|catcher| &catcher.next)));
        match &state.kind {
            Kind::Choice { rules, default } => open.extend(rules.iter().map(|rule| &rule.next).chain(default)),
            Kind::Parallel(branches) => open.extend(branches),
            _ => {} // the first state of each `Map` is open already
        }
    }
    reached.contains(name)
}

/// The context of an express execution of a machine that exists only for the test.
fn default_context(request: &Value, input: &Value, now: Millis, name: &str, machine: &str) -> Value {
    let account = request["account"].as_str().unwrap_or("000000000000");
    let prefix = format!("arn:aws:states:{}:{account}", request["region"].as_str().unwrap_or("us-east-1"));
    json!({
        "Execution": {
            "Id": format!("{prefix}:express:{machine}:{name}"),
            "Input": input,
            "Name": name,
            "RoleArn": request["roleArn"],
            "StartTime": time::text(now),
        },
        "StateMachine": {"Id": format!("{prefix}:stateMachine:{machine}"), "Name": machine},
        "State": {"Name": STATE_NAME, "EnteredTime": time::text(now)},
    })
}

/// A value as text. An array or object that came unchanged from the request keeps its spaces, as in AWS.
fn as_written(value: &Value, sources: [&str; 2]) -> String {
    let compact = json::text(value);
    for source in sources {
        // Each open bracket with its position, and the number of characters before it that are not spaces.
        let (mut open, mut solid, mut in_string, mut is_escaped) = (Vec::new(), 0, false, false);
        for (at, byte) in source.bytes().enumerate() {
            solid += usize::from(in_string || !byte.is_ascii_whitespace());
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = true,
                b'"' => in_string = !in_string,
                b'[' | b'{' if !in_string => open.push((at, solid - 1)),
                b']' | b'}' if !in_string => {
                    let written = open.pop().filter(|(_, before)| solid - before == compact.len());
                    let written = written.map(|(start, _)| &source[start..=at]);
                    if let Some(written) = written.filter(|written| json::parse(written).as_ref() == Ok(value)) {
                        return written.into();
                    }
                }
                _ => {}
            }
        }
    }
    compact
}

fn invalid(message: impl Into<String>) -> Refusal {
    ("ValidationException", message.into())
}
