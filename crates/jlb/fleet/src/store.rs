//! The key of the fleet: reads it, and changes it by compare-and-set.

use std::time::Duration;

use anyhow::{anyhow, bail};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use quorate_cluster_client::{Cluster, Error, Session};
use quorate_fleet_catalog::stored::{FLEET_KEY, StoredFleet};
use tokio::time::{Instant, sleep};

pub(crate) const KEY: Bytes = Bytes::from_static(FLEET_KEY.as_bytes());
/// After a lost race, a machine waits for a random part of this, so that the losers do not meet again.
const RACE_PAUSE_MAX: Duration = Duration::from_millis(10);

/// The fleet in the cluster.
pub struct FleetStore {
    session: Session,
}

impl FleetStore {
    /// Connects at the first request.
    #[must_use]
    pub fn new(cluster: &Cluster) -> Self {
        Self { session: Session::new(cluster) }
    }

    /// The fleet, if there is one.
    ///
    /// # Errors
    /// When no node answers, the user may not read the key, or its value is damaged.
    pub async fn read(&mut self) -> anyhow::Result<Option<StoredFleet>> {
        Ok(self.get().await?.0)
    }

    /// Changes the fleet, and returns it. `known` replaces a fleet that was deleted, or restored from a backup.
    ///
    /// # Errors
    /// As for [`FleetStore::read`], when `change` fails, and when the changed fleet is not valid.
    pub fn change<'a>(
        &'a mut self,
        known: &'a StoredFleet,
        change: &'a dyn Fn(&mut StoredFleet) -> anyhow::Result<()>,
    ) -> LocalBoxFuture<'a, anyhow::Result<StoredFleet>> {
        Box::pin(async move {
            let until = Instant::now() + self.session.cluster().timeout();
            while Instant::now() < until {
                let (stored, mod_revision) = self.get().await?;
                let stored = stored.filter(|stored| stored.revision >= known.revision);
                let mut fleet = stored.as_ref().unwrap_or(known).clone();
                change(&mut fleet)?;
                if stored.as_ref() == Some(&fleet) {
                    return Ok(fleet);
                }
                // After a loss, a revision is left out, so that no tracker takes this fleet for the successor of its own.
                let was_lost = stored.is_none() && known.revision > 0;
                fleet.revision += if was_lost { 2 } else { 1 };
                let value = fleet.write()?;
                if self.session.put_if(KEY, mod_revision, value.into()).await.map_err(explain)? {
                    return Ok(fleet);
                }
                sleep(RACE_PAUSE_MAX.mul_f32(rand::random())).await;
            }
            bail!("other machines change the fleet all the time: try again")
        })
    }

    /// Writes the first fleet, unless another machine was faster.
    pub(crate) async fn found(&mut self, fleet: &StoredFleet) -> anyhow::Result<()> {
        self.session.put_if(KEY, 0, fleet.write()?.into()).await.map(drop).map_err(explain)
    }

    /// The fleet, and the revision in which its key was written. That is 0 without a key.
    async fn get(&mut self) -> anyhow::Result<(Option<StoredFleet>, i64)> {
        let (_, found) = self.session.get(KEY).await.map_err(explain)?;
        let Some(kv) = found else { return Ok((None, 0)) };
        Ok((Some(StoredFleet::read(&kv.value)?), kv.mod_revision))
    }
}

fn explain(error: Error) -> anyhow::Error {
    if error.is_lasting() { anyhow!("cannot use the key {FLEET_KEY}: {error}") } else { error.into() }
}
