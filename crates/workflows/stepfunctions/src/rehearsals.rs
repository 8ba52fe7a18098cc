//! Runs a definition that is not stored, with a mock for each task and without waits. It calls nothing and stores nothing.

use std::sync::Arc;

use quorate_states_language::Definition;
use quorate_states_language::execution::Start;
use quorate_states_language::graph::Replay;
use quorate_states_language::json::{self, without_nulls};
use quorate_states_language::mock_file::{NoTestCase, TestCase};
use quorate_states_language::test_run::{Obstacle, TestRun, test_run_within};
use serde_json::{Map, Value, json};

use crate::exception::Exception;
use crate::graphs::picture;
use crate::shape::Request;
use crate::start::check_input;
use crate::wire::{answer, excerpt, uuid};
use crate::{Answer, Api, Caller, arn};

/// How long the history of a run may be.
const HISTORY_BYTES_MAX: usize = 16 << 20;
/// The name of the state machine, of the execution and of the test case.
const NAME: &str = "test";

impl Api {
    pub(crate) async fn test_definition(&self, request: &Request, caller: &dyn Caller) -> Answer {
        let input = request.optional("input").unwrap_or("{}");
        check_input(input)?;
        let turn = self.replays.clone().acquire_owned().await.expect("nobody closes the semaphore");
        let definition = self.valid_definition(request.text("definition"), false).await?;
        let start = Start {
            arn: format!("{}{NAME}:{NAME}", arn::prefix(caller, arn::EXECUTION)?),
            name: NAME.to_owned(),
            machine_arn: arn::prefix(caller, arn::MACHINE)? + NAME,
            machine_name: NAME.to_owned(),
            input: input.to_owned(),
            token_prefix: uuid(self.random_id()),
            ..Start::default()
        };
        let (mocks, now) = (request.owned("mocks"), self.herd.time.now());
        let rehearse = self.herd.evaluator.with_host(move |host| {
            let _turn = turn; // the thread goes on if the request is dropped
            let mocks = Some(Arc::new(test_case(mocks.as_deref().unwrap_or("{}"), &definition)?));
            report(&definition, test_run_within(HISTORY_BYTES_MAX, &definition, Start { mocks, ..start }, now, host))
        });
        rehearse.await?
    }
}

/// Reads an object with the response of each task: `Return` or `Throw` for all of its invocations, or what a mock file has for them.
fn test_case(mocks: &str, definition: &Definition) -> Result<TestCase, Exception> {
    let Ok(Value::Object(mocks)) = json::parse(mocks) else {
        return Err(Exception::validation(r#"The mocks are an object like {"Charge": {"Return": {"paid": true}}}"#));
    };
    let case: Map<_, _> = mocks.keys().map(|state| (state.clone(), json!(state))).collect();
    let for_all = |(state, response): (String, Value)| match response.get("Return").or(response.get("Throw")) {
        Some(_) => (state, json!({format!("0-{}", u32::MAX): response})),
        None => (state, response),
    };
    let responses: Map<_, _> = mocks.into_iter().map(for_all).collect();
    let file = json!({"StateMachines": {NAME: {"TestCases": {NAME: case}}}, "MockedResponses": responses});
    TestCase::read(&file, NAME, NAME, definition)
        .map_err(|(NoTestCase::Missing(why) | NoTestCase::Flawed(why))| Exception::validation(excerpt(&why)))
}

fn report(definition: &Definition, TestRun { description, history, obstacle, .. }: TestRun) -> Answer {
    let mut replay = Replay::new(definition, None);
    for event in &history {
        replay.on_event(serde_json::from_str(event).map_err(|error| Exception::unreadable("an event", error))?);
    }
    let progress = replay.finish(Some(&description.active_states));
    let obstacle = obstacle.map(|obstacle| match obstacle {
        Obstacle::Unmocked(name) => format!("'{name}' has no mock"),
        Obstacle::Endless => "The run is too long, and may never end".to_owned(),
        Obstacle::Parked(reason) => format!("The compensation is parked: {reason}"),
    });
    answer(json!({
        "status": description.status.name(),
        "output": description.output,
        "error": description.error,
        "cause": description.cause,
        "obstacle": obstacle,
        "graph": without_nulls(picture(definition, Some(&progress), false)),
    }))
}
