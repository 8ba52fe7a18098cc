//! The table of operations that have an id or affect resources. It is in the first shard, so that one transaction covers an operation and
//! all its resources. Each change is a compare-and-set along the life cycle of `OperationState`, which has no cycles.
//!
//! | an execution begins an operation whose id | then |
//! |-------------------------------------------|------|
//! | is new, or failed without an effect | it is registered, when the rules of its resources allow and its turn has come (`queues`) |
//! | has a result | the execution gets that result, and does nothing |
//! | another execution is running or undoing | the execution waits |
//! | has an unknown outcome, and its execution is over | this execution takes it over, and sends it again |
//! | was compensated | the task fails |

use std::sync::Arc;

use bytes::Bytes;
use quorate_kv::{Comparison, KeyValue, Op, Range, Revision, Span};
use quorate_states_language::execution::{CallFailure, OperationState, Rule};
use quorate_states_language::time::Millis;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Error;
use crate::layout::{self, Id};
use crate::queues::{Queues, Waiter};
use crate::records::Records;
use crate::store::{Shard, Shards, decode, delete, encode, is_at, put, written};
use crate::timekeeper::Timekeeper;

/// How many unfinished operations one resource may have. A further one waits.
const EFFECTS_MAX: usize = 1_000;
/// How many bytes of other operations' arguments a merge gets at most.
const MERGED_BYTES_MAX: usize = 256 << 10;

/// The execution that runs an operation.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub execution_arn: String,
    /// Tells it from an earlier execution with the same name.
    pub run: Id,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
}

impl Owner {
    /// Each author has operation ids of their own, so that nobody reads or supplies the results of another.
    fn operation(&self, name: &str) -> Id {
        Id::of(json!([self.author, name]).to_string())
    }
}

#[derive(Serialize, Deserialize)]
struct Operation {
    id: String,
    owner: Owner,
    state: OperationState,
    /// As JSON, like the result.
    arguments: Option<String>,
    result: Option<String>,
    /// The resources that it affects until it is finished.
    resources: Vec<Id>,
    finished: Option<Millis>,
}

/// An unfinished operation, as its resource lists it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Effect {
    operation_id: String,
    pub owner: Owner,
    rule: Rule,
}

/// What has come of one attempt to register an operation.
enum Begun {
    Registered(Value),
    /// The operation will not run.
    Decided(Result<Value, CallFailure>),
    /// Another execution runs the same id.
    Taken,
    /// It cannot begin before this key changes, which was read at this revision.
    Behind(Bytes, Revision),
    /// It has removed what an ended execution had left.
    Outdated,
}

/// Keeps the table of operations that have an id or resources.
pub struct Operations {
    pub(crate) shards: Arc<Shards>,
    pub(crate) time: Arc<Timekeeper>,
    pub(crate) records: Arc<Records>,
    pub(crate) queues: Arc<Queues>,
}

impl Operations {
    /// Registers an operation when its turn has come. After an error the runner calls again.
    pub(crate) async fn begin_operation(
        &self,
        owner: Owner,
        name: String,
        arguments: Value,
        mut affects: Vec<(String, Rule)>,
    ) -> Result<Result<Value, CallFailure>, Error> {
        let shard = self.shards.first().await?;
        affects.sort_by(|one, other| one.0.cmp(&other.0));
        affects.dedup_by(|one, other| one.0 == other.0);
        let queued = if affects.is_empty() { None } else { Waiter::find(shard, &owner, &name).await? };
        let mut waiter = Waiter::new(name, owner, affects.iter().map(|(resource, _)| Id::of(resource)).collect());
        match queued {
            Some(queued) if queued.resources == waiter.resources => waiter = queued,
            Some(queued) => queued.leave(shard).await?,
            None => {}
        }
        loop {
            match self.try_to_begin(shard, &waiter, &arguments, &affects).await? {
                Begun::Registered(answer) => return Ok(Ok(answer)),
                Begun::Decided(outcome) => return waiter.leave(shard).await.map(|()| outcome),
                Begun::Taken => return waiter.leave(shard).await.and(Err(waits())),
                // Others may have taken places since it looked, and only the nearest one must be watched.
                Begun::Behind(_, revision) if !waiter.has_place() => waiter.enter(shard, revision).await?,
                Begun::Behind(key, revision) => self.queues.until_changed(key, revision).await,
                Begun::Outdated => {}
            }
        }
    }

