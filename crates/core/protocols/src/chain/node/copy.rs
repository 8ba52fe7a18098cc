//! Copying: a joiner that cannot resume gets a snapshot from the tail, page by page, and then the log after it, while writes go on.
//!
//! | at | event | does | sends |
//! |----|-------|------|-------|
//! | tail | Welcome, with a log that ends before ours begins | takes a snapshot | joiner: its first Page |
//! | joiner | Page | puts it into a blank machine | tail: Fetch, once its storage keeps up |
//! | tail | Fetch | nothing | joiner: the next Pages (`stream`) |
//! | joiner | the last Page | makes the snapshot durable, then begins from it | tail: Welcome and Holds |
//! | joiner | alarm | nothing | tail: Fetch, once more |
//!
//! A snapshot blocks no writes, and later writes do not change it. The joiner confirms each page, so it receives at most a window more
//! than it can store. It keeps its old machine until the copy is complete and durable, and only then reports that it has the copy.
//!
//! **Writes go first.** While there are many writes, the tail sends only a few pages between two of its alarms, and ignores further
//! requests. The joiner repeats its request when its own alarm rings. The tail lifts this limit (it *hurries*) when the log after the
//! snapshot grows large, or from the start if the previous copy took too long.
//!
//! The tail keeps the log after the snapshot until the joiner has it, up to a bound. Beyond the bound the tail forgets entries, and the
//! joiner needs a new snapshot. A restart of either side also starts the copy over: pages are volatile, and the tail's `Hello` announces
//! its new epoch.
//!
//! **A copy is never behind the log.** Entries that were sent before a copy began may arrive during it. They cancel the copy, since they
//! bring all that the joiner lacks. But once the joiner has started to make the copy durable, a restart would find it. So from then on the
//! joiner waits for the copy and drops entries. Otherwise it would end up with the copy's machine and a log that is past it.

use bytes::Bytes;
use quorate_model::{Context, Machine, NodeId, Wire};

use super::super::link::Stamp;
use super::super::message::{Next, PeerMessage, Record};
use super::position::Position;
use super::stream::PageStream;
use super::{Fault, Mutant, Node};
use crate::operation;
use crate::operation::Sessions;

/// The largest weight of a page, unless the copy hurries. Writes wait while the tail builds a page.
const PAGE_WEIGHT_MAX: usize = 128 << 10;

/// After [`WRITES_TO_GIVE_WAY`] writes since its last alarm, the tail sends at most this many times `batch_weight_max` until the next one.
const PAGES_BESIDE_WRITES: usize = 2;
const WRITES_TO_GIVE_WAY: u64 = 8;

/// Each step forgets one in this many of the entries that the checkpoint covers, and at least [`FORGOTTEN_LEN`] entries.
const FORGOTTEN_SHARE: u64 = 16;
const FORGOTTEN_LEN: u64 = 4;

/// At the tail: the snapshot that it sends to the joiner.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct SnapshotOut<A, S> {
    /// The joiner's epoch.
    pub epoch: u64,
    /// The last index of the log that is in it.
    pub index: u64,
    snapshot: S,
    sessions: Sessions<A>,
    /// How many pages the joiner has fetched since the alarm last rang.
    page_count: usize,
    /// The joiner fetched pages between the previous two alarms, so it will ask for more by itself.
    goes_on: bool,
    /// An earlier copy failed because the log after its snapshot exceeded the bound.
    hurries: bool,
    /// `None` below the feature level of probes, where the joiner fetches one page after the other.
    pub stream: Option<PageStream>,
}

/// At the joiner: the part of the snapshot that has arrived.
pub(super) type SnapshotIn<M, A> = operation::SnapshotIn<M, Sessions<A>>;

impl<M: Machine> Node<M> {
    /// All machines, for the host that manages their storage: our own, one that was replaced during replay, and one that receives a
    /// snapshot.
    pub fn machines(&self) -> impl Iterator<Item = &M> {
        let copied_into = self.snapshot_in().map(SnapshotIn::machine);
        core::iter::once(&self.machine).chain(&self.replaced_machine).chain(copied_into)
    }

    /// All machines, for changes that do not affect their replicated state.
    pub fn machines_mut(&mut self) -> impl Iterator<Item = &mut M> {
        let copied_into = match &mut self.position {
            Position::Joiner(joiner) => joiner.snapshot_in.as_mut().map(SnapshotIn::machine_mut),
            _ => None,
        };
        core::iter::once(&mut self.machine).chain(&mut self.replaced_machine).chain(copied_into)
    }

    pub(super) fn snapshot_in(&self) -> Option<&SnapshotIn<M, M::Answer>> {
        match &self.position {
            Position::Joiner(joiner) => joiner.snapshot_in.as_ref(),
            _ => None,
        }
    }

