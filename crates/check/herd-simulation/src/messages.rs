//! The claims about what comes from outside and goes there.
//!
//! | claim | is checked when |
//! |-------|-----------------|
//! | the machine *listening* takes each of its signals once | it ends; one that is lost leaves it unfinished |
//! | each message of a queue, and each change in a log, starts exactly one execution | one starts; the history ends |
//! | each change of a status is delivered, and no other | an event is delivered; the history ends |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use quorate_herd::Record;
use quorate_herd::time::sleep;
use quorate_states_language::execution::Status;
use quorate_stepfunctions::{Batch, Exception, Feed, Message, Sources, Subscriber, TriggerSource};
use serde_json::{Value, json};

use crate::faults::Way;
use crate::machines::{machine_arn, sequence};
use crate::node::{HOME, Life};
use crate::people::{create_machine, must};
use crate::world::{State, World};
use crate::{Guarantee, Mutant};

const LISTENING: &str = "listening";
const TRIGGERED: &str = "triggered";
const SIGNALS: usize = 4;
/// How many messages each source gets.
const MESSAGES: usize = 4;
/// How long a queue hides a message that it has handed out, and how long a read waits.
const VISIBILITY: Duration = Duration::from_secs(2);
const READ_PAUSE: Duration = Duration::from_millis(400);

/// An execution, how often it was redriven, and a status.
type Change = (String, u64, String);

#[derive(Default)]
pub struct Messages {
    /// The messages that are not deleted, each with the time until which it is hidden.
    queue: BTreeMap<String, Duration>,
    log: Vec<String>,
    /// Each message, with the execution that it has started.
    sent: BTreeMap<String, Option<String>>,
    statuses: BTreeMap<String, (Status, u64)>,
    /// Each change of a status, and whether it was delivered.
    changes: BTreeMap<Change, bool>,
}

impl Messages {
    /// Something that has yet to happen.
    pub fn unfinished(&self) -> Option<(Guarantee, String)> {
        let unstarted = self.sent.iter().find(|(_, execution)| execution.is_none());
        let untold = self.changes.iter().find(|(_, is_delivered)| !**is_delivered);
        None.or(unstarted.map(|(message, _)| (Guarantee::Triggers, format!("{message} has started nothing"))))
            .or(self.queue.keys().next().map(|message| (Guarantee::Triggers, format!("{message} is never deleted"))))
            .or(untold.map(|(change, _)| (Guarantee::Events, format!("{change:?} is never delivered"))))
    }
}

pub async fn signal(world: &World) {
    let wait = |number| {
        let resource = "arn:aws:states:::quorate:waitForSignal";
        (
            format!("w{number}"),
            json!({"Type": "Task", "Resource": resource, "Parameters": {"Name": "item"}, "ResultPath": format!("$.got{number}")}),
        )
    };
    create_machine(world, LISTENING, &sequence((0..SIGNALS).map(wait).collect())).await;
    let signal = |number: usize| json!({"name": "item", "payload": number.to_string(), "id": number.to_string()});
    must(
        world,
        "StartExecution",
        json!({"stateMachineArn": machine_arn(LISTENING), "name": "only", "signals": [signal(0)]}),
    )
    .await;
    let send = async |number| {
        sleep(world.millis(0..6_000)).await;
        let mut request = signal(number);
        request["executionArn"] = format!("{HOME}:execution:{LISTENING}:only").into();
        while world.ask("SignalExecution", &request).await.is_none() {}
    };
    join_all((1..SIGNALS).map(send)).await;
}

pub async fn trigger(world: &World) {
    create_machine(world, TRIGGERED, &sequence(vec![("pass".to_owned(), json!({"Type": "Pass"}))])).await;
    for (name, source) in [("queue", "queueUrl"), ("log", "prefix")] {
        must(world, "PutTrigger", json!({"stateMachineArn": machine_arn(TRIGGERED), "name": name, source: name})).await;
    }
    for number in 0..MESSAGES {
        sleep(world.millis(0..3_000)).await;
        let messages = &mut world.state().messages;
        let [queued, logged] = ["message", "change"].map(|kind| format!("{kind}-{number}"));
        messages.queue.insert(queued.clone(), Duration::ZERO);
        messages.log.push(logged.clone());
        messages.sent.extend([(queued, None), (logged, None)]);
    }
}

