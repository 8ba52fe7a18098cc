//! How a command learns whether the proxies have taken its change.
//!
//! Each proxy writes into its own key how far it has followed the services, and what it refuses. Rejected: asking the proxies. By default
//! their admin ports are on loopback, where no other machine reaches them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use quorate_cluster_client::Cluster;
use quorate_meter::Proxies;
use quorate_proxy::Table;
use quorate_service_catalog::Problem;
use quorate_service_catalog::stored::{RunningProxy, Taken};
use tokio::time::{Instant, sleep};

use crate::follow::View;
use crate::reports;

/// How many refused services a proxy names. Readers skip a key that is long.
const REFUSED_MAX: usize = 5;
/// How long a command waits for the proxies.
pub const PATIENCE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(15);

/// What a proxy has taken after it has made `table` of the services at `revision`. `None` if the view has moved on: the next turn tells.
pub(crate) fn of<'p>(
    view: &View,
    revision: u64,
    table: &Table,
    problems: impl Iterator<Item = &'p Problem>,
) -> Option<Taken> {
    let troubled: BTreeSet<_> = problems.map(|problem| &problem.service).collect();
    if !troubled.is_empty() && view.revision != revision {
        return None;
    }
    let refusal = |name: &String| {
        let served = table.services.get(name).map(|served| &served.service);
        Some((name.clone(), view.mirror.newest_refused(name, served, revision)?))
    };
    let mut refused: Vec<_> = troubled.into_iter().filter_map(refusal).collect();
    refused.sort_by_key(|(_, revision)| Reverse(*revision));
    Some(Taken { revision, refused: refused.into_iter().take(REFUSED_MAX).collect() })
}

/// The proxies that have not taken a change.
#[derive(Default)]
pub struct NotTaken {
    /// They cannot serve it.
    pub refusing: Proxies,
    /// They have not told in time: they have ended, are cut off, or are of an earlier release.
    pub silent: Proxies,
}

/// Waits until each proxy has taken or refused the change of `service` at `revision`, or for [`PATIENCE`].
///
/// # Errors
/// When the keys of the proxies cannot be read.
pub async fn wait(cluster: &Cluster, service: &str, revision: u64) -> anyhow::Result<NotTaken> {
    let (began, mut pause) = (Instant::now(), POLL_INTERVAL);
    loop {
        let mut not_taken = NotTaken::default();
        for (name, proxy) in reports::registered(cluster).await? {
            match proxy.taken.as_ref().filter(|taken| taken.revision >= revision) {
                None => not_taken.silent.insert(name, proxy),
                Some(taken) if taken.refused.get(service) >= Some(&revision) => not_taken.refusing.insert(name, proxy),
                Some(_) => None,
            };
        }
        let may_tell = |proxy: &RunningProxy| proxy.taken.is_some();
        if began.elapsed() >= PATIENCE || !not_taken.silent.values().any(may_tell) {
            return Ok(not_taken);
        }
        sleep(pause).await;
        pause += POLL_INTERVAL;
    }
}
