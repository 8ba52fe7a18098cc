//! The faults that a node reports when data is lost or unusable.

/// Why a node cannot take its place in the chain. A member never serves from a disk that has lost data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Fault {
    /// We are the joiner, and our machine cannot read the tail's snapshot.
    CannotCopy,
    /// Our own log ends at `last`, although everything up to `committed` was on our disk once.
    LostOwn {
        /// Where the log ends.
        last: u64,
        /// The last committed index.
        committed: u64,
    },
    /// The successor's log ends at `last`, although everything up to `committed` was on its disk once.
    LostBySuccessor {
        /// Where the log ends.
        last: u64,
        /// The last committed index.
        committed: u64,
    },
}

impl core::fmt::Display for Fault {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let (whose, last, committed) = match self {
            Self::CannotCopy => {
                return f.write_str(
                    "the state that this node was given is none that it can begin with. Let it leave, and see that all \
                     nodes are of one version",
                );
            }
            Self::LostOwn { last, committed } => ("this node's", last, committed),
            Self::LostBySuccessor { last, committed } => ("the successor's", last, committed),
        };
        write!(
            f,
            "{whose} log ends at entry {last}, but everything up to entry {committed} was on its disk once: its data \
             folder is an older copy, or was lost. That node leaves the chain and copies what it lacks, which needs no operator while \
             another member has the data"
        )
    }
}
