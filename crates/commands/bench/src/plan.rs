//! The keys, the values and the requests of a workload.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::request_op::Request;
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;

use super::connection::{CallError, Link};
use super::{BenchArgs, BenchError, Stop};

/// How many keys one transaction writes while the store is filled. etcd accepts 128 operations in a transaction.
const FILL_BATCH: u64 = 100;
/// The largest size of such a transaction, in bytes. etcd accepts 1.5 MiB.
const FILL_BATCH_BYTES: u64 = 1 << 20;
/// How many such transactions are in flight.
const FILL_WIDTH: usize = 8;
/// How long to wait before a request that fills or deletes is sent again.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(super) const PUT: &str = "/etcdserverpb.KV/Put";
pub(super) const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
pub(super) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(super) const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// Draws random keys and values.
#[derive(Clone)]
pub(super) struct Plan {
    random: ChaCha8Rng,
    keys: u64,
    prefix: String,
    key_bytes: usize,
    value_bytes: usize,
    /// Random bytes, twice as many as a value has. Each value is a slice of them, so that values differ and none has to be generated.
    random_bytes: Bytes,
}

impl Plan {
    pub(super) fn new(args: &BenchArgs, client: u32) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(args.seed ^ (u64::from(client) << 32));
        let value_bytes = args.value_bytes as usize;
        let mut random_bytes = BytesMut::zeroed(value_bytes * 2);
        random.fill_bytes(&mut random_bytes);
        Self {
            random,
            keys: args.keys,
            prefix: args.prefix.clone(),
            key_bytes: args.key_bytes.into(),
            value_bytes,
            random_bytes: random_bytes.freeze(),
        }
    }

    /// A plan for another client, with the same random bytes and its own random choices.
    pub(super) fn for_client(&self, seed: u64, client: u32) -> Self {
        Self { random: ChaCha8Rng::seed_from_u64(seed ^ (u64::from(client) << 32)), ..self.clone() }
    }

    /// The key with this number. Keys sort in the order of their numbers.
    pub(super) fn key(&self, number: u64) -> Bytes {
        format!("{}{number:0width$}", self.prefix, width = self.key_bytes).into()
    }

    pub(super) fn some_number(&mut self) -> u64 {
        self.random.random_range(0..self.keys)
    }

    pub(super) fn some_key(&mut self) -> Bytes {
        let number = self.some_number();
        self.key(number)
    }

    pub(super) fn some_value(&mut self) -> Bytes {
        let at = self.random.random_range(0..self.value_bytes);
        self.random_bytes.slice(at..at + self.value_bytes)
    }

    /// Whether an event with a probability of `percent` happens.
    pub(super) fn happens(&mut self, percent: u8) -> bool {
        self.random.random_range(0..100) < percent
    }

    /// The first key of `length` consecutive keys, and the end of their range.
    pub(super) fn some_span(&mut self, length: u64) -> (Bytes, Bytes) {
        let from = self.random.random_range(0..=self.keys - length);
        (self.key(from), self.key(from + length))
    }
}

pub(super) fn put(key: Bytes, value: Bytes) -> pb::PutRequest {
    pb::PutRequest { key, value, ..Default::default() }
}

fn put_op(key: Bytes, value: Bytes) -> pb::RequestOp {
    pb::RequestOp { request: Some(Request::RequestPut(put(key, value))) }
}

pub(super) fn get(key: Bytes, serializable: bool) -> pb::RangeRequest {
    pb::RangeRequest { key, serializable, ..Default::default() }
}

/// Writes `key` if its last change was at `revision` (0: if it does not exist); otherwise reads it.
pub(super) fn compare_and_set(key: Bytes, value: Bytes, revision: i64) -> pb::TxnRequest {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    pb::TxnRequest {
        compare: vec![pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Default::default()
        }],
        success: vec![put_op(key.clone(), value)],
        failure: vec![pb::RequestOp { request: Some(Request::RequestRange(get(key, false))) }],
    }
}

/// The revision at which a compare-and-set left the key, if the answer says so. If it succeeded, that is its own revision.
pub(super) fn revision_after(answer: &pb::TxnResponse) -> Option<i64> {
    use pb::response_op::Response;
    if answer.succeeded {
        return answer.header.as_ref().map(|header| header.revision);
    }
    match answer.responses.first()?.response.as_ref()? {
        Response::ResponseRange(range) => Some(range.kvs.first().map_or(0, |kv| kv.mod_revision)),
        _ => None,
    }
}

/// Sends a request until it is answered, for as long as one request may take. Writing the same keys again does no harm.
async fn write_until_answered(link: &Link, request: &pb::TxnRequest, patience: Duration) -> Result<(), CallError> {
    let until = Instant::now() + patience;
    loop {
        match link.unary::<pb::TxnResponse>(TXN, request, patience).await {
            Err(_) if Instant::now() < until => tokio::time::sleep(RETRY_PAUSE).await,
            answered => return answered.map(drop),
        }
    }
}

/// Writes every key once, in large transactions.
pub(super) async fn fill(args: &BenchArgs, stop: &Stop) -> Result<(), BenchError> {
    let link = Arc::new(args.link(&args.endpoints[0]));
    let mut plan = Plan::new(args, u32::MAX);
    let pair_bytes = u64::from(args.key_bytes) + u64::from(args.value_bytes);
    let batch = (FILL_BATCH_BYTES / pair_bytes).clamp(1, FILL_BATCH);
    let mut in_flight = JoinSet::new();
    let mut next = 0;
    let mut failure = None;
    // Also after a failure or a stop, every transaction is awaited: none may land after the keys are deleted.
    loop {
        let goes_on = next < args.keys && failure.is_none() && !stop.is_requested();
        if goes_on && in_flight.len() < FILL_WIDTH {
            let until = (next + batch).min(args.keys);
            let success = (next..until).map(|number| put_op(plan.key(number), plan.some_value())).collect();
            let request = pb::TxnRequest { success, ..Default::default() };
            let (link, request_timeout) = (link.clone(), args.request_timeout());
            in_flight.spawn(async move { write_until_answered(&link, &request, request_timeout).await });
            next = until;
        } else if let Some(outcome) = in_flight.join_next().await {
            let outcome = outcome.expect("a filling task returns its error and does not panic");
            failure = failure.or(outcome.err());
        } else {
            return failure.map_or(Ok(()), |why| Err(BenchError::Prepare(why)));
        }
    }
}
