//! The encoding of users and roles. Tags are on disks and on the wire, so a tag is never reused.

use quorate_model::{DecodeError, Reader, Wire, Writer, wire_enum, wire_struct};

use super::{Access, Change, Grant, KeyRange, Resource, Role, Secret, Status, Table, User, Verb};

wire_struct!(Table { status, revision, users, roles });
wire_struct!(Secret { 0 });
wire_struct!(Role { permissions, grants });
wire_struct!(KeyRange { key, range_end });
wire_struct!(Grant { resource, pattern, verb });

/// Stands before the serial number of a user who has one. No password begins with it.
const HAS_SERIAL: u8 = 2;

impl Wire for User {
    fn encode(&self, out: &mut Writer) {
        if self.serial != 0 {
            out.push(HAS_SERIAL);
            self.serial.encode(out);
        }
        self.password.encode(out);
        self.password_revision.encode(out);
        self.roles.encode(out);
        self.access_keys.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let has_serial = input.peek() == Some(HAS_SERIAL);
        Ok(Self {
            serial: if has_serial { input.byte().and_then(|_| Wire::decode(input))? } else { 0 },
            password: Wire::decode(input)?,
            password_revision: Wire::decode(input)?,
            roles: Wire::decode(input)?,
            access_keys: Wire::decode(input)?,
        })
    }
}

wire_enum! { Status, "status of authentication",
    1 => Off,
    2 => Prepared(attempt),
    3 => On { token_key },
}

wire_enum! { Access, "access to keys",
    1 => Read,
    2 => Write,
    3 => ReadWrite,
}

wire_enum! { Resource, "resource of a grant",
    1 => Keyspace,
    2 => Node,
    3 => Workflow,
    4 => Activity,
}

wire_enum! { Verb, "verb of a grant",
    1 => See,
    2 => Change,
    3 => Run,
}

wire_enum! { Change, "change of users",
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
