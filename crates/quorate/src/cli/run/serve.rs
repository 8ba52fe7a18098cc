//! `quorate serve`: the flags of a node, and what `--check` prints. `quorate_server` runs the node.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use quorate_command_line::{Output, Table, left};
use quorate_node::config::{AuthConfig, ClientTlsConfig, KeyspaceConfig, PeerTlsConfig};
use quorate_node::folder;
use quorate_server::{Launch, Overrides, Report, Server, Setting, StatefulSet};

use crate::cli::DIE_WITH_PARENT;
use crate::cli::jlb::machine::NodeRole;

/// Runs one node.
#[derive(clap::Args, Debug)]
#[command(after_help = include_str!("serve/help.txt"))]
pub struct ServeArgs {
    /// The configuration file.
    #[arg(long, value_parser = folder::named)]
    config: PathBuf,
    /// If the data folder is empty, found the cluster with the other nodes of the configuration. Refused when one of them has met this node.
    #[arg(long)]
    found: bool,
    /// Run as a pod in Kubernetes: the first three pods of this StatefulSet found the cluster, and all others join it.
    #[arg(long, value_name = "NAME", requires = "domain", conflicts_with_all = ["found", "check"])]
    stateful_set: Option<String>,
    /// The domain in which the pods have their host names, like quorate-nodes.default.svc.
    #[arg(long, requires = "stateful_set")]
    domain: Option<String>,
    /// If the pods' cluster has never run, it begins from the newest backup of this cluster.
    #[arg(long, value_name = "CLUSTER", requires = "stateful_set")]
    restore_from: Option<String>,
    /// If the pods' cluster has never run, the first pod founds it alone.
    #[arg(long, requires = "stateful_set")]
    begin_alone: bool,
    /// Check the configuration and the files that it names, explain it, and start nothing.
    #[arg(long)]
    check: bool,
    /// How --check prints.
    #[arg(long, short, short_alias = 'w', alias = "write-out", value_enum, default_value_t, requires = "check")]
    output: Output,
    /// Also be a machine of JLB: a role with its flags, like tracker or 'host-agent --serve 203.0.113.1:80'.
    #[arg(long, value_name = "ROLE")]
    jlb: Option<String>,
    /// Listen on other addresses than loopback even without TLS.
    #[arg(long, env = "QUORATE_INSECURE", value_parser = clap::builder::BoolishValueParser::new())]
    insecure: bool,
    /// Further host names under which clients without TLS reach this node; `*` is any.
    #[arg(long, env = "ETCD_HOST_WHITELIST", value_name = "HOSTS", value_delimiter = ',')]
    host_whitelist: Option<Vec<String>>,
    /// Also serve /metrics and the health probes, and nothing else, at these URLs.
    #[arg(long, env = "ETCD_LISTEN_METRICS_URLS", value_name = "URLS", value_delimiter = ',')]
    listen_metrics_urls: Option<Vec<String>>,
    /// The most conditions of a transaction, and operations of each branch; by default 128.
    #[arg(long, env = "ETCD_MAX_TXN_OPS", value_name = "COUNT")]
    max_txn_ops: Option<u32>,
    /// The largest request; by default 1.5 MiB.
    #[arg(long, env = "ETCD_MAX_REQUEST_BYTES", value_name = "BYTES", value_parser = quorate_timing::size::parse)]
    max_request_bytes: Option<u64>,
    /// The version of etcd that clients are told, like 3.5.24; by default 3.7.0.
    #[arg(long, value_name = "VERSION")]
    etcd_version: Option<String>,
    #[command(flatten)]
    client_tls: ClientTlsConfig,
    #[command(flatten)]
    auto_compaction: KeyspaceConfig,
    #[command(flatten, next_help_heading = "TLS between nodes")]
    peer_tls: PeerTlsConfig,
    #[command(flatten)]
    auth: AuthConfig,
}

impl ServeArgs {
    fn overrides(&self) -> Overrides {
        Overrides {
            insecure: self.insecure,
            hosts: self.host_whitelist.clone(),
            listen_metrics: self.listen_metrics_urls.clone(),
            txn_ops_max: self.max_txn_ops,
            request_bytes_max: self.max_request_bytes,
            etcd_version: self.etcd_version.clone(),
            client_tls: self.client_tls.clone(),
            auto_compaction: self.auto_compaction.clone(),
            peer_tls: self.peer_tls.clone(),
            auth: self.auth.clone(),
        }
    }
}

/// Runs the node until it is told to stop.
///
/// # Errors
/// When the configuration is wrong, a port is taken, the data folder is not this node's or is damaged, or the node fails.
pub fn run(args: &ServeArgs) -> anyhow::Result<()> {
    if std::env::var_os(DIE_WITH_PARENT).is_some() {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))
            .context("cannot ask to die with the parent")?;
    }
    let server = match args.stateful_set.clone().zip(args.domain.clone()) {
        Some((name, domain)) => {
            let founders =
                StatefulSet { name, domain, restore_from: args.restore_from.clone(), begins_alone: args.begin_alone };
            let Some(server) = Server::prepare_pod(&args.config, args.overrides(), founders)? else { return Ok(()) };
            server
        }
        None if args.check => Server::inspect(&args.config, args.overrides())?,
        None => Server::prepare(&args.config, args.overrides())?,
    };
    let role = args.jlb.as_deref().map(|line| NodeRole::read(line, &server.config().me().client)).transpose()?;
    if args.check {
        return print(server.report(), args.output);
    }
    if let Some(role) = role {
        role.start();
    }
    server.run(&Launch { may_found: args.found, ..launch() })
}

/// How this program starts a node again, and its helpers.
pub(super) fn launch() -> Launch {
    Launch {
        may_found: false,
        restart_arguments: std::env::args_os().skip(1).filter(|word| word != "--found").collect(),
        jsonata_arguments: vec!["jsonata-worker".to_owned()],
    }
}

fn print(report: &Report, output: Output) -> anyhow::Result<()> {
    ensure!(report.refusals.is_empty(), "{}", report.refusals.join("\n"));
    output.print(report, || {
        let mut table = Table::untitled(&[left("setting").at_least(11), left("value")]);
        for Setting { name, value } in &report.settings {
            table.row(&[name, value]);
        }
        for warning in &report.warnings {
            table.row(&[&"warning", warning]);
        }
        let mut lines = table.lines();
        lines.push("The configuration is valid.".into());
        lines
    })
}
