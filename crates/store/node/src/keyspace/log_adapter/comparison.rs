//! Comparison: from time to time, all members of a keyspace check whether their stores are equal.
//!
//! The head, the member that orders the log, also orders the comparisons. Each member hashes its store as it was at that index of the log,
//! on a separate thread, and sends the hash to all other members.
//!
//! | a member finds | result |
//! |----------------|--------|
//! | a majority has another hash | it stops, sets its data aside, and receives a copy like a node whose disk was lost |
//! | all hashes are known, and no majority has the same | the head raises etcd's CORRUPT alarm: writes are refused until an operator has looked |
//! | anything else | all is well, or too few hashes are known |
//!
//! This finds data that was changed by a broken disk, broken memory or a bug. Rejected: votes on single keys, because a member that differs
//! in one key may differ in others.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_kv::{Alarm, AlarmKind, Command, Revision};
use quorate_model::{Feature, Instant, NodeId};
use quorate_protocols::chain::Request;
use quorate_runtime::host::AdapterContext;
use tokio::sync::oneshot;
use xxhash_rust::xxh3::xxh3_64;

use super::super::peer_rpc::{PeerRpc, PeerRpcBody, PeerRpcId};
use super::super::{InUse, View};
use super::{CatchUp, Chore, PendingRequest, Replica, Requests, Role};

/// How long a member repeats its hash: messages may be lost, and other members may take longer to hash their stores.
const SEND_FOR: Duration = Duration::from_secs(60);
/// How often it repeats the hash.
const SEND_INTERVAL: Duration = Duration::from_secs(1);
/// For how many comparisons the hashes of other members are remembered.
const COMPARISONS_MAX: usize = 4;

/// See the module.
#[derive(Default)]
pub(super) struct Comparison {
    every: Option<Duration>,
    /// When the next comparison is due. It stays due until this node orders one as the head, or sees one in the log.
    due: Option<Instant>,
    /// The index of the last comparison for which this node has hashed its store, or is doing so.
    hashed_index: u64,
    /// The comparison whose hash is being computed.
    hashing: Option<(u64, oneshot::Receiver<u64>, InUse)>,
    /// This node's last hash with the index of its comparison, and until when it is sent.
    own: Option<(u64, u64, Instant)>,
    sent_at: Instant,
    /// The index of the last comparison that an alarm has covered. After an operator lowers the alarm, only a later one raises it again.
    alarmed_index: u64,
    /// The hashes of the members, by the index of the comparison.
    hashes: BTreeMap<u64, BTreeMap<NodeId, u64>>,
}

/// The result of a comparison, for one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    /// A majority has the same hash as this node.
    Same,
    /// A majority has another hash.
    Differs,
    /// All hashes are known, and no majority has the same.
    Divided,
    /// Too few hashes are known.
    Open,
}

/// Judges the hashes that are `known` so far. `own` is this node's.
fn verdict(members: &[NodeId], known: &BTreeMap<NodeId, u64>, own: u64) -> Verdict {
    let hashes: Vec<u64> = members.iter().filter_map(|node| known.get(node).copied()).collect();
    let count = |hash: u64| hashes.iter().filter(|other| **other == hash).count();
    let majority = hashes.iter().copied().find(|hash| count(*hash) > members.len() / 2);
    match majority {
        Some(hash) if hash == own => Verdict::Same,
        Some(_) => Verdict::Differs,
        None if hashes.len() == members.len() => Verdict::Divided,
        None => Verdict::Open,
    }
}

/// The hash of all versions in a store.
fn hash_of(view: &View) -> u64 {
    let state = view.hash(Revision(0)).expect("the newest revision can be read");
    let numbers = [state.hash, state.revision.0, state.compacted.0];
    xxh3_64(&numbers.map(u64::to_be_bytes).concat())
}

impl Comparison {
    /// Compares at this interval from now on; never if it is 0.
    pub fn set_interval(&mut self, every: Duration) {
        let every = Some(every).filter(|every| !every.is_zero());
        if every != self.every {
            (self.every, self.due) = (every, None);
        }
    }

    /// What the next loop of the keyspace starts with. That loop replays the last comparison, and need not hash the store for it again.
    pub fn for_next_loop(&self) -> Self {
        Self { every: self.every, due: self.due, hashed_index: self.hashed_index, ..Self::default() }
    }

    /// The alarm was raised at some time after the comparison at this index.
    pub fn on_alarm(&mut self, index: u64) {
        self.alarmed_index = self.alarmed_index.max(index);
    }

    /// Remembers the hash that a member had at this index of the log.
    pub fn on_hash(&mut self, node: NodeId, index: u64, hash: u64) {
        self.hashes.entry(index).or_default().insert(node, hash);
        while self.hashes.len() > COMPARISONS_MAX {
            self.hashes.pop_first();
        }
    }

