//! Repair: a node whose log or store is damaged starts again without it and copies its data from other nodes, if they have that data.
//!
//! | damage | another node answers for the same keys | what this node does |
//! |--------|----------------------------------------|---------------------|
//! | the disk returns other bytes than were written | yes | it sets the damaged files aside and starts as if its disk were lost |
//! | the files are intact, but do not belong together | yes | the same |
//! | any of these two | no | it reports the damage and ends, without changing anything |
//! | any other error, such as a folder of another node or a failing disk | | the same |
//!
//! The files that were set aside stay until an operator removes them. If another disk is lost meanwhile, they may be the last copy of some
//! data.
//!
//! A node that drops damaged records and continues as if nothing were missing loses acknowledged writes. Therefore a repaired node first
//! asks every other member what it had promised ([`bootstrap`](crate::bootstrap)). Source: Alagappan et al., "Protocol-Aware Recovery for
//! Consensus-Based Storage", FAST 2018.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_control::swami::Addresses;
use quorate_model::NodeId;
use quorate_runtime::clock;
use quorate_runtime::host::StartError;
use quorate_runtime::net::Security;
use quorate_runtime::wal::OpenError;
use quorate_storage::StoreError;

use crate::bootstrap::known_cluster;
use crate::config::Config;
use crate::question::Question;

/// Part of the names of files and folders that were set aside.
const DAMAGED: &str = "damaged";
/// How long another node may take to answer, and before that to accept the connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Each file is intact, but the files do not belong together: one of them is older than the others, or this replica's data differed from
/// the data of all other replicas.
#[derive(Debug, thiserror::Error)]
#[error(
    "what the folder holds does not fit together: {0}. Put back a copy of the whole folder that was made after the node last stopped"
)]
pub struct MismatchedFiles(pub String);

/// The damaged files were set aside. The program can start again and copies the data from other nodes.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data folder is damaged ({what}), and other nodes have what this one had: it copies from them. What is damaged lies in {}; remove it \
     when all is well",
    folder.display()
)]
pub struct SetAside {
    what: String,
    folder: PathBuf,
}

/// Describes the damage, if `error` reports that the disk does not hold what was written to it.
pub fn damage(error: &anyhow::Error) -> Option<String> {
    error.chain().find_map(|cause| {
        let log = match cause.downcast_ref() {
            Some(StartError::Wal(error)) => Some(error),
            _ => cause.downcast_ref(),
        };
        match (log, cause.downcast_ref(), cause.downcast_ref::<MismatchedFiles>()) {
            (Some(OpenError::Damaged(damage)), ..) => Some(format!("{}: {}", damage.file, damage.what)),
            (_, Some(StoreError::Damaged { file, what, .. }), _) => Some(format!("{file}: {what}")),
            (.., Some(MismatchedFiles(what))) => Some(what.clone()),
            _ => None,
        }
    })
}

/// Sets the log and the store aside if `error` says that they are damaged and another node of the cluster serves. Returns [`SetAside`]
/// then, and `error` otherwise.
pub fn repaired<'a>(
    config: &'a Config,
    security: &'a Security,
    error: anyhow::Error,
) -> LocalBoxFuture<'a, anyhow::Error> {
    Box::pin(async move {
        match damage(&error) {
            Some(what) if any_answers(config, security, b"\0", b"").await => {
                set_aside_node(config, what).unwrap_or(error)
            }
            _ => error,
        }
    })
}

/// Sets the log and the store of a node aside. Returns `None` if that fails.
fn set_aside_node(config: &Config, what: String) -> Option<anyhow::Error> {
    let folder = config.data.join(named_now());
    let set_aside = || {
        fs::create_dir(&folder)?;
        // The log first: if a crash interrupts this, a node without a log starts like one that has lost everything, whatever else is there.
        for name in ["log", "store"] {
            move_if_there(&config.data.join(name), &folder.join(name))?;
        }
        fs::File::open(&config.data)?.sync_all()
    };
    match set_aside() {
        Ok(()) => Some(SetAside { what, folder }.into()),
        Err(error) => {
            tracing::error!("cannot set what is damaged aside in {}: {error}", folder.display());
            None
        }
    }
}

/// Sets the folder of a keyspace aside, and returns its new path.
pub fn set_aside(folder: &Path) -> io::Result<PathBuf> {
    let aside = folder.with_extension(named_now());
    fs::rename(folder, &aside)?;
    Ok(aside)
}

/// Removes all folders that were set aside for a keyspace that was deleted.
pub fn remove_aside(folder: &Path) {
    let (Some(parent), Some(name)) = (folder.parent(), folder.file_name()) else { return };
    let prefix = format!("{}.{DAMAGED}-", name.to_string_lossy());
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(&prefix)
            && let Err(error) = fs::remove_dir_all(entry.path())
        {
            tracing::warn!("cannot remove {}: {error}", entry.path().display());
        }
    }
}

fn named_now() -> String {
    format!("{DAMAGED}-{}", clock::wall_ms() / 1_000)
}

fn move_if_there(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        moved => moved,
    }
}

/// The other nodes, from the configuration and from what this node last knew of the cluster.
fn others(config: &Config) -> BTreeSet<(NodeId, Addresses)> {
    let known = known_cluster::read(&config.data).nodes.into_iter();
    let known = known.filter(|(node, known)| node.0 != config.node && known.has_begun());
    let configured = config.others().map(|member| (NodeId(member.id), member.addresses()));
    known.map(|(node, known)| (node, known.addresses)).chain(configured).collect()
}

/// Whether another node of the cluster answers a read of this range of keys, which is written as in etcd's API.
pub async fn any_answers(config: &Config, security: &Security, key: &[u8], range_end: &[u8]) -> bool {
    let question = Question::Serves { key: key.to_vec(), range_end: range_end.to_vec() };
    for (node, Addresses { peer, .. }) in others(config) {
        // Without a clear yes, the damaged files stay where they are.
        if let Ok(Ok(true)) = tokio::time::timeout(ANSWER_TIMEOUT, question.ask(config, security, node, &peer)).await {
            return true;
        }
    }
    false
}
