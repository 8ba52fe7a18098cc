//! Finds out which node a pod is, and writes that node's configuration into the data folder.
//!
//! | the data folder | and | the pod |
//! |-----------------|-----|---------|
//! | has a configuration | | resumes as that node. It needs neither Kubernetes nor other pods |
//! | has that of a node that was leaving | the cluster gives it another number | empties the folder, and joins |
//! | is empty | it is a founder, and has never claimed a first start | claims it, and founds the cluster |
//! | is empty | the same, but the cluster begins from a backup, or with one pod | the first pod claims for all three, and restores or founds it; the others join |
//! | is empty | anything else | asks the founders for its number: it joins, or returns after a lost volume |
//!
//! **Why there is no second cluster.** A founder founds only after it has put its claim into a ConfigMap, which outlives all volumes. It
//! can do so once. So a founder whose volume was lost waits for the others, even if they are unreachable or have lost theirs too.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_backup::Checksum;
use quorate_node::config::Config;
use quorate_node::recovery::{self, Bump, NewCluster};
use quorate_node::registration::Welcome;
use quorate_node::{bootstrap, folder};
use quorate_protocols::gossip::ZONE_BYTES_MAX;
use quorate_runtime::clock;
use tokio::time::Instant;

use super::kubernetes::{self, Claims};
use super::volume::{self, FOUNDER, LEAVING};
use super::{FOUNDER_COUNT, Pod, RETRY_DELAY};
use crate::{Arrived, Overrides, Report, security_of};

/// How long a new pod leaves the next number to the pod before it.
const TURN_WAIT_MAX: Duration = Duration::from_secs(20);
/// How often a pod says why it still waits.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// After a restore, no revision or fence is used again unless more than this was written since the backup.
const BUMP: Bump = Bump { bump_revision: Some(1_000_000_000), mark_compacted: true };

/// Does what the table says, and waits for as long as that takes. `path` is the file that all pods share.
pub(crate) async fn arrive(pod: &Pod, path: &Path, overrides: &Overrides) -> anyhow::Result<Arrived> {
    let (node, members) = pod.first_members();
    let shared = overrides.clone().apply(Config::read_shared(path, node, &members)?)?;
    ensure!(
        shared.peer_tls.cert_file.is_some() && shared.peer_tls.is_required(),
        "a pod proves by its certificate that it may join: name `cert_file`, `key_file` and `trusted_ca_file` in [peer_tls]"
    );
    Report::of(&shared, path)?; // a founder that cannot start must not use up its claim
    recovery::finish_replacement(&shared.data)?;
    let config = match resumed(pod, &shared).await? {
        Some(config) => config,
        None => first_start(pod, shared).await?,
    };
    config.write_own()?;
    if bootstrap::was_told(&config.data) {
        volume::unmark(&config.data, FOUNDER)?;
    }
    Ok(Arrived { may_found: volume::has(&config.data, FOUNDER), config })
}

/// The configuration of the node whose data is in the folder, if there is one and it has not left the cluster.
async fn resumed(pod: &Pod, shared: &Config) -> anyhow::Result<Option<Config>> {
    let data = &shared.data;
    if !shared.own_path().exists() {
        ensure!(!folder::has_run(data), "{} has data, but no configuration that says whose it is", data.display());
        volume::unmark(data, LEAVING)?;
        return Ok(None);
    }
    let own = Config::read(&shared.own_path())?;
    ensure!(
        own.cluster == shared.cluster,
        "the volume belongs to the cluster {}, not to {}: change `cluster` back, or delete the volume's claim and this pod",
        own.cluster,
        shared.cluster
    );
    let zone = zone(shared).await.inspect_err(|error| tracing::warn!("the zone stays as it was: {error:#}"));
    let Config { node, members, chain, system, .. } = own;
    let (zone, default_keyspace) = (zone.unwrap_or(own.zone), shared.default_keyspace.or(own.default_keyspace));
    let config = Config { node, members, chain, system, zone, default_keyspace, ..shared.clone() };
    if volume::has(data, LEAVING) {
        match verdict(pod, &config).await {
            Some(Verdict::Stays) => volume::unmark(data, LEAVING)?,
            Some(Verdict::Left) => {
                tracing::info!(
                    "node {node} has left the cluster, so its data is deleted, and this pod joins as a new node"
                );
                return volume::empty(data).map(|()| None);
            }
            None => tracing::warn!("node {node} may still be leaving the cluster: it runs until that is known"),
        }
    }
    Ok(Some(config))
}

/// What has become of a node that was leaving.
pub(super) enum Verdict {
    /// Its wish to be removed never reached the cluster.
    Stays,
    /// The cluster needs neither its data nor its vote.
    Left,
}

pub(super) async fn verdict(pod: &Pod, config: &Config) -> Option<Verdict> {
    let welcome = enter(pod, config, None).await.ok()?;
    if welcome.node == config.node {
        return Some(Verdict::Stays);
    }
    (!welcome.system.contains(&config.node)).then_some(Verdict::Left)
}

