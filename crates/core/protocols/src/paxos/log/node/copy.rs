//! Copying: a node that lacks forgotten slots fetches a snapshot, page by page, while the log goes on.
//!
//! | at       | event                                | does                                  | sends                    |
//! |----------|--------------------------------------|---------------------------------------|--------------------------|
//! | leader   | Voted, below the slots that it holds |                                       | that node: Offer         |
//! | receiver | Offer, while no copy runs            |                                       | sender: Fetch            |
//! | sender   | Fetch                                | takes a snapshot, unless it has one   | receiver: Page           |
//! | receiver | Page                                 | puts it into a blank machine          | sender: Fetch, the next  |
//! | receiver | the last Page                        | makes it durable, then begins from it | leader: Nudge            |
//! | receiver | alarm                                |                                       | sender: Fetch, once more |
//!
//! The last page carries the answers to the open operations of the receiver's client, if the sender has applied them since it started.
//!
//! A former member offers snapshots too, because the new members may not know yet that they are members.
//!
//! **Bounds.** The receiver requests each page, so it gets no more than it can store. The sender holds one snapshot for all receivers, and
//! the log after it up to a weight. Beyond that weight it forgets both, and unfinished copies start over. A receiver keeps its old machine
//! until the copy is complete and durable.
//!
//! **Crashes and losses.** Pages are volatile: a receiver that restarts has its old state. A sender that has restarted or dropped its
//! snapshot answers with the first page of a new one, and the receiver starts over. Each page names its snapshot, because pages of two
//! snapshots would form a state that never existed. The receiver may replace a silent sender with another.
//!
//! **Nothing is applied while a copy becomes durable.** A restart would find that copy in the machine's own storage, so the receiver waits
//! for it. Otherwise the old machine could overtake the copy, and the log could forget the slots between the two.
//!
//! Source: Chandra, Griesemer and Redstone, "Paxos Made Live", PODC 2007, section 5.3 (snapshots from any replica).

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;
use quorate_model::{Context, Instant, Machine, Pid};

use super::super::leader::Phase;
use super::super::message::{Base, Next, PeerMessage, Record, ReplicaMeta, Timer};
use super::super::replica::Replica;
use super::{Mutant, Node};
use crate::operation::SnapshotIn;

/// How long a snapshot is held that no node asks for: longer than a receiver's storage is busy with a page.
const HELD_FOR: Duration = Duration::from_secs(10);

/// After this many alarms without a page, the sender counts as silent.
const SILENT_AFTER: u8 = 2;

/// The snapshot that we send.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct SnapshotOut<S, A> {
    /// The last slot that the snapshot contains.
    index: u64,
    snapshot: S,
    meta: ReplicaMeta<A>,
    /// When a node asked for a page of it last.
    asked: Instant,
}

/// A copy that we receive.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Copying<M, A> {
    /// The sender.
    from: Pid,
    /// The part of the snapshot that has arrived; `None` before the first page.
    snapshot_in: Option<SnapshotIn<M, Box<ReplicaMeta<A>>>>,
    /// How many alarms rang since a page came, up to a bound.
    silent_count: u8,
}

impl<S, A> SnapshotOut<S, A> {
    /// Whether a node that starts from this snapshot needs the slot after `base`.
    pub fn is_followed_from(&self, base: u64) -> bool {
        self.index <= base
    }
}

impl<M, A> Copying<M, A> {
    /// The last slot that is in the snapshot; 0 before the first page.
    fn index(&self) -> u64 {
        self.snapshot_in.as_ref().map_or(0, SnapshotIn::index)
    }

    /// Whether the snapshot has nothing new for a node that has applied the log up to `index`.
    pub fn is_behind(&self, index: u64) -> bool {
        (1..=index).contains(&self.index())
    }

    fn is_whole(&self) -> bool {
        self.snapshot_in.as_ref().is_some_and(SnapshotIn::is_whole)
    }
}

impl<M: Machine, A> Copying<M, A> {
    /// Whether the storage that receives the pages is busy.
    fn is_busy(&self) -> bool {
        self.snapshot_in.as_ref().is_some_and(|snapshot| snapshot.machine().is_busy())
    }
}

impl<M: Machine> Node<M> {
    /// All machines, for the host that manages their storage: our own, and one that receives a snapshot.
    pub fn machines(&self) -> impl Iterator<Item = &M> {
        let snapshot_in = self.copying.as_ref().and_then(|copying| copying.snapshot_in.as_ref());
        core::iter::once(&self.replica.machine).chain(snapshot_in.map(SnapshotIn::machine))
    }

