//! `quorate service show`: takes the reports of all proxies twice, and shows what happened in between.
//!
//! With `--watch`, the figures of targets are those of the last interval, while an experiment goes on adding up. It starts again when the
//! weights of its groups change: adding up times with different weights would blame the group that had more weight in a bad time.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use quorate_control_plane::reports::{self, Reports};
use quorate_control_plane::service_path;
use quorate_service_catalog::DEFAULT_GROUP;
use quorate_service_catalog::experiment::compare;
use quorate_service_catalog::live::{ProxyReport, ServedReport, Window};
use quorate_service_catalog::stored::ServiceRow;
use quorate_timing::duration::some_seconds;
use tokio::time::{Instant, sleep};

use super::overview::{Experiment, Figures, GroupLine, Overview, ProxyLine, TargetLine};
use super::service::name;
use crate::cli::shared::{Output, Remote, next_screen, until_ctrl_c};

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
    let mut earlier = Sample::take(&sources, &args.name).await;
    if !args.proxy.is_empty() && earlier.served(&args.name).next().is_none() {
        let why = earlier.reports.values().find_map(|report| report.as_ref().err());
        bail!("{}", why.unwrap_or(&format!("the proxy has no service {}: its /report lists all", args.name)));
    }
    let mut experiment = Window::default();
    loop {
        if args.watch || !sources.proxies.is_empty() {
            sleep(args.over).await;
        }
        match Sources::find(remote, args).await {
            Ok(found) => sources = found,
            Err(error) => sources.problem = Some(format!("{error:#}")), // the proxies go on without the cluster
        }
        let later = Sample::take(&sources, &args.name).await;
        let mut window = Window::default();
        later.add_since(&earlier, &args.name, &mut window);
        if later.weights(&args.name) == earlier.weights(&args.name) {
            later.add_since(&earlier, &args.name, &mut experiment);
        } else {
            experiment = Window::default();
        }
        let overview = overview(args, &sources, &later, &window, &experiment)?;
        if args.watch && remote.output == Output::Text {
            next_screen()?;
        }
        remote.output.print(&overview, || overview.lines())?;
        if !args.watch {
            return Ok(());
        }
        earlier = later;
    }
}

/// What the cluster says, and whom to ask for figures.
struct Sources {
    stored: Option<ServiceRow>,
    proxies: reports::Proxies,
    problem: Option<String>,
}

impl Sources {
    async fn find(remote: &Remote, args: &ShowArgs) -> anyhow::Result<Self> {
        if !args.proxy.is_empty() {
            return Ok(Self { stored: None, proxies: reports::named(&args.proxy), problem: None });
        }
        let stored = Some(remote.http_get(&service_path(&args.name)).await?);
        let proxies = reports::registered(&remote.cluster()).await;
        let problem = match &proxies {
            Ok(proxies) => proxies.is_empty().then(|| "no proxy runs: start one with `quorate proxy`".to_owned()),
            Err(error) => Some(format!("cannot find the proxies: {error:#}")),
        };
        Ok(Self { stored, proxies: proxies.unwrap_or_default(), problem })
    }
}

/// The reports of one moment.
struct Sample {
    at: Instant,
    reports: Reports,
}

impl Sample {
    async fn take(sources: &Sources, service: &str) -> Self {
        Self { at: Instant::now(), reports: reports::collect(&sources.proxies, Some(service)).await }
    }

    /// What each process says about the service. A process that was reached at two addresses counts once.
    fn served(&self, service: &str) -> impl Iterator<Item = (&str, &ServedReport)> {
        let reports = self.reports.values().flatten();
        let served = reports.filter_map(|report| Some((&*report.instance, report.services.get(service)?)));
        served.collect::<BTreeMap<_, _>>().into_iter()
    }

    fn weights(&self, service: &str) -> BTreeMap<String, u32> {
        self.served(service).flat_map(|(_, served)| served.weights.clone()).collect()
    }

