//! The writes of `/v1/kv`, and `/v1/txn`. [`super::kv`] has the table of their conditions.
//!
//! With `previous=true`, the answer has what the write has replaced or deleted. That needs the permission to read it.

use bytes::Bytes;
use http::{Response, header};
use quorate_kv::{Delete, LeaseId, Op, OpDone, Put, Revision, Span, Txn, TxnDone};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::body::Body;

use super::content::{Raw, Reply, Sent, Served};
use super::fence::{FENCE, fence};
use super::kv::{KeyRow, counted, is_tagged, txn_of};
use super::page;
use super::parameter::{ETAG, FROM, KEY, PREVIOUS, Parameter, RANGE_END, in_header, query};
use super::permission::Needs;
use super::request::{Form, Query, call, conditions};
use super::request::{Head, decoded};
use super::route::routes;
use crate::refusal::{Code, Refused};
use crate::service::Services;
use quorate_etcd::rpc::Rpc;
use quorate_frontend::compare_and_set::{self, Conditions};
use quorate_frontend::{Call, Deleted, Error, MemoryPermit, TxnReply, are_slow_to_encode, offload_message};
use quorate_node::parse::{self, Fence};

const ONCE: Parameter = in_header("idempotency-key", "A name for this write, of 1 to 64 bytes, such as a UUID. When no answer came, send the write again with the same one: \
            it is done once, and each answer is the first one. It is remembered for 5 minutes, unless the nodes are configured \
            otherwise. 422: another write had it. 429: too many are remembered.").example("8e03978e-40d5-43e8-bc93-6894a57f9324");
const UNDER_LOCK: Parameter = in_header(
    "quorate-fence",
    "Write only while this lock is held: `FENCE@KEY`, as `POST /v1/locks/...` answered; the key as it is, or \
            percent-encoded. If it is lost the answer is 412.",
);

routes! {
    |services, name, head, body|

    /// Write a key.
    ///
    /// The body is the value as it is. In keyspaces of the kind `quorum` the answer has no `etag`.
    putKey: PUT "/v1/kv/{key}" (Raw) -> Written {
        needs: Needs::Login,
        run: put(services, decoded(name), head, body),
        parameters: &[
            KEY,
            in_header("if-match", "Write only if the key is at this revision, as `etag` named it, or at one of a list; `*`: if it is there."),
            in_header("if-none-match", "`*`: write only if the key is not there. Revisions: only if it is at none of them."),
            query("lease", "The lease that the key dies with, in hexadecimal, as `quorate lease grant` prints it. `/v3/lease/grant` says it in \
                decimal: `printf %x` helps."),
            PREVIOUS,
            ONCE,
            UNDER_LOCK,
        ],
        example: "hello",
        answer_examples: &[r#"{"revision": 2}"#],
        answer_headers: &[ETAG],
        statuses: &[(412, "Nothing was written: the key is at another revision, or not there.")],
    }

    /// Delete a key.
    ///
    /// One that is not there is deleted as well as one that was; `deleted` tells which it was.
    deleteKey: DELETE "/v1/kv/{key}" -> Written {
        needs: Needs::Login,
        run: delete(services, decoded(name), head),
        parameters: &[
            KEY,
            in_header("if-match", "Delete only if the key is at this revision, as `etag` named it, or at one of a list; `*`: if it is there."),
            PREVIOUS,
            ONCE,
            UNDER_LOCK,
        ],
        answer_examples: &[r#"{"revision": 3, "deleted": 1}"#],
        statuses: &[(412, "Nothing was written: the key is at another revision, or not there.")],
    }

    /// Delete the keys of a prefix or a range.
    ///
    /// Needs `prefix` or `from`, and neither may be empty. The keys must be in one keyspace, and are deleted at one revision. Those of a hashed
    /// keyspace are deleted one by one, and `revision` is 0.
    deleteKeys: DELETE "/v1/kv" -> DeletedKeys {
        needs: Needs::Login,
        run: delete_range(services, head),
        parameters: &[query("prefix", "What the keys begin with.").example("drafts/"), FROM, RANGE_END, PREVIOUS, ONCE, UNDER_LOCK],
        answer_examples: &[r#"{"revision": 3, "deleted": 2}"#],
    }

    /// Read and write several keys at one revision, if all conditions hold.
    ///
    /// In the words of `quorate txn`, with quotes as a shell has them.
    ///
    /// Conditions: `version|create|mod|lease|value(KEY) = != < > OPERAND`. Operations: `put KEY VALUE`, `get KEY`, `get KEY --prefix`, `del
    /// KEY`, `del KEY --prefix`.
    ///
    /// Programs that write any bytes are better off with `/v3/kv/txn`.
    txn: POST "/v1/txn" (Transaction) -> TransactionOutcome {
        needs: Needs::Login,
        run: txn(services, head, body),
        parameters: &[ONCE, UNDER_LOCK],
        example: r#"{"if": ["version(lock) = 0"], "then": ["put lock 'it is mine'", "get lock"], "else": ["get lock"]}"#,
        answer_examples: &[
            r#"{"succeeded": true, "revision": 3, "answers": [{"put": 1}, {"keys": [{"key": "lock", "value": "it is mine", "revision":
            3, "created": 3, "version": 1}]}]}"#,
        ],
    }
}