    /// Starts to send a snapshot, because the joiner lacks entries that our log has forgotten.
    pub(super) fn send_snapshot(&mut self, stamp: Stamp, cx: &mut Context<'_, Self>) {
        let (base, node, streams) = (self.log.base(), self.own_joiner(), self.may_resume());
        let (Some(joiner), Some(node)) = (self.position.newcomer_mut(), node) else { return };
        let before = joiner.snapshot_out.as_ref().filter(|snapshot| snapshot.epoch == stamp.epoch);
        if before.is_none_or(|snapshot| snapshot.index < base) {
            joiner.snapshot_out = Some(SnapshotOut {
                epoch: stamp.epoch,
                index: self.applied,
                hurries: before.is_some(),
                snapshot: self.machine.snapshot(),
                sessions: self.sessions.on(node),
                page_count: 0,
                goes_on: false,
                stream: streams.then(PageStream::new),
            });
        }
        let Some(out) = &joiner.snapshot_out else { return };
        if out.stream.is_some() {
            self.stream_pages(cx);
        } else if out.page_count == 0 && !out.goes_on {
            self.send_page(Bytes::new(), cx);
        }
    }

    /// Sends the page that begins at `at`. Returns its size, and where the next page begins.
    pub(super) fn send_page(&self, at: Bytes, cx: &mut Context<'_, Self>) -> (usize, Option<Bytes>) {
        let snapshot = self.position.newcomer().and_then(|joiner| joiner.snapshot_out.as_ref());
        let (Some(out), Some(joiner)) = (snapshot, self.receiver(cx)) else { return (0, None) };
        let weight_max = self.options.batch_weight_max;
        let weight_max = if self.hurries(out) { weight_max } else { weight_max.min(PAGE_WEIGHT_MAX) };
        let (page, next) = M::page(&out.snapshot, &at, weight_max);
        let sent = (page.len(), next.clone());
        let next = next.map_or_else(|| Next::End(out.sessions.clone()), Next::Page);
        let message = PeerMessage::Page { index: out.index, at, page, next, stamp: self.stamp(Some(out.epoch)) };
        cx.send_without(self.records_beyond(out.index), joiner, message.into());
        sent
    }

    /// Whether the copy must run at full speed despite writes, because the log after the snapshot may exceed its bound.
    fn hurries(&self, out: &SnapshotOut<M::Answer, M::Snapshot>) -> bool {
        let kept_weight = self.position.newcomer().map_or(0, |joiner| joiner.kept_weight);
        let is_late = out.hurries || kept_weight > self.options.copied_weight_max / 2;
        is_late && !self.breaks(Mutant::NeverHurriesCopies)
    }

    /// The joiner asks for the next page.
    pub(super) fn on_fetch(&mut self, stamp: Stamp, index: u64, at: &Bytes, cx: &mut Context<'_, Self>) {
        let snapshot = self.position.newcomer_mut().and_then(|joiner| joiner.snapshot_out.as_mut());
        let Some(out) = snapshot.filter(|out| out.epoch == stamp.epoch && out.index == index) else { return };
        if stamp.peer_epoch != self.epoch {
            return;
        }
        if let Some(stream) = &mut out.stream {
            stream.confirm(at);
            self.stream_pages(cx);
        } else if self.count_page() {
            self.send_page(at.clone(), cx);
        }
    }

    /// Counts a page that is about to be sent. Returns `false` if it must give way to writes instead.
    pub(super) fn count_page(&mut self) -> bool {
        let is_busy = self.committed.saturating_sub(self.retry.committed) >= WRITES_TO_GIVE_WAY;
        let gives_way = is_busy && !self.breaks(Mutant::CopiesAtFullSpeed);
        let pages_max = PAGES_BESIDE_WRITES * self.options.batch_weight_max.div_ceil(PAGE_WEIGHT_MAX);
        let snapshot = self.position.newcomer().and_then(|joiner| joiner.snapshot_out.as_ref());
        if snapshot.is_none_or(|out| gives_way && !self.hurries(out) && out.page_count >= pages_max) {
            return false;
        }
        if let Some(out) = self.position.newcomer_mut().and_then(|joiner| joiner.snapshot_out.as_mut()) {
            out.page_count += 1;
        }
        true
    }

    /// The tail gives us a page.
    pub(super) fn on_page(
        &mut self,
        index: u64,
        at: &Bytes,
        page: Bytes,
        next: Next<M::Answer>,
        cx: &mut Context<'_, Self>,
    ) {
        let is_lacking = self.fault.is_none() && index > self.log.last() && self.has_space();
        let Position::Joiner(joiner) = &mut self.position else { return };
        if !is_lacking {
            return; // the copy is over, or the alarm fetches the page again
        }
        // Late pages may be of an older copy.
        let is_newer = |known: &SnapshotIn<M, M::Answer>| known.index() < index && !known.is_whole();
        if at.is_empty() && joiner.snapshot_in.as_ref().is_none_or(is_newer) {
            joiner.snapshot_in = Some(SnapshotIn::new(index, self.machine.blank()));
        }
        let is_next = |known: &&mut SnapshotIn<M, M::Answer>| known.is_next(index, at);
        let Some(snapshot) = joiner.snapshot_in.as_mut().filter(is_next) else { return }; // a duplicate
        if snapshot.paste(page, next, |sessions| sessions.node() == self.me).is_err() {
            joiner.snapshot_in = None;
            self.fault = Some(Fault::CannotCopy);
            return;
        }
        self.fetch(cx);
        self.begin_from_copy(cx);
    }

