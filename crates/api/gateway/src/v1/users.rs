//! Users, logins, and whether permissions are checked. etcd's Auth service calls the same functions of the frontend.
//!
//! | request | what it does |
//! |---------|--------------|
//! | `GET /v1/whoami` | says who the caller is |
//! | `POST /v1/login` `{"name": "shop", "password": "…"}` | gives a token |
//! | `GET /v1/auth`, `POST …/enable`, `POST …/disable` | says whether authentication is on; turns it on or off |
//! | `GET /v1/users`, `POST /v1/users` `{"name": "shop", "password": "…"}` | lists users; creates one |
//! | `GET`, `DELETE /v1/users/U` | shows or deletes a user |
//! | `PUT …/password` `{"password": "…"}` | sets the password |
//! | `PUT`, `DELETE` `…/roles?role=R` | gives or takes a role |
//! | `GET …/access-keys` | lists the ids of the user's access keys |
//! | `POST …/access-keys` | makes an access key; only this answer has the secret |
//! | `DELETE …/access-keys?id=ID` | deletes an access key |

use std::collections::BTreeMap;

use http::request::Parts;
use quorate_control::auth::{Change, Refusal, Secret, User};
use quorate_frontend::auth::Identity;
use quorate_frontend::{Error, Frontend};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::Refused;
use super::page;
use super::request::{Query, decoded, text};
use crate::service::Services;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Login {
    name: String,
    password: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewUser {
    name: String,
    /// Without one, the user has only certificates and access keys, for good.
    password: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewPassword {
    password: String,
}

pub(super) async fn who_am_i(services: &Services) -> Result<String, Refused> {
    let mut answer = match services.frontend().auth.identity_of(&services.call().caller).await? {
        Identity::Unchecked => json!({ "authentication": false, "roles": [], "administrator": true }),
        Identity::Anonymous => json!({ "authentication": true, "roles": [], "administrator": false }),
        Identity::User { name, roles, is_root } => {
            json!({ "authentication": true, "user": name, "roles": roles, "administrator": is_root })
        }
    };
    if let Some(controls) = super::dev::installed() {
        answer["dev"] = controls.mode().into();
    }
    let account = super::workflows::account(services);
    if account != quorate_workflow_host::DEFAULT_ACCOUNT {
        answer["account_id"] = account.into();
    }
    Ok(answer.to_string())
}

pub(super) async fn log_in(services: &Services, Login { name, password }: Login) -> Result<String, Refused> {
    let token = services.frontend().auth.log_in(&services.call().caller, &name, password.as_bytes()).await?;
    Ok(json!({ "token": token }).to_string())
}

pub(super) async fn status(frontend: &Frontend) -> Result<String, Refused> {
    let (enabled, revision) = frontend.users.status().await?;
    Ok(json!({ "enabled": enabled, "revision": revision }).to_string())
}

pub(super) async fn enable(services: &Services) -> Result<String, Refused> {
    services.frontend().users.enable_auth(&services.call().caller).await?;
    Ok("{}".to_owned())
}

pub(super) async fn disable(services: &Services) -> Result<String, Refused> {
    change(services, Change::Disable).await
}

pub(super) async fn list(frontend: &Frontend, head: &Parts) -> Result<String, Refused> {
    let table = frontend.users.table().await?;
    page_of("users", &table.users, row, head)
}

pub(super) async fn show(frontend: &Frontend, name: &str) -> Result<String, Refused> {
    let name = name_in(name);
    let table = frontend.users.table().await?;
    let user = table.users.get(&name).ok_or(Error::Users(Refusal::UserNotFound))?;
    Ok(row(&name, user).to_string())
}

pub(super) async fn create(services: &Services, NewUser { name, password }: NewUser) -> Result<String, Refused> {
    let hash = match password {
        Some(password) => Some(hash(services.frontend(), &password).await?),
        None => None,
    };
    change(services, Change::AddUser(name, hash)).await
}

pub(super) async fn delete(services: &Services, name: &str) -> Result<String, Refused> {
    change(services, Change::DeleteUser(name_in(name))).await
}

pub(super) async fn set_password(services: &Services, name: &str, new: NewPassword) -> Result<String, Refused> {
    let hash = hash(services.frontend(), &new.password).await?;
    change(services, Change::SetPassword(name_in(name), hash)).await
}

pub(super) async fn grant_role(services: &Services, name: &str, head: &Parts) -> Result<String, Refused> {
    let role = required(&Query::of(head, &["role"])?, "role")?;
    change(services, Change::GrantRole(name_in(name), role)).await
}

pub(super) async fn revoke_role(services: &Services, name: &str, head: &Parts) -> Result<String, Refused> {
    let role = required(&Query::of(head, &["role"])?, "role")?;
    change(services, Change::RevokeRole(name_in(name), role)).await
}

pub(super) async fn access_keys(frontend: &Frontend, name: &str) -> Result<String, Refused> {
    let table = frontend.users.table().await?;
    let user = table.users.get(&name_in(name)).ok_or(Error::Users(Refusal::UserNotFound))?;
    Ok(json!({ "access_keys": Vec::from_iter(user.access_keys.keys()) }).to_string())
}

pub(super) async fn add_access_key(services: &Services, name: &str) -> Result<String, Refused> {
    let (id, secret) = services.frontend().users.add_access_key(&services.call().caller, name_in(name)).await?;
    Ok(json!({ "id": id, "secret": secret }).to_string())
}

pub(super) async fn delete_access_key(services: &Services, name: &str, head: &Parts) -> Result<String, Refused> {
    let id = required(&Query::of(head, &["id"])?, "id")?;
    change(services, Change::DeleteAccessKey(name_in(name), id)).await
}

fn row(name: &str, user: &User) -> Value {
    let access_keys = Vec::from_iter(user.access_keys.keys());
    json!({ "name": name, "roles": user.roles, "has_password": user.password.is_some(), "access_keys": access_keys })
}

async fn hash(frontend: &Frontend, password: &str) -> Result<Secret, Refused> {
    if password.is_empty() {
        return Err(Refused::bad_request("the password is empty: give one, or create the user without `password`"));
    }
    Ok(frontend.auth.hash_password(password, "").await?)
}

/// A page of `/v1/users` or `/v1/roles`; `kind` says which.
pub(super) fn page_of<T>(
    kind: &str,
    all: &BTreeMap<String, T>,
    row: fn(&str, &T) -> Value,
    head: &Parts,
) -> Result<String, Refused> {
    let query = Query::of(head, &["search", "limit", "after"])?;
    let limit = page::limit(&query)? as usize;
    let search = query.get("search").map(|search| text(search).to_lowercase()).unwrap_or_default();
    let found = Vec::from_iter(all.iter().filter(|(name, _)| name.to_lowercase().contains(&search)));
    let first = page::first_after(&query);
    let rest = &found[found.partition_point(|(name, _)| name.as_bytes() < &first[..])..];
    let rows = rest.iter().take(limit).map(|(name, one)| row(name, one));
    let mut answer = json!({ kind: Vec::from_iter(rows), "count": found.len() });
    if rest.len() > limit {
        answer["next"] = page::next(&format!("/v1/{kind}"), &query, "after", rest[limit - 1].0.as_bytes()).into();
    }
    Ok(answer.to_string())
}

/// The name of a user or a role in a path.
pub(super) fn name_in(parameter: &str) -> String {
    text(&decoded(parameter))
}

pub(super) async fn change(services: &Services, change: Change) -> Result<String, Refused> {
    services.frontend().users.change(&services.call().caller, change).await?;
    Ok("{}".to_owned())
}

pub(super) fn required(query: &Query, parameter: &str) -> Result<String, Refused> {
    let value = query.get(parameter).filter(|value| !value.is_empty());
    let value = value.ok_or_else(|| Refused::bad_request(format!("add the parameter `{parameter}`")))?;
    Ok(text(value))
}
