//! Translates between etcd's messages and the store's types on the server's side. `client` does so on the client's
//! side.
//!
//! Bytes are shared, and copied only where a command keeps them. A message can contain what the store has no type for:
//! an empty operation, or an enum value from a later version. Such a message is refused here, with etcd's error.

use bytes::Bytes;
use quorate_kv as kv;
use quorate_kv::{Comparison, LeaseId, Revision, SortOrder, SortTarget, Span};
use tonic::Status;

use crate::errors::{EtcdError, OrStatus};
use quorate_etcd_messages::{etcdserverpb as pb, mvccpb};
use quorate_frontend::{Error, Frontend};

/// Values of at least this size stay in the buffer of the request; see [`own`].
const SHARED_BYTES_MIN: usize = 4 << 10;

/// The store's value for each value of etcd's enums, in the order of their numbers.
pub(crate) const SORT_ORDERS: [SortOrder; 3] = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend];
pub(crate) const SORT_TARGETS: [SortTarget; 5] =
    [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value];
pub(crate) const COMPARISONS: [Comparison; 4] =
    [Comparison::Equal, Comparison::Greater, Comparison::Less, Comparison::NotEqual];

fn numbered<T: Copy>(values: &[T], number: i32) -> Option<T> {
    values.get(usize::try_from(number).ok()?).copied()
}

/// Copies short bytes that a command keeps. The bytes of a request are slices of a buffer of 8 KiB, and a slice would
/// keep the whole buffer in memory for as long as the command is in the log, until the next checkpoint.
#[must_use]
pub fn own(bytes: Bytes) -> Bytes {
    if bytes.len() < SHARED_BYTES_MIN { Bytes::copy_from_slice(&bytes) } else { bytes }
}

/// The set of keys that etcd's fields `key` and `range_end` describe. An empty end means the single key, and the end
/// `\0` means no end. The key `\0` without an end means all keys.
///
/// # Errors
/// [`Error::EmptyKey`].
pub fn span(key: Bytes, range_end: Bytes) -> Result<Span, Error> {
    if key.is_empty() { Err(Error::EmptyKey) } else { Ok(Span::of(key, range_end)) }
}

/// A requested revision; below 1 means none.
#[must_use]
pub fn revision(wire: i64) -> Revision {
    Revision(u64::try_from(wire).unwrap_or(0))
}

