//! `quorate proxy list`: the proxies that follow a cluster, and what each of them serves.

use quorate_control_plane::reports;
use serde::Serialize;
use serde_json::json;

use crate::cli::shared::{Line, Remote, Table, left};

/// Looks at proxies instead of running one.
#[derive(clap::Subcommand, Clone, Copy, Debug)]
pub enum ProxyCommand {
    /// List the proxies of a cluster, with the services that each serves, and its problems.
    #[command(after_help = "Examples:
  quorate proxy list
  quorate proxy list --output json | jq -r '.proxies[] | select(.problems != []) | .host'

A proxy that has died stays in the list for 10 s. One that runs from flags or a file is in no cluster's list.")]
    List,
}

/// A proxy as it is shown. Its registration also has the token of its reports, which is a secret.
#[derive(Serialize)]
struct ProxyRow {
    name: String,
    host: String,
    admin: String,
    services: Vec<String>,
    problems: Vec<String>,
}

/// Runs `quorate proxy list`.
///
/// # Errors
/// When no node answers, or this user may not read where the proxies are.
pub async fn list(remote: &Remote) -> anyhow::Result<()> {
    let proxies = reports::registered(&remote.cluster()).await?;
    let mut collected = reports::collect(&proxies, None).await;
    let mut rows = Vec::new();
    for (name, proxy) in proxies {
        let (services, problems) = match collected.remove(&name).expect("each proxy was asked") {
            Ok(report) => (report.services.into_keys().collect(), report.problems),
            Err(why) => (Vec::new(), vec![why]),
        };
        rows.push(ProxyRow { name, host: proxy.host, admin: proxy.admin, services, problems });
    }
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
