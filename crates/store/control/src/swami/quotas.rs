//! The quotas of users. A key has no owner, so a user's quota bounds the keyspaces of which the user may write all keys.
//!
//! Any node may get a user's put, and holds only some of these keyspaces. So the log has their sizes, which members report.

use alloc::string::String;
use alloc::vec::Vec;

use super::keyspaces::Replication;
use super::refusal::Refusal;
use super::system::{Answer, State};
use crate::settings::{Setting, Value};
use quorate_model::Feature;

/// The quota of one user, and what counts for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserQuota {
    /// The user's name.
    pub user: String,
    /// The size from which the user's puts to `keyspaces` are refused.
    pub quota_bytes: u64,
    /// The numbers of the keyspaces that count, in their order.
    pub keyspaces: Vec<u32>,
}

impl State {
    /// The quotas of all users that have one.
    pub fn user_quotas(&self) -> impl Iterator<Item = UserQuota> {
        self.settings.commanded.iter().filter_map(|(key, value)| match (key.user(), key.setting, value) {
            (Some(user), Setting::Quota, &Value::Bytes(quota_bytes)) if quota_bytes > 0 => {
                Some(UserQuota { user: user.clone(), quota_bytes, keyspaces: self.keyspaces_of(user) })
            }
            _ => None,
        })
    }

    /// The quotas that are used up.
    pub fn full_user_quotas(&self) -> impl Iterator<Item = UserQuota> {
        self.user_quotas().filter(|quota| self.used_bytes(quota) >= quota.quota_bytes)
    }

    /// The bytes that a member of the keyspace has last reported.
    #[must_use]
    pub fn size_of(&self, number: u32) -> Option<u64> {
        self.sizes.get(&number).copied()
    }

    /// The bytes that count for the quota.
    #[must_use]
    pub fn used_bytes(&self, quota: &UserQuota) -> u64 {
        quota.keyspaces.iter().filter_map(|number| self.size_of(*number)).fold(0, u64::saturating_add)
    }

    /// Registers have no store whose size a member could report.
    fn keyspaces_of(&self, user: &str) -> Vec<u32> {
        let stores = self.keyspaces.iter().filter(|(_, it)| !it.is_internal() && it.replication != Replication::Quorum);
        let prefixes = [(0, &[][..])].into_iter().chain(stores.map(|(number, it)| (*number, &it.prefix[..])));
        prefixes.filter(|(_, prefix)| self.auth.may_write_all(user, prefix)).map(|(number, _)| number).collect()
    }

    pub(super) fn set_sizes(&mut self, sizes: &[(u32, u64)]) -> Result<Answer, Refusal> {
        if !Feature::Tenants.is_on(self.level) {
            return Err(Refusal::Level(Feature::Tenants.level()));
        }
        let existing = sizes.iter().filter(|(number, _)| *number == 0 || self.keyspaces.contains_key(number));
        self.sizes.extend(existing.copied());
        Ok(self.done())
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;

    use bytes::Bytes;
    use quorate_model::{Machine as _, NodeId, Wire as _};

    use super::super::{Addresses, Command, NewKeyspace, System};
    use super::*;
    use crate::auth::{Access, KeyRange, Role, User};
    use crate::settings::{Change, Key, Scope};

    fn counted(key: &'static str, range_end: &'static str, access: Access) -> (Vec<u32>, u64) {
        let mut system = System::default();
        let nodes = [(NodeId(1), Addresses { peer: "p".into(), client: "c".into() })].into();
        system.apply(0, &Command::Found { nodes, chains: [].into() });
        system.apply(0, &Command::Level(Feature::Tenants.level()));
        for (name, prefix) in [("a", "/a/"), ("inner", "/a/b/"), ("other", "/b/")] {
            system.apply(0, &Command::Create(NewKeyspace::new(name, prefix, Replication::Chain, 1)));
        }
        system.apply(0, &Command::Sizes([(0, 1), (1, 10), (2, 100), (3, 1000), (4, 7)].into()));
        let mut state = system.state().clone();
        let range = KeyRange { key: Bytes::from(key), range_end: Bytes::from(range_end) };
        let auth = Arc::make_mut(&mut state.auth);
        auth.roles.insert("r".into(), Role { permissions: [(range, access)].into(), ..Role::default() });
        auth.users.insert("u".into(), User { roles: ["r".into()].into(), ..User::default() });
        let key = Key { scope: Scope::User("u".into()), setting: Setting::Quota };
        state.change_settings(&Change::Set(key, Some(Value::Bytes(5)))).expect("the user exists");
        assert_eq!(State::from_bytes(state.to_bytes()).as_ref(), Ok(&state));
        assert_eq!((state.quota_bytes(1), state.size_of(4)), (None, None));
        let quota = state.user_quotas().next().expect("it was set");
        (quota.keyspaces.clone(), state.used_bytes(&quota))
    }

    #[test]
    fn a_keyspace_counts_for_a_user_who_may_write_all_its_keys() {
        assert_eq!(counted("/a/", "/a0", Access::Write), ([1, 2].into(), 110));
        assert_eq!(counted("/a/", "/a0", Access::Read), ([].into(), 0));
        assert_eq!(counted("/a/b", "/b/x", Access::ReadWrite), ([2].into(), 100));
        assert_eq!(counted("/a/", "", Access::Write), ([].into(), 0));
        assert_eq!(counted("/b", "\0", Access::Write), ([3].into(), 1000));
        assert_eq!(counted("\0", "\0", Access::Write), ([0, 1, 2, 3].into(), 1111));
    }
}
