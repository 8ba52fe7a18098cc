//! The versions of a stored execution.
//!
//! | version | adds |
//! |---------|------|
//! | 1 | nothing: a record that names no version |
//! | 2 | its version; chores that stop a child and wait for its end; whether the attempts of an operation had different arguments; the head that makes the calls; how a compensation fails |
//! | 3 | parts, and the packed lists of a fork; a test case, and how often its responses were used; the stream of a map run |
//! | 4 | who makes each call; that a saga is half done, and the result of its resolved pivot; the heartbeat of an undo; since when it waits; its inbox, labels, priority and spans; that it is queued; code |
//!
//! Each version can hold all that the earlier ones can, so a record needs no migration: its next step writes it in the newest version
//! that all nodes know. A field or a variant that an earlier release would drop or refuse needs a new version.

use serde::{Deserialize, Serialize};

/// The form of a stored execution. See the module.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Version(pub u32);

impl Version {
    /// What releases without versions write.
    pub const FIRST: Self = Self(1);
    /// From feature level 7 on.
    pub const SECOND: Self = Self(2);
    /// From feature level 10 on.
    pub const THIRD: Self = Self(3);
    /// From feature level 15 on.
    pub const FOURTH: Self = Self(4);
    /// The newest that this build can read and write.
    pub const NEWEST: Self = Self::FOURTH;
}

impl Default for Version {
    fn default() -> Self {
        Self::FIRST
    }
}
