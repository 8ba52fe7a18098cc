//! The list of the keyspaces in a snapshot, their settings, and the names of their buckets.

use std::collections::BTreeMap;

use quorate_control::settings::Values;
use quorate_control::swami::{DEFAULT, NewKeyspace, Replication, State};
use quorate_kv::Revision;
use quorate_model::wire_struct;

/// The bucket that etcd does not have, and its keys.
pub const OWN_BUCKET: &str = "quorate";
pub const AUTH_KEY: &[u8] = b"auth";
pub const FORMAT_KEY: &[u8] = b"format";
pub const KEYSPACES_KEY: &[u8] = b"keyspaces";
/// Snapshots of earlier releases lack this key, and those releases ignore it.
pub const SETTINGS_KEY: &[u8] = b"settings";
/// Format 1 is the first release's, which is not bbolt.
pub const FORMAT: &[u8] = b"2";

pub const HISTORY: &str = "key";
pub const LEASES: &str = "lease";
pub const VALUES: &str = "value";
pub const META: &str = "meta";
/// The keys of [`META`] that hold the compacted revision.
pub const COMPACTED_KEYS: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];

/// A keyspace in a snapshot. Each shard of a hashed keyspace is one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedKeyspace {
    /// Its number in the cluster that was saved; 0 for the default keyspace.
    pub number: u32,
    /// Its name, with the index of the shard if it is one.
    pub name: String,
    /// The request that creates it.
    pub wish: NewKeyspace,
    /// What it holds; `None` if the operator left it out.
    pub totals: Option<Totals>,
}

/// What a keyspace holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// Its revision; 0 if it is not on a log.
    pub revision: Revision,
    /// Its compacted revision; 0 if it has none.
    pub compacted: Revision,
    /// The number of its keys.
    pub keys: u64,
    /// The number of its leases.
    pub leases: u64,
}

/// The settings of the cluster and its keyspaces in a snapshot. What the file of each single node names is not among them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SavedSettings {
    /// What operators have set.
    pub commanded: Values,
    /// What the cluster has taken from the files of its nodes.
    pub adopted: Values,
    /// The least copies that operators have chosen, by the number of the keyspace in the cluster that was saved.
    pub least_copies: BTreeMap<u32, u32>,
}

impl SavedSettings {
    /// The settings of a cluster.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let chosen = state.chains.keys().filter_map(|number| Some((*number, state.chosen_copies(*number)?)));
        let (commanded, adopted) = (state.settings.commanded.clone(), state.settings.adopted.clone());
        Self { commanded, adopted, least_copies: chosen.collect() }
    }
}

impl SavedKeyspace {
    /// The default keyspace, on a chain of `node_count` nodes.
    #[must_use]
    pub fn default_on(node_count: u32, totals: Option<Totals>) -> Self {
        Self {
            number: 0,
            name: DEFAULT.into(),
            wish: NewKeyspace::new(DEFAULT, "", Replication::Chain, node_count),
            totals,
        }
    }

    /// Whether it has a history and leases, and not only values.
    #[must_use]
    pub fn is_on_log(&self) -> bool {
        !matches!(self.wish.replication, Replication::Quorum | Replication::Gossip)
    }
}

/// The name of one of a keyspace's buckets.
pub fn bucket(number: u32, part: &str) -> String {
    if number == 0 { part.to_owned() } else { format!("{OWN_BUCKET}/{number}/{part}") }
}

wire_struct!(SavedKeyspace { number, name, wish, totals });
wire_struct!(SavedSettings { commanded, adopted, least_copies });
wire_struct!(Totals { revision, compacted, keys, leases });
