//! Settings that concern a keyspace or the whole cluster, as the `_system` log holds them.
//!
//! Whichever node leads applies such a setting for all others, so it must not depend on that node's file. A value comes from the first of
//! these that has one, and a value for a keyspace counts before any value for the cluster:
//!
//! | source | changed by |
//! |--------|------------|
//! | an operator's command | [`Change::Set`] |
//! | the files of the nodes | [`Change::Report`]: the value that most of the files which name the setting have; a tie changes nothing |
//! | this node's own file | a restart; this decides only below [`LEVEL`], and until the node has reported |
//!
//! A value from the files stays when the nodes that named it leave, and goes when the last of them takes it out of its file.
//!
//! Rejected: reading the files only when the cluster is founded. Operators who change all files and restart would change nothing.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use core::time::Duration;

use quorate_model::{NodeId, Wire, wire_enum, wire_struct};

use crate::swami::{Answer, CHAIN_COUNT_MAX, DEFAULT, Refusal, State};

/// The feature level from which the cluster holds settings.
pub const LEVEL: u32 = 5;
/// The most values from one source.
pub const VALUES_LEN_MAX: usize = 4 * CHAIN_COUNT_MAX;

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
}

/// A setting, for the cluster or for one keyspace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Key {
    /// The name of the keyspace; `None` for the cluster.
    pub keyspace: Option<String>,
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
        Self { keyspace: None, setting }
    }
}

impl Settings {
    /// The value that is in force on a node whose file names `own`; `None` if the default is.
    #[must_use]
    pub fn get(&self, key: &Key, own: &Values) -> Option<(Value, Source)> {
        let sources = [(&self.commanded, Source::Command), (&self.adopted, Source::Files), (own, Source::OwnFile)];
        let find = |key: &Key| sources.iter().find_map(|(values, source)| Some((*values.get(key)?, *source)));
        find(key).or_else(|| find(&Key::of_cluster(key.setting)))
    }

    /// The cluster's value of a setting that is a time; `None` if the cluster has none, and the node's own file decides.
    #[must_use]
    pub fn time(&self, setting: Setting) -> Option<Duration> {
        self.get(&Key::of_cluster(setting), &Values::new())?.0.time()
    }

    /// The operator's lower bound for leases and timeouts; `None` if the cluster has none, and the node's own file decides.
    #[must_use]
    pub fn failover_min(&self) -> Option<Duration> {
        self.time(Setting::FailoverMin)
    }

    /// The value that more files have than any other. Among equals, the adopted one wins.
    fn most_named(&self, key: &Key) -> Option<Value> {
        let mut counts = BTreeMap::<Value, usize>::new();
        for value in self.files.values().filter_map(|file| file.get(key)) {
            *counts.entry(*value).or_default() += 1;
        }
        let most = counts.into_iter().max_by_key(|(value, count)| (*count, self.adopted.get(key) == Some(value)));
        most.map(|(value, _)| value)
    }
}

impl State {
    /// The cluster's value for the keyspace with this number; `None` if the cluster has none, and the node's own file decides.
    #[must_use]
    pub fn setting(&self, keyspace: u32, setting: Setting) -> Option<Value> {
        let name = if keyspace == 0 { DEFAULT } else { self.keyspaces.get(&keyspace)?.called() };
        let (value, _) = self.settings.get(&Key { keyspace: Some(name.into()), setting }, &Values::new())?;
        Some(value)
    }

    /// Like [`State::setting`], for the quota in bytes; 0 is no bound.
    #[must_use]
    pub fn quota_bytes(&self, keyspace: u32) -> Option<u64> {
        let Value::Bytes(bytes) = self.setting(keyspace, Setting::Quota)? else { return None };
        Some(bytes)
    }

    /// The settings after a change.
    ///
    /// # Errors
    /// When the feature level is too low, the keyspace or the node is unknown, or there would be too many values.
    pub fn settings_after(&self, change: &Change) -> Result<Settings, Refusal> {
        if self.level < LEVEL {
            return Err(Refusal::Level(LEVEL)); // a snapshot would lose the change
        }
        let mut next = Settings::clone(&self.settings);
        match change {
            Change::Set(key, Some(value)) => {
                self.check_keyspace(key)?;
                next.commanded.insert(key.clone(), *value);
            }
            Change::Set(key, None) => drop(next.commanded.remove(key)),
            Change::Report(node, _) if !self.nodes.contains_key(node) => return Err(Refusal::UnknownNode(*node)),
            Change::Report(node, values) => {
                next.files.retain(|node, _| self.nodes.contains_key(node));
                let before = next.files.insert(*node, values.clone()).unwrap_or_default();
                for key in before.keys().chain(values.keys()).collect::<BTreeSet<_>>() {
                    match next.most_named(key) {
                        Some(value) => next.adopted.insert(key.clone(), value),
                        None => next.adopted.remove(key),
                    };
                }
            }
        }
        if next.commanded.len().max(next.adopted.len()) > VALUES_LEN_MAX { Err(Refusal::Full) } else { Ok(next) }
    }

