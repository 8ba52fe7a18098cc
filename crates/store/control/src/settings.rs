//! Settings that concern a keyspace or the whole cluster, as the `_system` log holds them.
//!
//! Whichever node leads applies such a setting for all others, so it must not depend on that node's file. A value comes from the first of
//! these that has one, and a value for a keyspace counts before any value for the cluster:
//!
//! | source | changed by |
//! |--------|------------|
//! | an operator's command | [`Change::Set`] |
//! | the files of the nodes | [`Change::Report`]: the value that most of the files which name the setting have; a tie changes nothing |
//! | this node's own file | a restart; this decides only below [`Feature::ClusterSettings`], and until the node has reported |
//!
//! A value from the files stays when the nodes that named it leave, and goes when the last of them takes it out of its file.
//!
//! Rejected: reading the files only when the cluster is founded. Operators who change all files and restart would change nothing.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;

use quorate_model::{Feature, NodeId, wire_enum, wire_struct};

/// The most values from one source: four for each of the 1,024 keyspaces that a cluster may have.
pub const VALUES_LEN_MAX: usize = 4_096;

/// What can be set.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Setting {
    /// The size of a store from which writes are refused.
    Quota,
    /// Which old versions are kept.
    AutoCompaction,
    /// How long the answers to commands with an operation id are remembered.
    IdempotencyTtl,
    /// How often members compare their data.
    Compare,
    /// Whether the leader of a log by consensus asks a majority for reads.
    ReadRounds,
    /// The lower bound of the time after which a silent member is removed.
    FailoverMin,
    /// How long an execution of a workflow is kept after its end.
    WorkflowRetention,
    /// How many requests a second each node takes. From [`Feature::Tenants`] on.
    Rate,
    /// Whether the writes of a chain wait for its distant members too. From feature level 15 on.
    WaitForDistant,
    /// The most entries in each list of a transaction. From [`Feature::RequestLimits`] on.
    TxnOps,
    /// The largest request. From [`Feature::RequestLimits`] on.
    RequestBytes,
}

/// What a value holds for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Scope {
    /// The cluster, and each keyspace without a value of its own.
    Cluster,
    /// The keyspace with this name.
    Keyspace(String),
    /// The user with this name. From [`Feature::Tenants`] on.
    User(String),
}

/// A setting, for the cluster, a keyspace or a user.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Key {
    /// What it holds for.
    pub scope: Scope,
    /// The setting.
    pub setting: Setting,
}

/// The value of a setting.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Value {
    /// A size.
    Bytes(u64),
    /// A time.
    Time(Duration),
    /// A number of revisions.
    Revisions(u64),
    /// On or off.
    Switch(bool),
    /// A number of requests in each second.
    PerSecond(u32),
    /// Any other number.
    Count(u32),
}

/// The values from one source.
pub type Values = BTreeMap<Key, Value>;

/// Where a value comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// An operator's command.
    Command,
    /// The files of the nodes.
    Files,
    /// The file of the node that reads the value.
    OwnFile,
}

/// See the module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Settings {
    /// What operators have set.
    pub commanded: Values,
    /// What the cluster has taken from the files.
    pub adopted: Values,
    /// What the file of each node names.
    pub files: BTreeMap<NodeId, Values>,
}

/// A change of the settings.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Change {
    /// Set a value, or with `None` let the files decide again.
    Set(Key, Option<Value>),
    /// The file of this node names these values.
    Report(NodeId, Values),
}

impl Value {
    /// The time, if it is one.
    #[must_use]
    pub fn time(self) -> Option<Duration> {
        let Self::Time(time) = self else { return None };
        Some(time)
    }
}

impl Key {
    /// The setting for the whole cluster.
    #[must_use]
    pub fn of_cluster(setting: Setting) -> Self {
        Self { scope: Scope::Cluster, setting }
    }

    /// The name of the keyspace, if the setting is for one.
    #[must_use]
    pub fn keyspace(&self) -> Option<&String> {
        if let Scope::Keyspace(name) = &self.scope { Some(name) } else { None }
    }

    /// The name of the user, if the setting is for one.
    #[must_use]
    pub fn user(&self) -> Option<&String> {
        if let Scope::User(name) = &self.scope { Some(name) } else { None }
    }

    /// The feature level from which all nodes can read it.
    #[must_use]
    pub fn level(&self) -> u32 {
        match self.setting {
            Setting::WaitForDistant => Feature::Mesh.level(),
            Setting::TxnOps | Setting::RequestBytes => Feature::RequestLimits.level(),
            Setting::Rate => Feature::Tenants.level(),
            _ if self.user().is_some() => Feature::Tenants.level(),
            _ => Feature::ClusterSettings.level(),
        }
    }
}

impl Settings {
    /// The value that is in force on a node whose file names `own`; `None` if the default is.
    #[must_use]
    pub fn get(&self, key: &Key, own: &Values) -> Option<(Value, Source)> {
        let sources = [(&self.commanded, Source::Command), (&self.adopted, Source::Files), (own, Source::OwnFile)];
        let find = |key: &Key| sources.iter().find_map(|(values, source)| Some((*values.get(key)?, *source)));
        find(key).or_else(|| key.keyspace().and_then(|_| find(&Key::of_cluster(key.setting))))
    }

    /// The cluster's value of a setting that is a time; `None` if the cluster has none, and the node's own file decides.
    #[must_use]
    pub fn time(&self, setting: Setting) -> Option<Duration> {
        self.get(&Key::of_cluster(setting), &Values::new())?.0.time()
    }

    /// The lower bound for leases and timeouts; `None` if the cluster has none, and the node's own file decides.
    #[must_use]
    pub fn failover_min(&self) -> Option<Duration> {
        self.time(Setting::FailoverMin)
    }

    /// The value that more files have than any other. Among equals, the adopted one wins.
    pub(crate) fn most_named(&self, key: &Key) -> Option<Value> {
        let mut counts = BTreeMap::<Value, usize>::new();
        for value in self.files.values().filter_map(|file| file.get(key)) {
            *counts.entry(*value).or_default() += 1;
        }
        let most = counts.into_iter().max_by_key(|(value, count)| (*count, self.adopted.get(key) == Some(value)));
        most.map(|(value, _)| value)
    }
}

wire_enum! { Setting, "setting",
    1 => Quota,
    2 => AutoCompaction,
    3 => IdempotencyTtl,
    4 => Compare,
    5 => ReadRounds,
    6 => FailoverMin,
    7 => WorkflowRetention,
    8 => Rate,
    9 => WaitForDistant,
    10 => TxnOps,
    11 => RequestBytes,
}

// The first two tags are those of the `Option` that earlier releases have here.
wire_enum! { Scope, "scope of a setting",
    0 => Cluster,
    1 => Keyspace(name),
    2 => User(name),
}

wire_struct!(Key { scope, setting });

wire_enum! { Value, "value of a setting",
    1 => Bytes(bytes),
    2 => Time(time),
    3 => Revisions(count),
    4 => Switch(is_on),
    5 => PerSecond(count),
    6 => Count(count),
}

wire_struct!(Settings { commanded, adopted, files });

wire_enum! { Change, "change of settings",
    1 => Set(key, value),
    2 => Report(node, values),
}
