//! The commands that change users and roles, with etcd's rules.

use alloc::string::String;

use quorate_model::Wire as _;

use super::{
    Access, Grant, KeyRange, NAME_BYTES_MAX, ROOT, Refusal, Role, Secret, Status, TABLE_BYTES_MAX, Table, User,
};

/// A change of the table. The first text of a variant names the user or the role that changes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Change {
    /// Begin an attempt to enable under this random number, unless one has begun.
    Prepare(u64),
    /// Give the attempt up.
    Abandon(u64),
    /// Complete the attempt, with the key for tokens.
    Enable(u64, Secret),
    /// Stop checking permissions.
    Disable,
    /// Add a user, with the hash of a password or without one.
    AddUser(String, Option<Secret>),
    /// Delete a user.
    DeleteUser(String),
    /// Replace the hash of a password. A user without a password stays without one.
    SetPassword(String, Secret),
    /// Give a user a role.
    GrantRole(String, String),
    /// Take a role from a user.
    RevokeRole(String, String),
    /// Give a user an access key: its id and its secret.
    AddAccessKey(String, String, Secret),
    /// Delete a user's access key with this id.
    DeleteAccessKey(String, String),
    /// Add a role.
    AddRole(String),
    /// Delete a role, and take it from all users.
    DeleteRole(String),
    /// Set what a role may do with these keys.
    GrantPermission(String, KeyRange, Access),
    /// Remove a role's permission on exactly these keys.
    RevokePermission(String, KeyRange),
    /// Give a role a grant.
    AddGrant(String, Grant),
    /// Take a grant from a role.
    RemoveGrant(String, Grant),
}

impl Table {
    /// The table after a change.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn after(&self, change: &Change) -> Result<Self, Refusal> {
        let mut next = self.clone();
        next.revision = next.revision.saturating_add(match change {
            Change::Prepare(_) | Change::Abandon(_) | Change::Enable(..) => 0,
            Change::Disable => self.is_enabled().into(),
            _ => 1,
        });
        next.apply(change)?;
        let adds = matches!(
            change,
            Change::AddUser(..)
                | Change::GrantRole(..)
                | Change::AddAccessKey(..)
                | Change::AddRole(_)
                | Change::GrantPermission(..)
                | Change::AddGrant(..)
        );
        require(!adds || next.to_bytes().len() <= TABLE_BYTES_MAX, Refusal::Full)?;
        // As in etcd, granting a role again is no change.
        if matches!(change, Change::GrantRole(..)) && next.users == self.users {
            next.revision = self.revision;
        }
        Ok(next)
    }

    fn apply(&mut self, change: &Change) -> Result<(), Refusal> {
        let (is_enabled, password_revision) = (self.is_enabled(), self.revision);
        match change {
            Change::Prepare(attempt) if self.status == Status::Off => {
                self.check_root()?;
                self.status = Status::Prepared(*attempt);
            }
            Change::Abandon(attempt) if self.status == Status::Prepared(*attempt) => self.status = Status::Off,
            Change::Enable(attempt, token_key) if !is_enabled => {
                require(self.status == Status::Prepared(*attempt), Refusal::NotPrepared)?;
                self.check_root()?;
                self.status = Status::On { token_key: token_key.clone() };
            }
            Change::Prepare(_) | Change::Abandon(_) | Change::Enable(..) => {} // another attempt came first
            Change::Disable => self.status = Status::Off,
            Change::AddUser(name, password) => {
                check_name(name, Refusal::UserEmpty)?;
                let user = User { password: password.clone(), password_revision, ..User::default() };
                require(self.users.insert(name.clone(), user).is_none(), Refusal::UserExists)?;
            }
            Change::DeleteUser(name) => {
                require(!is_enabled || name != ROOT, Refusal::InvalidManagement)?;
                self.users.remove(name).ok_or(Refusal::UserNotFound)?;
            }
            Change::SetPassword(name, hash) => {
                let user = self.user(name)?;
                user.password = user.password.is_some().then(|| hash.clone());
                user.password_revision = password_revision;
            }
            Change::GrantRole(name, role) => {
                self.user(name)?.roles.insert(role.clone());
                require(role == ROOT || self.roles.contains_key(role), Refusal::RoleNotFound)?;
            }
            Change::RevokeRole(name, role) => {
                require(!is_enabled || name != ROOT || role != ROOT, Refusal::InvalidManagement)?;
                require(self.user(name)?.roles.remove(role), Refusal::RoleNotGranted)?;
            }
            Change::AddAccessKey(name, id, secret) => {
                self.user(name)?.access_keys.insert(id.clone(), secret.clone());
            }
            Change::DeleteAccessKey(name, id) => {
                self.user(name)?.access_keys.remove(id).ok_or(Refusal::AccessKeyNotFound)?;
            }
            Change::AddRole(name) => {
                check_name(name, Refusal::RoleEmpty)?;
                require(self.roles.insert(name.clone(), Role::default()).is_none(), Refusal::RoleExists)?;
            }
            Change::DeleteRole(name) => {
                require(!is_enabled || name != ROOT, Refusal::InvalidManagement)?;
                self.roles.remove(name).ok_or(Refusal::RoleNotFound)?;
                for user in self.users.values_mut() {
                    user.roles.remove(name);
                }
            }
            Change::GrantPermission(name, range, access) => {
                let has_keys = matches!(range.range_end[..], [] | [0]) || range.key < range.range_end;
                require(has_keys && !range.key.is_empty(), Refusal::InvalidManagement)?;
                self.role(name)?.permissions.insert(range.clone(), *access);
            }
            Change::RevokePermission(name, range) => {
                self.role(name)?.permissions.remove(range).ok_or(Refusal::PermissionNotGranted)?;
            }
            Change::AddGrant(name, grant) => {
                check_name(&grant.pattern, Refusal::InvalidManagement)?;
                self.role(name)?.grants.insert(grant.clone());
            }
            Change::RemoveGrant(name, grant) => {
                require(self.role(name)?.grants.remove(grant), Refusal::PermissionNotGranted)?;
            }
        }
        Ok(())
    }

    fn check_root(&self) -> Result<(), Refusal> {
        let root = self.users.get(ROOT).ok_or(Refusal::NoRootUser)?;
        require(root.roles.contains(ROOT), Refusal::NoRootRole)
    }

    fn user(&mut self, name: &str) -> Result<&mut User, Refusal> {
        self.users.get_mut(name).ok_or(Refusal::UserNotFound)
    }

    fn role(&mut self, name: &str) -> Result<&mut Role, Refusal> {
        self.roles.get_mut(name).ok_or(Refusal::RoleNotFound)
    }
}

fn check_name(name: &str, if_empty: Refusal) -> Result<(), Refusal> {
    require(!name.is_empty(), if_empty)?;
    require(name.len() <= NAME_BYTES_MAX, Refusal::NameTooLong)
}

fn require(condition: bool, otherwise: Refusal) -> Result<(), Refusal> {
    if condition { Ok(()) } else { Err(otherwise) }
}
