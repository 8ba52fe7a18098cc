//! `quorate proxy list`: the proxies that follow a cluster, and what each of them serves.

use quorate_command_line::{Line, Remote, Table, left};
use quorate_control_plane::reports;
use quorate_meter::ProxyRow;
use serde_json::json;

/// Runs `quorate proxy list`.
///
/// # Errors
/// When no node answers, or this user may not read where the proxies are.
pub(super) async fn list(remote: &Remote) -> anyhow::Result<()> {
    let rows = reports::rows(&remote.cluster()).await?;
    remote.output.print(&json!({ "proxies": rows }), || lines(&rows))
}

fn lines(rows: &[ProxyRow]) -> Vec<Line> {
    if rows.is_empty() {
        return vec!["no proxy runs: start one with `quorate proxy`".into()];
    }
    let mut table = Table::new(&["proxy", "host", "admin", "services"].map(left));
    for row in rows {
        table.row(&[&row.name, &row.host, &row.admin, &row.services.join(",")]);
    }
    let mut lines = table.lines();
    for ProxyRow { name, problems, .. } in rows {
        lines.extend(problems.iter().map(|problem| format!("problem of the proxy {name}: {problem}").into()));
    }
    lines
}
