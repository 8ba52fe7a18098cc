//! With which fleet a machine starts.
//!
//! | the cluster | the disk | the machine |
//! |-------------|----------|-------------|
//! | has a fleet | | takes that |
//! | has none | has a fleet whose machines answer | writes that one again, so the fleet keeps its secret |
//! | has none | has none, or one that has ended | founds a fleet |
//! | does not answer | has a fleet with this machine | takes that: after a second if its machines answer, else after four |

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_fleet_catalog::inquiry::ask_all;
use quorate_fleet_catalog::stored::{StoredFleet, StoredMachine};
use quorate_protocols::jlb::Memory;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::last_known::LastKnown;
use crate::store::FleetStore;

const PATIENCE: Duration = Duration::from_secs(1);
const PATIENCE_ALONE: Duration = Duration::from_secs(4);

/// What a machine starts with.
pub(crate) struct Found {
    pub fleet: Arc<StoredFleet>,
    /// Of the process before.
    pub memory: Memory,
    pub is_from_cluster: bool,
}

impl Found {
    /// The deputy admits only a greater epoch, and a clock may have been set back.
    pub fn last_epoch(&self, address: IpAddr) -> u64 {
        self.fleet.tenure(address).map_or(0, |tenure| tenure.epoch).max(self.memory.epoch)
    }
}

/// Whether the fleet of a file is in the cluster that this file names.
pub(crate) async fn has_moved(store: &mut FleetStore, disk: &LastKnown, of_file: &StoredFleet) -> bool {
    if disk.read().is_some() {
        return true;
    }
    matches!(timeout(PATIENCE, store.read()).await, Ok(Ok(Some(fleet))) if fleet.is_same_fleet(of_file))
}

/// `first` is the fleet to found. Also finds out whether the machine would fit in, before the kernel is changed.
pub(crate) async fn find(
    store: &mut FleetStore,
    disk: &LastKnown,
    address: IpAddr,
    entry: &StoredMachine,
    first: StoredFleet,
) -> anyhow::Result<Found> {
    let last = disk.read();
    let in_cluster = async {
        let known = match (store.read().await?, &last) {
            (None, Some((fleet, _))) if ask_all(fleet, None).await.has_any() => fleet.clone(),
            _ => first,
        };
        let fits = |fleet: &mut StoredFleet| {
            let mut trial = fleet.clone();
            trial.machines.insert(address, entry.clone());
            trial.write().map(drop)
        };
        store.change(&known, &fits).await
    };
    // The deputy can admit a process only with the roles that the fleet has for it.
    let usable =
        last.as_ref().filter(|(fleet, _)| fleet.tenure(address).is_some_and(|it| it.roles == entry.tenure().roles));
    let on_disk = async {
        let Some((fleet, memory)) = usable else { return std::future::pending().await };
        let began = Instant::now();
        sleep(PATIENCE).await;
        if !ask_all(fleet, None).await.has_any() {
            sleep_until(began + PATIENCE_ALONE).await;
        }
        tracing::warn!(
            "the cluster does not answer, so this role starts with the last known fleet, revision {}",
            fleet.revision
        );
        Found { fleet: Arc::new(fleet.clone()), memory: memory.clone(), is_from_cluster: false }
    };
    tokio::pin!(on_disk);
    let fleet = tokio::select! {
        found = &mut on_disk => return Ok(found),
        fleet = in_cluster => match fleet {
            Err(error) if usable.is_some() && error.is::<quorate_cluster_client::Error>() => return Ok(on_disk.await),
            fleet => fleet?,
        },
    };
    let is_continued =
        |(known, _): &&(StoredFleet, Memory)| known.revision <= fleet.revision && known.is_same_fleet(&fleet);
    let memory = last.as_ref().filter(is_continued).map(|(_, memory)| memory.clone()).unwrap_or_default();
    Ok(Found { fleet: Arc::new(fleet), memory, is_from_cluster: true })
}
