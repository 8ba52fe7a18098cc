//! What tasks call, and the effects that they have there. The services keep their side of the contract, and no more:
//!
//! 1. An id that has succeeded gets its first result again, also after its undo.
//! 2. Once they have answered that an id failed or is not done, no older request with that id takes effect.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::Guarantee;
use crate::world::State;

/// How many requests a service refuses while there are faults.
const REFUSED_PER_MILLE: u32 = 100;
const UNDOS_REFUSED_PER_MILLE: u32 = 300;

#[derive(Default)]
pub struct Services {
    /// By the id of their operation.
    pub effects: BTreeMap<String, Effect>,
    /// For each operation, the newest attempt that can no longer take effect.
    fences: BTreeMap<String, u64>,
    /// The holder of each lock.
    pub locks: BTreeMap<String, u64>,
    /// Those who have released a lock, or left its queue.
    pub former_holders: BTreeSet<u64>,
}

/// A step that was completed.
pub struct Effect {
    pub step: String,
    pub kind: Kind,
    /// The executions that asked for it. Only with `OperationId` can they be several.
    pub owners: BTreeSet<String>,
    /// The party that has undone it, and the operation id of that undo.
    pub undone: Option<(String, String)>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Plain,
    Undoable,
    Pivot,
    /// A pivot of which the operator has said that it did not happen.
    SkippedPivot,
}

impl Effect {
    /// The operator answers for the step, so its execution need neither undo it nor go on after it.
    pub fn skip(&mut self) {
        self.kind = match self.kind {
            Kind::Pivot | Kind::SkippedPivot => Kind::SkippedPivot,
            Kind::Plain | Kind::Undoable => Kind::Plain,
        };
    }
}

/// One attempt of a task, as it arrives.
#[derive(Clone)]
pub struct Request {
    pub operation_id: String,
    /// Larger for each later attempt of an operation.
    pub attempt: u64,
    pub arguments: Value,
}

impl Request {
    fn text(&self, name: &str) -> &str {
        self.arguments[name].as_str().unwrap_or_default()
    }
}

impl State {
    /// Returns the result, or `None` for a refusal.
    pub fn serve(&mut self, request: &Request) -> Option<Value> {
        let answer = match request.text("do") {
            "work" => self.work(request),
            "undo" => self.undo(request),
            _ => Some(self.query(request.text("id"))),
        };
        let verb = if answer.is_some() { "answers" } else { "refuses" };
        self.log.note(format_args!("a service {verb} {request}"));
        answer
    }

    fn work(&mut self, request: &Request) -> Option<Value> {
        let id = &request.operation_id;
        if !self.services.effects.contains_key(id) {
            let fence = self.services.fences.get(id).copied();
            if fence >= Some(request.attempt) || self.refuses(REFUSED_PER_MILLE) {
                // The attempts of different executions have no order.
                let attempt = if request.arguments["shared"] == true { u64::MAX } else { request.attempt };
                self.services.fences.insert(id.clone(), attempt.max(fence.unwrap_or(0)));
                return None;
            }
        }
        self.complete(id, &request.arguments);
        Some(result_of(id))
    }

    /// An operation takes effect, unless it has. `arguments` say which step of which execution it is.
    pub fn complete(&mut self, id: &str, arguments: &Value) {
        let [owner, step, kind] = ["by", "step", "kind"].map(|name| arguments[name].as_str().unwrap_or_default());
        let kind = match kind {
            "undoable" => Kind::Undoable,
            "pivot" => Kind::Pivot,
            _ => Kind::Plain,
        };
        let new = || Effect { step: step.to_owned(), kind, owners: BTreeSet::new(), undone: None };
        let effect = self.services.effects.entry(id.to_owned()).or_insert_with(new);
        if effect.owners.insert(owner.to_owned()) {
            self.on_effect(id, owner);
        }
    }

    /// A redrive sends a skipped pivot again, which gets its first result (rule 1). An execution whose `history` has that result is past its
    /// pivot. The service's answer alone does not count, since it may go to an attempt that ended before the skip.
    pub fn restore_skipped_pivots(&mut self, arn: &str, history: &str) {
        let mut restored = Vec::new();
        for (id, effect) in &mut self.services.effects {
            if effect.kind == Kind::SkippedPivot && effect.owners.contains(arn) && history.contains(&result_text(id)) {
                effect.kind = Kind::Pivot;
                restored.push(id.clone());
            }
        }
        for id in restored {
            self.on_effect(&id, arn);
        }
    }

    fn undo(&mut self, request: &Request) -> Option<Value> {
        let (id, by) = (request.text("id"), request.text("by"));
        if self.refuses(UNDOS_REFUSED_PER_MILLE) {
            return None;
        }
        let has_result = request.arguments["result"] == result_of(id) || request.arguments["nested"] == true;
        if !(has_result && self.services.effects.contains_key(id)) && request.arguments["lenient"] != true {
            let reason = format!("{} undoes {id:.8}, which is not known to have happened", self.judge.name(by));
            self.log.refute(Guarantee::Steps, reason);
        }
        self.revert(id, by, &request.operation_id);
        Some(json!({}))
    }

    /// Undoes an operation of the execution `by`. A request with the id `undo_id` may repeat that.
    pub fn revert(&mut self, id: &str, by: &str, undo_id: &str) {
        self.services.fences.insert(id.to_owned(), u64::MAX);
        let Some(effect) = self.services.effects.get_mut(id) else { return };
        match &effect.undone {
            None => {
                effect.undone = Some((by.to_owned(), undo_id.to_owned()));
                self.log.reach("undone");
                self.judge_undone(by);
            }
            Some((_, first)) if first == undo_id => {}
            Some((_, first)) => {
                let reason = format!("{} ({id:.8}) is undone as {first} and again as {undo_id}", effect.step);
                self.log.refute(Guarantee::Steps, reason);
            }
        }
    }

    fn query(&mut self, id: &str) -> Value {
        self.services.fences.insert(id.to_owned(), u64::MAX);
        json!({"Done": self.services.effects.contains_key(id), "Result": result_of(id)})
    }

    fn refuses(&mut self, per_mille: u32) -> bool {
        self.faults.are_active && self.draw.per_mille(per_mille)
    }
}

impl std::fmt::Display for Request {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (id, step, attempt) = (&self.operation_id, self.text("step"), self.attempt);
        match self.text("do") {
            "" => write!(formatter, "query ({id:.8})"),
            verb => write!(formatter, "{verb} {step} ({id:.8}, attempt {attempt})"),
        }
    }
}

fn result_of(id: &str) -> Value {
    json!(result_text(id))
}

fn result_text(id: &str) -> String {
    format!("result of {id}")
}