async fn first_start(pod: &Pod, shared: Config) -> anyhow::Result<Config> {
    let (began, mut warned) = (Instant::now(), Instant::now());
    // It tells this process whether a claim is its own, if the answer to the claim was lost.
    let claim = format!("first started at {} ms, as process {}", clock::wall_ms(), std::process::id());
    loop {
        let waits_for_turn = began.elapsed() < TURN_WAIT_MAX;
        let after = pod.ordinal.checked_sub(1).filter(|_| waits_for_turn && !pod.is_founder());
        let after = after.map(|ordinal| pod.member(&pod.set, ordinal, 0).peer);
        match try_first_start(pod, &shared, &claim, after).await {
            Ok(config) => return Ok(config),
            Err(error) if warned.elapsed() >= WARNING_INTERVAL => {
                warned = Instant::now();
                tracing::warn!("this pod has no data, and waits: {error:#}");
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn try_first_start(pod: &Pod, shared: &Config, claim: &str, after: Option<String>) -> anyhow::Result<Config> {
    let config = Config { zone: zone(shared).await?, ..shared.clone() };
    let mut advice = "";
    if volume::has(&config.data, FOUNDER) {
        return Ok(config); // it was stopped between its claim and its configuration
    }
    if pod.is_founder() {
        let (claims, key) = (Claims::read(&pod.founders.name).await?, claim_key(&config, pod.ordinal));
        let source = pod.founders.restore_from.as_deref();
        let begins_alone = source.is_some() || pod.founders.begins_alone;
        let keys = if begins_alone { claim_keys(&config) } else { vec![key] };
        if begins_alone && pod.ordinal > 0 {
            advice = ". The first pod may still be founding the cluster, or restoring the backup";
        } else if keys.iter().any(|key| claims.get(key).is_some_and(|claimed| claimed != claim)) {
            advice = LOST_ADVICE;
        } else if let Err(error) = bootstrap::ask_whether_it_founds(&config, &security_of(&config)?).await {
            tracing::debug!("this pod founds nothing: {error:#}");
        } else if let Some(source) = source {
            return restore(&config, source, claims.add(&keys, claim)).await;
        } else {
            volume::check_writable(&config.data)?;
            claims.add(&keys, claim).await?;
            return volume::mark(&config.data, FOUNDER).map(|()| config);
        }
    }
    let welcome = enter(pod, &config, after).await.map_err(|error| anyhow!("{error:#}{advice}"))?;
    if welcome.is_new {
        folder::keep_private(&config.data).with_context(|| format!("cannot make {}", config.data.display()))?;
        bootstrap::note_new(&config.data)?;
    }
    Ok(welcome.configure(config))
}

const LOST_ADVICE: &str = ". This pod has had a volume before, so it founds nothing. If most volumes are lost, restore a backup, or give \
                           the cluster another name to begin an empty one";

/// The answer of the first founder that has one.
async fn enter(pod: &Pod, config: &Config, after: Option<String>) -> anyhow::Result<Welcome> {
    let security = security_of(config)?;
    let founders = (0..FOUNDER_COUNT).map(|ordinal| pod.member(&pod.founders.name, ordinal, 0).peer);
    let others: Vec<_> = founders.filter(|address| *address != config.me().peer).collect();
    let asked = others.iter().map(|address| bootstrap::ask_to_enter(config, &security, address, after.clone()));
    let (mut answers, mut reasons) = (asked.collect::<FuturesUnordered<_>>(), Vec::new());
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(welcome) => return Ok(welcome),
            Err(error) => reasons.push(format!("{error:#}")),
        }
    }
    bail!("no other pod admits it ({})", reasons.join("; "))
}

/// Makes sure that the claim of a founder that has data is in the ConfigMap, which somebody may have replaced. Once the cluster
/// `is_founded`, or if this node began it alone, it claims for all founders.
pub(super) async fn keep_claim(pod: &Pod, config: &Config, is_founded: bool) -> anyhow::Result<()> {
    let keys =
        if is_founded || config.members.len() == 1 { claim_keys(config) } else { vec![claim_key(config, pod.ordinal)] };
    Claims::read(&pod.founders.name).await?.add(&keys, "has had data").await
}

fn claim_keys(config: &Config) -> Vec<String> {
    (0..FOUNDER_COUNT).map(|ordinal| claim_key(config, ordinal)).collect()
}

/// The keys of a ConfigMap have only letters, digits and `-_.`.
fn claim_key(config: &Config, ordinal: u32) -> String {
    let name: String =
        config.cluster.chars().map(|it| if it.is_ascii_alphanumeric() || it == '-' { it } else { '_' }).collect();
    format!("{name}.{ordinal}")
}

/// The zone in the file, or else that of the machine. Of a name that is too long it keeps the end, in which zones differ.
async fn zone(shared: &Config) -> anyhow::Result<String> {
    let zone = if shared.zone.is_empty() { kubernetes::zone().await? } else { shared.zone.clone() };
    Ok(zone[zone.ceil_char_boundary(zone.len().saturating_sub(ZONE_BYTES_MAX))..].to_owned())
}

/// Fills the data folder from the newest backup of the cluster `source`. The file lies beside that folder meanwhile.
/// The pod awaits its `claim` only when it has the file.
async fn restore(
    config: &Config,
    source: &str,
    claim: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<Config> {
    ensure!(source != config.cluster, "the restored cluster needs another name than {source}: change `cluster`");
    let destination = config.backup.destination(source)?.context("there is no [backup] to restore from")?;
    let backups = destination.list().context("cannot list the backups")?;
    let newest = backups.last().with_context(|| format!("the cluster {source} has no backup"))?;
    tracing::info!("restoring {}, which has {} bytes", newest.name, newest.bytes);
    // Its name is fixed, so that attempts which were killed leave one file at most.
    let file = config.data.with_extension("backup");
    let restoring = async {
        std::fs::File::create(&file)
            .and_then(|mut out| destination.fetch(newest, &mut out))
            .with_context(|| format!("cannot fetch {} to {}", newest.name, file.display()))?;
        let cluster = NewCluster::begin(config, &config.cluster, BUMP)?;
        claim.await?;
        cluster.restore(&file, Checksum::Required, &|| ())
    };
    let restored = restoring.await;
    let _ = std::fs::remove_file(&file); // if it stays, it only takes room
    restored?;
    Config::read(&config.own_path())
}
