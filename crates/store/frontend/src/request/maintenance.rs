//! Requests about a store as a whole, and not about some of its keys.

use quorate_kv::{Alarm, Revision};
use quorate_model::{wire_enum, wire_struct};

/// What an operator asks of a keyspace's store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Maintenance {
    /// Lists the alarms that are raised.
    Alarms,
    /// Raises an alarm.
    RaiseAlarm(Alarm),
    /// Lowers an alarm.
    LowerAlarm(Alarm),
    /// Forgets the versions that were superseded by this revision.
    Compact(Revision),
    /// Waits until the member has freed all that is compacted.
    Defragment,
    /// The digest of the member's copy.
    Hash,
    /// etcd's `HashKV` of the member's copy, up to this revision; 0 is the newest.
    HashHistory(Revision),
}

/// A checksum of one member's copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Checksum {
    /// The revision of the copy.
    pub revision: Revision,
    /// The revision at which it was compacted; 0 if it never was.
    pub compacted: Revision,
    /// The checksum.
    pub hash: u32,
}

wire_enum! { Maintenance, "request about a store",
    1 => Alarms, 2 => RaiseAlarm(alarm), 3 => LowerAlarm(alarm), 4 => Compact(revision), 5 => Defragment, 6 => Hash,
    7 => HashHistory(revision),
}

wire_struct!(Checksum { revision, compacted, hash });
