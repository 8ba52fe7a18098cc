//! The processes of the cluster's cast: those of production, except that a member's machine may have simulated storage.

use quorate_control::cluster::{Message, Record, Role, Timer};
use quorate_model::{Choose, Context, Event, Process};
use quorate_protocols::chain::{Node, Record as ChainRecord};
use quorate_protocols::part;

use super::Lists;
use super::chain::Seat;
use super::with_storage::WithStorage;

/// A process of a node.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::large_enum_variant, reason = "an instance has a handful of them, which stay where they are")]
pub enum Part {
    /// An unchanged production process.
    Role(Role<Lists>),
    /// The member of a chain, with storage of its own.
    WithStorage(Box<WithStorage>),
}

impl Part {
    /// The process of the `_system` keyspace, if this is one.
    #[must_use]
    pub fn system(&self) -> Option<&quorate_control::swami::Role> {
        match self {
            Self::Role(role) => role.system(),
            Self::WithStorage(_) => None,
        }
    }

    /// The process after a restart and before replay: its initial state, with the machine that its storage holds.
    pub(super) fn reopened(
        &self,
        dead: &Self,
        chance: &mut dyn Choose,
        node: impl FnOnce(&Node<Lists>, Lists) -> Node<Lists>,
    ) -> Self {
        match (self, dead) {
            (Self::WithStorage(begun), Self::WithStorage(dead)) => {
                let mut found = node(begun.node(), dead.after_crash(chance));
                found.replay(ChainRecord::Epoch(begun.node().status().epoch));
                Self::WithStorage(Box::new(WithStorage::new(found)))
            }
            _ => self.clone(),
        }
    }
}

impl Seat for Part {
    fn member(&self) -> Option<&Node<Lists>> {
        match self {
            Self::Role(role) => role.chain(),
            Self::WithStorage(with_storage) => Some(with_storage.node()),
        }
    }
}

impl Process for Part {
    type Message = Message<Lists>;
    type Timer = Timer;
    type Record = Record<Lists>;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::Role(role) => role.on(event.role(), &mut cx.role()),
            Self::WithStorage(with_storage) => part::step(&mut **with_storage, event, cx),
        }
    }

    fn replay(&mut self, record: Record<Lists>) {
        match (self, record) {
            (Self::Role(role), record) => role.replay(record),
            (Self::WithStorage(with_storage), Record::Chain(record)) => with_storage.replay(record),
            (Self::WithStorage(_), _) => panic!("a member of a chain replays what it wrote"),
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record<Lists>> {
        let (role, with_storage) = match self {
            Self::Role(role) => (Some(role.compact()), None),
            Self::WithStorage(with_storage) => (None, Some(with_storage.compact().map(Record::Chain))),
        };
        role.into_iter().flatten().chain(with_storage.into_iter().flatten())
    }

    fn stored(&self) -> u64 {
        match self {
            Self::Role(role) => role.stored(),
            Self::WithStorage(with_storage) => with_storage.stored(),
        }
    }

    fn compact_ahead(&self) -> (u64, Vec<Record<Lists>>) {
        match self {
            Self::Role(role) => role.compact_ahead(),
            Self::WithStorage(with_storage) => {
                let (stored, records) = with_storage.compact_ahead();
                (stored, records.into_iter().map(Record::Chain).collect())
            }
        }
    }
}
