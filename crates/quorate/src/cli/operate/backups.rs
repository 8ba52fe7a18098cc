//! What `quorate snapshot` asks a running cluster about its scheduled backups.

use std::time::Duration;

use anyhow::ensure;
use quorate_backup::Backup;
use quorate_command_line::{Remote, Table, aside, left, right};
use quorate_gateway::v1::{BACKUP_SCHEDULES_PATH, BACKUPS_PATH, BackupList, ScheduleList, ScheduleRow, SilentNode};
use quorate_timing::duration::approximate;

const NO_SCHEDULE: &str = "no node schedules backups: add [backup] to the configuration of one";

/// Runs `quorate snapshot schedule`.
pub(super) async fn schedule(remote: &Remote) -> anyhow::Result<()> {
    let list: ScheduleList = remote.http_get(BACKUP_SCHEDULES_PATH).await?;
    for SilentNode { node, reason, .. } in &list.unanswered {
        aside(&format!("node {node} is missing: {reason}"));
    }
    remote.output.print(&list, || {
        if list.schedules.is_empty() && list.unanswered.is_empty() {
            return vec![NO_SCHEDULE.into()];
        }
        let columns = [right("node"), left("to"), right("every"), right("keep"), left("newest"), left("last attempt")];
        let mut table = Table::new(&columns);
        for ScheduleRow { node, status } in &list.schedules {
            let every = approximate(Duration::from_millis(status.interval_ms));
            let newest = status.newest.as_ref().map_or("none", |backup| &backup.name);
            let outcome = match (&status.failure, &status.newest) {
                (Some(failure), _) => format!("failed: {}", failure.reason),
                (None, Some(Backup { lacking_keyspaces: count @ 1.., .. })) => {
                    format!("lacks {count} of the keyspaces: see `quorate events --kind backup.incomplete`")
                }
                (None, Some(_)) => "ok".to_owned(),
                (None, None) => "none has ended".to_owned(),
            };
            table.row(&[node, &status.to, &every, &status.keep, &newest, &outcome]);
        }
        table.lines()
    })
}

/// The backups at the destination of a node, oldest first.
pub(super) async fn list(remote: &Remote, node: Option<u32>) -> anyhow::Result<Vec<Backup>> {
    let node = node.map(|node| format!("&node={node}")).unwrap_or_default();
    let (mut backups, mut next) = (Vec::new(), Some(format!("{BACKUPS_PATH}?limit=1000{node}")));
    while let Some(path) = next {
        let page: BackupList = remote.http_get(&path).await?;
        ensure!(page.node.is_some(), NO_SCHEDULE);
        backups.extend(page.backups);
        next = page.next;
    }
    backups.reverse();
    Ok(backups)
}
