//! Triggers: each message of a queue, and each change under a prefix of keys, starts exactly one execution.
//!
//! 1. The execution's name is made of the trigger's name and the message's id. So a message that comes again, after a crash or at two
//!    nodes that both believe that they lead, finds its execution and starts no second one.
//! 2. The node that leads starts the execution first. Only then does it delete the message from its queue, or move the trigger's
//!    position past the change. So none is lost.
//! 3. A message that starts nothing stays where it is, and the trigger says why.
//!
//! This file has the requests, `source` says what a node has to provide, and `follow` does the above.

mod follow;
mod source;

use quorate_model::Feature;
use quorate_states_language::json::without_nulls;
use serde_json::{Value, json};

pub use source::{Batch, Feed, Message, Sources, Subscriber};

use crate::arn::Arn;
use crate::catalog::{ATTEMPTS_MAX, Change, Stored, Trigger, TriggerSource, key};
use crate::exception::Exception;
use crate::shape::Request;
use crate::wire::{answer, empty, uuid};
use crate::{Answer, Api, Caller};

/// The length of a name: with a hyphen and 32 digits, it is the name of an execution.
pub const NAME_CHARS_MAX: usize = 47;
/// The triggers of one machine.
const TRIGGERS_MAX: usize = 20;

impl Api {
    pub(crate) async fn put_trigger(&self, request: &Request, caller: &dyn Caller) -> Answer {
        let (target, name) = (Arn::qualified(request.text("stateMachineArn"))?, request.text("name"));
        let source = match (request.owned("prefix"), request.owned("queueUrl")) {
            (Some(prefix), None) => TriggerSource::Prefix(prefix),
            (None, Some(url)) => TriggerSource::QueueUrl(url),
            _ => return Err(Exception::validation("A trigger needs either prefix or queueUrl")),
        };
        self.herd.steps.require(Feature::FourthExecutions, "a trigger").await?;
        let machine_arn = target.machine();
        let mut trigger = Trigger {
            id: uuid(self.random_id()),
            target: target.text.to_owned(),
            source,
            author: caller.user(),
            is_paused: request.is_true("paused"),
            position: None,
            problem: None,
            gap: None,
        };
        let present = async { self.sources()?.check(&self.subscriber(&trigger).await?).await }.await;
        for _ in 0..ATTEMPTS_MAX {
            let machine = self.active_machine(&machine_arn).await?;
            let triggers = self.triggers(&machine_arn).await?;
            let old = triggers.iter().find(|old| old.name() == name);
            if old.is_none() && triggers.len() >= TRIGGERS_MAX {
                return Err(Exception::quota("triggers", TRIGGERS_MAX));
            }
            // With the same source it goes on where it was, so that a repeated request loses no change.
            let same = old.filter(|old| old.value.source == trigger.source);
            trigger.position = match (same, &present) {
                // One whose source is broken can still be paused.
                (Some(same), _) if trigger.is_paused || present.is_ok() => same.value.position.clone(),
                _ => present.clone()?,
            };
            let mut change = Change::default();
            change.expect(key::trigger(&machine_arn, name), old.map_or(0, |old| old.revision));
            change.put(key::trigger(&machine_arn, name), &trigger);
            if self.commit_to(&machine, change).await? {
                return answer(item(name, &trigger));
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn delete_trigger(&self, request: &Request) -> Answer {
        let machine_arn = Arn::qualified(request.text("stateMachineArn"))?.machine();
        let mut change = Change::default();
        change.delete(key::trigger(&machine_arn, request.text("name")));
        self.commit(change).await?;
        empty()
    }

    pub(crate) async fn list_triggers(&self, request: &Request) -> Answer {
        let machine_arn = Arn::qualified(request.text("stateMachineArn"))?.machine();
        self.machine(&machine_arn).await?;
        let triggers = self.triggers(&machine_arn).await?;
        answer(json!({"triggers": triggers.iter().map(|stored| item(stored.name(), &stored.value)).collect::<Value>()}))
    }

    async fn triggers(&self, machine_arn: &str) -> Result<Vec<Stored<Trigger>>, Exception> {
        self.read_many(&key::trigger(machine_arn, ""), None, TRIGGERS_MAX).await
    }

    fn sources(&self) -> Result<&dyn Sources, Exception> {
        self.sources.get().map(|sources| &**sources).ok_or_else(|| Exception::validation("This node has no triggers"))
    }

    /// Fails unless the target exists.
    async fn subscriber(&self, trigger: &Trigger) -> Result<Subscriber, Exception> {
        let target = Arn::qualified(&trigger.target)?;
        let machine_arn = target.machine();
        let (_, _, runnable) = self.resolve(&target, &machine_arn, 0).await?;
        let (source, author) = (trigger.source.clone(), trigger.author.clone());
        Ok(Subscriber { source, author, machine_arn, role_arn: runnable.role_arn.clone() })
    }
}

fn item(name: &str, trigger: &Trigger) -> Value {
    let Trigger { target, source, is_paused, problem, gap, .. } = trigger;
    let mut item =
        json!({"name": name, "stateMachineArn": target, "paused": is_paused, "problem": problem, "gap": gap});
    match source {
        TriggerSource::Prefix(prefix) => item["prefix"] = json!(prefix),
        TriggerSource::QueueUrl(url) => item["queueUrl"] = json!(url),
    }
    without_nulls(item)
}
