//! The encoding of users and roles. Tags are on disks and on the wire, so a tag is never reused.

use quorate_model::{Wire, wire_enum, wire_struct};

use super::{Access, Change, Grant, KeyRange, Resource, Role, Secret, Status, Table, User, Verb};

impl Wire for Table {
    wire_struct!(status, revision, users, roles);
}

impl Wire for Secret {
    wire_struct!(0);
}

impl Wire for User {
    wire_struct!(password, password_revision, roles, access_keys);
}

impl Wire for Role {
    wire_struct!(permissions, grants);
}

impl Wire for KeyRange {
    wire_struct!(key, range_end);
}

impl Wire for Grant {
    wire_struct!(resource, pattern, verb);
}

impl Wire for Status {
    wire_enum! { "status of authentication",
        1 => Off,
        2 => Prepared(attempt),
        3 => On { token_key },
    }
}

impl Wire for Access {
    wire_enum! { "access to keys",
        1 => Read,
        2 => Write,
        3 => ReadWrite,
    }
}

impl Wire for Resource {
    wire_enum! { "resource of a grant",
        1 => Keyspace,
        2 => Node,
        3 => Workflow,
        4 => Activity,
    }
}

impl Wire for Verb {
    wire_enum! { "verb of a grant",
        1 => See,
        2 => Change,
        3 => Run,
    }
}

impl Wire for Change {
    wire_enum! { "change of users",
        1 => Prepare(attempt),
        2 => Abandon(attempt),
        3 => Enable(attempt, token_key),
        4 => Disable,
        5 => AddUser(user, hash),
        6 => DeleteUser(user),
        7 => SetPassword(user, hash),
        8 => GrantRole(user, role),
        9 => RevokeRole(user, role),
        10 => AddAccessKey(user, id, secret),
        11 => DeleteAccessKey(user, id),
        12 => AddRole(role),
        13 => DeleteRole(role),
        14 => GrantPermission(role, range, access),
        15 => RevokePermission(role, range),
        16 => AddGrant(role, grant),
        17 => RemoveGrant(role, grant),
    }
}