    async fn try_to_begin(
        &self,
        shard: &Shard,
        waiter: &Waiter,
        arguments: &Value,
        affects: &[(String, Rule)],
    ) -> Result<Begun, Error> {
        let Waiter { operation_id: name, owner, resources, .. } = waiter;
        let id = owner.operation(name);
        let spans =
            std::iter::once(Span::Key(layout::operation(id))).chain(resources.iter().copied().map(layout::effects));
        let ranges = spans.map(|span| Range { limit: EFFECTS_MAX as u64, ..Range::of(span) });
        let (revision, mut found) = shard.ranges(ranges.collect()).await?;
        let stored = found.remove(0).pop();
        let mut conditions = vec![is_at(&layout::operation(id), revision_of(stored.as_ref()))];
        let (mut writes, mut state) = (waiter.departure(), OperationState::Started);
        if let Some(known) = stored.map(|kv| decode::<Operation>(&kv.value)).transpose()? {
            if let Some(begun) = self.meet(&known, owner).await? {
                return Ok(begun);
            }
            state = known.state;
            let left = known.resources.into_iter().filter(|resource| !resources.contains(resource));
            writes.extend(left.map(|resource| delete(layout::effect(resource, id))));
        }
        let (mut merged, mut holder, mut foreign) = (Vec::new(), None, Vec::new());
        for (((resource, rule), hashed), others) in affects.iter().zip(resources).zip(found) {
            let (is_full, mut is_held) = (others.len() >= EFFECTS_MAX, false);
            for kv in &others {
                let other: Effect = decode(&kv.value)?;
                is_held |= other.owner == *owner || Id::at_end(&kv.key) == id;
                // The stricter rule counts, whichever operation came first.
                let has = |wanted| other.owner != *owner && [*rule, other.rule].contains(&wanted);
                let is_secret = *rule == Rule::Merge && other.owner.author != owner.author;
                if Id::at_end(&kv.key) == id {
                    continue;
                } else if !(has(Rule::Reject) || has(Rule::Serial) || is_secret || is_full) {
                    merged.extend((*rule == Rule::Merge && other.owner != *owner).then(|| Id::at_end(&kv.key)));
                    continue;
                } else if self.is_over(&other.owner).await? {
                    // A cancelled registration has overtaken the end of its operation.
                    shard.write(vec![is_at(&kv.key, kv.mod_revision)], vec![delete(kv.key.clone())]).await?;
                    return Ok(Begun::Outdated);
                } else if has(Rule::Reject) {
                    let cause = format!("{resource} is in use by the operation {}", other.operation_id);
                    return Ok(Begun::Decided(Err(CallFailure::new("Quorate.Conflict", cause))));
                }
                holder.get_or_insert_with(|| kv.key.clone());
                break;
            }
            // Those in the queue of a resource that this execution has wait for this execution.
            foreign.extend((!is_held).then_some(*hashed));
            conditions.push(written(layout::effects(*hashed), Comparison::Less, Revision(revision.0 + 1)));
            let effect = Effect { operation_id: name.clone(), owner: owner.clone(), rule: *rule };
            writes.push(put(layout::effect(*hashed, id), encode(&effect)));
        }
        if let Some(key) = self.predecessor(shard, waiter, &foreign, holder.is_none()).await?.or(holder) {
            return Ok(Begun::Behind(key, revision));
        }
        let others = arguments_of(shard, merged).await?;
        let (arguments, resources) = ((!resources.is_empty()).then(|| arguments.to_string()), resources.clone());
        let (name, owner) = (name.clone(), owner.clone());
        let operation = Operation { id: name, owner, state, arguments, result: None, resources, finished: None };
        writes.push(put(layout::operation(id), encode(&operation)));
        shard.write(conditions, writes).await?.ok_or_else(waits)?;
        Ok(Begun::Registered(json!({ "Others": others })))
    }

    /// What follows from an earlier operation with the same id; see the table. `None` lets the execution run it.
    async fn meet(&self, known: &Operation, owner: &Owner) -> Result<Option<Begun>, Error> {
        let name = &known.id;
        let outcome = match known.state {
            OperationState::Done | OperationState::Confirmed => {
                Ok(json!({ "Result": parsed(known.result.as_deref()) }))
            }
            OperationState::Compensated => {
                let cause = format!("the operation {name} was compensated: use another id");
                Err(CallFailure::new("Quorate.Compensated", cause))
            }
            OperationState::Started | OperationState::Unknown
                if known.owner == *owner || self.is_over(&known.owner).await? =>
            {
                return Ok(None);
            }
            _ if self.records.load_briefly(Id::of(&known.owner.execution_arn)).await?.is_none() => {
                let cause =
                    format!("the operation {name} was left {} by an execution that is gone", known.state.name());
                Err(CallFailure::new("Quorate.Conflict", cause))
            }
            _ => return Ok(Some(Begun::Taken)),
        };
        Ok(Some(Begun::Decided(outcome)))
    }

