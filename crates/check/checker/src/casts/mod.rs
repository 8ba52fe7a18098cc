//! The casts of our protocols: instances that the tests, `quorate check` and `quorate simulate` share.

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
pub mod gossip_crowd;
pub mod jlb;
mod lists;
mod paxos_claims;
pub mod paxos_log;
pub mod paxos_register;
pub mod paxos_store;
pub mod push_pull;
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
