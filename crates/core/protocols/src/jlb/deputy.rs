//! The deputy: one machine of the fleet stands in for the control log while that does not act. It *amends* the stored fleet step by step:
//! it takes the role from a dead tracker, and admits a process that has restarted. This process runs on every machine, and hands the
//! roles their fleets, stored or amended.
//!
//! | at          | event                           | does                          | sends                    |
//! |-------------|---------------------------------|-------------------------------|--------------------------|
//! | any machine | the fleet lacks its process     | waits for the control log     | deputy: Admit            |
//! | deputy      | Admit; a tracker is dead        | remembers the next amendment  | all machines: Amended    |
//! | any machine | Amended                         | hands its roles that fleet    |                          |
//! | any machine | the next stored fleet           | remembers to amend no earlier | trackers: Sealed         |
//!
//! The control log knows nothing of amendments, so revision 7 can have two successors: 7+1 and 8. **Why only one of them places flows**,
//! in the numbers of the [main argument](super):
//!
//! 6. The steps of one stored revision are in one order: only its deputy makes them, and remembers each before it tells anybody.
//! 7. A tracker that goes from an amended fleet to a stored one starts anew, and recalls.
//! 8. A tracker that goes from 7 to 8 places nothing until it knows that no tracker ever acts on an amendment of 7. The deputy of 7 can
//!    say so, or all trackers of 7 together. Each says it only after it has remembered to take no such amendment, even after a restart.
//!    Without their word, the tracker recalls.
//! 9. A recall at 8 makes each host refuse the offers of 7+1. The host remembers that before it answers, and so cannot be admitted to
//!    7+2 after a restart. A host that was admitted to 7+1 takes no part in 8 until it has joined again.
//!
//! Rejected: a majority of the trackers as the deputy, since most fleets have two. Also rejected: letting the surviving tracker ask all
//! hosts, since the dead machine may be a host too.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use core::time::Duration;

use quorate_model::{Context, Event, NodeId, Process, Service};

use super::{
    DEPUTY, Fleet, LocalMessage, Message, Mutant, Options, PeerMessage, Record, Revision, Timer, exactly, output, send,
};
use crate::gossip::Roles;

/// How often a process asks to be admitted, and the deputy repeats its amendment.
const REPEAT: Duration = Duration::from_millis(250);

/// All that the deputy has changed in one stored fleet.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Amendment {
    /// Of the amended fleet.
    pub revision: Revision,
    /// The machines that are no trackers now.
    pub dismissed: BTreeSet<NodeId>,
    /// The processes that have restarted.
    pub epochs: BTreeMap<NodeId, u64>,
}

/// What the next process of a machine must know, if it starts while the control log is away.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Memory {
    /// The last process of this machine that a stored fleet had. This memory has all its amendments.
    pub epoch: u64,
    /// The machine makes and takes no amendment of an earlier stored revision.
    pub floor: u64,
    /// Of a deputy: its last one.
    pub amendment: Option<Amendment>,
}

/// The word of one process that it never acts on an amendment of the stored revisions from `since` to before `until`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Seal {
    /// The process.
    pub epoch: u64,
    /// The first revision.
    pub since: u64,
    /// The revision after the last.
    pub until: u64,
}

/// Follows the stored fleet and its amendments, and makes them if this machine is the deputy.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Deputy {
    epoch: u64,
    options: Options,
    stored: Arc<Fleet>,
    /// What the roles have.
    fleet: Arc<Fleet>,
    /// As it should be, and as the disk has it.
    memory: Memory,
    remembered: Memory,
    /// This process has acted on no amendment of this stored revision or a later one, except for the current one.
    clean_since: u64,
    /// Whether a tracker may wait for its seal.
    is_witness: bool,
    /// For how many alarms the fleet has lacked this process.
    waits: u32,
    silent: BTreeSet<NodeId>,
}

impl Deputy {
    /// `memory` is what the disk has of the process before.
    #[must_use]
    pub fn new(epoch: u64, memory: Memory, options: Options) -> Self {
        let (stored, fleet, silent) = Default::default();
        let remembered = memory.clone();
        Self { epoch, options, stored, fleet, memory, remembered, clean_since: 0, is_witness: false, waits: 0, silent }
    }

    /// The last stored fleet.
    #[must_use]
    pub fn stored(&self) -> &Arc<Fleet> {
        &self.stored
    }

    fn on_stored(&mut self, stored: Arc<Fleet>, cx: &mut Context<'_, Self>) {
        let (me, revision) = (cx.me.node, stored.revision().stored);
        let outdated = self.memory.amendment.take_if(|amendment| amendment.revision.stored != revision);
        if (outdated.is_some() || self.fleet.revision().is_amended()) && !self.options.breaks(Mutant::SealsAmended) {
            self.clean_since = revision;
        }
        self.is_witness = self.stored.witnesses().any(|witness| witness == me);
        if stored.machines().get(&me).is_some_and(|machine| machine.epoch == self.epoch) {
            self.memory.epoch = self.epoch;
        }
        self.memory.floor = self.memory.floor.max(revision);
        self.silent.retain(|node| stored.machines().contains_key(node));
        (self.stored, self.fleet, self.waits) = (Arc::clone(&stored), Arc::clone(&stored), 0);
        output(cx, LocalMessage::Fleet(stored));
        output(cx, LocalMessage::Remember(self.memory.clone()));
        if self.options.breaks(Mutant::SealsEarly) {
            self.seal(revision, cx);
        }
    }

    fn on_remembered(&mut self, memory: Memory, cx: &mut Context<'_, Self>) {
        self.remembered = memory;
        self.seal(self.remembered.floor.min(self.stored.revision().stored), cx);
        self.announce(cx);
    }

