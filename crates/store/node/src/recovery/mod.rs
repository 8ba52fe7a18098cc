//! Recovery: after most nodes of a cluster are lost for good, a new cluster starts from the data of one node.
//!
//! ```text
//! data                 the old folder: locked, and only read
//! data/recovering/new  the new folder: the store with the whole log applied to it, logs of one member each, and a configuration
//! ```
//!
//! | in the old folder | in the new folder |
//! |-------------------|-------------------|
//! | a log that drives a store | a log that starts after all entries of this member, committed or not (`salvage` in the protocols) |
//! | registers, and a store that gossips | the same data, as this node has it |
//! | the decisions of the `_system` log | the same decisions, for a cluster of this node alone ([`State::alone`]) |
//! | the decisions of two-phase commit | the same, under a new identity ([`decisions`]) |
//! | the name of the cluster | a new name: nodes of the old cluster that come back are refused, whatever release they run |
//!
//! The new folder is complete and durable before it replaces the old content, which is kept (`replacement`). `quorate recover` without
//! `--new-cluster` does the same except for this last step, so an operator who then confirms gets exactly what was shown.
//!
//! `restore` turns a saved snapshot into a data folder in the same way.
//!
//! Rejected: starting from several nodes at once. Their logs may differ, and no majority is left that could decide which one is right. A
//! person chooses one of them instead.

pub mod decisions;
mod folder;
mod keyspace;
mod log;
mod new_store;
mod replacement;
mod restore;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use quorate_control::swami::{self, DEFAULT, Replication, State};
use quorate_model::{Machine as _, NodeId, Process as _};
use quorate_protocols::chain::Sessions;
use quorate_protocols::paxos::log as paxos;
use quorate_runtime::wal::{Disk as _, Folder};
use serde::Serialize;

use crate::bootstrap::{Bootstrap, FirstMembers, known_cluster};
use crate::config::{CONFIG_NAME, Config, DefaultKeyspace};
use crate::keyspace::{Processes, Role, system_processes};
pub use keyspace::Holding;
use keyspace::{Content, STEP_LEN, Salvage, SalvagedKeyspace};
pub use new_store::{Bump, NewStore};
use replacement::DraftFolder;
pub use replacement::finish_replacement;
pub use restore::{NewCluster, Restored};

/// The data of a stopped node.
#[derive(Clone, Debug, Serialize)]
pub struct Survey {
    /// The name of its cluster.
    pub cluster: String,
    /// Its number.
    pub node: u32,
    /// The time of the last write to its folder, in seconds since 1970.
    pub last_write: i64,
    /// The nodes that it knew.
    pub nodes: Vec<KnownNode>,
    /// The default keyspace first, then all others.
    pub keyspaces: Vec<KeyspaceSurvey>,
}

/// A node of the old cluster.
#[derive(Clone, Debug, Serialize)]
pub struct KnownNode {
    /// Its number.
    pub node: u32,
    /// The address at which other nodes reached it.
    pub peer: String,
}

/// The data that the node has of a keyspace.
#[derive(Clone, Debug, Serialize)]
pub struct KeyspaceSurvey {
    /// The name of the keyspace.
    pub name: String,
    /// How it is replicated.
    pub replication: &'static str,
    /// The nodes that had the keyspace, as far as this node knows.
    pub nodes: Vec<u32>,
    /// How much of it is here.
    #[serde(flatten)]
    pub content: Content,
}

/// A new folder that is ready to replace the old one. Dropping the draft removes the new folder.
pub struct Draft {
    /// What the new folder holds.
    pub survey: Survey,
    data: PathBuf,
    folder: DraftFolder,
    /// Keeps the node from being started meanwhile.
    _lock: Box<dyn Send>,
}

impl Draft {
    /// Makes the data folder of the new cluster `cluster` from the folder of the node of `config`, which must not run. Passes each step to
    /// `say`.
    ///
    /// # Errors
    /// When the node runs, when its folder is damaged or belongs to another node, or when the disk has no space for the new folder. The old
    /// folder does not change.
    pub fn new(config: &Config, cluster: &str, say: &dyn Fn(&str)) -> anyhow::Result<Self> {
        let data = config.data.clone();
        finish_replacement(&data)?;
        let cannot_read =
            || format!("{} is no data folder of a node: `data` in the configuration names it", data.display());
        let disk = Folder::existing(data.join("log")).with_context(cannot_read)?;
        let has_log = config.identity().has_log(&disk)?;
        ensure!(has_log, cannot_read());
        let lock = disk.lock().with_context(|| format!("node {} runs: stop it first", config.node))?;
        let folder = DraftFolder::new(&data)?;
        let survey = Survey {
            cluster: config.cluster.clone(),
            node: config.node,
            last_write: folder::last_write(&data.join("log")).max(folder::last_write(&data.join("store"))),
            nodes: Vec::new(),
            keyspaces: Vec::new(),
        };
        let mut this = Self { survey, data, folder, _lock: lock };
        this.fill(config, cluster, say)?;
        Ok(this)
    }

