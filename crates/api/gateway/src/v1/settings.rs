//! The settings that concern a keyspace or the cluster.

use std::time::Duration;

use quorate_control::settings::{Change, Key, Scope, Value};
use quorate_control::swami::{Command, State};
use quorate_frontend::Frontend;
use quorate_model::Feature;
use quorate_node::config::settings::{parse_key, parse_value};
use quorate_node::registration::current_state;
use quorate_node::settings::Overview;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::admin;
use super::admin::Decided;
use super::content::{Reply, Served};
use super::parameter::{Parameter, in_path, query};
use super::permission::Needs;
use super::request::Head;
use super::request::Query;
use super::route::routes;
use crate::refusal::Refused;
use quorate_control::auth::Resource;

/// The path of the settings.
pub const PATH: &str = "/v1/settings";

/// How long a read waits for a majority. Then the node answers with what it knows.
const NEWEST_WAIT_MAX: Duration = Duration::from_secs(1);

const SETTING: Parameter =
    in_path("setting", "Its name, as `GET /v1/settings` shows it.").example("auto_compaction_retention");
const FOR_KEYSPACE: Parameter = query("keyspace", "Only for the keyspace of this name.").example("default");
const FOR_USER: Parameter =
    query("user", "For the user of this name, in place of a keyspace: `requests_per_second` or `quota_bytes`.");

routes! {
    |services, name, head, body|

    /// Show the settings of keyspaces and of the cluster, and the nodes whose files differ.
    ///
    /// Answer: what is in force. Without a majority, what the node that is asked knows.
    showSettings: GET "/v1/settings" -> Overview {
        needs: Needs::List(Resource::Keyspace),
        run: show(services.frontend()),
    }

    /// Set a value on all nodes, whatever their files say.
    setSetting: PUT "/v1/settings/{setting}" (NewValue) -> Decided {
        needs: Needs::Root("change settings"),
        run: set(services.frontend(), name, head, body.json().await?),
        parameters: &[SETTING, FOR_KEYSPACE, FOR_USER],
        example: r#"{"value": "72h"}"#,
    }

    /// Let the files of the nodes decide again.
    unsetSetting: DELETE "/v1/settings/{setting}" -> Decided {
        needs: Needs::Root("change settings"),
        run: unset(services.frontend(), name, head),
        parameters: &[SETTING, FOR_KEYSPACE, FOR_USER],
    }
}

/// The new value of a setting.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewValue {
    /// The value, written as in the configuration file.
    pub value: String,
}

async fn show(frontend: &Frontend) -> Served<Overview> {
    let overview = Overview::of(&newest_state(frontend).await?, frontend.mounts.own_settings());
    Ok(Reply::of(&overview))
}

/// Sets a value.
async fn set(frontend: &Frontend, name: &str, head: &Head, new: NewValue) -> Served<Decided> {
    let key = key(name, head)?;
    let value = parse_value(key.setting, &new.value).map_err(Refused::bad_request)?;
    change(frontend, key, Some(value)).await
}

/// Takes back what was set.
async fn unset(frontend: &Frontend, name: &str, head: &Head) -> Served<Decided> {
    let key = key(name, head)?;
    newest_state(frontend).await?.check_unset(&key).map_err(|refusal| Refused::not_found(refusal.to_string()))?;
    change(frontend, key, None).await
}

async fn newest_state(frontend: &Frontend) -> Result<State, Refused> {
    match timeout(NEWEST_WAIT_MAX, current_state(&frontend.keyspace)).await {
        Ok(Ok(state)) => Ok(*state),
        _ => Ok(frontend.topology.decided().await?.state),
    }
}

fn key(name: &str, head: &Head) -> Result<Key, Refused> {
    let query = Query::of(head)?;
    let named = |what| query.get(what).map(|name| String::from_utf8_lossy(name).into_owned());
    let scope = match (named("keyspace"), named("user")) {
        (None, None) => Scope::Cluster,
        (Some(keyspace), None) => Scope::Keyspace(keyspace),
        (None, Some(user)) => Scope::User(user),
        (Some(_), Some(_)) => {
            return Err(Refused::bad_request("a value is for a keyspace or for a user: name only one"));
        }
    };
    parse_key(name, scope).map_err(Refused::bad_request)
}

async fn change(frontend: &Frontend, key: Key, value: Option<Value>) -> Served<Decided> {
    admin::reach_level(
        frontend,
        Feature::ClusterSettings.level(),
        "the cluster holds settings, instead of the nodes' files,",
    )
    .await?;
    admin::reach_level(frontend, key.level(), "there are rates, and quotas of users,").await?;
    admin::execute(frontend, Command::Settings(Change::Set(key, value))).await
}