    /// Adds what the processes counted that are in both samples.
    fn add_since(&self, earlier: &Self, service: &str, window: &mut Window) {
        window.length += self.at - earlier.at;
        let before: BTreeMap<_, _> = earlier.served(service).collect();
        for (instance, served) in self.served(service) {
            before.get(instance).inspect(|before| window.add(&before.counters, &served.counters));
        }
    }
}

fn overview(
    args: &ShowArgs,
    sources: &Sources,
    sample: &Sample,
    window: &Window,
    whole: &Window,
) -> anyhow::Result<Overview> {
    let proxy = |(name, report): (&String, &Result<ProxyReport, String>)| ProxyLine {
        name: name.clone(),
        serves: report.as_ref().is_ok_and(|report| report.services.contains_key(&args.name)),
        problems: report.as_ref().map_or_else(|why| vec![why.clone()], |report| report.problems.clone()),
    };
    let stored = sources.stored.as_ref();
    Ok(Overview {
        name: args.name.clone(),
        revision: stored.map(|row| row.revision),
        settings: stored.map(|row| row.settings.clone()),
        seconds: window.length.as_secs_f64(),
        targets: targets(&args.name, stored, sample, window),
        queued: sample.served(&args.name).fold(0, |sum, (_, served)| sum.saturating_add(served.counters.queued)),
        refused: window.refused,
        experiment: experiment(args, sample, whole)?,
        proxies: sample.reports.iter().map(proxy).collect(),
        problems: stored.iter().flat_map(|row| &row.problems).chain(&sources.problem).cloned().collect(),
    })
}

/// The targets that are stored, and those that a proxy still has.
fn targets(service: &str, stored: Option<&ServiceRow>, sample: &Sample, window: &Window) -> Vec<TargetLine> {
    let mut lines = BTreeMap::<String, TargetLine>::new();
    for target in sample.served(service).flat_map(|(_, served)| &served.counters.targets) {
        let line = lines.entry(target.address.clone()).or_default();
        (line.group, line.weight) = (target.group.clone(), target.weight);
        line.in_flight = line.in_flight.saturating_add(target.in_flight);
        *line.states.entry(target.state.to_string()).or_default() += 1;
        if !target.reason.is_empty() {
            line.reason = Some(target.reason.clone());
        }
    }
    for target in stored.iter().flat_map(|row| &row.targets) {
        let line = lines.entry(target.address.clone()).or_default();
        line.group = target.group.as_deref().unwrap_or(DEFAULT_GROUP).to_owned();
        (line.weight, line.draining, line.lease) = (target.weight, target.draining, target.lease.clone());
    }
    let complete = |(address, line)| TargetLine {
        figures: Figures::of(window.targets.get(&address), window.length),
        address,
        ..line
    };
    lines.into_iter().map(complete).collect()
}

fn experiment(args: &ShowArgs, sample: &Sample, window: &Window) -> anyhow::Result<Option<Experiment>> {
    let weights = sample.weights(&args.name);
    // `default` comes first, so that the verdict stays about the canary when that has most requests.
    let usual = weights.iter().max_by_key(|(name, weight)| (*name == DEFAULT_GROUP && **weight > 0, **weight, *name));
    let Some((usual, _)) = usual.filter(|_| weights.len() > 1) else { return Ok(None) };
    let baseline = args.baseline.as_ref().unwrap_or(usual);
    if !weights.contains_key(baseline) {
        bail!("{} has no group {baseline}, only {}", args.name, Vec::from_iter(weights.keys().cloned()).join(", "));
    }
    let counts = |name: &String| window.groups.get(name).cloned().unwrap_or_default();
    let line = |(name, weight): (&String, &u32)| GroupLine {
        name: name.clone(),
        weight: *weight,
        figures: Figures::of(window.groups.get(name), window.length),
        comparison: (name != baseline).then(|| compare(&counts(baseline), &counts(name), weights.len() - 1)),
    };
    Ok(Some(Experiment {
        seconds: window.length.as_secs_f64(),
        baseline: baseline.clone(),
        sticky: sample.served(&args.name).any(|(_, served)| served.is_sticky),
        groups: weights.iter().map(line).collect(),
    }))
}