impl State {
    pub fn judge_messages(&mut self, record: &Record, stored: &Value) {
        let described = record.execution.describe();
        let (start, status) = (&described.start, described.status);
        if start.machine_name == LISTENING && status != Status::Running {
            let output: BTreeMap<String, usize> =
                serde_json::from_str(&described.output.unwrap_or_default()).unwrap_or_default();
            match output.values().collect::<BTreeSet<_>>().len() {
                SIGNALS => self.log.reach("signalled"),
                _ => self.log.refute(Guarantee::Signals, format!("{LISTENING} has taken {output:?}")),
            }
        }
        if start.machine_name == TRIGGERED {
            let message: String = serde_json::from_str(&start.input).expect("its input names its message");
            self.log.reach("triggered");
            if self
                .messages
                .sent
                .insert(message.clone(), Some(start.arn.clone()))
                .flatten()
                .is_some_and(|other| other != start.arn)
            {
                self.log.refute(Guarantee::Triggers, format!("{message} has started two executions"));
            }
        }
        if !self.is_connected || stored["is_express"] == true {
            return;
        }
        let (now, redrives) = (status, described.redrive_count);
        let before = self.messages.statuses.insert(start.arn.clone(), (now, redrives));
        // One step may start or redrive an execution, and end it.
        let has_begun = before.is_none_or(|(status, count)| status != Status::Running && count < redrives);
        let has_ended =
            now != Status::Running && (has_begun || before.is_some_and(|(status, _)| status == Status::Running));
        for status in [has_begun.then_some(Status::Running), has_ended.then_some(now)].into_iter().flatten() {
            self.messages.changes.insert((start.arn.clone(), redrives, status.name().to_owned()), false);
        }
    }
}

impl Life {
    /// Sends each event over a way that may lose it, repeat it, or lose the answer.
    pub async fn post(&self, events: Vec<Bytes>) -> Vec<Result<(), String>> {
        let post = async |event: Bytes| {
            let detail = serde_json::from_slice::<Value>(&event).expect("an event is JSON")["detail"].take();
            let text = |name: &str| detail[name].as_str().unwrap_or_default().to_owned();
            let change = (text("executionArn"), detail["redriveCount"].as_u64().unwrap_or_default(), text("status"));
            let arrive = move |state: &mut State| match state.messages.changes.get_mut(&change) {
                Some(true) => state.log.reach("an event repeated"),
                Some(is_delivered) => *is_delivered = true,
                None => state.log.refute(Guarantee::Events, format!("{change:?} is delivered, and has never happened")),
            };
            match self.request("an event", arrive).await {
                Err(_) if matches!(self.world.settings.mutant, Some(Mutant::PostsOnce)) => Ok(()),
                outcome => outcome.map_err(|exception| exception.message),
            }
        };
        join_all(events.into_iter().map(post)).await
    }

    async fn request<T: Send + 'static>(
        &self,
        what: &str,
        arrive: impl Fn(&mut State) -> T + Send + 'static,
    ) -> Result<T, Exception> {
        self.go_on().await;
        let mishap = self.world.state().mishap(Way::Call, what);
        let answer = self.world.carry(mishap, arrive).await;
        self.go_on().await;
        answer.ok_or_else(|| Exception::new(503, "ServiceUnavailable", "there is no answer"))
    }
}

/// Reads the log after a position, or else the queue.
struct Reader {
    life: Life,
    position: Option<usize>,
}

impl Sources for Life {
    fn check<'a>(&'a self, subscriber: &'a Subscriber) -> BoxFuture<'a, Result<Option<String>, Exception>> {
        let present = self.world.state().messages.log.len();
        Box::pin(async move { Ok(matches!(subscriber.source, TriggerSource::Prefix(_)).then(|| present.to_string())) })
    }

    fn open(&self, _: Subscriber, position: Option<String>) -> BoxFuture<'_, Result<Box<dyn Feed>, Exception>> {
        let position = position.map(|position| position.parse().expect("it is one of `check` or of `next`"));
        Box::pin(async move { Ok(Box::new(Reader { life: self.clone(), position }) as Box<dyn Feed>) })
    }
}

impl Feed for Reader {
    fn next(&mut self) -> BoxFuture<'_, Result<Batch, Exception>> {
        Box::pin(async {
            sleep(READ_PAUSE).await;
            let (position, mutant) = (self.position, self.life.world.settings.mutant);
            let read = move |state: &mut State| {
                let (now, Messages { queue, log, .. }) = (state.log.elapsed(), &mut state.messages);
                let Some(position) = position else {
                    let visible: Vec<_> =
                        queue.iter().filter(|(_, hidden)| **hidden <= now).map(|(id, _)| id.clone()).collect();
                    queue.extend(visible.iter().map(|id| (id.clone(), now + VISIBILITY)));
                    queue.retain(|_, _| !matches!(mutant, Some(Mutant::DeletesOnReceipt)));
                    return visible;
                };
                log[position..].to_vec()
            };
            let found = self.life.request("a read of a trigger", read).await?;
            self.position = position.map(|position| position + found.len());
            let message = |id: String| {
                let delivery =
                    if matches!(mutant, Some(Mutant::NamesByDelivery)) { self.life.world.below(1 << 30) } else { 0 };
                Message {
                    id: format!("{id} {delivery}").into(),
                    input: json!(id).to_string(),
                    receipt: position.is_none().then_some(id),
                }
            };
            let messages = found.into_iter().map(message).collect();
            Ok(Batch { messages, position: self.position.map(|position| position.to_string()), gap: None })
        })
    }

    fn acknowledge(&mut self, receipts: Vec<String>) -> BoxFuture<'_, Result<(), Exception>> {
        Box::pin(self.life.request("a deletion of messages", move |state| {
            state.messages.queue.retain(|id, _| !receipts.contains(id))
        }))
    }
}
