//! `quorate settings`: shows and changes the settings that concern the cluster, a keyspace or a user.

use http::Method;
use quorate_client::api::encoded;
use quorate_command_line::{Line, Remote, Table, left, right};
use quorate_control::settings::Setting;
use quorate_gateway::v1::{NewValue, SETTINGS_PATH};
use quorate_node::config::settings::{SETTINGS, name};
use quorate_node::settings::{Overview, Used};
use serde_json::Value;

/// Works with the settings of the cluster.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate settings show
  quorate settings set quota_bytes 8589934592
  quorate settings set auto_compaction_retention 72h
  quorate settings set auto_compaction_retention '10000 revisions' --keyspace logs
  quorate settings set requests_per_second 500 --keyspace logs
  quorate settings set quota_bytes 1073741824 --for-user shop
  quorate settings unset quota_bytes")]
pub enum SettingsCommand {
    /// Show what is in force, and the nodes whose files differ.
    #[command(visible_alias = "list")]
    Show,
    /// Set a value on all nodes, whatever their files say. No node has to restart.
    Set {
        #[command(flatten)]
        key: KeyArgs,
        /// The value, written as in the configuration file.
        value: String,
    },
    /// Take back what was set, so that the files of the nodes decide again.
    Unset(KeyArgs),
}

/// Which setting.
#[derive(clap::Args, Debug)]
pub struct KeyArgs {
    /// The setting.
    #[arg(value_parser = SETTINGS.map(|declared| declared.name))]
    name: String,
    /// Only for this keyspace.
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    /// For this user: `requests_per_second` or `quota_bytes`.
    #[arg(long, value_name = "NAME", conflicts_with = "keyspace")]
    for_user: Option<String>,
}

/// Runs `quorate settings`.
pub async fn settings(remote: &Remote, command: SettingsCommand) -> anyhow::Result<()> {
    let (method, key, body, done) = match command {
        SettingsCommand::Show => {
            let overview: Overview = remote.http_get(SETTINGS_PATH).await?;
            return remote.output.print(&overview, || lines(&overview));
        }
        SettingsCommand::Set { key, value } => {
            let done = format!("is {value}");
            (Method::PUT, key, serde_json::to_vec(&NewValue { value })?, done)
        }
        SettingsCommand::Unset(key) => {
            let is_in_files = key.for_user.is_none()
                && ![Setting::Rate, Setting::WaitForDistant].map(name).contains(&key.name.as_str());
            (Method::DELETE, key, Vec::new(), if is_in_files { "follows the files" } else { "is not set" }.to_owned())
        }
    };
    let KeyArgs { name, keyspace, for_user } = key;
    let scope = keyspace.map(|keyspace| ("keyspace", keyspace)).or(for_user.map(|user| ("user", user)));
    let query = scope.as_ref().map(|(kind, whose)| format!("?{kind}={}", encoded(whose))).unwrap_or_default();
    let answer: Value = remote.http_once(method, &format!("{SETTINGS_PATH}/{name}{query}"), body.into()).await?;
    let of = scope.map(|(kind, whose)| format!(" of {kind} {whose}")).unwrap_or_default();
    remote.output.say(&answer, format!("{name}{of} {done}"))
}

fn lines(overview: &Overview) -> Vec<Line> {
    let mut table = Table::new(&[left("setting"), left("keyspace"), right("value"), left("from")]);
    for row in overview.settings.iter().filter(|row| row.user.is_none()) {
        table.row(&[&row.name, &row.keyspace.as_deref().unwrap_or("*"), &row.value, &row.source]);
    }
    let mut lines = table.lines();
    lines.extend(lines_of_users(overview));
    lines.extend(overview.differences.iter().map(|difference| format!("warning: {difference}").into()));
    if !overview.is_shared {
        lines.push("These are the values of one node: below feature level 5, each node follows its own file.".into());
    }
    lines
}

fn lines_of_users(overview: &Overview) -> Vec<Line> {
    let mut table = Table::new(&[left("setting"), left("user"), right("value"), left("used")]);
    let rows: Vec<_> = overview.settings.iter().filter_map(|row| Some((row, row.user.as_ref()?))).collect();
    for (row, user) in &rows {
        let used = match &row.used {
            None => String::new(),
            Some(used) if used.keyspaces.is_empty() => {
                "nothing counts: the user may write no whole keyspace".to_owned()
            }
            Some(Used { keyspaces, bytes }) => format!("{bytes} in {}", Vec::from_iter(keyspaces.clone()).join(", ")),
        };
        table.row(&[&row.name, user, &row.value, &used]);
    }
    if rows.is_empty() { Vec::new() } else { [String::new().into()].into_iter().chain(table.lines()).collect() }
}

/// What `quorate status` says about the settings of one endpoint, among `all` that answered.
pub(super) fn warnings<'a>(own: &Overview, mut all: impl Iterator<Item = &'a Overview>) -> Vec<String> {
    if own.is_shared {
        return own.differences.iter().map(ToString::to_string).collect();
    }
    if all.all(|other| other.is_shared || other.settings == own.settings) {
        return Vec::new();
    }
    let why = "the files of these nodes differ, and below feature level 5 each node follows its own: compare `quorate settings show` on each";
    vec![why.to_owned()]
}
