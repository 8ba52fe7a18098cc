//! The settings that concern a keyspace or the cluster.
//!
//! | request | what it does |
//! |---------|--------------|
//! | `GET /v1/settings` | shows what is in force, and where the files of nodes differ |
//! | `PUT /v1/settings/NAME` `{"value": "72h"}` | sets a value; with `?keyspace=K` or `?user=U` for that keyspace or user |
//! | `DELETE /v1/settings/NAME` | lets the files decide again |

use std::time::Duration;

use http::request::Parts;
use quorate_control::settings::{Change, Key, Scope, Value};
use quorate_control::swami::{Command, State};
use quorate_frontend::Frontend;
use quorate_model::Feature;
use quorate_node::config::settings::{parse_key, parse_value};
use quorate_node::registration::current_state;
use quorate_node::settings::Overview;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::admin;
use super::error::Refused;
use super::request::Query;
use crate::pages::to_json;

/// The path of the settings.
pub const PATH: &str = "/v1/settings";

/// How long a read waits for a majority. Then the node answers with what it knows.
const NEWEST_WAIT_MAX: Duration = Duration::from_secs(1);

/// The new value of a setting.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewValue {
    /// The value, written as in the configuration file.
    pub value: String,
}

/// Answers with the settings, as JSON.
pub(super) async fn show(frontend: &Frontend) -> Result<String, Refused> {
    let overview = Overview::of(&newest_state(frontend).await?, frontend.mounts.own_settings());
    Ok(to_json(&overview))
}

/// Sets a value.
pub(super) async fn set(frontend: &Frontend, name: &str, head: &Parts, new: NewValue) -> Result<String, Refused> {
    let key = key(name, head)?;
    let value = parse_value(key.setting, &new.value).map_err(Refused::bad_request)?;
    change(frontend, key, Some(value)).await
}

/// Takes back what was set.
pub(super) async fn unset(frontend: &Frontend, name: &str, head: &Parts) -> Result<String, Refused> {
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

fn key(name: &str, head: &Parts) -> Result<Key, Refused> {
    let query = Query::of(head, &["keyspace", "user"])?;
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

async fn change(frontend: &Frontend, key: Key, value: Option<Value>) -> Result<String, Refused> {
    admin::reach_level(
        frontend,
        Feature::ClusterSettings.level(),
        "the cluster holds settings, instead of the nodes' files,",
    )
    .await?;
    admin::reach_level(frontend, key.level(), "there are rates, and quotas of users,").await?;
    admin::execute(frontend, Command::Settings(Change::Set(key, value))).await
}
