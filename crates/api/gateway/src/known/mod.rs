//! The nodes and chains as this node knows them, without asking another one. `/v1`, the status and debug bundles show them.

pub(crate) mod chains;
pub(crate) mod nodes;
