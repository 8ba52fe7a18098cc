//! Bootstrap: how a node starts, and whether its folder may be empty.
//!
//! | the folder | the node was told | result |
//! |------------|-------------------|--------|
//! | is empty | `serve --found`, and no other node has met it | it founds the cluster with the other nodes of its configuration, and serves when most of them agree (`agreement`) |
//! | is empty | `serve --found`, and another node has met it | refused: its folder was lost |
//! | has only what `node join` wrote | by `node join` that it is new, and the cluster confirms that it never ran | it joins as a new node |
//! | is from an earlier start | nothing | it resumes. An earlier start that ended before the node recorded anything does not count |
//! | is empty, or has no log | nothing | its disk was lost: it asks all other members what it had promised, and is in no chain until it is told so |
//! | the same, and there is no other member to ask | nothing | refused |
//!
//! `--found` applies only to an empty folder and is ignored otherwise. It must not stay in a service's unit: if all nodes lost their
//! folders, they would found an empty cluster. A folder with a log is not empty, even if it has no mark: the previous release leaves none in
//! a folder that it filled again after a loss.
//!
//! Therefore a node whose folder was lost never founds a second cluster, unless an operator tells it to. Rejected: a setting in the
//! configuration, which would stay there (etcd's `initial-cluster-state`).
//!
//! The first record in the log of a new node says that the node remembers all its promises, and the node sends nothing before this record
//! is durable. So if the folder says that the node has started, and its log lacks this record, the node has promised nothing. A node that
//! starts without its earlier log first records the loss in the folder, until it remembers its promises again.

mod acquaintances;
mod agreement;
mod first_members;
pub mod known_cluster;
mod log_start;
mod lone_founder;
mod offering;

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use futures_util::future::LocalBoxFuture;
use quorate_model::NodeId;
use quorate_runtime::net::{self, HelloError, NetConfig, Security};
use tokio::time::timeout;

pub use agreement::Agreement;
pub use first_members::FirstMembers;
pub(crate) use log_start::{LogStart, first_voters};
pub use lone_founder::listen_before_founding;
pub use offering::Offering;

use crate::config::Config;
use crate::question::Question;
use crate::registration::{Claim, Newcomer, Welcome};

/// The mark in the data folder of a node that `node join` has created: it is new.
const NEW: &str = "new";
/// The mark in the data folder of a node that has started as a new one.
const BEGUN: &str = "begun";

/// The mark in the data folder of a node that had started, and lost its log. It may not know all its promises.
const LOST: &str = "lost";

/// How long a node of the cluster may take to answer a new node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new node tries to find out whether it has run before.
const NEW_NODE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long it waits before it asks all nodes again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// What a node knows of its own past before it opens its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bootstrap {
    /// The command line says that it founds a cluster.
    Founds,
    /// `node join` has created its folder: it joins a cluster.
    Joins,
    /// It has started before, and has its log.
    Resumes,
    /// Its log is lost.
    LostDisk,
}

impl Bootstrap {
    /// Decides by the marks in the data folder of `config` and by the command line. `founds` says whether the command line has `--found`,
    /// and `has_log` whether the folder has a log. The caller has to check the latter before it creates one.
    #[must_use]
    pub fn of(config: &Config, founds: bool, has_log: bool) -> Self {
        let [is_new, has_begun, has_lost] = [NEW, BEGUN, LOST].map(|name| config.data.join(name).exists());
        match () {
            () if has_lost || has_begun && !has_log => Self::LostDisk,
            () if has_begun => Self::Resumes,
            () if is_new => Self::Joins,
            () if has_log && FirstMembers::has_founding(&config.data) => Self::Resumes, // its first start ended before the mark
            () if founds && !has_log => Self::Founds,
            () => Self::LostDisk,
        }
    }

    /// Whether the node knows all its promises: those in its log, or none if the log is empty.
    #[must_use]
    pub fn knows_promises(self) -> bool {
        self != Self::LostDisk
    }

    /// Records that the node's log is lost, before the node starts a new one. That one gets a record of the loss, too.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn record_loss(self, data: &Path, has_log: bool) -> anyhow::Result<()> {
        if self != Self::LostDisk {
            return Ok(());
        }
        set_mark(data, BEGUN, LOST)?;
        if !has_log {
            let log = data.join("log");
            let start = LogStart::read_or_draw(&log).with_context(|| cannot_write(&log))?;
            start.after_a_loss(&log).with_context(|| cannot_write(&log))?;
        }
        Ok(())
    }

    /// Records for later starts that the node has started, or that it `remembers` its promises again.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn record(self, data: &Path, remembers: bool) -> anyhow::Result<()> {
        match self {
            Self::Founds | Self::Joins | Self::Resumes => set_mark(data, NEW, BEGUN),
            Self::LostDisk if remembers => set_mark(data, LOST, BEGUN),
            Self::LostDisk => Ok(()),
        }
    }

    /// Checks whether this way to start fits a node whose log says that it `remembers` its promises.
    ///
    /// # Errors
    /// When it does not; the text says what to do.
    pub fn check(self, config: &Config, remembers: bool) -> anyhow::Result<()> {
        if self.knows_promises() || remembers {
            return Ok(());
        }
        ensure!(
            config.system() != [config.node_id()],
            "its data folder holds nothing of what it decided, and there is nobody whom it could ask. If this is a new \
             cluster, start it with --found and an empty folder. If the folder was lost, put a copy of it back; if the cluster has other \
             nodes by now, remove this node there and let it join as a new one"
        );
        if config.system().contains(&config.node_id()) {
            tracing::warn!(
                "the data folder holds nothing of what this node decided: it asks all other members, and decides nothing \
                 before they have answered. Look at `quorate node list` on another node: if this node was removed, empty its folder and \
                 run `quorate node join`; if the other nodes of its configuration were, list today's nodes there. \
                 If most nodes have lost their folders, run `quorate recover` on one that has not. \
                 Only if this cluster has never held data: empty the folders of its nodes, and start them with --found"
            );
        }
        Ok(())
    }
}