    /// (8)
    fn seal(&self, until: u64, cx: &mut Context<'_, Self>) {
        if self.is_witness && self.clean_since < until {
            let seal = Seal { epoch: self.epoch, since: self.clean_since, until };
            self.stored.trackers().iter().for_each(|node| send(cx, Service::Tracker, *node, PeerMessage::Sealed(seal)));
        }
    }

    fn is_open(&self) -> bool {
        self.memory.floor <= self.stored.revision().stored
    }

    /// (6) The deputy is the process that the stored fleet names, or a successor with its memory.
    fn change(&mut self, change: impl FnOnce(&mut Amendment), cx: &mut Context<'_, Self>) {
        let me = cx.me.node;
        let has_memory = self.stored.machines().get(&me).is_some_and(|machine| machine.epoch == self.memory.epoch);
        if self.stored.deputy() != Some(me) || !has_memory || !self.is_open() || self.memory != self.remembered {
            return;
        }
        let unchanged = Amendment { revision: self.stored.revision(), ..Amendment::default() };
        let before = self.memory.amendment.clone().unwrap_or(unchanged);
        let mut next = before.clone();
        change(&mut next);
        let has_tracker = self.stored.trackers().iter().any(|tracker| !next.dismissed.contains(tracker));
        if let Some(revision) = before.revision.next_step().filter(|_| next != before && has_tracker) {
            self.memory.amendment = Some(Amendment { revision, ..next });
            output(cx, LocalMessage::Remember(self.memory.clone()));
        }
    }

    fn on_admit(&mut self, node: NodeId, epoch: u64, cx: &mut Context<'_, Self>) {
        let Some(listed) = self.stored.machines().get(&node).map(|machine| machine.epoch) else { return };
        let is_heard = !self.silent.contains(&node);
        let admit = |amendment: &mut Amendment| {
            let known = amendment.epochs.get(&node).copied().unwrap_or(listed);
            if is_heard && epoch >= known {
                amendment.dismissed.remove(&node);
            }
            if is_heard && epoch > known {
                amendment.epochs.insert(node, epoch);
            }
        };
        self.change(admit, cx);
    }

    fn announce(&mut self, cx: &mut Context<'_, Self>) {
        let Some(amendment) = self.remembered.amendment.clone().filter(|it| self.may_take(it)) else { return };
        let me = cx.me.node;
        for node in self.stored.machines().keys().filter(|node| **node != me) {
            send(cx, DEPUTY, *node, PeerMessage::Amended(amendment.clone()));
        }
        self.on_amended(&amendment, cx);
    }

    fn may_take(&self, amendment: &Amendment) -> bool {
        amendment.revision.stored == self.stored.revision().stored && self.is_open()
    }

    fn on_amended(&mut self, amendment: &Amendment, cx: &mut Context<'_, Self>) {
        if self.may_take(amendment) && amendment.revision > self.fleet.revision() {
            self.fleet = Arc::new(self.stored.amended(amendment));
            output(cx, LocalMessage::Fleet(Arc::clone(&self.fleet)));
        }
    }

    fn on_alarm(&mut self, cx: &mut Context<'_, Self>) {
        let me = cx.me.node;
        let is_dismissed = self.stored.trackers().contains(&me) && !self.fleet.trackers().contains(&me);
        let is_lacking = is_dismissed || self.fleet.machines().get(&me).is_some_and(|own| own.epoch != self.epoch);
        if let Some(deputy) = self.stored.deputy().filter(|_| is_lacking && self.waits >= self.options.waits_max) {
            send(cx, DEPUTY, deputy, PeerMessage::Admit { stored: self.stored.revision().stored, epoch: self.epoch });
        }
        self.waits = if is_lacking { (self.waits + 1).min(self.options.waits_max) } else { 0 };
        self.announce(cx);
        cx.set(Timer::Amend, exactly(REPEAT));
    }

    fn on_local(&mut self, message: LocalMessage, cx: &mut Context<'_, Self>) {
        match message {
            LocalMessage::Stored(stored) if stored.revision() > self.stored.revision() => self.on_stored(stored, cx),
            LocalMessage::Remembered(memory) => self.on_remembered(memory, cx),
            LocalMessage::Floor(floor) if floor > self.memory.floor => {
                self.memory.floor = floor;
                output(cx, LocalMessage::Remember(self.memory.clone()));
            }
            LocalMessage::Dead(node) if self.fleet.epoch_of(node, Roles::TRACKER).is_some() => {
                self.change(|amendment| _ = amendment.dismissed.insert(node), cx);
            }
            LocalMessage::Heard(node, None) => _ = self.silent.insert(node),
            LocalMessage::Heard(node, Some(_)) => _ = self.silent.remove(&node),
            _ => {} // nothing new, or meant for a role
        }
    }
}

impl Process for Deputy {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start | Event::Alarm(Timer::Amend) => self.on_alarm(cx),
            Event::Message { message: Message::Local(message), .. } => self.on_local(message, cx),
            Event::Message { from, message: Message::Peer(message) } => match message {
                PeerMessage::Admit { stored, epoch } if stored == self.stored.revision().stored => {
                    self.on_admit(from.node, epoch, cx);
                }
                PeerMessage::Amended(amendment) => self.on_amended(&amendment, cx),
                _ => {} // of another stored fleet, or meant for a role
            },
            Event::Alarm(_) => {} // it sets no other alarms
        }
    }

    fn replay(&mut self, _: Record) {}

    fn compact(&self) -> impl Iterator<Item = Record> {
        core::iter::empty()
    }
}
