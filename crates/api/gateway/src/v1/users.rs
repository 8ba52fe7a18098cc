//! Users, logins, and whether permissions are checked. etcd's Auth service calls the same functions of the frontend.

use std::collections::BTreeMap;

use quorate_control::auth::{Change, Refusal, Secret, User};
use quorate_frontend::auth::Identity;
use quorate_frontend::{Error, Frontend};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::content::{Empty, Reply, Served};
use super::page;
use super::parameter::{AFTER_NAME, LIMIT, Parameter, SEARCH, in_path, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{Query, decoded, text};
use super::route::routes;
use crate::refusal::Refused;
use crate::service::Services;
use quorate_etcd::rpc::Rpc;

const USER: Parameter = in_path("user", "The name of the user.").example("shop");
const ROLE: Parameter = query("role", "The name of the role.").required().example("shop");

routes! {
    |services, name, head, body|

    /// Say who the caller is.
    ///
    /// Needs no credentials. Wrong or expired ones are refused.
    whoAmI: GET "/v1/whoami" -> Sender {
        needs: Needs::Nothing,
        run: who_am_i(services),
    }

    /// List a user's access keys.
    listAccessKeys: GET "/v1/users/{user}/access-keys" -> AccessKeyList {
        needs: Needs::SeeUser,
        run: access_keys(services.frontend(), name),
        parameters: &[USER],
    }

    /// Make an access key for SigV4.
    addAccessKey: POST "/v1/users/{user}/access-keys" -> NewAccessKey {
        needs: Needs::Root("change access keys"),
        run: add_access_key(services, name),
        parameters: &[USER],
    }

    /// Delete an access key.
    deleteAccessKey: DELETE "/v1/users/{user}/access-keys" -> Empty {
        needs: Needs::Root("change access keys"),
        run: delete_access_key(services, name, head),
        parameters: &[USER, query("id", "The id of the key.").required()],
    }

    /// Get a token for a password.
    ///
    /// Answers 401 if the password is wrong, and 409 while authentication is off.
    ///
    /// Answer: the token, for `Authorization: Bearer TOKEN` at any node.
    logIn: POST "/v1/login" (Login) -> Token {
        needs: Needs::AsFor(Rpc::Authenticate),
        run: log_in(services, body.json().await?),
        example: r#"{"name": "shop", "password": "swordfish"}"#,
    }

    /// Say whether permissions are checked.
    showAuth: GET "/v1/auth" -> AuthStatus {
        needs: Needs::AsFor(Rpc::AuthStatus),
        run: status(services.frontend()),
    }

    /// Check permissions from now on.
    ///
    /// Needs a user `root` with the role `root`, and all nodes running.
    enableAuth: POST "/v1/auth/enable" -> Empty {
        needs: Needs::AsFor(Rpc::AuthEnable),
        run: enable(services),
    }

    /// Let anybody do anything.
    ///
    /// Users and roles stay.
    disableAuth: POST "/v1/auth/disable" -> Empty {
        needs: Needs::AsFor(Rpc::AuthDisable),
        run: disable(services),
    }

    /// List users, by name.
    listUsers: GET "/v1/users" -> UserPage {
        needs: Needs::AsFor(Rpc::UserList),
        run: list(services.frontend(), head),
        parameters: &[SEARCH, LIMIT, AFTER_NAME],
    }

    /// Create a user.
    createUser: POST "/v1/users" (NewUser) -> Empty {
        needs: Needs::AsFor(Rpc::UserAdd),
        run: create(services, body.json().await?),
        example: r#"{"name": "alice", "password": "swordfish"}"#,
    }

    /// Set a user's password, which ends its tokens.
    ///
    /// A user that was created without a password stays without one.
    setPassword: PUT "/v1/users/{user}/password" (NewPassword) -> Empty {
        needs: Needs::AsFor(Rpc::UserChangePassword),
        run: set_password(services, name, body.json().await?),
        parameters: &[USER],
        example: r#"{"password": "opensesame"}"#,
    }

    /// Give a user a role.
    grantRole: PUT "/v1/users/{user}/roles" -> Empty {
        needs: Needs::AsFor(Rpc::UserGrantRole),
        run: grant_role(services, name, head),
        parameters: &[USER, ROLE],
    }

    /// Take a role from a user.
    revokeRole: DELETE "/v1/users/{user}/roles" -> Empty {
        needs: Needs::AsFor(Rpc::UserRevokeRole),
        run: revoke_role(services, name, head),
        parameters: &[USER, ROLE],
    }

    /// Show a user.
    showUser: GET "/v1/users/{user}" -> UserRow {
        needs: Needs::SeeUser,
        run: show(services.frontend(), name),
        parameters: &[USER],
    }

    /// Delete a user.
    deleteUser: DELETE "/v1/users/{user}" -> Empty {
        needs: Needs::AsFor(Rpc::UserDelete),
        run: delete(services, name),
        parameters: &[USER],
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Login {
    name: String,
    password: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewUser {
    name: String,
    /// Without one, the user has only certificates and access keys, for good.
    password: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewPassword {
    password: String,
}

#[derive(Serialize, JsonSchema)]
struct Sender {
    /// Whether authentication is on.
    authentication: bool,
    /// Missing without credentials, and while authentication is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    roles: Vec<String>,
    /// Whether the caller may do everything.
    administrator: bool,
    /// Only in `quorate dev`: `plain` or `demo`.
    #[serde(skip_serializing_if = "Option::is_none")]
    dev: Option<&'static str>,
    /// The account in the ARNs that names of workflows stand for. Missing if it is `000000000000`.
    #[serde(skip_serializing_if = "Option::is_none")]
    account_id: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct Token {
    token: String,
}

#[derive(Serialize, JsonSchema)]
struct AuthStatus {
    enabled: bool,
    /// Rises with each change of a user or a role.
    revision: u64,
}

#[derive(Serialize, JsonSchema)]
struct UserRow {
    name: String,
    roles: Vec<String>,
    has_password: bool,
    /// Their ids.
    access_keys: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct UserPage {
    users: Vec<UserRow>,
    /// How many all pages have.
    count: usize,
    /// The path of the next page, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct AccessKeyList {
    access_keys: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct NewAccessKey {
    id: String,
    secret: String,
}

/// A page of users or roles.
pub(super) struct Page<R> {
    pub rows: Vec<R>,
    pub count: usize,
    pub next: Option<String>,
}

async fn who_am_i(services: &Services) -> Served<Sender> {
    let identity = services.frontend().auth.identity_of(&services.call().caller).await?;
    let account = super::workflows::account(services);
    let mut sender = Sender {
        authentication: !matches!(identity, Identity::Unchecked),
        user: None,
        roles: Vec::new(),
        administrator: matches!(identity, Identity::Unchecked | Identity::User { is_root: true, .. }),
        dev: super::dev::installed().map(|controls| controls.mode()),
        account_id: (account != quorate_workflow_host::DEFAULT_ACCOUNT).then(|| account.to_owned()),
    };
    if let Identity::User { name, roles, .. } = identity {
        sender.user = Some(name);
        sender.roles.extend(roles);
    }
    Ok(Reply::of(&sender))
}

async fn log_in(services: &Services, Login { name, password }: Login) -> Served<Token> {
    let token = services.frontend().auth.log_in(&services.call().caller, &name, password.as_bytes()).await?;
    Ok(Reply::of(&Token { token }))
}

async fn status(frontend: &Frontend) -> Served<AuthStatus> {
    let (enabled, revision) = frontend.users.status().await?;
    Ok(Reply::of(&AuthStatus { enabled, revision }))
}

async fn enable(services: &Services) -> Served<Empty> {
    services.frontend().users.enable_auth(&services.call().caller).await?;
    Ok(Reply::done())
}

async fn disable(services: &Services) -> Served<Empty> {
    change(services, Change::Disable).await
}

async fn list(frontend: &Frontend, head: &Head) -> Served<UserPage> {
    let table = frontend.users.table().await?;
    let Page { rows, count, next } = page_of(&table.users, row, head)?;
    Ok(Reply::of(&UserPage { users: rows, count, next }))
}

async fn show(frontend: &Frontend, name: &str) -> Served<UserRow> {
    let name = name_in(name);
    let table = frontend.users.table().await?;
    let user = table.users.get(&name).ok_or(Error::Users(Refusal::UserNotFound))?;
    Ok(Reply::of(&row(&name, user)))
}

async fn create(services: &Services, NewUser { name, password }: NewUser) -> Served<Empty> {
    let hash = match password {
        Some(password) => Some(hash(services.frontend(), &password).await?),
        None => None,
    };
    change(services, Change::AddUser(name, hash)).await
}

async fn delete(services: &Services, name: &str) -> Served<Empty> {
    change(services, Change::DeleteUser(name_in(name))).await
}

async fn set_password(services: &Services, name: &str, new: NewPassword) -> Served<Empty> {
    let hash = hash(services.frontend(), &new.password).await?;
    change(services, Change::SetPassword(name_in(name), hash)).await
}

async fn grant_role(services: &Services, name: &str, head: &Head) -> Served<Empty> {
    let role = required(&Query::of(head)?, "role")?;
    change(services, Change::GrantRole(name_in(name), role)).await
}

async fn revoke_role(services: &Services, name: &str, head: &Head) -> Served<Empty> {
    let role = required(&Query::of(head)?, "role")?;
    change(services, Change::RevokeRole(name_in(name), role)).await
}

async fn access_keys(frontend: &Frontend, name: &str) -> Served<AccessKeyList> {
    let table = frontend.users.table().await?;
    let user = table.users.get(&name_in(name)).ok_or(Error::Users(Refusal::UserNotFound))?;
    Ok(Reply::of(&AccessKeyList { access_keys: user.access_keys.keys().cloned().collect() }))
}

async fn add_access_key(services: &Services, name: &str) -> Served<NewAccessKey> {
    let (id, secret) = services.frontend().users.add_access_key(&services.call().caller, name_in(name)).await?;
    Ok(Reply::of(&NewAccessKey { id, secret }))
}

async fn delete_access_key(services: &Services, name: &str, head: &Head) -> Served<Empty> {
    let id = required(&Query::of(head)?, "id")?;
    change(services, Change::DeleteAccessKey(name_in(name), id)).await
}

fn row(name: &str, user: &User) -> UserRow {
    UserRow {
        name: name.to_owned(),
        roles: user.roles.iter().cloned().collect(),
        has_password: user.password.is_some(),
        access_keys: user.access_keys.keys().cloned().collect(),
    }
}

async fn hash(frontend: &Frontend, password: &str) -> Result<Secret, Refused> {
    if password.is_empty() {
        return Err(Refused::bad_request("the password is empty: give one, or create the user without `password`"));
    }
    Ok(frontend.auth.hash_password(password, "").await?)
}

pub(super) fn page_of<T, R>(
    all: &BTreeMap<String, T>,
    row: fn(&str, &T) -> R,
    head: &Head,
) -> Result<Page<R>, Refused> {
    let query = Query::of(head)?;
    let limit = page::limit(&query)? as usize;
    let search = query.get("search").map(|search| text(search).to_lowercase()).unwrap_or_default();
    let found = Vec::from_iter(all.iter().filter(|(name, _)| name.to_lowercase().contains(&search)));
    let first = page::first_after(&query);
    let rest = &found[found.partition_point(|(name, _)| name.as_bytes() < &first[..])..];
    let rows = rest.iter().take(limit).map(|(name, one)| row(name, one)).collect();
    let next = (rest.len() > limit).then(|| page::next(head.route.path, &query, "after", rest[limit - 1].0.as_bytes()));
    Ok(Page { rows, count: found.len(), next })
}

/// The name of a user or a role in a path.
pub(super) fn name_in(parameter: &str) -> String {
    text(&decoded(parameter))
}

pub(super) async fn change(services: &Services, change: Change) -> Served<Empty> {
    services.frontend().users.change(&services.call().caller, change).await?;
    Ok(Reply::done())
}

pub(super) fn required(query: &Query, parameter: &str) -> Result<String, Refused> {
    let value = query.get(parameter).filter(|value| !value.is_empty());
    let value = value.ok_or_else(|| Refused::bad_request(format!("add the parameter `{parameter}`")))?;
    Ok(text(value))
}
