//! Requests for many keys of a hashed keyspace: each shard gets the request for its own keys, and the answers are
//! merged in the requested order. A read of keys in several keyspaces is cut at their prefixes, and merged in the same way.
//!
//! | in the shards' answers | in the merged answer |
//! |--------------------|---------|
//! | sorted keys | sorted keys |
//! | at most `limit` keys, and whether there are more | the first `limit` of all keys, and whether there are more |
//! | the number of keys | the sum |
//! | revisions | 0, which means none: each shard counts its own revisions |
//!
//! Each key is shown as it was at some moment between request and answer, and these moments may differ from shard to
//! shard: there is no common snapshot. So such a request cannot name a revision, nor be part of a transaction, and watches
//! over several shards are not supported: a client that resumes a watch needs one revision to continue from.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Instant;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_control::swami::DEFAULT;
use quorate_kv::{Delete, Found, KeyValue, Range, Revision, SortOrder, SortTarget, Span};

use super::Keys;
use crate::cluster::{REROUTE_INTERVAL, REROUTE_WAIT_MAX};
use crate::error::{Error, Pending};
use crate::limits::{MemoryPermit, offload};
use crate::request::{Call, Deleted, RangeReply, RangeRequest, Shard, WholeRange};

/// How many keys are deleted concurrently.
const DELETIONS_MAX: usize = 256;
/// How many pieces of a range over several keyspaces are read concurrently.
const PIECES_MAX: usize = 16;

/// Repeats a request whose keys were moved to other keyspaces, which this node will learn of shortly.
pub(super) async fn following_moves<T, F: Future<Output = Result<T, Error>>>(
    attempt: impl Fn() -> F,
) -> Result<T, Error> {
    let asked_at = Instant::now();
    loop {
        match attempt().await {
            Err(Error::KeysMoved) if asked_at.elapsed() < REROUTE_WAIT_MAX => {}
            done => return done,
        }
        tokio::time::sleep(REROUTE_INTERVAL).await;
    }
}

/// Reads many keys, from all keyspaces and shards that have some of them.
pub(super) fn range<'a>(keys: &'a Keys, call: &'a Call, request: RangeRequest) -> Pending<'a, RangeReply> {
    Box::pin(async move { following_moves(|| range_in_pieces(keys, call, &request)).await })
}

/// Cuts a span wherever the keys of a keyspace begin or end, so that each piece is in one keyspace. Nothing is asked for the keys that a
/// keyspace hides in the one around it.
pub(super) fn pieces(keys: &Keys, span: &Span) -> Vec<Span> {
    let mut cuts = BTreeSet::new();
    for mount in keys.topology.mounts.all().iter().filter(|mount| mount.is_open && !mount.is_internal()) {
        let held = Span::prefix(mount.prefix.clone());
        let borders = [Some(held.start()), end_of(&held)].into_iter().flatten();
        cuts.extend(borders.filter(|border| *border > span.start() && span.contains(border)).cloned());
    }
    let starts = [span.start()].into_iter().chain(&cuts).cloned();
    let ends = cuts.iter().map(Some).chain([end_of(span)]);
    let piece = |(start, end): (Bytes, Option<&Bytes>)| match end {
        Some(end) => Span::Range(start, end.clone()),
        None => Span::From(start),
    };
    starts.zip(ends).map(piece).collect()
}

fn end_of(span: &Span) -> Option<&Bytes> {
    if let Span::Range(_, end) = span { Some(end) } else { None }
}

async fn range_in_pieces(keys: &Keys, call: &Call, request: &RangeRequest) -> Result<RangeReply, Error> {
    // A revision belongs to one keyspace, so a read of several at a revision is left whole, and is refused.
    let pieces = if request.range.revision == Revision(0) { pieces(keys, &request.range.span) } else { Vec::new() };
    if pieces.len() <= 1 {
        return range_once(keys, call, request).await;
    }
    let read = |span: Span| {
        let first_key = Span::Key(span.start().clone());
        let range = Range { span, ..request_to_shard(&request.range) };
        let piece = RangeRequest { range, accepts_stream: false, ..request.clone() };
        async move {
            let reply = range_once(keys, call, &piece).await;
            reply.map_err(|error| with_keyspace(keys, call, &first_key, error))?.whole().await
        }
    };
    let reads: Vec<_> = pieces.into_iter().map(read).collect();
    merged(&request.range, stream::iter(reads).buffered(PIECES_MAX).try_collect().await?).await
}

