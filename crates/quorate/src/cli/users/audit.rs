//! `quorate auth audit`: the audit logs of all nodes.

use std::time::Duration;

use quorate_client::api::encoded;
use quorate_command_line::{Remote, Table, aside, left, node_number, right};
use quorate_gateway::v1::{AUDIT_PATH, AuditPage, AuditRow, SilentNode};
use quorate_timing::duration;
use serde_json::json;

/// Which lines to show.
#[derive(clap::Args, Debug)]
pub struct AuditArgs {
    /// Only lines about this.
    #[arg(long, value_parser = ["change", "admin", "login", "refusal"])]
    event: Option<String>,
    /// Only the requests of this user.
    #[arg(long, value_name = "USER")]
    by: Option<String>,
    /// Only the lines of this node.
    #[arg(long, value_parser = node_number)]
    node: Option<u32>,
    /// Only lines with this text in what was wanted, the outcome or the address.
    #[arg(long)]
    search: Option<String>,
    /// Only lines of this last time, like `10m`.
    #[arg(long, value_parser = duration::seconds)]
    since: Option<Duration>,
    /// How many of the newest lines to show, at most 1000.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
}

impl AuditArgs {
    fn path(self) -> String {
        let node = self.node.map(|node| node.to_string());
        let since = self.since.map(|since| format!("{}ms", since.as_millis()));
        let filters =
            [("event", self.event), ("user", self.by), ("node", node), ("search", self.search), ("since", since)];
        let given = filters.into_iter().filter_map(|(name, value)| Some(format!("&{name}={}", encoded(&value?))));
        format!("{AUDIT_PATH}?limit={}{}", self.limit, given.collect::<String>())
    }
}

/// Prints the newest lines, oldest first.
pub(super) async fn audit(remote: &Remote, args: AuditArgs) -> anyhow::Result<()> {
    let limit = usize::from(args.limit);
    let mut all: AuditPage = remote.http_get(&args.path()).await?;
    while let Some(path) = all.next.take().filter(|_| all.entries.len() < limit) {
        let page: AuditPage = remote.http_get(&path).await?;
        all.entries.extend(page.entries);
        all.unanswered.extend(page.unanswered);
        all.next = page.next;
    }
    all.entries.truncate(limit);
    all.entries.reverse();
    all.unanswered.sort_by_key(|silent| silent.node);
    all.unanswered.dedup_by_key(|silent| silent.node);
    for SilentNode { node, reason, .. } in &all.unanswered {
        aside(&format!("lines of node {node} are missing: {reason}"));
    }
    remote.output.print(&all, || {
        if all.entries.is_empty() {
            return vec!["there are no such lines".into()];
        }
        let [time, event, user, address, what] = ["time", "event", "user", "address", "what"].map(left);
        let mut table = Table::new(&[time, right("node"), event, user, address, what]);
        for AuditRow { node, entry } in &all.entries {
            let (time, event) = (quorate_events::time_text(entry.time_ms), json!(entry.event));
            let address = entry.address.as_deref().unwrap_or_default();
            let what = format!("{}: {}", entry.what, entry.outcome);
            table.row(&[&time, node, &super::api::text(&event), &entry.user, &address, &what]);
        }
        table.lines()
    })
}
