//! A trace: what happened, in the order in which one observer saw it. People read it, and space-time diagrams are drawn from it.

use alloc::string::String;
use alloc::vec::Vec;

use crate::pid::Pid;

/// One event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The process at which it happened.
    pub at: Pid,
    /// What happened.
    pub what: What,
}

/// The kinds of events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum What {
    /// The process began, or began again.
    Start,
    /// A message was handed to the network; `id` is unique in its trace.
    Send {
        /// Which message.
        id: u64,
        /// The receiver.
        to: Pid,
        /// The message as text.
        label: String,
    },
    /// A message arrived.
    Receive {
        /// Which message.
        id: u64,
        /// The sender.
        from: Pid,
        /// The message as text.
        label: String,
    },
    /// The network lost a message.
    Lose {
        /// Which message.
        id: u64,
    },
    /// An alarm rang.
    Alarm {
        /// Which alarm, as text.
        label: String,
    },
    /// Records became durable.
    Sync {
        /// How many.
        count: usize,
    },
    /// The process died.
    Crash {
        /// How many unsynced records the disk kept.
        kept: usize,
    },
    /// A remark.
    Note {
        /// Its text.
        label: String,
    },
}

/// A whole trace, oldest step first.
pub type Trace = Vec<Step>;
