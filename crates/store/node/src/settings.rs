//! Tells the cluster which settings, name and URLs this node's file has, and reports the nodes whose files differ from what is in force.
//!
//! A file differs when it names another value. A founder's file also differs when it lacks a value that other files have. The file of a
//! node that joined need not repeat anything.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_control::settings::{Change, Key, Setting, Settings, Source, Values};
use quorate_control::swami::{Command, Description, MemberCommand, State, called};
use quorate_metrics::Page;
use quorate_model::{Feature, NodeId};
use quorate_protocols::paxos::log::Request;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::config::settings::{SETTINGS, in_force, name, text};
use crate::keyspace::{Directory, Keyspace};

/// The least time between two looks at the decisions, and so between two reports of a node.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// The revision at which the founders were added.
const FOUNDING_REVISION: u64 = 1;

/// The settings, as one node knows them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SettingsOverview")]
pub struct Overview {
    /// Whether the cluster holds the settings. Below feature level 5, each node follows its own file.
    pub is_shared: bool,
    /// The values for the cluster, and then those for single keyspaces and users.
    pub settings: Vec<Row>,
    /// Where files differ from these.
    pub differences: Vec<Difference>,
}

/// A value that is in force.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SettingRow")]
pub struct Row {
    /// The name of the setting.
    pub name: String,
    /// The keyspace; `None` for the cluster.
    pub keyspace: Option<String>,
    /// The user, if the value is for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The value.
    pub value: String,
    /// Where it comes from: `command`, `files`, `own file` or `default`.
    #[schemars(extend("enum" = ["command", "files", "own file", "default"]))]
    pub source: String,
    /// For the quota of a user: what counts for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<Used>,
}

/// What counts for the quota of a user.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "QuotaUse")]
pub struct Used {
    /// The names of the keyspaces.
    pub keyspaces: BTreeSet<String>,
    /// What they hold together.
    pub bytes: u64,
}

/// A value in a node's file that is not in force.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SettingDifference")]
pub struct Difference {
    /// The node.
    pub node: u32,
    /// The name of the setting.
    pub name: String,
    /// The keyspace; `None` for the cluster.
    pub keyspace: Option<String>,
    /// What the file says.
    pub file: String,
    /// What is in force.
    pub cluster: String,
}

impl Overview {
    /// The settings on a node whose file names `own`.
    #[must_use]
    pub fn of(state: &State, own: &Values) -> Self {
        let settings = &state.settings;
        let named = settings.commanded.keys().chain(settings.adopted.keys()).chain(own.keys()).cloned();
        let keys: BTreeSet<_> = named.chain(SETTINGS.map(|declared| Key::of_cluster(declared.setting))).collect();
        let quotas: Vec<_> = state.user_quotas().collect();
        let used = |key: &Key| {
            let quota = quotas.iter().find(|quota| key.setting == Setting::Quota && key.user() == Some(&quota.user))?;
            let keyspaces = quota.keyspaces.iter().map(|number| called(state.name_of(*number)).to_owned()).collect();
            Some(Used { keyspaces, bytes: state.used_bytes(quota) })
        };
        let row = |key: Key| {
            let source = match settings.get(&key, own) {
                Some((_, Source::Command)) => "command",
                Some((_, Source::Files)) => "files",
                Some((_, Source::OwnFile)) => "own file",
                None => "default",
            };
            let value = text(in_force(settings, &key, own));
            let (keyspace, user) = (key.keyspace().cloned(), key.user().cloned());
            Row {
                name: name(key.setting).to_owned(),
                keyspace,
                user,
                value,
                source: source.to_owned(),
                used: used(&key),
            }
        };
        Self {
            is_shared: Feature::ClusterSettings.is_on(state.level),
            settings: keys.into_iter().map(row).collect(),
            differences: differences(state),
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, name, keyspace, file, cluster } = self;
        let of = keyspace.as_ref().map(|keyspace| format!(" of keyspace {keyspace}")).unwrap_or_default();
        write!(
            f,
            "the file of node {node} differs: `{name}`{of} is {file} there, and {cluster} in the cluster, which counts. Correct the file \
             and restart the node, or use `quorate settings set`"
        )
    }
}

/// Reports the file of the node `me` until the cluster has it, and logs each new difference. Runs until the node stops.
pub fn run(
    me: NodeId,
    own: Values,
    system: Keyspace,
    mut directory: watch::Receiver<Directory>,
) -> LocalBoxFuture<'static, ()> {
    Box::pin(async move {
        let mut logged = Vec::new();
        loop {
            let state = directory.borrow_and_update().state.clone();
            // Nodes of the previous release could not read a later setting.
            let known = own.clone().into_iter().filter(|(key, _)| key.level() <= state.level);
            let report = Change::Report(me, known.collect());
            if state.settings_after(&report).is_ok_and(|next| next != *state.settings) {
                let _ = system.system(Request::Command(Command::Settings(report))).await; // the next look shows the outcome
            } else {
                let found = differences(&state);
                for difference in found.iter().filter(|difference| !logged.contains(*difference)) {
                    tracing::warn!("{difference}");
                }
                logged = found;
                if directory.changed().await.is_err() {
                    return;
                }
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    })
}

/// Tells the cluster the name and the URLs of the node `me`, and ends when the cluster has them.
pub async fn describe(me: NodeId, own: Description, system: Keyspace, mut directory: watch::Receiver<Directory>) {
    loop {
        let can_take =
            |known: &Directory| Feature::EtcdMembers.is_on(known.state.level) && known.state.nodes.contains_key(&me);
        let Ok(state) = directory.wait_for(can_take).await.map(|known| known.state.clone()) else { return };
        if state.roster.description(me).unwrap_or(&Description::default()) == &own || !own.fits() {
            return;
        }
        let command = Command::Members(MemberCommand::Describe(me, own.clone()));
        if system.system(Request::Command(command)).await.is_ok() {
            return;
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// Adds the metric to the page for Prometheus.
pub fn put_metrics(state: &State, page: &mut Page) {
    let help = "Values in the files of the nodes that differ from those of the cluster.";
    page.gauge("quorate_settings_differences", help, differences(state).len());
}

fn differences(state: &State) -> Vec<Difference> {
    let (settings, mut found) = (&state.settings, Vec::new());
    for (node, file) in &settings.files {
        let Some(registered) = state.nodes.get(node) else { continue };
        let is_expected = |key: &&Key| {
            registered.added == FOUNDING_REVISION && matches!(settings.get(key, file), Some((_, Source::Files)))
        };
        for key in file.keys().chain(settings.adopted.keys().filter(is_expected)).collect::<BTreeSet<_>>() {
            let (alone, shared) = (in_force(&Settings::default(), key, file), in_force(settings, key, file));
            if alone != shared {
                let (name, keyspace) = (name(key.setting).to_owned(), key.keyspace().cloned());
                found.push(Difference { node: node.0, name, keyspace, file: text(alone), cluster: text(shared) });
            }
        }
    }
    found
}