/// A put or a deletion is done, and will not be lost.
#[derive(Serialize, JsonSchema)]
struct Written {
    /// For a deletion: 1, or 0 if the key did not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
    /// The revision of the store that has it.
    revision: u64,
    /// The key as it was, if the client has asked for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<KeyRow>,
}

#[derive(Serialize, JsonSchema)]
struct DeletedKeys {
    /// How many keys were deleted.
    deleted: u64,
    revision: u64,
    /// The keys as they were, if the client has asked for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<Vec<KeyRow>>,
}

/// Writes a key.
async fn put(services: &Services, key: Bytes, head: &Head, body: Sent<Raw>) -> Served<Written> {
    let query = Query::of(head)?;
    let lease = query.lease()?.unwrap_or(LeaseId(0));
    let prev_kv = query.flag("previous")?;
    let mut conditions = conditions(&head.headers, &key)?;
    conditions.all.extend(fence(services, &head.headers).await?.as_ref().map(compare_and_set::held));
    let call = call(services, &head.headers)?;
    let value = body.bytes(services.frontend().limits.requests.bytes_max()).await?;
    let put = Put { lease, prev_kv, ..Put::new(key.clone(), value) };
    let (revision, previous, permit) = if conditions.is_empty() {
        counted(services, Rpc::Put, services.frontend().keys.put(&call, put)).await?
    } else {
        match write_if(services, &call, &key, conditions, Op::Put(put)).await? {
            Ok((revision, Some(OpDone::Put(previous)), permit)) => (revision, previous, permit),
            Ok((revision, ..)) => (revision, None, None),
            Err(present) => return Ok(lost(present, head).into()),
        }
    };
    let written = Written { deleted: None, revision: revision.0, previous: previous.as_ref().map(KeyRow::of) };
    let reply = Reply::holding(&written, permit);
    Ok(if is_tagged(services, &key) { reply.tagged(Form::Raw.tag(revision)) } else { reply })
}

/// Deletes a key. Succeeds also if the key does not exist.
async fn delete(services: &Services, key: Bytes, head: &Head) -> Served<Written> {
    let prev_kv = Query::of(head)?.flag("previous")?;
    let mut conditions = conditions(&head.headers, &key)?;
    conditions.all.extend(fence(services, &head.headers).await?.as_ref().map(compare_and_set::held));
    let call = call(services, &head.headers)?;
    let delete = Delete { span: Span::Key(key.clone()), prev_kv };
    let Deleted { revision, count: deleted, previous, permit } = if conditions.is_empty() {
        counted(services, Rpc::DeleteRange, services.frontend().keys.delete(&call, delete)).await?
    } else {
        match write_if(services, &call, &key, conditions, Op::Delete(delete)).await? {
            Ok((revision, Some(OpDone::Delete(count, previous)), permit)) => {
                Deleted { revision, count, previous, permit }
            }
            Ok((revision, ..)) => Deleted { revision, count: 0, previous: Vec::new(), permit: None },
            Err(present) => return Ok(lost(present, head).into()),
        }
    };
    let written = Written { deleted: Some(deleted), revision: revision.0, previous: previous.first().map(KeyRow::of) };
    Ok(Reply::holding(&written, permit))
}

/// Deletes the keys that have a prefix, or those of a range.
async fn delete_range(services: &Services, head: &Head) -> Served<DeletedKeys> {
    let query = Query::of(head)?;
    let prev_kv = query.flag("previous")?;
    let delete = Delete { span: span_to_delete(&query)?, prev_kv };
    if head.headers.contains_key(header::IF_MATCH) || head.headers.contains_key(header::IF_NONE_MATCH) {
        let why = "`if-match` and `if-none-match` are for one key: `POST /v1/txn` deletes several under conditions";
        return Err(Refused::bad_request(why));
    }
    let call = call(services, &head.headers)?;
    let Deleted { revision, count: deleted, previous, permit } = match fence(services, &head.headers).await? {
        Some(fence) => delete_under(services, &call, &fence, delete).await?,
        None => counted(services, Rpc::DeleteRange, services.frontend().keys.delete(&call, delete)).await?,
    };
    let is_slow = are_slow_to_encode(&previous);
    let encode = move || {
        let previous = prev_kv.then(|| previous.iter().map(KeyRow::of).collect::<Vec<_>>());
        Reply::holding(&DeletedKeys { deleted, revision: revision.0, previous }, permit)
    };
    Ok(if is_slow { offload_message(encode).await? } else { encode() })
}

