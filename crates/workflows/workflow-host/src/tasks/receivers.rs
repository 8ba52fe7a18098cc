//! Hands the notices of Herd's outbox to EventBridge, to a webhook, and to a collector of OpenTelemetry.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_herd::{Audience, ENDS, EndedSpans, Subscriptions};
use quorate_node::config::StatusEventsConfig;
use quorate_spans::{Attribute, Context, Kind, Span};
use quorate_states_language::execution::{Covered, Status};
use serde_json::{Value, json};

use super::NodeTasks;
use super::aws::Principal;

/// Only AWS may send `aws.states`.
const DEFAULT_SOURCE: &str = "quorate.states";
/// How many entries one `PutEvents` may have, and how long their details may be together.
const ENTRIES_MAX: usize = 10;
const ENTRIES_BYTES_MAX: usize = 240 << 10;
/// How many requests the webhook gets at once from the head of one shard.
const POSTS_MAX: usize = 25;
/// How many spans one request carries.
const SPANS_MAX: usize = 2_048;

type Outcome = Result<(), String>;

/// The audiences and the statuses that the settings name.
pub(crate) fn subscriptions(config: Option<&StatusEventsConfig>, is_traced: bool) -> Result<Subscriptions, String> {
    let all = || ENDS.into_iter().chain([Status::Running]);
    let mut subscriptions = Subscriptions {
        audiences: Vec::from_iter(is_traced.then_some(Audience::Collector)),
        statuses: all().collect(),
    };
    let Some(config) = config else { return Ok(subscriptions) };
    if config.bus.is_none() && config.webhook.is_none() || config.connection.is_some() && config.webhook.is_none() {
        return Err("give `bus`, or `webhook` and perhaps its `connection`, or both".to_owned());
    }
    if config.source.as_ref().is_some_and(|source| source.is_empty() || source.starts_with("aws.")) {
        return Err(
            "`source` is a name like \"quorate.states\": only AWS may send one that begins with `aws.`".to_owned()
        );
    }
    if let Some(names) = &config.statuses {
        let statuses: Option<_> =
            names.iter().map(|name| all().find(|status| status.name().eq_ignore_ascii_case(name))).collect();
        subscriptions.statuses =
            statuses.ok_or("`statuses` has some of RUNNING, SUCCEEDED, FAILED, TIMED_OUT and ABORTED")?;
    }
    subscriptions.audiences.extend(config.bus.as_ref().map(|_| Audience::Bus));
    subscriptions.audiences.extend(config.webhook.as_ref().map(|_| Audience::Webhook));
    Ok(subscriptions)
}

impl NodeTasks {
    /// Does what [`quorate_herd::Tasks::deliver`] says.
    pub async fn deliver_notices(&self, audience: Audience, notices: &[Bytes]) -> Vec<Outcome> {
        if audience == Audience::Collector {
            return vec![self.export_spans(notices).await; notices.len()];
        }
        let source = self.status_events.source.as_deref().unwrap_or(DEFAULT_SOURCE);
        let read = |notice: &Bytes| {
            let mut event: Value = serde_json::from_slice(notice).unwrap_or_default();
            event["source"] = source.into();
            event
        };
        let events: Vec<_> = notices.iter().map(read).collect();
        if audience == Audience::Bus { self.put_events(&events).await } else { self.post_events(&events).await }
    }

    async fn post_events(&self, events: &[Value]) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for some in events.chunks(POSTS_MAX) {
            let posts = some.iter().map(|event| {
                self.web.post_event(&self.status_events, event["id"].as_str().unwrap_or_default(), event.to_string())
            });
            outcomes.extend(join_all(posts).await);
        }
        outcomes
    }

    /// Each event goes to the region of its state machine, with the node's own key.
    async fn put_events(&self, events: &[Value]) -> Vec<Outcome> {
        let mut requests = BTreeMap::<&str, Vec<(usize, Vec<(usize, Value)>)>>::new();
        for (at, event) in events.iter().enumerate() {
            let detail = event["detail"].to_string();
            let of_region = requests.entry(event["region"].as_str().unwrap_or_default()).or_default();
            if of_region
                .last()
                .is_none_or(|(bytes, entries)| entries.len() == ENTRIES_MAX || bytes + detail.len() > ENTRIES_BYTES_MAX)
            {
                of_region.push(Default::default());
            }
            let (bytes, entries) = of_region.last_mut().expect("one was just added if there was none");
            *bytes += detail.len();
            let entry = json!({
                "EventBusName": self.status_events.bus, "Source": event["source"], "DetailType": event["detail-type"],
                "Time": event["time"], "Resources": event["resources"], "Detail": detail,
            });
            entries.push((at, entry));
        }
        let sent = requests.into_values().flatten().map(|(_, entries)| self.put_entries(events, entries));
        let outcomes: BTreeMap<_, _> = join_all(sent).await.into_iter().flatten().collect();
        outcomes.into_values().collect()
    }

    /// Each entry comes with its place among the events.
    async fn put_entries(&self, events: &[Value], entries: Vec<(usize, Value)>) -> Vec<(usize, Outcome)> {
        let (places, entries): (Vec<usize>, Vec<Value>) = entries.into_iter().unzip();
        let machine_arn = events[places[0]]["detail"]["stateMachineArn"].as_str().map(str::to_owned);
        let principal = Principal { machine_arn, ..Principal::default() };
        let answer = self.aws.call_for(&principal, "eventbridge", "putEvents", &json!({"Entries": entries})).await;
        let outcome = |at: usize| match answer.as_ref().map(|answer| &answer.result["Entries"][at]) {
            Ok(entry) if entry["ErrorCode"].is_null() => Ok(()),
            Ok(entry) => Err(format!("EventBridge refuses an event with {:.200}", entry["ErrorCode"].to_string())),
            Err(error) => Err(error.to_string()),
        };
        places.iter().enumerate().map(|(at, place)| (*place, outcome(at))).collect()
    }

    async fn export_spans(&self, notices: &[Bytes]) -> Outcome {
        let tracer = self.tracer.as_ref().ok_or("this node exports no spans")?;
        let ended = notices.iter().filter_map(|notice| serde_json::from_slice::<EndedSpans>(notice).ok());
        let spans: Vec<_> = ended.flat_map(spans_of).collect();
        for some in spans.chunks(SPANS_MAX) {
            tracer.export(some).await?;
        }
        Ok(())
    }
}

fn spans_of(EndedSpans { trace_id, execution_arn, spans }: EndedSpans) -> impl Iterator<Item = Span> {
    let trace = u128::from_str_radix(&trace_id, 16).unwrap_or_default();
    spans.into_iter().map(move |span| {
        let (word, kind) = match span.covered {
            Covered::Execution => ("workflow", Kind::Internal),
            Covered::State => ("state", Kind::Internal),
            Covered::Attempt => ("task", Kind::Client),
        };
        let mut attributes = vec![("quorate.execution.arn", Attribute::Text(execution_arn.clone()))];
        attributes.extend((span.retries > 0).then_some(("quorate.retries", Attribute::Number(span.retries as i64))));
        attributes.extend(span.error.clone().map(|error| ("error.type", Attribute::Text(error))));
        Span {
            context: Context { trace, span: span.id, is_sampled: true },
            parent: span.parent,
            name: format!("{word} {}", span.name),
            kind,
            began: Duration::from_millis(span.began),
            ended: Duration::from_millis(span.ended),
            attributes,
            error: span.error,
        }
    })
}
