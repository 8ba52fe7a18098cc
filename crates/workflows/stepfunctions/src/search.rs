//! Lists and counts executions: `ListExecutions`, and our own `FindExecutions` and `CountExecutions`, which also take all state machines
//! at once, a name or a part of one, times, an error and labels.

use quorate_herd::{Concern, Filter};
use quorate_states_language::execution::Status;
use serde_json::{Value, json};

use crate::arn::Arn;
use crate::catalog::{StateMachine, key};
use crate::exception::Exception;
use crate::executions::item;
use crate::operation::Operation;
use crate::page::Page;
use crate::shape::Request;
use crate::start::labels_in;
use crate::wire::answer;
use crate::{Answer, Api};

/// Among how many state machines one request searches.
const MACHINES_MAX: usize = 2_000;

const STATUSES: [Status; 5] = [Status::Running, Status::Succeeded, Status::Failed, Status::TimedOut, Status::Aborted];

impl Api {
    pub(crate) async fn list_executions(&self, operation: Operation, request: &Request) -> Answer {
        let (map_run_arn, status_name) = (request.optional("mapRunArn"), request.optional("statusFilter"));
        if let Some(concern) = concern(request) {
            return self.list_concerned(request, concern).await;
        }
        let group = self.group(request).await?;
        if status_name == Some("PENDING_REDRIVE") && map_run_arn.is_none() {
            return Err(Exception::validation("The status PENDING_REDRIVE can only be listed with a MapRun ARN"));
        }
        let filter = filter(request)?;
        let list = json!([group, filter.target, status_name, request.optional("redriveFilter")]);
        let page = Page::new(request, &list.to_string())?;
        if filter.status.is_none() && status_name.is_some() {
            return answer(json!({"executions": []})); // a child keeps its status until it is redriven
        }
        let groups = match group {
            Some(group) => vec![group],
            None => self.groups_of_all_machines().await?,
        };
        let groups: Vec<_> = groups.iter().map(String::as_str).collect();
        let (summaries, cursor) =
            self.herd.search.executions(&groups, &filter, page.position.as_deref(), page.size).await?;
        let reasons = self.herd.monitor.reasons(Concern::Parked, &summaries).await;
        let described = summaries.iter().zip(reasons.iter().map(|reason| Some((Concern::Parked, reason.as_deref()?))));
        let mut items: Vec<_> = described.map(|(summary, concern)| item(summary, map_run_arn, concern)).collect();
        if operation == Operation::FindExecutions {
            let errors =
                items.iter_mut().zip(&summaries).filter_map(|(item, summary)| Some((item, summary.error.as_ref()?)));
            errors.for_each(|(item, error)| item["error"] = json!(error));
        }
        answer(json!({"executions": items, "nextToken": cursor.map(|cursor| page.token(&cursor))}))
    }

    pub(crate) async fn count_executions(&self, request: &Request) -> Answer {
        let group = self.group(request).await?;
        let page = Page::new(request, &json!(["count", group]).to_string())?;
        let (mut tally, cursor) =
            self.herd.counter.count(group.as_deref(), &filter(request)?, page.position.as_deref()).await?;
        // The children of map runs are listed under their run, so they are counted only there.
        tally.retain(|arn, _| group.is_some() || Arn::unqualified(arn).is_ok());
        let items: Value =
            tally.iter().map(|(arn, counts)| json!({"stateMachineArn": arn, "counts": counts})).collect();
        answer(json!({"stateMachines": items, "nextToken": cursor.map(|cursor| page.token(&cursor))}))
    }

    /// The group of the map run or the state machine that a request names.
    async fn group(&self, request: &Request) -> Result<Option<String>, Exception> {
        if let Some(arn) = request.optional("mapRunArn") {
            self.map_run(arn).await?;
            return Ok(Some(arn.to_owned()));
        }
        let Some(arn) = request.optional("stateMachineArn") else { return Ok(None) };
        let machine_arn = Arn::qualified(arn)?.machine();
        let machine = self.machine(&machine_arn).await?.value;
        if machine.is_express { Err(Exception::wrong_machine_type()) } else { Ok(Some(machine.id)) }
    }

    async fn groups_of_all_machines(&self) -> Result<Vec<String>, Exception> {
        let machines = self.read_many::<StateMachine>(&key::machine(""), None, MACHINES_MAX + 1).await?;
        if machines.len() > MACHINES_MAX {
            let message = format!("There are more than {MACHINES_MAX} state machines to search. Name one of them.");
            return Err(Exception::validation(message));
        }
        Ok(machines.into_iter().filter(|it| !it.value.is_express).map(|it| it.value.id).collect())
    }
}

/// The list of its own that a request wants.
pub fn concern(request: &Request) -> Option<Concern> {
    match request.optional("statusFilter")? {
        "PARKED" => Some(Concern::Parked),
        "STUCK" => Some(Concern::Stuck),
        _ => None,
    }
}

/// The executions that a request wants.
pub fn filter(request: &Request) -> Result<Filter, Exception> {
    let target = request.optional("stateMachineArn").and_then(|arn| Arn::qualified(arn).ok());
    Ok(Filter {
        status: STATUSES.into_iter().find(|status| Some(status.name()) == request.optional("statusFilter")),
        name: request.owned("name"),
        name_prefix: request.owned("namePrefix"),
        name_exact: request.owned("nameExact"),
        since: request.number("sinceMillis"),
        until: request.number("untilMillis"),
        target: target.filter(|arn| arn.qualifier.is_some()).map(|arn| arn.text.to_owned()),
        is_redriven: request.optional("redriveFilter").map(|filter| filter == "REDRIVEN"),
        error: request.owned("error"),
        labels: labels_in(request)?,
    })
}
