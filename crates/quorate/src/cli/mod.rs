//! The commands, in the groups of `quorate --help`. A command has its flags and what it prints; daemons are in other crates,
//! as are `dev` and `bench`. Only `latency` and `snapshot load` do their work here.
//!
//! Every command fails when no node answers, when the cluster refuses it, or when its output is closed. Its docs name only other errors.

pub(crate) mod jlb;
pub(crate) mod operate;
pub(crate) mod prove;
pub(crate) mod proxy;
pub(crate) mod run;
pub(crate) mod store;
pub(crate) mod users;
pub(crate) mod workflows;
mod yaml;

/// Set in the environment of a node that has to end when the process that started it ends.
pub const DIE_WITH_PARENT: &str = "QUORATE_DIE_WITH_PARENT";
