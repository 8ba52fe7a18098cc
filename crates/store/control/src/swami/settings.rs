//! Looks up and changes the [settings](crate::settings) in the state.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use super::{Answer, CHAIN_COUNT_MAX, DEFAULT, Refusal, State};
use crate::settings::{Change, Key, Scope, Setting, Settings, VALUES_LEN_MAX, Value, Values};
use quorate_model::Feature;

const _: () = assert!(VALUES_LEN_MAX == 4 * CHAIN_COUNT_MAX, "each keyspace has room for four values");

impl State {
    /// The cluster's value for the keyspace with this number; `None` if the cluster has none, and the node's own file decides.
    #[must_use]
    pub fn setting(&self, keyspace: u32, setting: Setting) -> Option<Value> {
        let name = if keyspace == 0 { DEFAULT } else { self.keyspaces.get(&keyspace)?.called() };
        let (value, _) = self.settings.get(&Key { scope: Scope::Keyspace(name.into()), setting }, &Values::new())?;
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
    /// When the feature level is too low, the keyspace, the user or the node is unknown, or there would be too many values.
    pub fn settings_after(&self, change: &Change) -> Result<Settings, Refusal> {
        if !Feature::ClusterSettings.is_on(self.level) {
            return Err(Refusal::Level(Feature::ClusterSettings.level())); // a snapshot would lose the change
        }
        let mut next = Settings::clone(&self.settings);
        match change {
            Change::Set(key, _) if self.level < key.level() => return Err(Refusal::Level(key.level())),
            Change::Set(key, Some(value)) => {
                self.check_scope(key)?;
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
    /// apply this check, since not all nodes of [`Feature::ClusterSettings`] know it.
    ///
    /// # Errors
    /// When there is neither such a keyspace nor such a value.
    pub fn check_unset(&self, key: &Key) -> Result<(), Refusal> {
        if self.settings.commanded.contains_key(key) { Ok(()) } else { self.check_scope(key) }
    }

    fn check_scope(&self, key: &Key) -> Result<(), Refusal> {
        let exists = |name: &str| name == DEFAULT || self.keyspaces.values().any(|it| it.called() == name);
        match &key.scope {
            Scope::Keyspace(name) if !exists(name) => Err(Refusal::UnknownKeyspace(name.clone())),
            Scope::User(name) if !self.auth.users.contains_key(name) => Err(Refusal::UnknownUser(name.clone())),
            _ => Ok(()),
        }
    }

    pub(super) fn change_settings(&mut self, change: &Change) -> Result<Answer, Refusal> {
        self.settings = Arc::new(self.settings_after(change)?);
        Ok(self.done())
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::format;

    use quorate_model::{Machine as _, NodeId, Wire as _};

    use super::*;
    use crate::settings::Source;
    use crate::swami::{Addresses, Command, System};

    const QUOTA: Key = Key { scope: Scope::Cluster, setting: Setting::Quota };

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
        let mut system = founded(Feature::ClusterSettings.level());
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
        let mut system = founded(Feature::ClusterSettings.level());
        quota_after(&mut system, report(1, Some(5)));
        system.apply(0, &Command::Remove(NodeId(1)));
        assert_eq!(quota_after(&mut system, report(4, None)), Some(5));
        assert!(!system.state().settings.files.contains_key(&NodeId(1)));
    }

    #[test]
    fn below_the_level_only_the_own_file_counts() {
        let mut system = founded(Feature::ClusterSettings.level() - 1);
        assert!(matches!(system.apply(0, &Command::Settings(report(1, Some(5)))), Answer::Refused(_)));
        let own = [(QUOTA, Value::Bytes(7))].into();
        let key = Key { scope: Scope::Keyspace(DEFAULT.into()), ..QUOTA };
        assert_eq!(system.state().settings.get(&key, &own), Some((Value::Bytes(7), Source::OwnFile)));
    }
}
