//! The models of our protocols: casts that the tests, `quorate check` and `quorate simulate` share.

use quorate_model::{Instant, NodeId, Pid};

use crate::cast::{Castable, View};
use crate::{explorable, simulated};

pub mod abd;
pub mod alf;
pub mod chain;
mod chain_decider;
pub mod chain_moves;
pub mod cluster;
mod cluster_claims;
mod cluster_drawn;
pub mod cluster_part;
pub mod gossip;
pub mod jlb;
mod lists;
mod paxos_claims;
pub mod paxos_log;
pub mod paxos_register;
pub mod paxos_store;
pub mod push_pull;
mod requests;
pub mod store;
mod stub_storage;
pub mod stub_system_log;
pub mod swami;
pub mod swami_node;
pub mod swami_role;
pub mod two_phase_commit;
pub mod with_storage;

pub use lists::{Append, ListSpec, Lists, Read};

explorable!(
    abd::AbdRole,
    alf::AlfRole,
    chain::ListRole,
    chain_moves::Part,
    cluster_part::Part,
    gossip::Mortal,
    jlb::JlbRole,
    paxos_log::LogRole,
    paxos_register::RegisterRole,
    push_pull::Hosted,
    swami_role::SwamiRole,
    two_phase_commit::CommitRole,
);
simulated!(
    abd::AbdRole,
    alf::AlfRole,
    chain::ListRole,
    chain_moves::Part,
    cluster_part::Part,
    gossip::Mortal,
    jlb::JlbRole,
    paxos_log::RoleWithStorage,
    paxos_log::LogRole,
    paxos_register::RegisterRole,
    paxos_store::StoreRole,
    push_pull::Hosted,
    store::StoreRole,
    swami_role::SwamiRole,
    two_phase_commit::CommitRole,
);

/// A process uses fewer epochs than this on one disk.
const EPOCHS_PER_DISK_MAX: u64 = 1_000_000;
/// How far the clocks of a simulated run differ at most, with a little to spare.
pub const SIMULATED_DRIFT_PER_MILLION: u32 = 25_000;

/// `len` of `node_count` nodes in a ring, from the one after `first` on.
fn ring(first: u32, len: u32, node_count: u32) -> Vec<NodeId> {
    (first..first + len).map(|at| NodeId(at % node_count + 1)).collect()
}

/// Whether at most one process leads, by its own clock.
fn at_most_one_leads<P: Castable>(view: &View<'_, P>, leads_until: impl Fn(&P) -> Option<Instant>) -> bool {
    let leads = |(pid, process): &(Pid, &P)| leads_until(process).is_some_and(|until| view.now(*pid) < until);
    view.processes().filter(leads).count() <= 1
}

/// The size that each value has on the links of a hosted cast.
const VALUE_BYTES: usize = 6_000;