    /// The key of the nearest operation that goes first in one of these queues. `is_free` says that nothing else is in the way.
    async fn predecessor(
        &self,
        shard: &Shard,
        waiter: &Waiter,
        queues: &[Id],
        is_free: bool,
    ) -> Result<Option<Bytes>, Error> {
        for resource in queues {
            let before = waiter.predecessors(shard, *resource).await?;
            let awaited: Vec<_> = before.iter().flat_map(|(_, other)| other.resources.iter().copied()).collect();
            if is_free && self.queues.waits_for(shard, awaited, &waiter.owner).await? {
                continue;
            }
            for (key, other) in before {
                if self.queues.still_waits(&other).await? {
                    return Ok(Some(key));
                }
                other.leave(shard).await?;
            }
        }
        Ok(None)
    }

    /// Moves an operation along its life cycle. Does nothing if it is another execution's, or has passed that state.
    pub(crate) async fn record_operation(
        &self,
        owner: Owner,
        name: String,
        state: OperationState,
        result: Option<Value>,
    ) -> Result<(), Error> {
        let (shard, id) = (self.shards.first().await?, owner.operation(&name));
        if state == OperationState::Failed
            && let Some(waiter) = Waiter::find(shard, &owner, &name).await?
        {
            waiter.leave(shard).await?;
        }
        let key = layout::operation(id);
        let stored = shard.get(&key).await?;
        let Some(mut operation) = stored.as_ref().map(|kv| decode::<Operation>(&kv.value)).transpose()? else {
            return Ok(()); // it was cancelled before it was registered, so it never ran
        };
        if operation.owner != owner || operation.state == state || !operation.state.may_become(state) {
            return Ok(());
        }
        (operation.state, operation.result) = (state, result.map(|result| result.to_string()).or(operation.result));
        let mut writes = Vec::new();
        if matches!(state, OperationState::Failed | OperationState::Compensated | OperationState::Confirmed) {
            writes.extend(operation.resources.drain(..).map(|resource| delete(layout::effect(resource, id))));
            (operation.arguments, operation.finished) = (None, Some(self.time.now()));
        }
        if state == OperationState::Failed {
            writes.push(delete(key.clone())); // it had no effect, so its id is free
        } else {
            writes.extend(operation.finished.map(|at| put(layout::finished(at, id), "")));
            writes.push(put(key.clone(), encode(&operation)));
        }
        shard.write(vec![is_at(&key, revision_of(stored.as_ref()))], writes).await?.map(drop).ok_or_else(waits)
    }

    /// The unfinished operations that affect a resource.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn operations_on(&self, resource: &str) -> Result<Vec<Value>, Error> {
        let (shard, mut listed) = (self.shards.first().await?, Vec::new());
        for kv in shard.first(layout::effects(Id::of(resource)), EFFECTS_MAX).await? {
            let Some(Operation { id, owner, state, .. }) = load(shard, Id::at_end(&kv.key)).await? else { continue };
            // A cancelled registration may have overtaken the end of its operation. It holds nobody up.
            if state != OperationState::Started || !self.is_over(&owner).await? {
                listed.push(json!({ "operationId": id, "executionArn": owner.execution_arn, "state": state.name() }));
            }
        }
        Ok(listed)
    }

    /// Whether an execution will never record anything again, unless it is redriven.
    async fn is_over(&self, owner: &Owner) -> Result<bool, Error> {
        let Some(record) = self.records.load_briefly(Id::of(&owner.execution_arn)).await? else { return Ok(true) };
        Ok(Id::of(record.execution.describe_briefly().start.token_prefix) != owner.run
            || record.indexed().agenda.is_none())
    }
}

/// The writes that forget the finished operation of this key `x`.
pub(crate) fn forget(finished: Bytes) -> [Op; 2] {
    [delete(layout::operation(Id::at_end(&finished))), delete(finished)]
}

async fn load(shard: &Shard, id: Id) -> Result<Option<Operation>, Error> {
    shard.get(&layout::operation(id)).await?.map(|kv| decode(&kv.value)).transpose()
}

/// If the arguments are too many, the operation waits until some of the others are finished.
async fn arguments_of(shard: &Shard, mut operations: Vec<Id>) -> Result<Vec<Value>, Error> {
    operations.sort_unstable();
    operations.dedup();
    let (mut all, mut bytes) = (Vec::new(), 0);
    for id in operations {
        let Some(arguments) = load(shard, id).await?.and_then(|operation| operation.arguments) else { continue };
        bytes += arguments.len();
        if bytes > MERGED_BYTES_MAX {
            return Err(waits());
        }
        all.push(parsed(Some(&arguments)));
    }
    Ok(all)
}

fn parsed(json: Option<&str>) -> Value {
    json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

fn revision_of(kv: Option<&KeyValue>) -> Revision {
    kv.map_or(Revision(0), |kv| kv.mod_revision)
}

fn waits() -> Error {
    Error::Unavailable("another operation is in the way".to_owned())
}
