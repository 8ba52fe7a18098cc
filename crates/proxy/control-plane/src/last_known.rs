//! The services that a proxy read last, in a file, for a start while the cluster is away.
//!
//! The file has a line with a checksum, and then the keys of the services as one JSON object. They are read like the cluster's own, so a
//! setting of a later release costs one service, and not the file. Its name follows from the endpoints: proxies of one cluster write the
//! same, and those of different clusters never read each other's. A [fallback](crate::fallback), and the revision of
//! a service's settings, have keys that the cluster does not use.
//!
//! Rejected: storing who leads an election. That is true only for as long as a lease lasts.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, ensure};
use quorate_cluster_client::Cluster;
use quorate_proxy::Counters;
use quorate_proxy::backend::hash;
use quorate_service_catalog::ProxySettings;
use quorate_service_catalog::stored::{Mirror, SERVICES_PREFIX, service_prefix};
use quorate_state_folder::StateFolder;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::fallback::Fallbacks;
use crate::follow::View;

/// More than the longest settings of all services and all targets together.
const FILE_BYTES_MAX: usize = 512 << 20;
/// The shortest pause between two writes.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The pause after a write that failed.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// How the key of a fallback ends.
const FALLBACK: &str = "fallback";
/// How the key of a revision ends. It sorts before that of the settings.
const REVISION: &str = "revision";

/// The file of one cluster.
#[derive(Clone)]
pub(crate) struct LastKnown {
    folder: StateFolder,
    name: String,
}

impl LastKnown {
    /// `None`, after a warning, if there is no folder.
    ///
    /// # Errors
    /// When the folder that the settings name cannot be written. The default folder may not stop a proxy.
    pub fn open(settings: &ProxySettings, cluster: &Cluster) -> anyhow::Result<Option<Self>> {
        let Some(folder) = StateFolder::of("proxy", settings.state.as_deref()) else {
            tracing::warn!(
                "there is no folder for a copy of the services, so this proxy cannot start while the cluster is away. Name one with --state"
            );
            return Ok(None);
        };
        if settings.state.is_some() {
            let path = folder.path().display();
            folder.create().with_context(|| format!("--state: name a folder that this user may write, not {path}"))?;
        }
        Ok(Some(Self { folder, name: name_for(cluster.endpoints()) }))
    }

    /// The stored services. A file that cannot be used counts as none, and the next write replaces it.
    pub fn read(&self) -> Option<(Mirror, Fallbacks)> {
        let read = || self.folder.read(&self.name, FILE_BYTES_MAX)?.as_deref().map(decode).transpose();
        read().unwrap_or_else(|why: anyhow::Error| {
            tracing::warn!("the stored services in {self} are not used: {why:#}");
            None
        })
    }

    /// Writes each view that comes from the cluster. Views that follow each other quickly are skipped, but never the newest.
    pub async fn keep(
        &self,
        mut views: watch::Receiver<View>,
        mut fallbacks: watch::Receiver<Fallbacks>,
        counters: &Counters,
    ) -> Infallible {
        let (mut written, mut is_failing) = (0, false);
        loop {
            let is_running = tokio::select! {
                newer = views.wait_for(|view| view.updates > written) => newer.is_ok(),
                changed = fallbacks.changed() => changed.is_ok(),
            };
            if !is_running {
                std::future::pending::<!>().await;
            }
            let (mirror, updates) = {
                let view = views.borrow();
                (view.mirror.clone(), view.updates)
            };
            let (began, fallbacks) = (Instant::now(), fallbacks.borrow_and_update().clone());
            written = 0; // a write that fails is repeated, whatever its cause was
            let pause = match self.write(mirror, fallbacks).await {
                Ok(()) => {
                    written = updates;
                    if std::mem::take(&mut is_failing) {
                        tracing::info!("the services are stored in {self} again");
                    }
                    // A large catalog that changes all the time must not keep a core and the disk busy.
                    began.elapsed().clamp(PAUSE_MIN, RETRY_PAUSE)
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => PAUSE_MIN * 4,
                Err(error) => {
                    counters.state_errors.fetch_add(1, Relaxed);
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(
                            "cannot store the services in {self}: {error}. This proxy cannot start with them while the cluster is away. \
                             Name a folder that it may write with --state"
                        );
                    }
                    RETRY_PAUSE
                }
            };
            sleep(pause).await;
        }
    }