    /// Whether a copy is complete, and not durable yet.
    pub(super) fn awaits_copy(&self) -> bool {
        self.snapshot_in().is_some_and(SnapshotIn::is_whole) && !self.breaks(Mutant::BeginsBehindLog)
    }

    /// Discards an incomplete copy. A complete one stays, since a restart may find it.
    pub(super) fn end_copy(&mut self) {
        if let Position::Joiner(joiner) = &mut self.position {
            joiner.snapshot_in.take_if(|snapshot| !snapshot.is_whole());
        }
    }

    /// The alarm rang: perhaps a page was lost, perhaps our storage has caught up.
    pub(super) fn continue_copy(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(out) = self.position.newcomer_mut().and_then(|joiner| joiner.snapshot_out.as_mut()) {
            (out.goes_on, out.page_count) = (out.page_count > 0, 0);
        }
        self.continue_pages(cx);
        self.fetch(cx);
        self.begin_from_copy(cx);
    }

    /// Asks for the next page, unless all have arrived or our storage is busy.
    fn fetch(&self, cx: &mut Context<'_, Self>) {
        let (Some(snapshot), Some(tail)) = (self.snapshot_in(), self.predecessor(cx)) else { return };
        if !snapshot.is_whole() && !snapshot.machine().is_busy() {
            let stamp = self.stamp(self.position.predecessor().and_then(|predecessor| predecessor.epoch));
            cx.send(tail, PeerMessage::Fetch { index: snapshot.index(), at: snapshot.at().clone(), stamp }.into());
        }
    }

    /// Switches to the copy if it is complete. If the machine has its own storage, the copy must also be durable.
    fn begin_from_copy(&mut self, cx: &mut Context<'_, Self>) {
        let Position::Joiner(joiner) = &mut self.position else { return };
        let snapshot = joiner.snapshot_in.take_if(|snapshot| snapshot.is_whole() && snapshot.is_durable());
        let Some((index, machine, sessions)) = snapshot.and_then(SnapshotIn::into_parts) else { return };
        // Further messages depend on the copy. A lease does not, and a slow disk should not cost it.
        self.recent_records.clear();
        let state = match machine.stored() {
            None => Some((sessions, machine.snapshot())),
            Some(_) => {
                self.machine = machine; // its storage holds it, and the sessions
                None
            }
        };
        cx.append(self, Record::Base { index, state });
        self.read_barrier = self.read_barrier.max(index);
        self.report_last_index(cx);
        self.report_disk(cx);
        self.observe(cx);
    }

    /// Recovers the state up to `index`, after which the log begins, from the machine's own storage. After a copy, only the machine that
    /// was found in storage has that state.
    pub(super) fn recover_up_to(&mut self, index: u64) {
        if index <= self.applied {
            return;
        }
        let held = self.replaced_machine.as_ref().unwrap_or(&self.machine);
        if let Some((stored, sessions)) = stored_in(held, self.me) {
            (self.applied, self.sessions) = (stored, sessions);
            self.machine = self.replaced_machine.take().unwrap_or_else(|| self.machine.clone());
        }
    }

    /// Forgets some entries that the checkpoint up to `stored` covers, after `came` new entries were committed. Forgetting a long log at
    /// once would stall clients for milliseconds.
    pub(super) fn forget_some(&mut self, stored: u64, came: u64) {
        let (base, stored) = (self.log.base(), stored.min(self.applied));
        let some = (stored.saturating_sub(base) / FORGOTTEN_SHARE).max(2 * came + FORGOTTEN_LEN);
        self.forget(stored.min(base + some));
    }

    /// Forgets the entries up to `index`, except those that the joiner does not have yet, or that a returning node may need.
    pub(super) fn forget(&mut self, index: u64) {
        let index = self.unretained(index);
        let keeps_nothing = self.breaks(Mutant::KeepsNothingForJoiner);
        let Some(joiner) = self.position.newcomer_mut() else { return self.log.forget(index) };
        let keeps_after = match &joiner.snapshot_out {
            _ if joiner.kept_weight > self.options.copied_weight_max || keeps_nothing => index,
            Some(out) => out.index,
            None if joiner.receiver.epoch.is_some() => joiner.progress.has,
            None => index,
        };
        let until = index.min(keeps_after);
        let weight = self.log.weight_between(self.log.base(), until);
        joiner.kept_weight = joiner.kept_weight.saturating_sub(weight);
        self.log.forget(until);
    }
}

/// The index and the sessions of the checkpoint in the machine's own storage.
pub(super) fn stored_in<M: Machine>(machine: &M, me: NodeId) -> Option<(u64, Sessions<M::Answer>)> {
    let (index, sessions) = machine.recovered()?;
    let sessions = Sessions::from_bytes(sessions).expect("a checkpoint reads back as it was written");
    assert!(sessions.node() == me, "the store's folder is that of node {}", sessions.node().0);
    Some((index, sessions))
}
