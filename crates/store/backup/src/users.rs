//! Users and roles in etcd's buckets, which have no place for grants and access keys.

use std::io::{self, Read, Seek, Write};

use bytes::{Buf as _, Bytes};
use prost::Message as _;
pub use quorate_control::auth::Table as Auth;
use quorate_control::auth::{self, Access, KeyRange, Secret, Status};
use quorate_etcd_messages::authpb::{Permission, UserAddOptions, permission::Type};
use ring::rand::SystemRandom;

use crate::entry::REVISION_MAX;
use crate::{bolt, damaged};

const STATUS: &str = "auth";
const ENABLED_KEY: &[u8] = b"authEnabled";
const REVISION_KEY: &[u8] = b"authRevision";
const USERS: &str = "authUsers";
const ROLES: &str = "authRoles";

#[derive(prost::Message)]
struct User {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "bytes", tag = "2")]
    password: Bytes,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    options: Option<UserAddOptions>,
}

#[derive(prost::Message)]
struct Role {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<Permission>,
}

/// Replaces the key that signs tokens, both when saving and when restoring: a snapshot must not let its reader forge tokens.
pub fn with_new_token_key(auth: Auth) -> io::Result<Auth> {
    let key =
        ring::rand::generate::<[u8; 32]>(&SystemRandom::new()).map_err(|_| io::Error::other("no random numbers"))?;
    let token_key = Secret(key.expose().to_vec().into());
    Ok(Auth { status: if auth.is_enabled() { Status::On { token_key } } else { Status::Off }, ..auth })
}

pub fn write(auth: &Auth, file: &mut bolt::Writer<impl Write + Seek>) -> io::Result<()> {
    file.push(ENABLED_KEY.into(), vec![u8::from(auth.is_enabled())].into())?;
    file.push(REVISION_KEY.into(), auth.revision.to_be_bytes().to_vec().into())?;
    file.end_bucket(STATUS)?;
    for (name, user) in &auth.users {
        let saved = User {
            name: name.clone(),
            password: user.password.clone().map(|hash| hash.0).unwrap_or_default(),
            roles: user.roles.iter().cloned().collect(),
            options: Some(UserAddOptions { no_password: user.password.is_none() }),
        };
        file.push(name.clone().into(), saved.encode_to_vec().into())?;
    }
    file.end_bucket(USERS)?;
    for (name, role) in &auth.roles {
        let permissions = role.permissions.clone().into_iter().map(|(KeyRange { key, range_end }, access)| {
            let kind = match access {
                Access::Read => Type::Read,
                Access::Write => Type::Write,
                Access::ReadWrite => Type::Readwrite,
            };
            Permission { perm_type: kind.into(), key, range_end }
        });
        let saved = Role { name: name.clone(), permissions: permissions.collect() };
        file.push(name.clone().into(), saved.encode_to_vec().into())?;
    }
    file.end_bucket(ROLES)
}

/// The result has no key for tokens yet.
pub fn read(file: &mut bolt::Reader<impl Read + Seek>) -> io::Result<Auth> {
    let (mut auth, mut status) = (Auth::default(), file.all(STATUS)?);
    if status.get(ENABLED_KEY).is_some_and(|enabled| enabled[..] == [1]) {
        auth.status = Status::On { token_key: Secret(Bytes::new()) };
    }
    if let Some(mut revision) = status.remove(REVISION_KEY) {
        auth.revision = revision.try_get_u64().map_err(damaged)?.clamp(1, REVISION_MAX);
    }
    for bytes in file.all(USERS)?.into_values() {
        let User { name, password, roles, options } = User::decode(bytes).map_err(damaged)?;
        let password = (!password.is_empty() && !options.is_some_and(|it| it.no_password)).then_some(Secret(password));
        let roles = roles.into_iter().collect();
        auth.users.insert(name, auth::User { password, password_revision: auth.revision, roles, ..Default::default() });
    }
    for bytes in file.all(ROLES)?.into_values() {
        let Role { name, permissions } = Role::decode(bytes).map_err(damaged)?;
        let role = auth.roles.entry(name).or_default();
        for Permission { perm_type, key, range_end } in permissions {
            let access = match Type::try_from(perm_type) {
                Ok(Type::Read) => Access::Read,
                Ok(Type::Write) => Access::Write,
                Ok(Type::Readwrite) => Access::ReadWrite,
                Err(_) => continue, // etcd stores it, and allows nothing for it
            };
            // etcd may list a range twice, and unites the permissions.
            let known = role.permissions.entry(KeyRange { key, range_end }).or_insert(access);
            if *known != access {
                *known = Access::ReadWrite;
            }
        }
    }
    Ok(auth)
}