/// Names the keyspace of `key` in an error which says that it does not answer: the client cannot know which of several it was.
pub(super) fn with_keyspace(keys: &Keys, call: &Call, key: &Span, error: Error) -> Error {
    // A node that forwarded the read, and a client that requires a leader, act on the plain error.
    if call.forwarded_for.is_some() || keys.leader.check(call).is_err() {
        return error;
    }
    let Ok(mount) = keys.topology.mounts.holding([key]) else { return error };
    let name = mount.as_ref().map_or(DEFAULT, |mount| mount.called()).to_owned();
    match error {
        Error::NoLeader => Error::KeyspaceLeaderless(name),
        Error::TimedOut => Error::KeyspaceTimedOut(name),
        error => error,
    }
}

/// Reads many keys of one keyspace, from all of its shards if it is hashed.
async fn range_once(keys: &Keys, call: &Call, request: &RangeRequest) -> Result<RangeReply, Error> {
    let shards = keys.topology.mounts.shards(&request.range.span);
    if shards.is_empty() {
        return keys.router.range(call, request.clone()).await;
    }
    if request.range.revision > Revision(0) {
        return Err(Error::ShardsHaveNoRevision);
    }
    let count = shards.len() as u32;
    let part = RangeRequest { range: request_to_shard(&request.range), accepts_stream: false, ..request.clone() };
    let one = |number| RangeRequest { shard: Some(Shard { number, count }), ..part.clone() };
    let asked = shards.into_iter().map(async |number| keys.router.range(call, one(number)).await?.whole().await);
    merged(&request.range, try_join_all(asked).await?).await
}

async fn merged(range: &Range, wholes: Vec<WholeRange>) -> Result<RangeReply, Error> {
    let permit = MemoryPermit::sum(wholes.iter().filter_map(|whole| whole.permit.as_ref()));
    let is_slow_to_encode = wholes.iter().any(|whole| whole.is_slow_to_encode);
    let answers = wholes.into_iter().map(|whole| whole.found).collect();
    let found = if is_slow_to_encode {
        let range = range.clone();
        offload(move || merge(&range, answers)).await?
    } else {
        merge(range, answers)
    };
    Ok(RangeReply::Whole(WholeRange { revision: Revision(0), found, permit, is_slow_to_encode }))
}

/// Deletes many keys of one keyspace. If it is hashed, this first lists the keys in all shards, and then deletes them
/// one by one. If one deletion fails, others may have succeeded. It is safe to repeat the request.
pub(super) async fn delete(keys: &Keys, call: &Call, delete: Delete) -> Result<Deleted, Error> {
    following_moves(|| delete_once(keys, call, &delete)).await
}

async fn delete_once(keys: &Keys, call: &Call, delete: &Delete) -> Result<Deleted, Error> {
    if keys.topology.mounts.shards(&delete.span).is_empty() {
        return keys.delete_in_one(call, delete.clone()).await;
    }
    if call.operation_id.is_some() {
        return Err(Error::ShardsTakeNoId);
    }
    // If the client asks for the values, the listing reserves their memory before anything is deleted.
    let all = RangeRequest::new(Range { keys_only: !delete.prev_kv, ..Range::of(delete.span.clone()) });
    let WholeRange { found, permit, .. } = range_once(keys, call, &all).await?.whole().await?;
    let (mut deleted, mut prev_kvs) = (0, Vec::new());
    for chunk in found.kvs.chunks(DELETIONS_MAX) {
        let one = |key: &Bytes| Delete { span: Span::Key(key.clone()), prev_kv: delete.prev_kv };
        for done in join_all(chunk.iter().map(|kv| keys.delete_in_one(call, one(&kv.key)))).await {
            let done = done?;
            deleted += done.count;
            prev_kvs.extend(done.previous);
        }
    }
    Ok(Deleted { revision: Revision(0), count: deleted, previous: prev_kvs, permit })
}

