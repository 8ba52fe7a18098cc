//! `quorate service show`: takes the reports of all proxies twice, and shows what happened in between.
//!
//! The command has a meter of its own, and not the one that a node shares among its clients. So a verdict counts exactly the requests since
//! the command began, and `--watch` goes on when its node or the whole cluster fails.

use std::time::Duration;

use anyhow::{anyhow, bail};
use quorate_cluster_client::Cluster;
use quorate_command_line::{Output, Remote, next_screen, until_ctrl_c};
use quorate_control_plane::{reports, service_path};
use quorate_meter::{Meter, Overview, Proxies, Sample};
use quorate_service_catalog::stored::ServiceRow;
use quorate_timing::duration::some_seconds;
use tokio::time::sleep;

use super::overview::lines;
use super::service::name;

/// Shows a service.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate service show web
  quorate service show web --watch                    until Ctrl-C; the verdict of an experiment gets sharper
  quorate service show web --over 5m --output json    for a script that decides about a canary
  quorate service show web --proxy 127.0.0.1:9900     a proxy without a cluster, by its --admin address")]
pub struct ShowArgs {
    /// The name of the service.
    #[arg(value_parser = name)]
    name: String,
    /// How long to measure.
    #[arg(long, default_value = "1s", value_parser = some_seconds)]
    over: Duration,
    /// Measure again and again.
    #[arg(long)]
    watch: bool,
    /// The group that the others are compared with; by default `default` if it has a weight, or else the one with the largest weight.
    #[arg(long, value_name = "GROUP")]
    baseline: Option<String>,
    /// Ask these admin addresses instead of the cluster. Beyond loopback they demand the token in QUORATE_REPORT_TOKEN.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    proxy: Vec<String>,
}

pub(super) async fn show(remote: &Remote, args: &ShowArgs) -> anyhow::Result<()> {
    if args.watch { until_ctrl_c(measure(remote, args)).await } else { measure(remote, args).await }
}

async fn measure(remote: &Remote, args: &ShowArgs) -> anyhow::Result<()> {
    let mut sources = Sources::find(remote, args).await?;
    let first = sources.sample(&args.name).await;
    if !args.proxy.is_empty() && first.served(&args.name).is_empty() {
        let why = first.reports.values().find_map(|report| report.as_ref().err());
        bail!("{}", why.unwrap_or(&format!("the proxy has no service {}: its /report lists all", args.name)));
    }
    let mut meter = Meter::new(first, Duration::ZERO);
    loop {
        if args.watch || !sources.proxies.is_empty() {
            sleep(args.over).await;
        }
        match Sources::find(remote, args).await {
            Ok(found) => sources = found,
            Err(error) => (sources.cluster, sources.problem) = (None, Some(format!("{error:#}"))), // the proxies go on without it
        }
        meter.advance(sources.sample(&args.name).await);
        let overview = Overview::of(&meter, &args.name, sources.stored.as_ref(), args.baseline.as_deref());
        let mut overview = overview.map_err(|why| anyhow!(why))?;
        overview.problems.extend(sources.problem.clone());
        if args.watch && remote.output == Output::Text {
            next_screen()?;
        }
        remote.output.print(&overview, || lines(&overview))?;
        if !args.watch {
            return Ok(());
        }
    }
}

/// What the cluster says, and where the figures come from.
struct Sources {
    /// While it answers.
    cluster: Option<Cluster>,
    stored: Option<ServiceRow>,
    proxies: Proxies,
    problem: Option<String>,
}

impl Sources {
    async fn find(remote: &Remote, args: &ShowArgs) -> anyhow::Result<Self> {
        if !args.proxy.is_empty() {
            return Ok(Self { cluster: None, stored: None, proxies: quorate_meter::named(&args.proxy), problem: None });
        }
        let cluster = remote.cluster();
        let stored = remote.http_get(&service_path(&args.name)).await?;
        let proxies = reports::registered(&cluster).await;
        let problem = match &proxies {
            Ok(proxies) => proxies.is_empty().then(|| "no proxy runs: start one with `quorate proxy`".to_owned()),
            Err(error) => Some(format!("cannot find the proxies: {error:#}")),
        };
        Ok(Self { cluster: Some(cluster), stored: Some(stored), proxies: proxies.unwrap_or_default(), problem })
    }

    async fn sample(&self, service: &str) -> Sample {
        reports::sample(self.cluster.as_ref(), &self.proxies, service).await
    }
}
