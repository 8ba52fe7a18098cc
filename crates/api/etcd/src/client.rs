//! Translates between the store's types and etcd's messages on the client's side. The command line uses this.

use bytes::Bytes;
use quorate_kv as kv;
use quorate_kv::{LeaseId, Revision, Span};

use super::convert::{COMPARISONS, SORT_ORDERS, SORT_TARGETS, revision, wire};
use quorate_etcd_messages::{etcdserverpb as pb, mvccpb};

/// The fields `key` and `range_end` with which etcd describes a set of keys.
#[must_use]
pub fn span(span: &Span) -> (Bytes, Bytes) {
    // etcd has no empty key, and refuses a range that begins with it, so begin with the first real key.
    let first = |key: &Bytes| if key.is_empty() { Bytes::from_static(b"\0") } else { key.clone() };
    match span {
        Span::Key(key) => (key.clone(), Bytes::new()),
        Span::Range(start, end) => (first(start), end.clone()),
        Span::From(start) => (first(start), Bytes::from_static(b"\0")),
    }
}

fn number_of<T: PartialEq>(values: &[T], value: T) -> i32 {
    values.iter().position(|listed| *listed == value).expect("a table has all values") as i32
}

/// A range.
#[must_use]
pub fn range(range: &kv::Range, serializable: bool) -> pb::RangeRequest {
    let (key, range_end) = span(&range.span);
    pb::RangeRequest {
        key,
        range_end,
        limit: wire(range.limit),
        revision: wire(range.revision.0),
        sort_order: number_of(&SORT_ORDERS, range.sort_order),
        sort_target: number_of(&SORT_TARGETS, range.sort_target),
        serializable,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: wire(range.min_mod_revision.0),
        max_mod_revision: wire(range.max_mod_revision.0),
        min_create_revision: wire(range.min_create_revision.0),
        max_create_revision: wire(range.max_create_revision.0),
    }
}

/// A put.
#[must_use]
pub fn put(put: kv::Put) -> pb::PutRequest {
    let kv::Put { key, value, lease, prev_kv, ignore_value, ignore_lease } = put;
    pb::PutRequest { key, value, lease: lease.0, prev_kv, ignore_value, ignore_lease }
}

/// A deletion.
#[must_use]
pub fn delete(delete: &kv::Delete) -> pb::DeleteRangeRequest {
    let (key, range_end) = span(&delete.span);
    pb::DeleteRangeRequest { key, range_end, prev_kv: delete.prev_kv }
}

/// A transaction. All of its ranges get `serializable`.
#[must_use]
pub fn txn(txn: kv::Txn, serializable: bool) -> pb::TxnRequest {
    let branch = |ops: Vec<kv::Op>| ops.into_iter().map(|own| op(own, serializable)).collect();
    pb::TxnRequest {
        compare: txn.compare.into_iter().map(compare).collect(),
        success: branch(txn.success),
        failure: branch(txn.failure),
    }
}

/// An operation of a transaction.
fn op(op: kv::Op, serializable: bool) -> pb::RequestOp {
    use pb::request_op::Request;
    let request = match op {
        kv::Op::Range(own) => Request::RequestRange(range(&own, serializable)),
        kv::Op::Put(own) => Request::RequestPut(put(own)),
        kv::Op::Delete(own) => Request::RequestDeleteRange(delete(&own)),
        kv::Op::Txn(own) => Request::RequestTxn(txn(own, serializable)),
    };
    pb::RequestOp { request: Some(request) }
}

fn compare(compare: kv::Compare) -> pb::Compare {
    use pb::compare::{CompareTarget, TargetUnion};
    let (key, range_end) = span(&compare.span);
    let result = number_of(&COMPARISONS, compare.result);
    let (target, operand) = match compare.operand {
        kv::Operand::Version(version) => (CompareTarget::Version, TargetUnion::Version(version)),
        kv::Operand::Create(revision) => (CompareTarget::Create, TargetUnion::CreateRevision(revision)),
        kv::Operand::Mod(revision) => (CompareTarget::Mod, TargetUnion::ModRevision(revision)),
        kv::Operand::Value(value) => (CompareTarget::Value, TargetUnion::Value(value)),
        kv::Operand::Lease(lease) => (CompareTarget::Lease, TargetUnion::Lease(lease)),
    };
    pb::Compare { result, target: target.into(), key, range_end, target_union: Some(operand) }
}

/// A version of a key.
#[must_use]
pub fn key_value(kv: mvccpb::KeyValue) -> kv::KeyValue {
    kv::KeyValue {
        key: kv.key,
        create_revision: revision(kv.create_revision),
        mod_revision: revision(kv.mod_revision),
        version: kv.version.unsigned_abs(),
        value: kv.value,
        lease: LeaseId(kv.lease),
    }
}

/// What a range found.
#[must_use]
pub fn found(answer: pb::RangeResponse) -> kv::Found {
    let kvs = answer.kvs.into_iter().map(key_value).collect();
    kv::Found { kvs, more: answer.more, count: answer.count.unsigned_abs() }
}

/// What a transaction answered.
#[must_use]
pub fn txn_done(answer: pb::TxnResponse) -> kv::TxnDone {
    use pb::response_op::Response;
    let answers = answer.responses.into_iter().filter_map(|answer| answer.response).map(|answer| match answer {
        Response::ResponseRange(range) => kv::OpDone::Range(found(range)),
        Response::ResponsePut(put) => kv::OpDone::Put(put.prev_kv.map(key_value)),
        Response::ResponseDeleteRange(delete) => {
            let prev_kvs = delete.prev_kvs.into_iter().map(key_value).collect();
            kv::OpDone::Delete(delete.deleted.unsigned_abs(), prev_kvs)
        }
        Response::ResponseTxn(txn) => kv::OpDone::Txn(txn_done(txn)),
    });
    kv::TxnDone { succeeded: answer.succeeded, answers: answers.collect() }
}

/// The revision in a header.
#[must_use]
pub fn at(header: Option<pb::ResponseHeader>) -> Revision {
    revision(header.map_or(0, |header| header.revision))
}