/// A counter in the type of etcd's messages. Counters of this store stay far below 2^63.
#[must_use]
pub fn wire(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// A range.
///
/// # Errors
/// An empty key, or a sort order or target that is not known.
pub fn range(request: pb::RangeRequest) -> Result<kv::Range, Status> {
    let sort_target = numbered(&SORT_TARGETS, request.sort_target).ok_or(EtcdError::InvalidSort)?;
    let sort_order = numbered(&SORT_ORDERS, request.sort_order).ok_or(EtcdError::InvalidSort)?;
    Ok(kv::Range {
        span: span(request.key, request.range_end).or_status()?,
        revision: revision(request.revision),
        limit: u64::try_from(request.limit).unwrap_or(0),
        sort_order,
        sort_target,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: revision(request.min_mod_revision),
        max_mod_revision: revision(request.max_mod_revision),
        min_create_revision: revision(request.min_create_revision),
        max_create_revision: revision(request.max_create_revision),
    })
}

/// A put.
///
/// # Errors
/// An empty key, or a value or a lease beside the flag that ignores it.
pub fn put(request: pb::PutRequest) -> Result<kv::Put, Error> {
    let put = kv::Put {
        key: own(request.key),
        value: own(request.value),
        lease: LeaseId(request.lease),
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        ignore_lease: request.ignore_lease,
    };
    kv::check::put(&put)?;
    Ok(put)
}

/// A deletion.
///
/// # Errors
/// An empty key.
pub fn delete(request: pb::DeleteRangeRequest) -> Result<kv::Delete, Error> {
    Ok(kv::Delete { span: span(own(request.key), own(request.range_end))?, prev_kv: request.prev_kv })
}

/// A transaction. `ops_max` limits each of its three lists. A nested transaction may use what is left of the limit.
///
/// # Errors
/// Those of its parts, too many operations, or a key that is written twice.
pub fn txn(request: pb::TxnRequest, ops_max: usize) -> Result<kv::Txn, Status> {
    let txn = txn_unchecked(request)?;
    kv::check::txn(&txn, ops_max).map_err(Error::from).or_status()?;
    Ok(txn)
}

fn txn_unchecked(request: pb::TxnRequest) -> Result<kv::Txn, Status> {
    let branch = |ops: Vec<pb::RequestOp>| ops.into_iter().map(op).collect::<Result<_, _>>();
    Ok(kv::Txn {
        compare: request.compare.into_iter().map(compare).collect::<Result<_, _>>()?,
        success: branch(request.success)?,
        failure: branch(request.failure)?,
    })
}

fn op(op: pb::RequestOp) -> Result<kv::Op, Status> {
    use pb::request_op::Request;
    Ok(match op.request.ok_or(Error::KeyNotFound).or_status()? {
        Request::RequestRange(request) => {
            let (key, range_end) = (own(request.key), own(request.range_end));
            kv::Op::Range(range(pb::RangeRequest { key, range_end, ..request })?)
        }
        Request::RequestPut(request) => kv::Op::Put(put(request).or_status()?),
        Request::RequestDeleteRange(request) => kv::Op::Delete(delete(request).or_status()?),
        Request::RequestTxn(request) => kv::Op::Txn(txn_unchecked(request)?),
    })
}

fn compare(compare: pb::Compare) -> Result<kv::Compare, Status> {
    use pb::compare::{CompareTarget, TargetUnion};
    let result = numbered(&COMPARISONS, compare.result).ok_or(EtcdError::InvalidCompare)?;
    // The target decides what is compared. An operand of another kind is ignored, and a missing operand counts as zero.
    let target = CompareTarget::try_from(compare.target).map_err(|_| EtcdError::InvalidCompare)?;
    let operand = match (target, compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(version))) => kv::Operand::Version(version),
        (CompareTarget::Version, _) => kv::Operand::Version(0),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(revision))) => kv::Operand::Create(revision),
        (CompareTarget::Create, _) => kv::Operand::Create(0),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(revision))) => kv::Operand::Mod(revision),
        (CompareTarget::Mod, _) => kv::Operand::Mod(0),
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => kv::Operand::Value(own(value)),
        (CompareTarget::Value, _) => kv::Operand::Value(Bytes::new()),
        (CompareTarget::Lease, Some(TargetUnion::Lease(lease))) => kv::Operand::Lease(lease),
        (CompareTarget::Lease, _) => kv::Operand::Lease(0),
    };
    Ok(kv::Compare { span: span(own(compare.key), own(compare.range_end)).or_status()?, result, operand })
}

/// A version of a key.
#[must_use]
pub fn key_value(kv: kv::KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: kv.key,
        create_revision: wire(kv.create_revision.0),
        mod_revision: wire(kv.mod_revision.0),
        version: wire(kv.version),
        value: kv.value,
        lease: kv.lease.0,
    }
}

