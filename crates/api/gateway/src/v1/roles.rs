//! Roles, with their permissions on keys and their grants on everything else.

use quorate_control::auth::{Access, Change, Grant, KeyRange, Refusal, Resource, Role, Verb};
use quorate_frontend::{Error, Frontend, Users};
use quorate_kv::Span;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::content::{Empty, Reply, Served};
use super::kv::text_or_base64;
use super::parameter::{AFTER_NAME, LIMIT, Parameter, SEARCH, in_path, query};
use super::permission::Needs;
use super::request::Head;
use super::request::Query;
use super::route::routes;
use super::users::Page;
use super::users::{change, name_in, page_of, required};
use crate::refusal::Refused;
use crate::service::Services;
use quorate_etcd::rpc::Rpc;

const ACCESSES: &[(&str, Access)] =
    &[("read", Access::Read), ("write", Access::Write), ("readwrite", Access::ReadWrite)];
const VERBS: &[(&str, Verb)] = &[("see", Verb::See), ("run", Verb::Run), ("change", Verb::Change)];
const RESOURCES: &[(&str, Resource)] = &[
    ("keyspace", Resource::Keyspace),
    ("node", Resource::Node),
    ("workflow", Resource::Workflow),
    ("activity", Resource::Activity),
];

const ROLE: Parameter = in_path("role", "The name of the role.").example("shop");
const VERB: Parameter = query("verb", "`change` includes `see`.").one_of(&["see", "change"]).required().example("see");
const RESOURCE: Parameter =
    query("resource", "The kind of thing.").one_of(&["keyspace", "node"]).required().example("keyspace");
const PATTERN: Parameter =
    query("name", "Its name or number. A final `*` stands for any rest.").required().example("orders");
const PERMITTED_PREFIX: Parameter =
    query("prefix", "All keys that begin with this; empty for all keys.").example("orders/");
const PERMITTED_KEY: Parameter = query("key", "In place of `prefix`: one key, or the first of a range.");
const PERMITTED_END: Parameter =
    query("range_end", "With `key`: the key after the last one, or one zero byte for no end.");

