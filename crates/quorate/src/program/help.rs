//! `quorate --help`: the commands by product. clap can put flags under headings, but not commands, so the list is written here.

use std::fmt::Write as _;

use clap::Command;

/// Each heading with its commands, in the order in which they are shown.
pub const GROUPS: [(&str, &[&str]); 9] = [
    ("Run", &["dev", "tour", "fault", "serve", "etcd"]),
    (
        "Store",
        &[
            "get", "put", "del", "list", "history", "watch", "txn", "lease", "lock", "elect", "version", "keyspace",
            "compact", "key",
        ],
    ),
    ("Workflows", &["workflow", "worker", "commit"]),
    ("Proxy", &["proxy", "service", "target", "rollout"]),
    ("Packet balancer (JLB)", &["jlb", "ingress", "tracker", "host-agent", "egress"]),
    (
        "Cluster",
        &[
            "status",
            "events",
            "node",
            "chain",
            "rebalance",
            "settings",
            "alarm",
            "log-level",
            "debug",
            "time",
            "snapshot",
            "import",
            "recover",
            "wal",
        ],
    ),
    ("Users", &["user", "role", "auth"]),
    ("Prove and measure", &["check", "simulate", "trace", "bench", "latency"]),
    ("Shell", &["completion", "man", "schema"]),
];

/// Gives `program` a help that lists its commands under the headings of [`GROUPS`].
pub fn grouped(program: Command) -> Command {
    let (heading, literal) = (program.get_styles().get_header(), program.get_styles().get_literal());
    let width = program.get_subcommands().filter(|command| !command.is_hide_set()).map(|it| it.get_name().len()).max();
    let width = width.unwrap_or(0);
    let mut list = String::new();
    for (title, names) in GROUPS {
        writeln!(list, "\n{heading}{title}:{heading:#}").expect("a String takes all");
        for name in names {
            let about = program.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
            writeln!(list, "  {literal}{name:width$}{literal:#}  {about}").expect("a String takes all");
        }
    }
    let options = format!("{heading}Options, before or after the command:{heading:#}");
    let template = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n{list}\n{options}\n{{options}}{{after-help}}");
    program.help_template(template)
}