/// Gives the data folder the mark `to`, which replaces the mark `from` if the folder has that one.
fn set_mark(data: &Path, from: &str, to: &str) -> anyhow::Result<()> {
    let (from, to) = (data.join(from), data.join(to));
    let marked = match (from.exists(), to.exists()) {
        (true, _) => fs::rename(from, to),
        (false, false) => File::create(to).and_then(|file| file.sync_all()),
        (false, true) => return Ok(()),
    };
    marked.and_then(|()| File::open(data)?.sync_all()).with_context(|| cannot_write(data))
}

fn is_in_use(data: &Path) -> bool {
    was_told(data) || data.join("log").join("identity").exists()
}

fn cannot_write(data: &Path) -> String {
    format!("cannot write in {}", data.display())
}

/// Asks the other nodes whether this one, which was started with `--found` and an empty folder, has run before. A node that does not answer
/// has not started either, or refuses this one when it does.
///
/// # Errors
/// When another node has met this one, or runs and does not let this one ask.
pub fn ask_whether_it_founds<'a>(config: &'a Config, security: &'a Security) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        if is_in_use(&config.data) {
            return Ok(()); // the flag is ignored
        }
        let mut net = NetConfig::new(config.cluster.clone(), config.node_id(), [].into());
        net.security = security.clone();
        net.introduction = FirstMembers::configured(config).introduction(config, Bootstrap::Founds);
        let asked = config.others().map(async |member| {
            match net::ask_whether_new(&net, NodeId(member.id), &member.peer).await {
                Err(error) if error.is_about_tls() => Err(anyhow!(
                    "node {} runs and cannot be asked whether this node is new, so this node founds nothing: {error}",
                    member.id
                )),
                asked => Ok(asked?),
            }
        });
        futures_util::future::try_join_all(asked).await?;
        Ok(())
    })
}

/// If the folder says that this node is new, asks the cluster whether it has run before. `node join` may have created the folder before the
/// node ran from another one, for example when a volume is not mounted. Then the node's data is lost. If no node confirms that this one is
/// new, it starts like a node that lost its disk: a new node can start in this way, too, and breaks no promise.
///
/// Returns false if the node starts like one that lost its disk for this reason.
///
/// # Errors
/// When the folder cannot be written.
pub fn ask_whether_new<'a>(config: &'a Config, security: &'a Security) -> LocalBoxFuture<'a, anyhow::Result<bool>> {
    Box::pin(async move {
        if !config.data.join(NEW).exists() {
            return Ok(true);
        }
        let began = Instant::now();
        let why = loop {
            match any_says_it_has_run(config, security).await {
                Ok(false) => return Ok(true),
                Ok(true) => break "this folder was made before the node ran from another one".to_owned(),
                Err(error) if began.elapsed() > NEW_NODE_TIMEOUT => {
                    break format!("no node of the cluster says that this one is new ({error:#})");
                }
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        };
        tracing::warn!("{why}: what node {} had is taken for lost, and it asks the others for it", config.node);
        set_mark(&config.data, NEW, LOST)?;
        Ok(false)
    })
}

/// The answer of the first node that gives one.
async fn any_says_it_has_run(config: &Config, security: &Security) -> anyhow::Result<bool> {
    let question = Question::HasRun(config.node);
    let mut answer = Err(anyhow!("there is no other node"));
    for member in config.others() {
        let asked = timeout(ANSWER_TIMEOUT, question.ask(config, security, NodeId(member.id), &member.peer)).await;
        answer = asked.unwrap_or(Err(HelloError::Silent.into())).with_context(|| member.peer.clone());
        if answer.is_ok() {
            break;
        }
    }
    answer
}

/// Asks the pod at `address` for the number of the pod of `config`. A pod that is not registered gets a new one, after the pod at `after`.
///
/// # Errors
/// When no node of the cluster is there, or it has no majority.
pub async fn ask_to_enter(
    config: &Config,
    security: &Security,
    address: &str,
    after: Option<String>,
) -> anyhow::Result<Welcome> {
    let newcomer = Newcomer { peer: config.me().peer.clone(), client: config.me().client.clone() };
    let question = Question::Enter { cluster: config.cluster.clone(), newcomer, after };
    question.ask_unnumbered(config, security, address).await.with_context(|| address.to_owned())
}

/// Asks the node at `address` which of its cluster's nodes has the addresses of `config`'s node.
///
/// # Errors
/// When no node is there, it does not trust this one, or it has no majority.
pub async fn ask_to_claim(config: &Config, security: &Security, address: &str) -> anyhow::Result<Claim> {
    let newcomer = Newcomer { peer: config.me().peer.clone(), client: config.me().client.clone() };
    Question::Claim(newcomer).ask_unnumbered(config, security, address).await.with_context(|| address.to_owned())
}

/// Records in the data folder that its node was registered a moment ago and is new.
///
/// # Errors
/// When the folder cannot be written.
pub fn note_new(data: &Path) -> anyhow::Result<()> {
    let noted = File::create(data.join(NEW)).and_then(|file| file.sync_all());
    noted.with_context(|| cannot_write(data))
}

/// Whether the data folder has a mark: the node has joined, or has started before.
#[must_use]
pub fn was_told(data: &Path) -> bool {
    [NEW, BEGUN, LOST].iter().any(|name| data.join(name).exists())
}
