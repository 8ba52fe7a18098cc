//! The two processes that a node has in a log, as one type, so that one host can run them.

use alloc::boxed::Box;
use alloc::vec::Vec;

use quorate_model::{Context, Event, Process};

use crate::part::{self, Contains};

/// A process of a log: a member `N`, or a client `C`. The member's messages, alarms and records contain those of the client.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Role<N, C> {
    /// A member of the log.
    Node(Box<N>),
    /// The process that takes requests on a node.
    Client(C),
}

impl<N, C> Role<N, C> {
    /// The member, if it is one.
    pub fn node(&self) -> Option<&N> {
        match self {
            Self::Node(node) => Some(node),
            Self::Client(_) => None,
        }
    }

    /// The member, if it is one.
    pub fn node_mut(&mut self) -> Option<&mut N> {
        match self {
            Self::Node(node) => Some(node),
            Self::Client(_) => None,
        }
    }
}

impl<N, C> Process for Role<N, C>
where
    C: Process,
    N: Process<Message: Contains<C::Message>, Timer: Contains<C::Timer>, Record: Contains<C::Record>>,
{
    type Message = N::Message;
    type Timer = N::Timer;
    type Record = N::Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::Node(node) => node.on(event.role(), &mut cx.role()),
            Self::Client(client) => part::step(client, event, cx),
        }
    }

    fn replay(&mut self, record: N::Record) {
        match self {
            Self::Node(node) => node.replay(record),
            Self::Client(client) => record.part().into_iter().for_each(|record| client.replay(record)),
        }
    }

    fn compact(&self) -> impl Iterator<Item = N::Record> {
        let (node, client) = match self {
            Self::Node(node) => (Some(node.compact()), None),
            Self::Client(client) => (None, Some(client.compact().map(N::Record::from))),
        };
        node.into_iter().flatten().chain(client.into_iter().flatten())
    }

    fn stored(&self) -> u64 {
        self.node().map_or(0, N::stored)
    }

    fn compact_ahead(&self) -> (u64, Vec<N::Record>) {
        self.node().map_or_else(|| (0, self.compact().collect()), N::compact_ahead)
    }
}
