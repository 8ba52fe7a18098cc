//! The file with the last stored fleet and the deputy's memory, from which a machine starts while the cluster is down.
//!
//! What matters is that no later process knows less than this one has promised. So where the file cannot be written, it is enough that it is
//! gone.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use quorate_datapath::Handle;
use quorate_fleet_catalog::stored::StoredFleet;
use quorate_model::Wire;
use quorate_protocols::jlb::Memory;
use quorate_state_folder::StateFolder;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// Twice the largest fleet.
const FILE_BYTES_MAX: usize = 2 << 20;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pause while another process writes the file, as one that this process replaces may do.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// The file of one machine.
#[derive(Clone)]
pub(crate) struct LastKnown {
    folder: Option<StateFolder>,
    name: String,
}

#[derive(Serialize, Deserialize)]
struct Content {
    fleet: serde_json::Value,
    /// As the protocol writes it.
    memory: Vec<u8>,
}

impl LastKnown {
    pub fn new(address: IpAddr, folder: Option<&Path>) -> Self {
        Self { folder: StateFolder::of("jlb", folder), name: format!("fleet-{address}.json") }
    }

    /// `None` without a file, and with one that cannot be used.
    pub fn read(&self) -> Option<(StoredFleet, Memory)> {
        let folder = self.folder.as_ref()?;
        let read = || {
            let Some(bytes) = folder.read(&self.name, FILE_BYTES_MAX)? else { return Ok(None) };
            let content: Content = serde_json::from_slice(&bytes).ok().context("it is damaged")?;
            let fleet = StoredFleet::read(content.fleet.to_string().as_bytes()).ok().context("its fleet is damaged")?;
            anyhow::Ok(Some((fleet, Memory::from_bytes(content.memory.into())?)))
        };
        let path = folder.path().join(&self.name);
        read().inspect_err(|error| tracing::warn!("cannot use {}: {error:#}", path.display())).ok()?
    }

    /// A fleet that runs without a cluster has left the one of this file.
    pub fn forget(&self) -> io::Result<()> {
        self.folder.as_ref().map_or(Ok(()), |folder| folder.remove(&self.name))
    }

    /// Writes what the data path asks for, and tells it and `remembered` afterwards.
    pub async fn keep(
        &self,
        mut wanted: watch::Receiver<Option<(Arc<StoredFleet>, Memory)>>,
        datapath: &Handle,
        remembered: watch::Sender<u64>,
    ) -> Infallible {
        if self.folder.is_none() {
            tracing::warn!("this role cannot start while the cluster is down: say --state FOLDER");
        }
        let mut busy_since = None;
        loop {
            let next = wanted.borrow_and_update().clone();
            if let Some((fleet, memory)) = next {
                let (own, revision, written) = (self.clone(), fleet.revision, memory.clone());
                let outcome = spawn_blocking(move || own.write_or_remove(&fleet, &written)).await;
                if let Err(error) = outcome.unwrap_or_else(|panic| Err(panic.into())) {
                    if error.kind() == io::ErrorKind::WouldBlock
                        && busy_since.get_or_insert_with(Instant::now).elapsed() < RETRY_PAUSE
                    {
                        sleep(BUSY_PAUSE).await;
                        continue;
                    }
                    tracing::error!("cannot replace {}, so this role waits: {error}. See --state", self.name);
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                busy_since = None;
                datapath.remembered(memory).await;
                remembered.send_replace(revision);
            }
            if wanted.changed().await.is_err() {
                std::future::pending::<!>().await; // the daemon hears of that by itself
            }
        }
    }

    fn write_or_remove(&self, fleet: &StoredFleet, memory: &Memory) -> io::Result<()> {
        let Some(folder) = &self.folder else { return Ok(()) };
        let content = Content { fleet: serde_json::to_value(fleet)?, memory: memory.to_bytes().into() };
        folder.replace(&self.name, &serde_json::to_vec(&content)?).or_else(|error| {
            if error.kind() == io::ErrorKind::WouldBlock {
                return Err(error);
            }
            let path = folder.path().display();
            tracing::warn!(
                "this role cannot start while the cluster is down, since it cannot write to {path}: {error}"
            );
            folder.remove(&self.name)
        })
    }
}
