//! Resharding: changes the number of shards of a hashed keyspace, while requests continue. Only keys whose shard changes are moved: with
//! one more than n shards, one key in n + 1.
//!
//! | the resharder | requests |
//! |-----------|----------|
//! | claims the work, so that orders of earlier resharders are refused | continue |
//! | copies the keys that move, and then what has changed meanwhile | continue |
//! | lets each old shard cede the keys that move, so that it refuses requests for them | for these keys wait |
//! | copies what changed until then, and lets the `_system` log decide on the new layout | for these keys wait |
//! | lets each shard own its keys, and delete all others | follow the new layout |
//!
//! 1. Two shards never own the same key: the old shard has ceded it, in its own log, before any new shard owns it.
//! 2. No acknowledged write is lost: a shard accepts no write after it has ceded, and everything that it had then is copied.
//! 3. The revisions of a key never go back: before a shard takes keys, its revision passes the one that they come from.
//! 4. A resharder may stop at any time, or continue although another one has taken over. Before the decision, the next resharder starts
//!    again, and each shard still has its keys. After the decision, the next resharder finishes the work. Shards and the `_system` log
//!    refuse the orders of a resharder after a later one has claimed the work.
//!
//! Rejected: moving the keys of one shard after the other, each with its own pause, because a request for many keys would wait at each of
//! them.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Range;

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_control::swami::{ReshardStep, Resharding};
use quorate_kv::share::{Copied, KnownId, Leaving, Page};
use quorate_kv::{KeyValue, Reshard, Share};
use quorate_model::hash::Shard;

/// How often the changes are copied before requests have to wait for the rest. Each round has less to copy.
const ROUNDS: usize = 3;

/// The shards of a keyspace and the `_system` log, as one resharder reaches them.
pub trait Shards {
    /// Why the resharder has to stop. Its last order may take effect nevertheless.
    type Error;

    /// Gives an order to a shard. Returns whether the shard holds only its own keys then.
    fn order(&self, shard: u32, order: Reshard) -> impl Future<Output = Result<bool, Self::Error>>;

    /// The next page of the keys that leave a shard.
    fn leaving(&self, leaving: Leaving, copied: Copied) -> impl Future<Output = Result<Page, Self::Error>>;

    /// Lets the `_system` log decide on a step.
    fn decide(&self, step: ReshardStep) -> impl Future<Output = Result<(), Self::Error>>;
}

/// Does the remaining work of `resharding`, for the resharder that has claimed it.
pub async fn run<S: Shards>(shards: &S, resharding: Resharding) -> Result<(), S::Error> {
    let Resharding { from, to, claim, is_decided } = resharding;
    if !is_decided {
        copy_all(shards, from, to).await?;
        shards.decide(ReshardStep::Decide { claim }).await?;
    }
    let own = |index| Share::Shard(Shard { index, count: to });
    own_all(shards, 0..to.get(), own).await?;
    sweep_all(shards, 0..to.get()).await?;
    shards.decide(ReshardStep::Finish { claim }).await
}

async fn copy_all<S: Shards>(shards: &S, from: NonZeroU32, to: NonZeroU32) -> Result<(), S::Error> {
    let before = |index| if index < from.get() { Share::Shard(Shard { index, count: from }) } else { Share::Nothing };
    let (old, all) = (0..from.get(), 0..from.max(to).get());
    own_all(shards, all.clone(), before).await?;
    sweep_all(shards, all).await?; // another resharder may have left old copies
    let leaving = |index| Leaving { from: Shard { index, count: from }, count: to };
    let mut copied = vec![Copied::NOTHING; from.get() as usize];
    for _ in 0..ROUNDS {
        copied =
            try_join_all(old.clone().zip(copied).map(|(index, copied)| copy(shards, leaving(index), copied))).await?;
    }
    own_all(shards, old.clone(), |index| Share::Ceding(Shard { index, count: from }, to)).await?;
    try_join_all(old.zip(copied).map(|(index, copied)| copy(shards, leaving(index), copied))).await?;
    Ok(())
}

async fn own_all<S: Shards>(shards: &S, of: Range<u32>, share: impl Fn(u32) -> Share) -> Result<(), S::Error> {
    try_join_all(of.map(|index| shards.order(index, Reshard::Own(share(index))))).await.map(drop)
}

async fn sweep_all<S: Shards>(shards: &S, of: Range<u32>) -> Result<(), S::Error> {
    try_join_all(of.map(|index| sweep(shards, index))).await.map(drop)
}

async fn sweep<S: Shards>(shards: &S, index: u32) -> Result<(), S::Error> {
    while !shards.order(index, Reshard::Sweep).await? {}
    Ok(())
}

/// The part of a page that goes to one shard.
#[derive(Default)]
struct Delivery {
    held: Vec<KeyValue>,
    gone: Vec<Bytes>,
    ids: Vec<KnownId>,
}

/// Copies what leaves a shard, starting from `copied`, until nothing new is left.
async fn copy<S: Shards>(shards: &S, leaving: Leaving, mut copied: Copied) -> Result<Copied, S::Error> {
    let (from, to) = (leaving.from.count.get(), leaving.count.get());
    let gaining = if from < to { from..to } else { 0..to };
    loop {
        let page = shards.leaving(leaving, copied).await?;
        // With the last page, all shards that gain keys pass the revision of this shard, even those that get no key.
        let all = gaining.clone().filter(|index| page.is_last && *index != leaving.from.index);
        let mut deliveries: BTreeMap<u32, Delivery> = all.map(|index| (index, Delivery::default())).collect();
        for kv in page.held {
            leaving.to(&kv.key).into_iter().for_each(|to| deliveries.entry(to).or_default().held.push(kv.clone()));
        }
        for key in page.gone {
            leaving.to(&key).into_iter().for_each(|to| deliveries.entry(to).or_default().gone.push(key.clone()));
        }
        for known in page.ids {
            deliveries.entry(known.to).or_default().ids.push(known);
        }
        let after = page.revision;
        let take = |(to, Delivery { held, gone, ids })| shards.order(to, Reshard::Take { after, held, gone, ids });
        try_join_all(deliveries.into_iter().map(take)).await?;
        copied = page.copied;
        if page.is_last {
            return Ok(copied);
        }
    }
}
