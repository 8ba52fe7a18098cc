//! ALF locks: the holder of a lock knows at each moment how old its newest proof is, and until when it may use the lock.
//!
//! | at      | event                          | does                                   | sends                       |
//! |---------|--------------------------------|----------------------------------------|-----------------------------|
//! | holder  | Lock                           |                                        | grantor: Claim              |
//! | grantor | Claim                          | adds it to the queue, with a lease     | when it is first: Held      |
//! | holder  | Held                           | may use the lock, counted from its request | person: Granted         |
//! | holder  | alarm, regularly               |                                        | grantor: Renew              |
//! | grantor | Renew by the holder            | the lease has its full duration again  | holder: Held                |
//! | grantor | Renew by another               |                                        | that one: Gone              |
//! | grantor | a lease ends                   | gives the lock to the next             | the next: Held              |
//! | holder  | Gone, or no answer for too long | stops using the lock                  | person: Lost                |
//! | holder  | Unlock                         |                                        | grantor: Release            |
//!
//! **Both sides know when the lock is over, even if neither hears the other.** A lock has a *duration*, never a deadline, so nobody
//! compares two clocks. The holder counts the duration from before its request. The grantor counts from its decision, and adds as much as
//! the two clocks may drift apart. So the holder's time ends first, whatever happened to the messages. The holder stops some time before
//! its end ([`Terms::margin`]), to be able to finish its work.
//!
//! The holder is a process that the client library runs. The grantor is a keyspace: its log orders the claims (`kv::lock`), and its head
//! measures the time (`kv::Expiry`). The explorer checks exactly these parts together.
//!
//! A holder whose machine was suspended learns nothing until the machine continues. Then its clock shows, before the next use of the lock,
//! that the time is over. Writes that were in flight carry the fence, which shows that they are late.
//!
//! Source: Gray and Cheriton, "Leases", SOSP 1989.

mod holder;
mod wire;

pub use holder::Holder;

use core::time::Duration;

use quorate_model::Instant;

/// However long the duration is, the holder asks this often, so that it soon learns when somebody breaks the lock.
const EVERY_MAX: Duration = Duration::from_secs(2);

/// The durations on which holder and grantor agree.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Terms {
    /// How long the lock lasts after each proof.
    pub duration: Duration,
    /// How long before that the holder stops using it.
    pub margin: Duration,
    /// How often the holder asks for a new proof.
    pub every: Duration,
}

impl Terms {
    /// The terms of a lock of this duration. The margin is its last fifth, and three requests may be lost before the margin begins.
    #[must_use]
    pub fn of(duration: Duration) -> Self {
        Self { duration, margin: duration / 5, every: (duration / 6).min(EVERY_MAX) }
    }
}

/// Why a lock was lost. Its holder must stop.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Loss {
    /// The grantor did not answer for too long. Somebody else may have the lock soon. It is unknown whether the grantor still runs.
    Unreachable,
    /// The grantor said that the lock is over: it ran out or was broken. Somebody else may have it.
    Taken,
}

/// A message. The holder gives each claim a number that it never uses again, not even after a restart. Otherwise a late message about one
/// claim could end another.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Message {
    /// A person wants the lock.
    Lock,
    /// A person gives the lock back, or stops waiting for it.
    Unlock,
    /// To a person: you have the lock.
    Granted {
        /// The number of this grant. It grows with each grant.
        fence: u64,
    },
    /// To a person: the lock is given back.
    Unlocked,
    /// To a person: the lock is lost. Stop.
    Lost(Loss),
    /// To the grantor: I want the lock.
    Claim {
        /// Which claim.
        claim: u64,
        /// A reading of the holder's clock.
        asked: Instant,
    },
    /// To the grantor: do I still have the lock?
    Renew {
        /// Which claim.
        claim: u64,
        /// The fence of the lock.
        fence: u64,
        /// A reading of the holder's clock.
        asked: Instant,
    },
    /// To the grantor: I do not want the lock any more.
    Release {
        /// Which claim.
        claim: u64,
    },
    /// To the holder: you had the lock at some moment after your request.
    Held {
        /// Which claim.
        claim: u64,
        /// The fence of the lock.
        fence: u64,
        /// The reading in that request.
        asked: Instant,
    },
    /// To the holder: you do not have the lock any more.
    Gone {
        /// Which claim.
        claim: u64,
    },
}

/// The alarms of a holder.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// Ask for a new proof.
    Ask,
    /// The lock may not be used any more. Its margin begins.
    End,
}

/// One rule that is broken on purpose, to prove that tests notice it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// The holder counts a proof from when the proof arrives.
    CountsFromAnswer,
    /// The holder also uses the margin.
    UsesMargin,
}
