//! Tests of the logs together with the machine of the `_system` log.

mod backlog;
mod chain_salvage;
mod encodings;
mod kept;
mod paxos_salvage;
pub(crate) mod recall;