    /// Takes the next step of a comparison, if one is due.
    pub fn advance(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        catch_up: &CatchUp,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        self.order_comparison(replica, requests, catch_up, cx);
        self.hash_store(replica, cx);
        let member = replica.member(cx);
        if member.machine().view().alarms().iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) {
            self.on_alarm(member.standing().applied);
            replica.signals.used.note(); // the keyspace stays awake, so that a search for alarms need not wake any
        }
        let Some((index, hash, until)) = self.own else { return };
        let members = replica.member(cx).members();
        if !members.contains(&replica.options.me) {
            self.own = None; // the node receives a copy, or has left the keyspace
            return;
        }
        let known = self.hashes.get(&index).cloned().unwrap_or_default();
        match verdict(&members, &known, hash) {
            Verdict::Differs => {
                if let Err(error) = replica.options.store.condemn() {
                    tracing::error!("cannot note in the store's folder that its data is wrong: {error}");
                }
                return;
            }
            Verdict::Divided => self.raise_corrupt(replica, requests, index, cx),
            Verdict::Same | Verdict::Open => {}
        }
        if cx.now >= until {
            self.own = None;
        } else if cx.now - self.sent_at >= SEND_INTERVAL {
            self.sent_at = cx.now;
            let id = PeerRpcId { node: replica.options.me.0, number: index };
            for node in members.into_iter().filter(|node| *node != replica.options.me) {
                replica.send_rpc(PeerRpc { id, body: PeerRpcBody::Holds(index, hash) }, node, cx);
            }
        }
    }

    /// On the head, orders a comparison if one is due.
    fn order_comparison(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        catch_up: &CatchUp,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let Some(every) = self.every else { return };
        let due = *self.due.get_or_insert(cx.now + every);
        if cx.now < due || requests.is_in_flight(Chore::Comparison) || !catch_up.is_done() {
            return;
        }
        let member = replica.member(cx);
        if replica.is_head(cx)
            && Feature::Comparisons.is_on(member.machine().view().level())
            && member.members().len() > 1
        {
            self.due = Some(cx.now + every);
            requests.order(replica, Chore::Comparison, Command::Compare, cx);
        }
    }

    /// Lets another thread hash the store as it was at the index of the newest comparison.
    fn hash_store(&mut self, replica: &Replica, cx: &AdapterContext<'_, Role>) {
        if let Some((index, hash, _)) = &mut self.hashing {
            match hash.try_recv() {
                Ok(hash) => {
                    let index = *index;
                    (self.hashing, self.own) = (None, Some((index, hash, cx.now + SEND_FOR)));
                    self.on_hash(replica.options.me, index, hash);
                }
                Err(oneshot::error::TryRecvError::Empty) => {}
                Err(oneshot::error::TryRecvError::Closed) => self.hashing = None, // the store failed, and reports it
            }
            return;
        }
        let Some((index, view)) = replica.member(cx).machine().take_compared() else { return };
        if *index <= self.hashed_index {
            return;
        }
        self.due = self.every.map(|every| cx.now + every);
        let (sender, hash) = oneshot::channel();
        let (index, view) = (*index, view.clone());
        tokio::task::spawn_blocking(move || {
            let _ = sender.send(hash_of(&view)); // the node may have stopped
        });
        (self.hashed_index, self.hashing) = (index, Some((index, hash, InUse::of(&replica.signals))));
    }

    fn raise_corrupt(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        index: u64,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        if index <= self.alarmed_index || requests.is_in_flight(Chore::Alarm) || !replica.is_head(cx) {
            return;
        }
        tracing::error!(
            "the members hold different data in keyspace {}, and no majority holds the same: nothing is written to it until \
             somebody has looked. `docs/operate/recovery.md` says how to go on",
            replica.options.name
        );
        requests.begin(Chore::Alarm);
        let alarm = Alarm { member: replica.options.me.0.into(), kind: AlarmKind::Corrupt };
        requests.request(replica, PendingRequest::Corrupt(index), Request::Command(Command::AlarmRaise(alarm)), cx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_differs_from_a_majority_is_wrong_and_without_a_majority_nobody_is_right() {
        let nodes = |count: u32| (1..=count).map(NodeId).collect::<Vec<_>>();
        for (members, known, own, expected) in [
            (3, &[(1, 7), (2, 7), (3, 7)][..], 7, Verdict::Same),
            (3, &[(1, 7), (2, 7)], 7, Verdict::Same),
            (3, &[(1, 7)], 7, Verdict::Open),
            (3, &[(1, 7), (2, 8)], 7, Verdict::Open),
            (3, &[(1, 7), (2, 8), (3, 8)], 7, Verdict::Differs),
            (3, &[(1, 7), (2, 8), (3, 9)], 7, Verdict::Divided),
            (2, &[(1, 7), (2, 8)], 7, Verdict::Divided),
            (2, &[(1, 7), (9, 8)], 7, Verdict::Open), // node 9 is not a member
            (5, &[(1, 7), (2, 8), (3, 8)], 7, Verdict::Open),
        ] {
            let known = known.iter().map(|(node, hash)| (NodeId(*node), *hash)).collect();
            assert_eq!(verdict(&nodes(members), &known, own), expected, "{members} {known:?}");
        }
    }
}