    /// All machines, for changes that do not affect their replicated state.
    pub fn machines_mut(&mut self) -> impl Iterator<Item = &mut M> {
        let snapshot_in = self.copying.as_mut().and_then(|copying| copying.snapshot_in.as_mut());
        core::iter::once(&mut self.replica.machine).chain(snapshot_in.map(SnapshotIn::machine_mut))
    }

    /// Offers a snapshot to a node.
    pub(super) fn offer(&self, to: Pid, cx: &mut Context<'_, Self>) {
        let index = self.replica.applied;
        cx.send_without(self.newer_than(index), to, PeerMessage::Offer { index }.into());
    }

    /// Another node offers a snapshot of the log up to `index`.
    pub(super) fn on_offer(&mut self, from: Pid, index: u64, cx: &mut Context<'_, Self>) {
        let takes = self.copying.as_ref().is_some_and(|copying| copying.from == from) || self.is_copied_to();
        let lacks = index > self.replica.applied && !matches!(self.phase, Phase::Leading(_));
        if lacks && !takes && self.has_space() && !self.cannot_copy {
            self.copying = Some(Copying { from, snapshot_in: None, silent_count: 0 });
            if let Some(pace) = &mut self.pace {
                pace.page_asked = None;
            }
            self.fetch(cx);
        }
    }

    /// Whether a copy makes progress: its sender answers, or it is complete and waits for our storage.
    pub(super) fn is_copied_to(&self) -> bool {
        self.copying.as_ref().is_some_and(|copying| copying.silent_count < SILENT_AFTER) || self.awaits_copy()
    }

    /// Whether a copy is complete, and not durable yet.
    pub(super) fn awaits_copy(&self) -> bool {
        self.copying.as_ref().is_some_and(Copying::is_whole) && !self.breaks(Mutant::AppliesBehindCopy)
    }

    /// Asks for the next page, unless our storage is busy.
    fn fetch(&mut self, cx: &mut Context<'_, Self>) {
        let Some(copying) = &self.copying else { return };
        let mut pause = self.options.retry_after;
        if !copying.is_whole() && !copying.is_busy() && self.has_space() {
            if let Some(pace) = &self.pace {
                pause = self.overdue_after(&pace.pages);
            }
            if let Some(pace) = &mut self.pace {
                pace.page_asked.get_or_insert(cx.now);
            }
            let at = copying.snapshot_in.as_ref().map_or_else(Bytes::new, |snapshot| snapshot.at().clone());
            let message = PeerMessage::Fetch { index: copying.index(), at };
            cx.send_without(self.newer_than(0), copying.from, message.into());
        }
        cx.set(Timer::Fetch, pause..pause * 2);
    }

    /// The alarm rang: perhaps a page was lost, perhaps our storage has caught up.
    pub(super) fn continue_copy(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(copying) = &mut self.copying {
            copying.silent_count = if copying.is_busy() { 0 } else { SILENT_AFTER.min(copying.silent_count + 1) };
        }
        self.fetch(cx);
        self.begin_from_copy(cx);
    }

    /// Another node asks for the page at position `at` of the snapshot up to `index`.
    pub(super) fn on_fetch(&mut self, from: Pid, index: u64, at: Bytes, cx: &mut Context<'_, Self>) {
        // A new copy needs a snapshot that has the current members, and after which we still hold the log.
        let (base, since) = (self.acceptor.base(), self.replica.members.since());
        if self.replica.applied == 0 {
            return; // we restarted since we offered it, and know nothing yet
        }
        let mixes = self.breaks(Mutant::MixesCopies);
        let goes_on = |out: &SnapshotOut<_, _>| out.index == index && index > 0;
        let begins = |out: &SnapshotOut<_, _>| out.index >= base.max(since);
        let at =
            if self.snapshot_out.as_ref().is_some_and(goes_on) || (mixes && index > 0) { at } else { Bytes::new() };
        if !self.snapshot_out.as_ref().is_some_and(|out| goes_on(out) || begins(out)) {
            let (snapshot, meta) = (self.replica.machine.snapshot(), self.replica.meta(self.acceptor.promised()));
            self.snapshot_out = Some(SnapshotOut { index: self.replica.applied, snapshot, meta, asked: cx.now });
        }
        let Some(out) = &mut self.snapshot_out else { return };
        out.asked = cx.now;
        let index = out.index;
        let (page, next) = M::page(&out.snapshot, &at, self.options.batch_weight_max);
        // The receiver will never apply the operations in the snapshot, so it needs their answers for its client.
        let sessions = || out.meta.sessions.on_with(from.node, &self.answers);
        let meta = || ReplicaMeta { sessions: sessions(), ..out.meta.clone() };
        let next = next.map_or_else(|| Next::End(Box::new(meta())), Next::Page);
        cx.send_without(self.newer_than(index), from, PeerMessage::Page { index, at, page, next }.into());
    }

