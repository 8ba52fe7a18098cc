//! When a pod stops. Kubernetes sends the same signal for a restart and for scaling down, so the pod asks which it is.
//!
//! | the StatefulSet | on SIGTERM, the node |
//! |-----------------|----------------------|
//! | still wants this pod, or has fewer than three, or cannot be read | stops, and stays a member of the cluster |
//! | was scaled below this pod | hands over its keyspaces and its vote, is removed, and then stops |
//!
//! Kubernetes kills the node at the end of the pod's grace period. The removal then goes on without it, as for any node that is down.

use std::time::Duration;

use quorate_control::swami::{self, Answer, Command};
use quorate_node::config::Config;
use quorate_node::keyspace::{Keyspace, Refusal};
use quorate_protocols::paxos::log::{Outcome, Request};
use tokio::time::{Instant, sleep};

use super::arrival::{keep_claim, verdict};
use super::volume::{self, LEAVING};
use super::{FOUNDER_COUNT, Pod, RETRY_DELAY, kubernetes};

/// How often a pod that stops asks Kubernetes for its StatefulSet.
const ASK_COUNT_MAX: u32 = 3;
/// How often a founder checks its claim. Other founders have this long to make their own.
const CLAIM_INTERVAL: Duration = Duration::from_secs(60);
/// The pause before a pod asks again whether its earlier node has left.
const CHORE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a removed node waits to hear that another has its vote. It may never hear that, since the others close their links to it.
const VOTE_WAIT_MAX: Duration = Duration::from_secs(30);

/// Waits until the node may stop: after `signal` and what the table says, or because the pod has to start again as a new node.
pub(crate) async fn until_stopped(pod: &Pod, config: &Config, system: &Keyspace, signal: impl Future<Output = ()>) {
    let chores = async {
        while !volume::has(&config.data, LEAVING) || verdict(pod, config).await.is_none() {
            sleep(CHORE_INTERVAL).await;
        }
        tracing::info!("the cluster has decided about node {}, so this pod starts again", config.node);
    };
    tokio::select! {
        () = signal => {}
        () = chores => return,
        () = keep_claiming(pod, config, system), if pod.is_founder() => {}
    }
    if is_scaled_away(pod).await {
        tracing::info!("the StatefulSet was scaled down: node {} hands over its keyspaces, and leaves", config.node);
        match leave(config, system).await {
            Ok(()) => tracing::info!("node {} has left the cluster", config.node),
            Err(error) => {
                tracing::error!("node {0} stays a member: {error:#}. Then run `quorate node remove {0}`", config.node)
            }
        }
    }
}

/// Never ends.
async fn keep_claiming(pod: &Pod, config: &Config, system: &Keyspace) {
    let mut is_founded = false;
    loop {
        if let Err(error) = keep_claim(pod, config, is_founded).await {
            tracing::warn!("cannot record that this pod has data: {error:#}");
        }
        sleep(CLAIM_INTERVAL).await;
        is_founded = system.cluster().await.is_ok_and(|cluster| cluster.state.revision > 0);
    }
}

async fn is_scaled_away(pod: &Pod) -> bool {
    if pod.ordinal < FOUNDER_COUNT {
        return false;
    }
    for _ in 0..ASK_COUNT_MAX {
        match kubernetes::replicas(&pod.set).await {
            Ok(replicas) => return (FOUNDER_COUNT.into()..=pod.ordinal.into()).contains(&replicas),
            Err(error) => tracing::warn!("cannot tell whether the StatefulSet was scaled down: {error:#}"),
        }
        sleep(RETRY_DELAY).await;
    }
    false
}

async fn leave(config: &Config, system: &Keyspace) -> anyhow::Result<()> {
    let me = config.node_id();
    volume::mark(&config.data, LEAVING)?;
    loop {
        match system.system(Request::Command(Command::Remove(me))).await {
            Ok(Outcome::Answer(Answer::Refused(swami::Refusal::UnknownNode(_)))) | Err(Refusal::Removed) => break,
            Ok(Outcome::Answer(Answer::Refused(refusal))) => return Err(refusal.into()),
            Ok(_) => break,
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
    while system.cluster().await?.state.nodes.contains_key(&me) {
        sleep(RETRY_DELAY).await;
    }
    let removed_at = Instant::now();
    while system.cluster().await?.system.contains(&me) && removed_at.elapsed() < VOTE_WAIT_MAX {
        sleep(RETRY_DELAY).await;
    }
    Ok(())
}
