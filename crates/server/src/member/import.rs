//! Begins a cluster from etcd's data. Each member has a file, and the one with the newest imports it; the others then join.
//!
//! A member imports only when all others offer their files at that moment, under the same list of members. So a unit that still says
//! `--import` after a lost disk begins no second cluster; a member without others first listens for those that were added. And some file
//! has each write that etcd acknowledged, if its members were stopped cleanly.
//!
//! Rejected: replaying etcd's log after an unclean stop. That would repeat etcd's checks of each request, in each of its releases.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use quorate_backup::{Checksum, Snapshot};
use quorate_node::bootstrap::{Offering, listen_before_founding};
use quorate_node::config::Config;
use quorate_node::recovery::{Bump, NewCluster};
use quorate_node::registration::Offer;

use crate::listen::listen;
use crate::security_of;

/// Where a data folder of etcd has its store.
const STORE: &str = "member/snap/db";

/// The file of this member.
pub(super) struct Import {
    file: PathBuf,
    /// From when it is known that no cluster runs. A member that only returns to one may have deleted the file.
    offering: Option<(Offer, Offering)>,
}

impl Import {
    pub fn of(path: &Path) -> Self {
        Self { file: if path.is_dir() { path.join(STORE) } else { path.to_owned() }, offering: None }
    }

    /// Offers the file, and compares it with the `offers` of the others. The inner error says what this member waits for.
    pub async fn is_chosen(
        &mut self,
        config: &Config,
        offers: &BTreeMap<u32, Offer>,
        reasons: &[String],
    ) -> anyhow::Result<Result<(), String>> {
        let (own, _) = match &mut self.offering {
            Some(offering) => offering,
            unoffered => {
                let index = index_of(&self.file).with_context(|| format!("cannot import {}", self.file.display()))?;
                let offer = Offer { cluster: config.cluster.clone(), index };
                let peers = listen(config.peer_address(), false).await?;
                // An earlier import of this member had the same token.
                let token = config.cluster.rsplit_once('-').map(|(token, _)| token);
                let is_ours = |cluster: &str| cluster.rsplit_once('-').map(|(token, _)| token) == token;
                listen_before_founding(config, &peers, &is_ours).await?;
                unoffered.insert((offer.clone(), Offering::start(config, security_of(config)?, peers, offer)))
            }
        };
        let rank = |id: u32, offer: &Offer| (offer.index, Reverse(id));
        for member in config.others() {
            let name = member.name();
            return Ok(Err(match offers.get(&member.id) {
                None => format!("{name} imports, or is not started with --import yet ({})", reasons.join("; ")),
                Some(offer) if offer.cluster != own.cluster => {
                    format!(
                        "{name} has another --initial-cluster or token: give all the same, with the present members"
                    )
                }
                Some(offer) if rank(member.id, offer) > rank(config.node, own) => {
                    format!("{name} is to import its file")
                }
                Some(_) => continue,
            }));
        }
        Ok(Ok(()))
    }

    /// Frees the port for the node.
    pub async fn end_offer(&mut self) {
        if self.offering.take().is_some() {
            tokio::time::sleep(super::READY_INTERVAL).await; // the task that listens ends in its next turn
        }
    }

    /// Makes the data folder of the first node of `cluster`.
    pub fn run(&self, config: &Config, cluster: &str) -> anyhow::Result<()> {
        let checksum = if self.file.ends_with(STORE) { Checksum::Ignored } else { Checksum::Required };
        tracing::info!("importing {}, since no member has a newer file", self.file.display());
        let new = NewCluster::begin(config, cluster, Bump::default())?.expecting_others();
        let restored = new.restore(&self.file, checksum, &|| ());
        let restored = restored.with_context(|| format!("cannot import {}", self.file.display()))?;
        let (revision, keys, users) = (restored.revision, restored.keys, restored.users);
        tracing::info!("imported revision {revision}, with {keys} keys and {users} users");
        Ok(())
    }
}

fn index_of(file: &Path) -> anyhow::Result<u64> {
    // etcd keeps the next file of its log ready under such a name, and removes it when it stops cleanly.
    let log = file.ancestors().nth(2).filter(|_| file.ends_with(STORE)).map(|member| member.join("wal"));
    let mut paths =
        log.and_then(|log| fs::read_dir(log).ok()).into_iter().flatten().flatten().map(|entry| entry.path());
    if let Some(left) = paths.find(|path| path.extension().is_some_and(|extension| extension == "tmp")) {
        bail!(
            "etcd still runs or was killed, so this file may lack its last writes. Start all members of etcd once more, and stop them with \
             SIGTERM; or import a file from `etcdctl snapshot save`. If it did stop cleanly, {} is from an earlier crash: delete that",
            left.display()
        );
    }
    Ok(Snapshot::open(File::open(file)?, Checksum::Ignored)?.applied_index()?)
}