    /// A page came, of the copy up to `index`.
    pub(super) fn on_page(
        &mut self,
        from: Pid,
        index: u64,
        at: &Bytes,
        page: Bytes,
        next: Next<M::Answer>,
        cx: &mut Context<'_, Self>,
    ) {
        let (applied, mixes, has_space) = (self.replica.applied, self.breaks(Mutant::MixesCopies), self.has_space());
        let is_ours = |copying: &&mut Copying<M, _>| copying.from == from && !copying.is_whole() && has_space;
        let Some(copying) = self.copying.as_mut().filter(is_ours) else { return }; // of a copy that is over
        // A later snapshot has a higher index, unless the sender has restarted. In that case our requests for the old one go unanswered.
        let known = copying.index();
        let is_newer = index > known || (index < known && copying.silent_count > 0);
        if at.is_empty() && index > applied && is_newer {
            copying.snapshot_in = Some(SnapshotIn::new(index, self.replica.machine.blank()));
        }
        let is_next = |snapshot: &&mut SnapshotIn<M, _>| snapshot.at() == at && (snapshot.index() == index || mixes);
        let Some(snapshot) = copying.snapshot_in.as_mut().filter(is_next) else { return }; // a duplicate, or of another copy
        copying.silent_count = 0;
        if let Some(pace) = &mut self.pace
            && let Some(asked) = pace.page_asked.take()
        {
            pace.pages.note(cx.now - asked);
        }
        if snapshot.paste(page, next, |meta| meta.sessions.node() == self.me).is_err() {
            // Fetching the pages again would not help.
            self.cannot_copy = true;
            return self.end_copy(cx);
        }
        if !copying.is_whole() {
            return self.fetch(cx);
        }
        self.begin_from_copy(cx);
    }

    /// Discards the copy.
    pub(super) fn end_copy(&mut self, cx: &mut Context<'_, Self>) {
        if self.copying.take().is_some() {
            cx.stop(Timer::Fetch);
        }
    }

    /// Switches to the copy if it is complete. If the machine has its own storage, the copy must also be durable. Otherwise the snapshot
    /// goes into the log, which must have space.
    fn begin_from_copy(&mut self, cx: &mut Context<'_, Self>) {
        let has_space = self.has_space();
        let is_durable = |snapshot: &SnapshotIn<M, _>| {
            snapshot.is_whole() && snapshot.is_durable() && (has_space || snapshot.machine().stored().is_some())
        };
        let copying = self.copying.take_if(|copying| copying.snapshot_in.as_ref().is_some_and(is_durable));
        let snapshot = copying.and_then(|copying| copying.snapshot_in);
        let Some((index, machine, meta)) = snapshot.and_then(SnapshotIn::into_parts) else { return };
        cx.stop(Timer::Fetch);
        let ReplicaMeta { members, ballot, sessions } = *meta;
        self.seen = self.seen.max(ballot);
        if self.phase.ballot().is_some_and(|ours| ours < ballot) {
            self.phase = Phase::Following;
        }
        let state = match machine.stored() {
            None => Some((sessions, machine.snapshot())),
            Some(_) => {
                // The machine's storage holds the state and its metadata.
                self.replica = Replica { machine, sessions, members: members.clone(), applied: index };
                None
            }
        };
        self.append(Record::Base(Box::new(Base { index, members, ballot, state })), cx);
        self.notify_onlooker(cx);
        self.answer_ready(cx);
        if self.is_amnesic() {
            self.ask_to_recall(cx);
        }
        match &self.phase {
            Phase::Preparing(_) => self.ask_for_promises(cx), // the members may have changed
            _ => {
                self.behind = true;
                self.nudge(cx);
            }
        }
    }

    /// Lets go of a snapshot that no node asks for, or after which the log is forgotten.
    pub(super) fn drop_unused_snapshot(&mut self, now: Instant) {
        let base = self.acceptor.base();
        self.snapshot_out.take_if(|out| out.index < base || now.since(out.asked) > HELD_FOR);
    }
}
