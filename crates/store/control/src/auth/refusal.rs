//! Why a change of users or roles is refused. Where etcd has the same reason, the text is etcd's, because clients match it.

use core::fmt;

use quorate_model::wire_enum;

/// Why nothing changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Refusal {
    /// Enabling needs the user `root`.
    NoRootUser,
    /// Enabling needs the role `root` for the user `root`.
    NoRootRole,
    /// A new user has no name.
    UserEmpty,
    /// Another user has the name.
    UserExists,
    /// No such user.
    UserNotFound,
    /// A new role has no name.
    RoleEmpty,
    /// Another role has the name.
    RoleExists,
    /// No such role.
    RoleNotFound,
    /// The user does not have the role.
    RoleNotGranted,
    /// The role has no permission on exactly this.
    PermissionNotGranted,
    /// The change would lock `root` out, or a permission covers nothing.
    InvalidManagement,
    /// The user has no access key with this id.
    AccessKeyNotFound,
    /// A name is longer than [`NAME_BYTES_MAX`](super::NAME_BYTES_MAX).
    NameTooLong,
    /// The table would be larger than [`TABLE_BYTES_MAX`](super::TABLE_BYTES_MAX).
    Full,
    /// The attempt to enable was given up meanwhile.
    NotPrepared,
    /// The cluster is below [`LEVEL`](super::LEVEL).
    Level,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoRootUser => "root user does not exist",
            Self::NoRootRole => "root user does not have root role",
            Self::UserEmpty => "user name is empty",
            Self::UserExists => "user name already exists",
            Self::UserNotFound => "user name not found",
            Self::RoleEmpty => "role name is empty",
            Self::RoleExists => "role name already exists",
            Self::RoleNotFound => "role name not found",
            Self::RoleNotGranted => "role is not granted to the user",
            Self::PermissionNotGranted => "permission is not granted to the role",
            Self::InvalidManagement => "invalid auth management",
            Self::AccessKeyNotFound => "the user has no such access key: `quorate user show` lists them",
            Self::NameTooLong => "the name of a user or a role may have 256 bytes",
            Self::Full => {
                "users and roles may take 1 MiB together: delete some, or grant prefixes instead of single keys"
            }
            Self::NotPrepared => "another request interrupted enabling authentication: try again",
            Self::Level => "users need feature level 3: upgrade and start all nodes, and remove `feature_level_max`",
        })
    }
}

wire_enum! { Refusal, "refusal of a change of users",
    1 => NoRootUser,
    2 => NoRootRole,
    3 => UserEmpty,
    4 => UserExists,
    5 => UserNotFound,
    6 => RoleEmpty,
    7 => RoleExists,
    8 => RoleNotFound,
    9 => RoleNotGranted,
    10 => PermissionNotGranted,
    11 => InvalidManagement,
    12 => AccessKeyNotFound,
    13 => NameTooLong,
    14 => Full,
    15 => NotPrepared,
    16 => Level,
}