    /// Checks that it makes sense to take back the value of `key`. The value of a deleted keyspace can be taken back. The log does not
    /// apply this check, since not all nodes of [`LEVEL`] know it.
    ///
    /// # Errors
    /// When there is neither such a keyspace nor such a value.
    pub fn check_unset(&self, key: &Key) -> Result<(), Refusal> {
        if self.settings.commanded.contains_key(key) { Ok(()) } else { self.check_keyspace(key) }
    }

    fn check_keyspace(&self, key: &Key) -> Result<(), Refusal> {
        let exists = |name: &str| name == DEFAULT || self.keyspaces.values().any(|it| it.called() == name);
        match &key.keyspace {
            Some(name) if !exists(name) => Err(Refusal::UnknownKeyspace(name.clone())),
            _ => Ok(()),
        }
    }

    pub(crate) fn change_settings(&mut self, change: &Change) -> Result<Answer, Refusal> {
        self.settings = Arc::new(self.settings_after(change)?);
        Ok(self.done())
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
}

wire_struct!(Key { keyspace, setting });

wire_enum! { Value, "value of a setting",
    1 => Bytes(bytes),
    2 => Time(time),
    3 => Revisions(count),
    4 => Switch(is_on),
}

wire_struct!(Settings { commanded, adopted, files });

wire_enum! { Change, "change of settings",
    1 => Set(key, value),
    2 => Report(node, values),
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use quorate_model::Machine as _;

    use super::*;
    use crate::swami::{Addresses, Command, System};

    const QUOTA: Key = Key { keyspace: None, setting: Setting::Quota };

    fn founded(level: u32) -> System {
        let at = |node| (NodeId(node), Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") });
        let mut system = System::default();
        system.apply(0, &Command::Found { nodes: (1..=4).map(at).collect(), chains: BTreeMap::new() });
        system.apply(0, &Command::Level(level));
        system
    }

    /// Applies a change, and returns the quota that a node without one in its file has afterwards.
    fn quota_after(system: &mut System, change: Change) -> Option<u64> {
        let command = Command::Settings(change);
        assert_eq!(Command::from_bytes(command.to_bytes()).as_ref(), Ok(&command));
        assert!(matches!(system.apply(0, &command), Answer::Done { .. }));
        assert_eq!(State::from_bytes(system.state().to_bytes()).as_ref(), Ok(system.state()));
        system.state().quota_bytes(0)
    }

    fn report(node: u32, bytes: Option<u64>) -> Change {
        Change::Report(NodeId(node), bytes.map(|bytes| (QUOTA, Value::Bytes(bytes))).into_iter().collect())
    }

    #[test]
    fn most_files_decide_unless_an_operator_has() {
        let mut system = founded(LEVEL);
        for (change, quota, why) in [
            (report(1, Some(5)), Some(5), "the first file"),
            (report(4, None), Some(5), "a silent file has no vote"),
            (report(2, Some(9)), Some(5), "a tie"),
            (report(3, Some(9)), Some(9), "most files"),
            (Change::Set(QUOTA, Some(Value::Bytes(0))), Some(0), "a command"),
            (report(3, Some(5)), Some(0), "files do not undo a command"),
            (Change::Set(QUOTA, None), Some(5), "the files again"),
            (report(1, None), Some(5), "a tie"),
            (report(3, None), Some(9), "the last file"),
            (report(2, None), None, "no file"),
        ] {
            assert_eq!(quota_after(&mut system, change), quota, "{why}");
        }
    }

    #[test]
    fn a_value_outlives_the_nodes_whose_files_named_it() {
        let mut system = founded(LEVEL);
        quota_after(&mut system, report(1, Some(5)));
        system.apply(0, &Command::Remove(NodeId(1)));
        assert_eq!(quota_after(&mut system, report(4, None)), Some(5));
        assert!(!system.state().settings.files.contains_key(&NodeId(1)));
    }

    #[test]
    fn below_the_level_only_the_own_file_counts() {
        let mut system = founded(LEVEL - 1);
        assert!(matches!(system.apply(0, &Command::Settings(report(1, Some(5)))), Answer::Refused(_)));
        let own = [(QUOTA, Value::Bytes(7))].into();
        let key = Key { keyspace: Some(DEFAULT.into()), ..QUOTA };
        assert_eq!(system.state().settings.get(&key, &own), Some((Value::Bytes(7), Source::OwnFile)));
    }
}
