//! Users and roles, as the `_system` log holds them. This module only stores them; gateways check requests (`frontend/auth`).
//!
//! The model is etcd's: users have roles, roles have permissions on ranges of keys, and nothing denies. In addition, a role has
//! [`Grant`]s on keyspaces and nodes, and a user has access keys.
//!
//! The table travels and is saved with the rest of the `_system` state, so it has a bound, [`TABLE_BYTES_MAX`]. All randomness (salts,
//! keys) arrives in the commands, so all members compute the same table.

mod change;
mod refusal;
#[cfg(test)]
mod tests;
mod wire;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use core::fmt;
use core::ops::RangeInclusive;

use bytes::Bytes;
use quorate_model::Feature;

pub use change::Change;
pub use refusal::Refusal;

/// The role that allows everything, and the user who must have it.
pub const ROOT: &str = "root";
/// The largest encoded table.
pub const TABLE_BYTES_MAX: usize = 1 << 20;
/// The longest name of a user or a role, and the longest pattern of a grant.
pub const NAME_BYTES_MAX: usize = 256;

/// The costs of the bcrypt hashes that a node verifies. Each step doubles the time, which is seconds at the highest.
pub const HASH_COSTS: RangeInclusive<u32> = 4..=15;

/// All users and roles.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Table {
    /// Whether permissions are checked.
    pub status: Status,
    /// etcd's auth revision: 1 at first, and one more for each change of a user or a role and for each disabling.
    pub revision: u64,
    /// The users, by name.
    pub users: BTreeMap<String, User>,
    /// The roles, by name.
    pub roles: BTreeMap<String, Role>,
}

impl Default for Table {
    fn default() -> Self {
        Self { status: Status::Off, revision: 1, users: BTreeMap::new(), roles: BTreeMap::new() }
    }
}

impl Table {
    /// The feature level from which all nodes can read it.
    #[must_use]
    pub fn level(&self) -> u32 {
        let of_users = self.users.values().filter(|user| user.serial != 0).map(|_| Feature::UserSerials.level());
        self.roles
            .values()
            .flat_map(|role| &role.grants)
            .map(Grant::level)
            .chain(of_users)
            .max()
            .unwrap_or(Feature::Users.level())
    }

    /// Whether permissions are checked.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        matches!(self.status, Status::On { .. })
    }

    /// Whether one permission of the user allows writing all keys with this prefix.
    #[must_use]
    pub fn may_write_all(&self, user: &str, prefix: &[u8]) -> bool {
        let Some(user) = self.users.get(user) else { return false };
        let mut permissions =
            user.roles.iter().filter_map(|name| self.roles.get(name)).flat_map(|role| &role.permissions);
        user.roles.contains(ROOT) || permissions.any(|(range, access)| *access != Access::Read && range.has_all(prefix))
    }
}

/// Whether permissions are checked.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Status {
    /// Anybody may do anything.
    Off,
    /// Like `Off`, but no node may rely on it for longer than a lease. The number identifies the attempt to enable.
    Prepared(u64),
    /// Requests need permissions.
    On {
        /// 32 random bytes that sign tokens.
        token_key: Secret,
    },
}

/// Bytes that no log or debug output shows.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Secret(pub Bytes);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<secret>")
    }
}

/// A user.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct User {
    /// Tells the user from others that had the name: the table's revision when it was added. 0 below [`Feature::UserSerials`].
    pub serial: u64,
    /// The bcrypt hash of the password; `None` if the user cannot log in with one.
    pub password: Option<Secret>,
    /// The table's revision when the user was added or got a new password. Older tokens are invalid.
    pub password_revision: u64,
    /// The names of the user's roles.
    pub roles: BTreeSet<String>,
    /// The secrets that sign requests, by the id of their access key.
    pub access_keys: BTreeMap<String, Secret>,
}

impl User {
    /// Whether the user has a password that no node verifies, as an import from etcd can bring.
    #[must_use]
    pub fn has_unusable_password(&self) -> bool {
        let cost = |hash: &Secret| core::str::from_utf8(&hash.0).ok()?.split('$').nth(2)?.parse().ok();
        self.password.as_ref().is_some_and(|hash| !cost(hash).is_some_and(|cost| HASH_COSTS.contains(&cost)))
    }
}

/// A role.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Role {
    /// What the role may do with keys.
    pub permissions: BTreeMap<KeyRange, Access>,
    /// What it may do with other things.
    pub grants: BTreeSet<Grant>,
}

/// Keys, as etcd names them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct KeyRange {
    /// The first key.
    pub key: Bytes,
    /// The key after the last one. Empty means only `key`, and one zero byte means no end.
    pub range_end: Bytes,
}

impl KeyRange {
    fn has_all(&self, prefix: &[u8]) -> bool {
        let (first, end) = (&self.key[..], &self.range_end[..]);
        (first <= prefix || first == b"\0") && (end == b"\0" || (end > prefix && !end.starts_with(prefix)))
    }
}

/// What a permission allows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Access {
    /// Get, compare and watch.
    Read,
    /// Put and delete.
    Write,
    /// Both.
    ReadWrite,
}

/// A permission on something other than keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Grant {
    /// The kind of thing.
    pub resource: Resource,
    /// Its name or number. A final `*` stands for any rest.
    pub pattern: String,
    /// What is allowed.
    pub verb: Verb,
}

impl Grant {
    /// The feature level from which all nodes can read it.
    #[must_use]
    pub fn level(&self) -> u32 {
        if self.verb == Verb::Run || self.resource >= Resource::Workflow {
            Feature::Workflows.level()
        } else {
            Feature::Users.level()
        }
    }

    /// Whether this grant allows `verb` on the thing called `name`, or without a name on all things of that kind.
    #[must_use]
    pub fn allows(&self, verb: Verb, resource: Resource, name: Option<&str>) -> bool {
        let is_named = match self.pattern.strip_suffix('*') {
            Some(prefix) => name.unwrap_or_default().starts_with(prefix),
            None => name == Some(&self.pattern),
        };
        is_named && self.resource == resource && self.verb >= verb
    }
}

/// The kinds of things that grants name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Resource {
    /// Keyspaces, by name.
    Keyspace,
    /// Nodes, by number.
    Node,
    /// State machines with their executions, by name. From feature level 4 on.
    Workflow,
    /// Activities, by name. From feature level 4 on.
    Activity,
}

/// What a grant allows. Each verb includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Verb {
    /// Look at it.
    See,
    /// Start and stop executions of a workflow, or take the tasks of an activity. From feature level 4 on.
    Run,
    /// Change or remove it.
    Change,
}
