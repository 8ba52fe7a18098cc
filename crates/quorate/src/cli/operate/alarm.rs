//! `quorate alarm`: the alarms that make a store refuse requests. They are those of `etcdctl alarm`, and the other keyspaces that
//! are full.

use http::Method;
use quorate_cluster_client::Repeat;
use quorate_command_line::{Line, Remote, Table, left, right};
use quorate_gateway::v1::{ALARMS_PATH, AlarmList, AlarmName, AlarmRow, ListedAlarm};

use super::chain::KeyspaceNames;

/// Shows and ends alarms.
#[derive(clap::Subcommand, Clone, Copy, Debug)]
pub enum AlarmCommand {
    /// List the alarms that are raised, and what to do about each.
    #[command(after_help = "Examples:
  quorate alarm list
  quorate alarm list --output json | jq '.alarms | length'")]
    List,
    /// End all alarms. Remove their cause first, or they are raised again.
    #[command(after_help = "Example, when the store has reached its quota:
  quorate settings set quota_bytes 8589934592
  quorate alarm disarm")]
    Disarm,
}

/// Runs `quorate alarm`.
pub async fn alarm(remote: &Remote, command: AlarmCommand) -> anyhow::Result<()> {
    let method = match command {
        AlarmCommand::List => Method::GET,
        AlarmCommand::Disarm => Method::DELETE,
    };
    let list = remote.http_patiently(method, ALARMS_PATH, Repeat::Harmless).await?;
    let AlarmList { alarms } = &list;
    let has_keyspaces = alarms.iter().any(|listed| listed.keyspace.is_some());
    let names = if has_keyspaces { KeyspaceNames::ask(remote).await } else { KeyspaceNames::default() };
    remote.output.print(&list, || match command {
        _ if alarms.is_empty() => vec!["no alarm is raised".into()],
        AlarmCommand::List => table(alarms, &names),
        AlarmCommand::Disarm => alarms.iter().map(|listed| disarmed(&listed.row)).collect(),
    })
}

fn table(alarms: &[ListedAlarm], names: &KeyspaceNames) -> Vec<Line> {
    let mut table = Table::new(&[right("node"), left("alarm"), left("what to do")]);
    for ListedAlarm { row: raised, keyspace } in alarms {
        let of_keyspace = keyspace.map(|number| {
            let name = names.of(number);
            format!("keyspace {name} is full: delete keys and compact it, or raise its quota_bytes; the alarm then ends by itself")
        });
        let advice = match raised.alarm {
            AlarmName::NoSpace => "delete keys and compact, or raise quota_bytes; then `quorate alarm disarm`",
            AlarmName::Corrupt => "its data differs from that of other nodes: repair it; then `quorate alarm disarm`",
        };
        table.row(&[&raised.node, &raised.alarm.as_str(), &of_keyspace.as_deref().unwrap_or(advice)]);
    }
    table.lines()
}

fn disarmed(raised: &AlarmRow) -> Line {
    format!("disarmed {} of node {}", raised.alarm.as_str(), raised.node).into()
}
