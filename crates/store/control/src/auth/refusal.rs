//! Why a change of users or roles is refused. Where etcd has the same reason, the text is etcd's, because clients match it.

use quorate_model::wire_enum;

/// Why nothing changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, thiserror::Error)]
pub enum Refusal {
    /// Enabling needs the user `root`.
    #[error("root user does not exist")]
    NoRootUser,
    /// Enabling needs the role `root` for the user `root`.
    #[error("root user does not have root role")]
    NoRootRole,
    /// A new user has no name.
    #[error("user name is empty")]
    UserEmpty,
    /// Another user has the name.
    #[error("user name already exists")]
    UserExists,
    /// No such user.
    #[error("user name not found")]
    UserNotFound,
    /// A new role has no name.
    #[error("role name is empty")]
    RoleEmpty,
    /// Another role has the name.
    #[error("role name already exists")]
    RoleExists,
    /// No such role.
    #[error("role name not found")]
    RoleNotFound,
    /// The user does not have the role.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// The role has no permission on exactly this.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// The change would lock `root` out, or a permission covers nothing.
    #[error("invalid auth management")]
    InvalidManagement,
    /// The user has no access key with this id.
    #[error("the user has no such access key: `quorate user show` lists them")]
    AccessKeyNotFound,
    /// A name is longer than [`NAME_BYTES_MAX`](super::NAME_BYTES_MAX).
    #[error("the name of a user or a role may have 256 bytes")]
    NameTooLong,
    /// The table would be larger than [`TABLE_BYTES_MAX`](super::TABLE_BYTES_MAX).
    #[error("users and roles may take 1 MiB together: delete some, or grant prefixes instead of single keys")]
    Full,
    /// The attempt to enable was given up meanwhile.
    #[error("another request interrupted enabling authentication: try again")]
    NotPrepared,
    /// The cluster is below [`Feature::Users`](quorate_model::Feature::Users).
    #[error("users need feature level 3: upgrade and start all nodes, and remove `feature_level_max`")]
    Level,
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