routes! {
    |services, name, head, body|

    /// List a role's grants on keyspaces and nodes.
    listGrants: GET "/v1/roles/{role}/grants" -> GrantList {
        needs: Needs::SeeRole,
        run: grants(services.frontend(), name),
        parameters: &[ROLE],
    }

    /// Give a role a grant.
    addGrant: PUT "/v1/roles/{role}/grants" -> Empty {
        needs: Needs::Root("change grants"),
        run: add_grant(services, name, head),
        parameters: &[ROLE, VERB, RESOURCE, PATTERN],
    }

    /// Take a grant from a role.
    removeGrant: DELETE "/v1/roles/{role}/grants" -> Empty {
        needs: Needs::Root("change grants"),
        run: remove_grant(services, name, head),
        parameters: &[ROLE, VERB, RESOURCE, PATTERN],
    }

    /// List roles, by name.
    listRoles: GET "/v1/roles" -> RolePage {
        needs: Needs::AsFor(Rpc::RoleList),
        run: list(services.frontend(), head),
        parameters: &[SEARCH, LIMIT, AFTER_NAME],
    }

    /// Create a role.
    createRole: POST "/v1/roles" (NewRole) -> Empty {
        needs: Needs::AsFor(Rpc::RoleAdd),
        run: create(services, body.json().await?),
        example: r#"{"name": "orders"}"#,
    }

    /// Set what a role may do with some keys.
    addPermission: PUT "/v1/roles/{role}/permissions" -> Empty {
        needs: Needs::AsFor(Rpc::RoleGrantPermission),
        run: add_permission(services, name, head),
        parameters: &[
            ROLE,
            query("access", "What it may do.").one_of(&["read", "write", "readwrite"]).required().example("read"),
            PERMITTED_PREFIX,
            PERMITTED_KEY,
            PERMITTED_END,
        ],
    }

    /// Remove a role's permission on exactly these keys.
    removePermission: DELETE "/v1/roles/{role}/permissions" -> Empty {
        needs: Needs::AsFor(Rpc::RoleRevokePermission),
        run: remove_permission(services, name, head),
        parameters: &[ROLE, PERMITTED_PREFIX, PERMITTED_KEY, PERMITTED_END],
    }

    /// Show what a role allows.
    showRole: GET "/v1/roles/{role}" -> RoleRow {
        needs: Needs::SeeRole,
        run: show(services.frontend(), name),
        parameters: &[ROLE],
    }

    /// Delete a role, and take it from all users.
    deleteRole: DELETE "/v1/roles/{role}" -> Empty {
        needs: Needs::AsFor(Rpc::RoleDelete),
        run: delete(services, name),
        parameters: &[ROLE],
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewRole {
    name: String,
}

#[derive(Serialize, JsonSchema)]
struct RoleRow {
    name: String,
    permissions: Vec<PermissionRow>,
    grants: Vec<GrantRow>,
}

/// `key` and `range_end` name keys as etcd does.
#[derive(Serialize, JsonSchema)]
struct PermissionRow {
    #[schemars(extend("enum" = ["read", "write", "readwrite"]))]
    access: &'static str,
    /// The first key.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// In place of `key`, if that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The key after the last one. Empty means only `key`, and one zero byte means no end.
    #[serde(skip_serializing_if = "Option::is_none")]
    range_end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    range_end_base64: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct GrantRow {
    /// A final `*` stands for any rest.
    name: String,
    #[schemars(extend("enum" = ["keyspace", "node", "workflow", "activity"]))]
    resource: &'static str,
    #[schemars(extend("enum" = ["see", "run", "change"]))]
    verb: &'static str,
}

#[derive(Serialize, JsonSchema)]
struct RolePage {
    roles: Vec<RoleRow>,
    /// How many all pages have.
    count: usize,
    /// The path of the next page, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct GrantList {
    grants: Vec<GrantRow>,
}

async fn list(frontend: &Frontend, head: &Head) -> Served<RolePage> {
    let table = frontend.users.table().await?;
    let Page { rows, count, next } = page_of(&table.roles, row, head)?;
    Ok(Reply::of(&RolePage { roles: rows, count, next }))
}

async fn show(frontend: &Frontend, name: &str) -> Served<RoleRow> {
    let name = name_in(name);
    let table = frontend.users.table().await?;
    let role = table.roles.get(&name).ok_or(Error::Users(Refusal::RoleNotFound))?;
    Ok(Reply::of(&row(&name, role)))
}

async fn create(services: &Services, NewRole { name }: NewRole) -> Served<Empty> {
    change(services, Change::AddRole(name)).await
}

async fn delete(services: &Services, name: &str) -> Served<Empty> {
    change(services, Change::DeleteRole(name_in(name))).await
}

async fn add_permission(services: &Services, name: &str, head: &Head) -> Served<Empty> {
    let query = Query::of(head)?;
    let access = choice(&query, "access", ACCESSES)?;
    change(services, Change::GrantPermission(name_in(name), key_range(&query)?, access)).await
}

async fn remove_permission(services: &Services, name: &str, head: &Head) -> Served<Empty> {
    let query = Query::of(head)?;
    change(services, Change::RevokePermission(name_in(name), key_range(&query)?)).await
}

async fn grants(frontend: &Frontend, name: &str) -> Served<GrantList> {
    let table = frontend.users.table().await?;
    let role = table.roles.get(&name_in(name)).ok_or(Error::Users(Refusal::RoleNotFound))?;
    Ok(Reply::of(&GrantList { grants: grant_rows(role) }))
}

async fn add_grant(services: &Services, name: &str, head: &Head) -> Served<Empty> {
    change(services, Change::AddGrant(name_in(name), grant(head)?)).await
}

async fn remove_grant(services: &Services, name: &str, head: &Head) -> Served<Empty> {
    change(services, Change::RemoveGrant(name_in(name), grant(head)?)).await
}

fn row(name: &str, role: &Role) -> RoleRow {
    let permissions = Users::permissions(name, role).into_iter().map(|(keys, access)| {
        let (key, key_base64) = text_or_base64(&keys.key);
        let (range_end, range_end_base64) = text_or_base64(&keys.range_end);
        PermissionRow { access: word(ACCESSES, &access), key, key_base64, range_end, range_end_base64 }
    });
    RoleRow { name: name.to_owned(), permissions: permissions.collect(), grants: grant_rows(role) }
}

fn grant_rows(role: &Role) -> Vec<GrantRow> {
    let row = |Grant { verb, resource, pattern }: &Grant| GrantRow {
        name: pattern.clone(),
        resource: word(RESOURCES, resource),
        verb: word(VERBS, verb),
    };
    role.grants.iter().map(row).collect()
}

fn key_range(query: &Query) -> Result<KeyRange, Refused> {
    let (key, range_end) = match ["prefix", "key", "range_end"].map(|name| query.get(name).cloned()) {
        [Some(prefix), None, None] => quorate_etcd::client::span(&Span::prefix(prefix)),
        [None, Some(key), range_end] => (key, range_end.unwrap_or_default()),
        _ => return Err(Refused::bad_request("name the keys with `prefix`, or with `key` and perhaps `range_end`")),
    };
    Ok(KeyRange { key, range_end })
}

fn grant(head: &Head) -> Result<Grant, Refused> {
    let query = Query::of(head)?;
    let verb = choice(&query, "verb", VERBS)?;
    let resource = choice(&query, "resource", RESOURCES)?;
    let pattern = required(&query, "name")?;
    if resource == Resource::Node && pattern != "*" && pattern.parse::<u32>().is_err() {
        return Err(Refused::bad_request(format!("name a node by its number, or all with `*`; not `{pattern}`")));
    }
    if verb == Verb::Run && resource < Resource::Workflow {
        return Err(Refused::bad_request("`run` is for workflows and activities: say `see` or `change`"));
    }
    Ok(Grant { resource, pattern, verb })
}

fn choice<T: Copy>(query: &Query, parameter: &str, choices: &[(&str, T)]) -> Result<T, Refused> {
    let given = required(query, parameter)?;
    choices.iter().find(|(word, _)| *word == given).map(|(_, value)| *value).ok_or_else(|| {
        let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
        Refused::bad_request(format!("`{parameter}` is `{}`, not `{given}`", words.join("` or `")))
    })
}

fn word<T: PartialEq>(choices: &[(&'static str, T)], value: &T) -> &'static str {
    choices.iter().find(|(_, its)| its == value).map_or("", |(word, _)| word)
}
