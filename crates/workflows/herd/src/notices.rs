//! The notices that a step writes into the outbox.
//!
//! Source: "Automating Step Functions event delivery with EventBridge", in AWS's developer guide, for the form of a status event.

use quorate_kv::Op;
use quorate_states_language::execution::{Description, Span, Status};
use quorate_states_language::expression::uuid;
use quorate_states_language::time::{self, Millis};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::audiences::{Audience, Subscriptions};
use crate::layout::{self, Id};
use crate::store::{encode, put};
use crate::{Record, Summary};

/// The `detail-type` of a status event.
const STATUS_CHANGE: &str = "Step Functions Execution Status Change";
/// An event that would be longer loses its input, and then its output. EventBridge takes 256 KiB.
const DETAIL_BYTES_MAX: usize = 248 << 10;

/// The spans that one step has ended. A stored format.
#[derive(Serialize, Deserialize)]
pub struct EndedSpans {
    /// The trace, in hexadecimal.
    pub trace_id: String,
    /// The execution.
    pub execution_arn: String,
    /// The spans.
    pub spans: Vec<Span>,
}

impl Record {
    /// The notices of the step that has led from `before` to this record.
    pub(crate) fn notice_writes(&mut self, before: Option<&Summary>, subscriptions: &Subscriptions) -> Vec<Op> {
        let (spans, mut writes) = (self.execution.take_spans(), Vec::new());
        let key = |audience: Audience, number| layout::notice(audience as u8, self.stepped, self.id, number);
        if let (Some(trace_id), Some(first)) = (self.execution.trace_id(), spans.first()) {
            let (key, execution_arn) = (key(Audience::Collector, first.id), self.execution.started_with().arn.clone());
            writes.push(put(key, encode(&EndedSpans { trace_id: trace_id.to_owned(), execution_arn, spans })));
        }
        let listeners = || subscriptions.audiences.iter().filter(|audience| **audience != Audience::Collector);
        if listeners().next().is_none() || self.is_express || self.execution.started_with().mocks.is_some() {
            return writes;
        }
        for status in self.statuses_since(before).filter(|status| subscriptions.statuses.contains(status)) {
            let number = 2 * self.execution.event_count() + u64::from(status != Status::Running);
            let event = encode(&self.status_event(status, number));
            writes.extend(listeners().map(|audience| put(key(*audience, number), event.clone())));
        }
        writes
    }

    /// One step may start or redrive an execution, and end it.
    fn statuses_since(&self, before: Option<&Summary>) -> impl Iterator<Item = Status> {
        let was_running = before.is_some_and(|before| before.status == Status::Running);
        let is_redriven = |before: &Summary| before.redrive_count < self.execution.describe_briefly().redrive_count;
        let has_begun = !was_running && before.is_none_or(is_redriven);
        let has_ended = self.has_ended() && (was_running || has_begun);
        [has_begun.then_some(Status::Running), has_ended.then(|| self.execution.status())].into_iter().flatten()
    }

    /// The event without its source. Its id is the same in each delivery.
    fn status_event(&self, status: Status, number: u64) -> Value {
        let described = self.execution.describe();
        let (start, at) = (&described.start, self.stepped);
        let id = Id::of(format!("{} event {number}", start.token_prefix)).bytes();
        let [high, low] = [&id[..8], &id[8..]].map(|half| half.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)));
        let field = |at| start.arn.split(':').nth(at).unwrap_or_default();
        json!({
            "version": "0", "id": uuid(high, low), "detail-type": STATUS_CHANGE, "account": field(4), "time": in_seconds(at),
            "region": field(3), "resources": [start.arn], "detail": detail(&described, status),
        })
    }
}

fn detail(described: &Description, status: Status) -> Value {
    let (start, end) = (&described.start, (status != Status::Running).then_some(described));
    let not_redrivable = end.map_or(Some("Execution is RUNNING and cannot be redriven"), |end| end.not_redrivable);
    let output = end.and_then(|end| end.output.as_ref());
    let mut detail = json!({
        "executionArn": start.arn, "stateMachineArn": start.machine_arn, "name": start.name, "status": status.name(),
        "startDate": described.started, "stopDate": end.and_then(|end| end.stopped),
        "input": start.input, "inputDetails": {"included": true},
        "output": output, "outputDetails": output.map(|_| json!({"included": true})),
        "stateMachineVersionArn": start.version_arn, "stateMachineAliasArn": start.alias_arn,
        "redriveCount": described.redrive_count, "redriveDate": described.redriven,
        "redriveStatus": if not_redrivable.is_some() { "NOT_REDRIVABLE" } else { "REDRIVABLE" },
        "redriveStatusReason": not_redrivable,
        "error": end.and_then(|end| end.error.as_ref()), "cause": end.and_then(|end| end.cause.as_ref()),
    });
    if !start.labels.is_empty() {
        detail["labels"] = json!(start.labels);
    }
    for (member, details) in [("input", Some("inputDetails")), ("output", Some("outputDetails")), ("cause", None)] {
        if !detail[member].is_null() && encode(&detail).len() > DETAIL_BYTES_MAX {
            detail[member] = Value::Null;
            details.into_iter().for_each(|details| detail[details] = json!({"included": false}));
        }
    }
    detail
}

fn in_seconds(at: Millis) -> String {
    time::text(at - at % 1000).replace(".000", "")
}