    async fn write(&self, mirror: Mirror, fallbacks: Fallbacks) -> io::Result<()> {
        let Self { folder, name } = self.clone();
        spawn_blocking(move || folder.replace(&name, &encode(&mirror, &fallbacks))).await?
    }
}

impl std::fmt::Display for LastKnown {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.folder.path().join(&self.name).display())
    }
}

fn name_for(endpoints: &[String]) -> String {
    let address =
        |endpoint: &'_ String| endpoint.rsplit("://").next().unwrap_or_default().trim_end_matches('/').to_owned();
    let sorted: BTreeSet<_> = endpoints.iter().map(address).collect();
    format!("services-{:016x}", hash(Vec::from_iter(sorted).join(",").as_bytes()))
}

fn first_line(keys: &[u8]) -> String {
    format!("quorate services 1 {:016x}\n", hash(keys))
}

fn encode(mirror: &Mirror, fallbacks: &Fallbacks) -> Vec<u8> {
    let mut keys = mirror.readable_keys();
    keys.extend(mirror.revisions().map(|(name, revision)| (service_prefix(name) + REVISION, revision.to_string())));
    for (name, fallback) in fallbacks {
        keys.insert(
            service_prefix(name) + FALLBACK,
            serde_json::to_string(fallback).expect("plain fields can be written"),
        );
    }
    let keys = serde_json::to_vec(&keys).expect("texts can be written");
    [first_line(&keys).as_bytes(), &keys].concat()
}

fn decode(file: &[u8]) -> anyhow::Result<(Mirror, Fallbacks)> {
    let (line, keys) = file.split_at(file.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1));
    ensure!(line == first_line(keys).as_bytes(), "the file is damaged, or of a later release");
    let (mut mirror, mut fallbacks, mut revision) = (Mirror::default(), Fallbacks::new(), 0);
    for (key, value) in serde_json::from_slice::<BTreeMap<String, String>>(keys)? {
        match key.strip_prefix(SERVICES_PREFIX).and_then(|rest| rest.split_once('/')) {
            Some((name, FALLBACK)) => {
                fallbacks.extend(serde_json::from_str(&value).ok().map(|one| (name.to_owned(), one)))
            }
            Some((_, REVISION)) => revision = value.parse().unwrap_or(0),
            _ => mirror.put(key.as_bytes(), value.as_bytes(), revision, 0),
        }
    }
    Ok((mirror, fallbacks))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Mirror {
        let mut mirror = Mirror::default();
        mirror.put(b"quorate/services/web/settings", br#"{"listen": ":80", "retries": 1}"#, 1, 0);
        mirror.put(b"quorate/services/web/settings", br#"{"later": 1}"#, 2, 0);
        mirror.put(b"quorate/services/web/targets/a:1", br#"{"weight": 3}"#, 3, 7);
        mirror
    }

    #[test]
    fn the_file_has_what_the_proxy_serves() -> anyhow::Result<()> {
        let (catalog, problems) = decode(&encode(&example(), &Fallbacks::new()))?.0.catalog();
        assert_eq!((catalog.services["web"].targets.len(), problems.len()), (1, 0));
        assert_eq!(catalog, example().catalog().0);
        Ok(())
    }

    #[test]
    fn every_cut_and_every_changed_byte_is_noticed() {
        let file = encode(&example(), &Fallbacks::new());
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(decode(&file[..at]).is_err() && decode(&changed).is_err(), "{at}");
        }
    }

    #[test]
    fn the_name_depends_on_the_nodes_and_not_on_their_order() {
        let name = |endpoints: &[&str]| name_for(&Vec::from_iter(endpoints.iter().map(|&one| one.to_owned())));
        assert_eq!(name(&["a:1", "b:1"]), name(&["http://b:1/", "a:1"]));
        assert_ne!(name(&["a:1", "b:1"]), name(&["a:1", "b:2"]));
    }
}
