//! The task `quorate:txn`: a transaction on keys. Its operation id makes it safe to repeat.

use bytes::Bytes;
use quorate_frontend::{Call, Frontend};
use quorate_herd::Invocation;
use quorate_kv::{Compare, Comparison, Delete, KeyValue, Op, OpDone, Operand, Put, Range, Span, Txn, TxnDone};
use quorate_states_language::execution::CallFailure;
use quorate_states_language::json::DATA_BYTES_MAX;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{call_of, insist, parameters};

/// How many keys a `GetPrefix` returns at most.
const KEYS_MAX: u64 = 10_000;
/// What a key takes in the result at least, besides its name and its value.
const ROW_BYTES: usize = 64;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
struct Transaction {
    r#if: Vec<Condition>,
    then: Vec<Operation>,
    r#else: Vec<Operation>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Condition {
    key: String,
    is: Option<String>,
    value: Option<Value>,
    version: Option<i64>,
    create_revision: Option<i64>,
    mod_revision: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
enum Operation {
    #[serde(rename_all = "PascalCase")]
    Put {
        key: String,
        value: Value,
    },
    Get(String),
    GetPrefix(String),
    Delete(String),
    DeletePrefix(String),
}

pub(super) async fn run(frontend: &Frontend, invocation: &Invocation) -> Result<Value, CallFailure> {
    let txn = txn(frontend, &invocation.parameters)?;
    let id = quorate_sigv4::sha256_hex(format!("{} {}", invocation.attempt, invocation.operation_id).as_bytes());
    let operation_id = (!txn.is_read_only()).then(|| id.into());
    let call = Call { operation_id, ..call_of(invocation.author.as_deref()) };
    let reply = insist(|| frontend.keys.txn(&call, txn.clone(), false)).await?;
    let found = reply
        .done
        .answers
        .iter()
        .filter_map(|answer| if let OpDone::Range(found) = answer { Some(&found.kvs) } else { None });
    if found.flatten().map(|kv| kv.key.len() + kv.value.len() + ROW_BYTES).sum::<usize>() > DATA_BYTES_MAX {
        let cause = format!("the keys that the transaction has read exceed {DATA_BYTES_MAX} bytes");
        return Err(CallFailure {
            is_unknown: !txn.is_read_only(),
            ..CallFailure::new("States.DataLimitExceeded", cause)
        });
    }
    let mut result = described(reply.done);
    result["Revision"] = reply.revision.0.into();
    Ok(result)
}

pub(super) fn txn(frontend: &Frontend, value: &Value) -> Result<Txn, CallFailure> {
    let Transaction { r#if, then, r#else } = parameters(value)?;
    let txn = Txn {
        compare: r#if.into_iter().map(compare).collect::<Result<_, _>>()?,
        success: then.into_iter().map(op).collect(),
        failure: r#else.into_iter().map(op).collect(),
    };
    let checked = quorate_kv::check::txn(&txn, frontend.limits.requests.txn_ops_max());
    checked.map_err(|refused| CallFailure::new("Quorate.Refused", quorate_frontend::Error::from(refused)))?;
    Ok(txn)
}

fn compare(condition: Condition) -> Result<Compare, CallFailure> {
    let Condition { key, is, value, version, create_revision, mod_revision } = condition;
    let result = match is.as_deref().unwrap_or("=") {
        "=" => Comparison::Equal,
        "!=" => Comparison::NotEqual,
        "<" => Comparison::Less,
        ">" => Comparison::Greater,
        other => return Err(CallFailure::new("States.Runtime", format!("`Is` is =, !=, < or >, not {other}"))),
    };
    let operand = match (value, version, create_revision, mod_revision) {
        (Some(value), None, None, None) => Operand::Value(bytes(value)),
        (None, Some(version), None, None) => Operand::Version(version),
        (None, None, Some(revision), None) => Operand::Create(revision),
        (None, None, None, Some(revision)) => Operand::Mod(revision),
        _ => {
            let cause = "a condition has one of Value, Version, CreateRevision and ModRevision";
            return Err(CallFailure::new("States.Runtime", cause));
        }
    };
    Ok(Compare { span: Span::Key(key.into()), result, operand })
}

fn op(operation: Operation) -> Op {
    let delete = |span| Op::Delete(Delete { span, prev_kv: false });
    match operation {
        Operation::Put { key, value } => Op::Put(Put::new(key, bytes(value))),
        Operation::Get(key) => Op::Range(Range::of(Span::Key(key.into()))),
        Operation::GetPrefix(prefix) => Op::Range(Range { limit: KEYS_MAX, ..Range::of(Span::prefix(prefix.into())) }),
        Operation::Delete(key) => delete(Span::Key(key.into())),
        Operation::DeletePrefix(prefix) => delete(Span::prefix(prefix.into())),
    }
}

/// A string is stored as it is, anything else as JSON.
fn bytes(value: Value) -> Bytes {
    if let Value::String(text) = value { text.into() } else { value.to_string().into() }
}

fn described(done: TxnDone) -> Value {
    let row = |kv: &KeyValue| {
        json!({
            "Key": String::from_utf8_lossy(&kv.key), "Value": String::from_utf8_lossy(&kv.value), "Version": kv.version,
            "CreateRevision": kv.create_revision.0, "ModRevision": kv.mod_revision.0,
        })
    };
    let answers = done.answers.into_iter().map(|answer| match answer {
        OpDone::Range(found) => json!({ "Keys": found.kvs.iter().map(row).collect::<Vec<_>>(), "More": found.more }),
        OpDone::Delete(count, _) => json!({ "Deleted": count }),
        OpDone::Put(_) | OpDone::Txn(_) => json!({}),
    });
    json!({ "Succeeded": done.succeeded, "Answers": answers.collect::<Vec<_>>() })
}