/// The request to each shard. If the answer is sorted by value, the shards must send the values even if the client
/// wants only keys: merging needs them.
fn request_to_shard(range: &Range) -> Range {
    Range { keys_only: range.keys_only && range.sort_target != SortTarget::Value, ..range.clone() }
}

/// Merges the shards' answers to the same range into the answer that a single store with all keys would give.
fn merge(range: &Range, answers: Vec<Found>) -> Found {
    let mut all = Found::default();
    // A shard may have ended its page before the limit, because of its size. Then its later keys are unknown, and the
    // merged answer must end there, too.
    let limit = usize::try_from(range.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let early = answers.iter().filter(|answer| answer.more && answer.kvs.len() < limit);
    let complete_up_to = early.filter_map(|answer| answer.kvs.last()).map(|kv| kv.key.clone()).min();
    for answer in answers {
        all.count += answer.count;
        all.more |= answer.more;
        all.kvs.extend(answer.kvs);
    }
    // Sorting is fast here, because the answers are sorted already.
    all.kvs.sort_by(|a, b| order(range, a, b));
    if let Some(last) = complete_up_to {
        all.kvs.retain(|kv| kv.key <= last);
    }
    all.more |= all.kvs.len() > limit;
    all.kvs.truncate(limit);
    if range.keys_only {
        all.kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
    }
    all
}

/// The order in which a store sorts its answer. Equal entries are in key order.
fn order(range: &Range, a: &KeyValue, b: &KeyValue) -> Ordering {
    let order = match range.sort_target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    };
    let order = if range.sort_order == SortOrder::Descend { order.reverse() } else { order };
    order.then_with(|| a.key.cmp(&b.key))
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use quorate_kv::{Command, Kv as Store, MemoryTable, Put};
    use quorate_model::{Machine as _, hash};
    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    type Chance = ChaCha8Rng;

    fn some_key(chance: &mut Chance) -> Bytes {
        format!("{:02}", chance.random_range(0..40)).into()
    }

    fn some_range(chance: &mut Chance) -> Range {
        let (from, to) = (some_key(chance), some_key(chance));
        let span = if chance.random() { Span::From(from) } else { Span::Range(from, to) };
        let mut some = |below: u64| chance.random_range(0..below);
        Range {
            limit: some(12),
            sort_order: [SortOrder::None, SortOrder::Ascend, SortOrder::Descend][some(3) as usize],
            sort_target: [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value]
                [some(5) as usize],
            keys_only: some(3) == 0,
            count_only: some(8) == 0,
            min_mod_revision: Revision(some(2) * some(40)),
            max_create_revision: Revision(some(2) * some(100)),
            ..Range::of(span)
        }
    }

    fn answer(store: &Store<MemoryTable>, range: &Range) -> Found {
        store.view().range(range).expect("now can be read")
    }

    /// The merged answers of shards equal the answer of a single store with all keys. The test makes the same writes in
    /// both, at the same revisions.
    #[test]
    fn merged_answers_are_those_of_one_store() {
        for seed in 0..300 {
            let mut chance = Chance::seed_from_u64(seed);
            let count = NonZeroU32::new(chance.random_range(1..6)).expect("at least one");
            let mut whole = Store::<MemoryTable>::default();
            let mut shards = vec![whole.clone(); count.get() as usize];
            for _ in 0..60 {
                let key = some_key(&mut chance);
                let shard = &mut shards[hash::shard(&key, count) as usize];
                let command = if chance.random_ratio(1, 4) {
                    Command::Delete(Delete { span: Span::Key(key), prev_kv: false })
                } else {
                    Command::Put(Put::new(key, some_key(&mut chance)))
                };
                shard.skip_to(whole.view().revision());
                shard.apply(0, &command);
                whole.apply(0, &command);
            }
            for _ in 0..40 {
                let range = some_range(&mut chance);
                let answers = shards.iter().map(|shard| answer(shard, &request_to_shard(&range))).collect();
                assert_eq!(merge(&range, answers), answer(&whole, &range), "seed {seed}: {range:?}");
            }
        }
    }
}