    fn fill(&mut self, config: &Config, cluster: &str, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        let mut salvage =
            Salvage { me: config.node_id(), old: &self.data, new: self.folder.path(), cluster, decisions: None };
        say("the default keyspace");
        let replication = FirstMembers::replication_in(config);
        let mut default = salvage.log_driven(0, replication, system_of(salvage.me)?)?;
        let known = known(system_log(&mut default), known_cluster::read(&self.data));
        self.survey.nodes = nodes(&known);
        let mut survey = |name: &str, replication: Replication, nodes: &[NodeId], content| {
            let (name, nodes) = (name.to_owned(), nodes.iter().map(|node| node.0).collect());
            let replication = replication.name();
            self.survey.keyspaces.push(KeyspaceSurvey { name, replication, nodes, content });
        };
        let members = |number| known.chains.get(&number).map(|chain| chain.configuration.members());
        survey(DEFAULT, replication, known.members(0), default.content.clone());

        let mut held = BTreeMap::new();
        for (number, keyspace) in &known.keyspaces {
            say(&format!("keyspace {}", keyspace.name));
            if keyspace.name == decisions::KEYSPACE {
                salvage.decisions = Some(*number);
            }
            let content = match salvage.keyspace(*number, keyspace.replication) {
                Ok(Some((content, name))) => {
                    held.insert(*number, name);
                    content
                }
                Ok(None) => Content::nothing(Vec::new()),
                Err(error) => {
                    let partial = salvage.folder(*number);
                    if partial.exists() {
                        fs::remove_dir_all(&partial).with_context(|| format!("cannot remove {}", partial.display()))?;
                    }
                    Content::nothing(vec![format!("what is here cannot be read: {error:#}")])
                }
            };
            if salvage.decisions == Some(*number) && content.holding == Holding::Nothing {
                held.insert(*number, salvage.empty_decisions(*number, keyspace.replication)?);
            }
            survey(&keyspace.name, keyspace.replication, members(*number).unwrap_or(&keyspace.founders), content);
        }
        complete(config, &salvage, default, &known, &held, &[])
    }

    /// Replaces the old folder by the new one, and returns the new path of the old one.
    ///
    /// # Errors
    /// When the file system refuses. The old content is at its place then, or [`finish_replacement`] continues.
    pub fn take_the_place(self, cluster: &str) -> anyhow::Result<PathBuf> {
        self.folder.replace(cluster)
    }
}

/// Completes the data folder of a new cluster that consists of `config`'s node alone. `known` has the decisions of the old cluster's
/// `_system` log, `held` the names of the folders of its keyspaces. The nodes with the `expected` peer addresses are registered.
fn complete(
    config: &Config,
    salvage: &Salvage<'_>,
    mut default: SalvagedKeyspace,
    known: &State,
    held: &BTreeMap<u32, u64>,
    expected: &[String],
) -> anyhow::Result<()> {
    let default_keyspace = DefaultKeyspace::setting_for(known.default_replication());
    let alone = Config { default_keyspace, ..alone(config, salvage.cluster) };
    let log = system_log(&mut default);
    if log.status().applied == 0 {
        // No entries lead to this state. A node that joins would replay the log from slot 1, so that slot must be gone: then it gets a copy.
        let state = Some((Sessions::new(salvage.me), State::default()));
        let base = paxos::Base { index: 1, members: log.members().clone(), ballot: Default::default(), state };
        log.replay(paxos::Record::Base(Box::new(base)));
    }
    log.machine_mut().restore(known.alone(salvage.me, alone.me().addresses(), held));
    for peer in expected {
        let addresses = swami::Addresses { peer: peer.clone(), client: String::new() };
        log.machine_mut().apply(0, &swami::Command::Register(addresses));
    }
    log.begin_alone();
    default.write(salvage)?;
    drop(default); // closes its store
    FirstMembers::configured(&alone).write(salvage.new)?;
    Bootstrap::Founds.record(salvage.new, true)?;
    alone.write(&salvage.new.join(CONFIG_NAME))
}

/// The processes of the `_system` log on a node that is its only member.
fn system_of(me: NodeId) -> anyhow::Result<Processes> {
    system_processes(me, vec![me], true, std::time::Duration::ZERO)
}

fn system_log(default: &mut SalvagedKeyspace) -> &mut paxos::Node<swami::System> {
    let log = default.processes.iter_mut().find_map(|(_, role)| match role {
        Role::System(swami::Role::Log(log)) => Some(log.as_mut()),
        _ => None,
    });
    log.expect("a node runs its member of the `_system` log")
}

/// What the node last knew of the cluster: the state of its `_system` log or `noted`, whichever is newer.
fn known(log: &mut paxos::Node<swami::System>, noted: State) -> State {
    while log.salvage(STEP_LEN) {}
    let state = log.machine().state().clone();
    if noted.revision > state.revision { noted } else { state }
}

fn nodes(state: &State) -> Vec<KnownNode> {
    let node =
        |(node, known): (&NodeId, &swami::Registered)| KnownNode { node: node.0, peer: known.addresses.peer.clone() };
    state.nodes.iter().map(node).collect()
}

/// The configuration of a node that founds `cluster` alone.
fn alone(config: &Config, cluster: &str) -> Config {
    let mut alone = Config { cluster: cluster.to_owned(), chain: None, system: None, ..config.clone() };
    alone.members = vec![config.me().clone()];
    alone.data = std::path::absolute(&config.data).unwrap_or(alone.data);
    alone.client_tls = config.client_tls.clone().with_whole_paths().unwrap_or(alone.client_tls);
    // Nodes of the old cluster know its secret, so the new cluster draws a CA of its own.
    if alone.peer_tls.secret.take().is_some() {
        alone.peer_tls.auto_tls = Some(true);
    }
    alone
}