/// A change.
#[must_use]
pub fn event(event: kv::Event) -> mvccpb::Event {
    let kind = match event.kind {
        kv::EventKind::Put => mvccpb::event::EventType::Put,
        kv::EventKind::Delete => mvccpb::event::EventType::Delete,
    };
    mvccpb::Event { r#type: kind as i32, kv: Some(key_value(event.kv)), prev_kv: event.prev_kv.map(key_value) }
}

/// The result of a range.
#[must_use]
pub fn found(header: Option<pb::ResponseHeader>, found: kv::Found) -> pb::RangeResponse {
    pb::RangeResponse {
        header,
        kvs: found.kvs.into_iter().map(key_value).collect(),
        more: found.more,
        count: wire(found.count),
    }
}

/// The result of a put.
#[must_use]
pub fn put_done(header: Option<pb::ResponseHeader>, prev_kv: Option<kv::KeyValue>) -> pb::PutResponse {
    pb::PutResponse { header, prev_kv: prev_kv.map(key_value) }
}

/// The result of a deletion.
#[must_use]
pub fn delete_done(
    header: Option<pb::ResponseHeader>,
    deleted: u64,
    prev_kvs: Vec<kv::KeyValue>,
) -> pb::DeleteRangeResponse {
    pb::DeleteRangeResponse { header, deleted: wire(deleted), prev_kvs: prev_kvs.into_iter().map(key_value).collect() }
}

/// The result of a transaction. The nested answers have headers with a revision only. Until the first write, that is
/// the revision before the transaction.
#[must_use]
pub fn txn_done(header: pb::ResponseHeader, done: kv::TxnDone) -> pb::TxnResponse {
    let before = if writes(&done) { header.revision - 1 } else { header.revision };
    let mut seen = before;
    answers(header, &mut seen, header.revision, done)
}

fn answers(header: pb::ResponseHeader, seen: &mut i64, after: i64, done: kv::TxnDone) -> pb::TxnResponse {
    use pb::response_op::Response;
    let mut responses = Vec::with_capacity(done.answers.len());
    for answer in done.answers {
        if matches!(answer, kv::OpDone::Put(_)) || matches!(answer, kv::OpDone::Delete(1.., _)) {
            *seen = after;
        }
        let inner = pb::ResponseHeader { revision: *seen, ..Default::default() };
        let response = match answer {
            kv::OpDone::Range(range) => Response::ResponseRange(found(Some(inner), range)),
            kv::OpDone::Put(prev_kv) => Response::ResponsePut(put_done(Some(inner), prev_kv)),
            kv::OpDone::Delete(deleted, prev) => Response::ResponseDeleteRange(delete_done(Some(inner), deleted, prev)),
            kv::OpDone::Txn(done) => Response::ResponseTxn(answers(inner, seen, after, done)),
        };
        responses.push(pb::ResponseOp { response: Some(response) });
    }
    pb::TxnResponse { header: Some(header), succeeded: done.succeeded, responses }
}

fn writes(done: &kv::TxnDone) -> bool {
    done.answers.iter().any(|answer| match answer {
        kv::OpDone::Range(_) => false,
        kv::OpDone::Put(_) => true,
        kv::OpDone::Delete(deleted, _) => *deleted > 0,
        kv::OpDone::Txn(done) => writes(done),
    })
}

/// The header of an answer at `revision`.
#[must_use]
pub fn header(frontend: &Frontend, revision: Revision) -> pb::ResponseHeader {
    pb::ResponseHeader {
        cluster_id: frontend.cluster.id,
        member_id: frontend.cluster.member_id,
        revision: wire(revision.0),
        raft_term: frontend.term.announced(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(request: pb::TxnRequest) -> String {
        let status = txn(request, 128).expect_err("it is wrong");
        status.message().trim_start_matches("etcdserver: ").to_owned()
    }

    #[test]
    fn what_is_nested_counts_against_what_is_left() {
        let nested = |ops: usize| pb::TxnRequest {
            success: vec![pb::RequestOp {
                request: Some(pb::request_op::Request::RequestTxn(pb::TxnRequest {
                    success: vec![
                        pb::RequestOp {
                            request: Some(pb::request_op::Request::RequestRange(pb::RangeRequest {
                                key: "k".into(),
                                ..Default::default()
                            })),
                        };
                        ops
                    ],
                    ..Default::default()
                })),
            }],
            ..Default::default()
        };
        assert!(txn(nested(127), 128).is_ok());
        assert_eq!(refused(nested(128)), Error::TooManyOps.to_string());
    }

    #[test]
    fn the_tables_have_the_numbers_of_etcds_enums() {
        fn check<Own: std::fmt::Debug, Etcd: TryFrom<i32> + std::fmt::Debug>(values: &[Own]) {
            let of_etcd: Vec<Etcd> = (0..).map_while(|number| Etcd::try_from(number).ok()).collect();
            assert_eq!(format!("{values:?}"), format!("{of_etcd:?}"));
        }
        check::<_, pb::range_request::SortOrder>(&SORT_ORDERS);
        check::<_, pb::range_request::SortTarget>(&SORT_TARGETS);
        check::<_, pb::compare::CompareResult>(&COMPARISONS);
    }

    #[test]
    fn a_comparison_that_is_not_known_is_called_one() {
        let known = pb::Compare { key: "k".into(), ..Default::default() };
        for unknown in [pb::Compare { result: 9, ..known.clone() }, pb::Compare { target: 9, ..known }] {
            let request = pb::TxnRequest { compare: vec![unknown], ..Default::default() };
            assert!(refused(request).contains("a comparison has"));
        }
    }

    #[test]
    fn an_operation_of_nothing_is_refused_as_etcd_does() {
        let request = pb::TxnRequest { success: vec![pb::RequestOp { request: None }], ..Default::default() };
        assert_eq!(refused(request), Error::KeyNotFound.to_string());
    }
}