/// The keys that a deletion names. A missing or empty parameter, as from an unset variable of a shell, never stands for all keys.
fn span_to_delete(query: &Query) -> Result<Span, Refused> {
    match (page::range(query)?, query.get("prefix")) {
        (Some(span), _) => Ok(span),
        (None, Some(prefix)) if !prefix.is_empty() => Ok(Span::prefix(prefix.clone())),
        (None, _) => Err(Refused::bad_request("say which keys to delete: a `prefix` that is not empty, or `from`")),
    }
}

/// Deletes keys only while a lock is held.
async fn delete_under(services: &Services, call: &Call, fence: &Fence, delete: Delete) -> Result<Deleted, Refused> {
    let compare = vec![compare_and_set::held(fence)];
    let txn = Txn { compare, success: vec![Op::Delete(delete)], failure: Vec::new() };
    let TxnReply { revision, done, permit, .. } = txn_of(services, call, txn).await?;
    match done.answers.into_iter().next() {
        Some(OpDone::Delete(count, previous)) => Ok(Deleted { revision, count, previous, permit }),
        _ => Err(Refused(Code::PreconditionFailed, LOST.to_owned())),
    }
}

/// Writes if `conditions` hold. Returns the store's revision and the answer, or the revision that the key is at if a condition does not
/// hold.
async fn write_if(
    services: &Services,
    call: &Call,
    key: &Bytes,
    conditions: Conditions,
    write: Op,
) -> Result<Result<(Revision, Option<OpDone>, Option<MemoryPermit>), Revision>, Refused> {
    let txn = compare_and_set::write_if(key, conditions, write);
    let TxnReply { revision, done, permit, .. } = txn_of(services, call, txn).await?;
    Ok(compare_and_set::outcome(done).map(|answer| (revision, answer, permit)))
}

/// The answer to a transaction under a lock that its client has lost.
const LOST: &str = "nothing was done: the lock is lost. Stop what you do under it";

/// The answer to a write whose conditions do not hold; `present` is the revision that the key is at.
fn lost(present: Revision, head: &Head) -> Response<Body> {
    let why = match present.0 {
        _ if head.headers.contains_key(FENCE) => {
            "nothing was written: the lock is lost, or the key is not as the condition wants it. Stop what you do under the lock".to_owned()
        }
        0 => "nothing was written: the key is not there".to_owned(),
        now => format!("nothing was written: the key is at revision {now}. Read it again before you write it"),
    };
    let mut response =
        Refused(Code::PreconditionFailed, why).response_with(serde_json::json!({ "revision": present.0 }));
    if present > Revision(0) {
        response.headers_mut().insert(header::ETAG, Form::Raw.tag(present));
    }
    response
}

/// Conditions and operations, in the syntax of `quorate txn`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Transaction {
    /// Conditions; all must hold.
    r#if: Vec<String>,
    /// What to do when all hold.
    then: Vec<String>,
    /// What to do when one does not.
    r#else: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct TransactionOutcome {
    /// One for each operation that was done.
    answers: Vec<Did>,
    revision: u64,
    /// Whether all conditions held.
    succeeded: bool,
}

/// What one operation of a transaction did.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Did {
    /// The number of keys that were written.
    Put(u32),
    Deleted(u64),
    Keys(Vec<KeyRow>),
}

/// Reads and writes several keys at one revision, and answers as JSON.
async fn txn(services: &Services, head: &Head, body: Sent<Transaction>) -> Served<TransactionOutcome> {
    let asked = body.json_within(services.frontend().limits.requests.bytes_max()).await?;
    let why = |error: anyhow::Error| Refused::bad_request(error.to_string());
    let operations = |lines: Vec<String>| lines.iter().map(|line| parse::operation(line)).collect::<Result<_, _>>();
    let txn = Txn {
        compare: asked.r#if.iter().map(|line| parse::condition(line)).collect::<Result<_, _>>().map_err(why)?,
        success: operations(asked.then).map_err(why)?,
        failure: operations(asked.r#else).map_err(why)?,
    };
    let fence = fence(services, &head.headers).await?;
    let call = call(services, &head.headers)?;
    let txn = if let Some(fence) = &fence { compare_and_set::under(fence, txn) } else { txn };
    quorate_kv::check::txn(&txn, services.frontend().limits.requests.txn_ops_max()).map_err(Error::from)?;
    let TxnReply { revision, done, permit, .. } = txn_of(services, &call, txn).await?;
    let lost = || Refused(Code::PreconditionFailed, LOST.to_owned());
    let done = if fence.is_some() { compare_and_set::within(done).ok_or_else(lost)? } else { done };
    let TxnDone { succeeded, answers } = done;
    let answers = answers.into_iter().filter_map(|answer| match answer {
        OpDone::Put(_) => Some(Did::Put(1)),
        OpDone::Delete(deleted, _) => Some(Did::Deleted(deleted)),
        OpDone::Range(found) => Some(Did::Keys(found.kvs.iter().map(KeyRow::of).collect())),
        OpDone::Txn(_) => None, // the syntax has no nested transactions
    });
    Ok(Reply::holding(&TransactionOutcome { answers: answers.collect(), revision: revision.0, succeeded }, permit))
}
