//! A node that was started with etcd's flags. These name neither its number nor, for a node that joins, its cluster, and they stay the same
//! after the first start. So the node finds out which node it is, and writes that node's configuration into the data folder.
//!
//! | the data folder | the other members | the node |
//! |-----------------|-------------------|----------|
//! | has etcd's data | | is refused, and touches nothing |
//! | is in use | | resumes, whatever the flags say about the cluster |
//! | is empty | run a cluster that has its address | joins as that node, or returns after a lost disk; a founder that is late founds |
//! | is empty | run a cluster that lacks its address | is refused |
//! | is empty | run none, or do not answer | founds the cluster if that is `new`; the first member imports a snapshot; else it waits |

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use quorate_backup::Checksum;
use quorate_node::config::{AuthConfig, Bounds, Config, MemberConfig};
use quorate_node::keyspace::{Directory, Keyspace};
use quorate_node::recovery::{self, Bump, NewCluster};
use quorate_node::registration::{Claim, Welcome};
use quorate_node::{bootstrap, folder};
use quorate_runtime::clock;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::{Arrived, Overrides, Report, SIGNALLED, security_of};

/// The pause before the node asks the other members again.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How often it says why it still waits.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);
/// How often a node that has started looks whether it serves.
const READY_INTERVAL: Duration = Duration::from_millis(20);

/// What etcd's flags say.
pub struct EtcdMember {
    /// The configuration, with this node as its only member, and with etcd's token as the cluster's name.
    pub config: Config,
    /// Whether the flags name this node's address for other nodes. Otherwise a node that has run keeps its address.
    pub names_peer: bool,
    /// The address for other nodes of each first member, by its name.
    pub initial_cluster: BTreeMap<String, String>,
    /// What the node does with an empty folder.
    pub state: ClusterState,
}

/// Whether the cluster exists already.
#[derive(PartialEq, Eq)]
pub enum ClusterState {
    /// The first members found it.
    New,
    /// It runs, and the node was added to it.
    Existing,
    /// The first of the members begins it from this snapshot of etcd.
    Imported(PathBuf),
}

impl EtcdMember {
    /// Does what the table says, and waits for as long as that takes.
    pub(crate) async fn arrive(mut self) -> anyhow::Result<Arrived> {
        let data = self.config.data.clone();
        refuse_data_of_etcd(&data)?;
        self.config = Overrides::default().apply(self.config)?;
        recovery::finish_replacement(&data)?;
        let has_config = self.config.own_path().exists();
        ensure!(
            has_config || !folder::has_run(&data),
            "{} has data, but no configuration that says whose it is",
            data.display()
        );
        let arrived =
            if has_config && bootstrap::was_told(&data) { self.resumed()? } else { self.first_start().await? };
        arrived.config.check().map_err(anyhow::Error::msg)?;
        arrived.config.write_own()?;
        Ok(arrived)
    }

    fn resumed(&self) -> anyhow::Result<Arrived> {
        if matches!(self.state, ClusterState::Imported(_)) {
            tracing::warn!(
                "remove --import: if this member loses its folder and reaches no other, it begins from that file again"
            );
        }
        let known = Config::read(&self.config.own_path())?;
        let peer = if self.names_peer { &self.config } else { &known }.me().peer.clone();
        Ok(Arrived { config: self.as_node(known, peer), may_found: false })
    }

    /// The configuration of the flags for the node of `known`, which also supplies the settings that have no flag.
    fn as_node(&self, mut known: Config, peer: String) -> Config {
        for member in known.members.iter_mut().filter(|member| member.id == known.node) {
            *member = MemberConfig { id: known.node, peer: peer.clone(), ..self.config.me().clone() };
        }
        let Config { cluster, node, members, chain, system, default_keyspace, .. } = known.clone();
        let Config { zone, roles, gossip_keys, feature_level_max, keyspaces, backup, workflows, .. } = known;
        let own = Config { cluster, node, members, chain, system, default_keyspace, ..self.config.clone() };
        let Bounds { quota_bytes, txn_ops_max, request_bytes_max, streams_max, progress_ms, compare_ms, .. } =
            own.bounds;
        let bounds = Bounds {
            quota_bytes,
            txn_ops_max,
            request_bytes_max,
            streams_max,
            progress_ms,
            compare_ms,
            ..known.bounds
        };
        let AuthConfig { audit_log, public_member_list, .. } = known.auth;
        let auth = AuthConfig { audit_log, public_member_list, ..own.auth.clone() };
        Config { zone, roles, gossip_keys, feature_level_max, keyspaces, backup, workflows, bounds, auth, ..own }
    }

    /// The configuration with which the first members found the cluster. They have their numbers in the order of their names.
    fn founding(&self) -> anyhow::Result<Config> {
        let name = self.config.me().name();
        let member = |(id, (name, peer)): (u32, (&String, &String))| {
            // Each node registers its own address for clients when it starts.
            MemberConfig { id, name: Some(name.clone()), client: peer.clone(), peer: peer.clone() }
        };
        let members = Vec::from_iter((1..).zip(&self.initial_cluster).map(member));
        let me = members.iter().find(|member| member.name() == name).cloned();
        let me =
            me.with_context(|| format!("--initial-cluster has no member `{name}`: add it there, or correct --name"))?;
        // As in etcd, the same token with other members is another cluster.
        let peers = Vec::from_iter(members.iter().map(|member| member.peer.as_str())).join(",");
        let cluster = format!("{}-{}", self.config.cluster, short_hash(&peers));
        Ok(self.as_node(Config { cluster, node: me.id, members, ..Config::default() }, me.peer))
    }

    async fn first_start(&self) -> anyhow::Result<Arrived> {
        let config = self.founding()?;
        config.check().map_err(anyhow::Error::msg)?;
        Report::of(&config, &config.own_path())?;
        ensure!(
            self.state != ClusterState::Existing || config.members.len() > 1,
            "a member that joins needs the others in --initial-cluster, as `etcdctl member add` prints it"
        );
        let mut warned = Instant::now();
        loop {
            let reason = match self.try_first_start(&config).await? {
                Attempt::Arrived(arrived) => return Ok(*arrived),
                Attempt::Waits(reason) => reason,
            };
            if warned.elapsed() >= WARNING_INTERVAL {
                warned = Instant::now();
                tracing::warn!("this member has no data, and waits: {reason}");
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn try_first_start(&self, config: &Config) -> anyhow::Result<Attempt> {
        let security = security_of(config)?;
        let may_found = async || bootstrap::ask_whether_it_founds(config, &security).await;
        let founder = Arrived { config: config.clone(), may_found: true };
        let arrived = match (claim(config).await, &self.state) {
            (Ok(Some(welcome)), state) => {
                let is_founder = !welcome.is_new && (&welcome.cluster, welcome.node) == (&config.cluster, config.node);
                let is_late = is_founder && *state == ClusterState::New && may_found().await.is_ok();
                if is_late { founder } else { self.joined(config, &welcome)? }
            }
            (Ok(None), _) => bail!(
                "the other members run a cluster that has no member at {}: add it with `etcdctl member add`, and start it with the \
                 variables which that prints",
                config.me().peer
            ),
            (Err(_), ClusterState::New) => match may_found().await {
                Ok(()) => founder,
                Err(error) => return Ok(Attempt::Waits(format!("{error:#}"))),
            },
            (Err(_), ClusterState::Imported(file)) if config.node == 1 => match may_found().await {
                Ok(()) => self.imported(config, file)?,
                Err(error) => return Ok(Attempt::Waits(format!("{error:#}"))),
            },
            (Err(error), ClusterState::Imported(_)) => {
                return Ok(Attempt::Waits(format!(
                    "{} imports the snapshot first ({error})",
                    config.members[0].name()
                )));
            }
            (Err(error), ClusterState::Existing) => {
                return Ok(Attempt::Waits(format!("no other member admits it ({error})")));
            }
        };
        Ok(Attempt::Arrived(Box::new(arrived)))
    }

    fn joined(&self, config: &Config, welcome: &Welcome) -> anyhow::Result<Arrived> {
        ensure!(
            !welcome.keyed,
            "this cluster has `gossip_keys`, which etcd's flags cannot name: use `quorate node join`"
        );
        if welcome.is_new {
            folder::keep_private(&config.data).with_context(|| format!("cannot make {}", config.data.display()))?;
            bootstrap::note_new(&config.data)?;
        } else {
            tracing::warn!(
                "the cluster runs and knows this member, whose data folder is empty: it copies from the others"
            );
        }
        let config = self.as_node(welcome.configure(config.clone()), config.me().peer.clone());
        Ok(Arrived { config, may_found: false })
    }

    fn imported(&self, config: &Config, file: &Path) -> anyhow::Result<Arrived> {
        // Members of an earlier import must not take this cluster for theirs.
        let cluster = format!("{}-{}", self.config.cluster, short_hash(&clock::wall_ms().to_string()));
        let checksum = if file.ends_with("member/snap/db") { Checksum::Ignored } else { Checksum::Required };
        tracing::info!("importing {}", file.display());
        let new = NewCluster::begin(config, &cluster, Bump::default())?.expecting_others();
        let restored =
            new.restore(file, checksum, &|| ()).with_context(|| format!("cannot import {}", file.display()))?;
        tracing::info!(
            "imported revision {}, with {} keys and {} users",
            restored.revision,
            restored.keys,
            restored.users
        );
        let config = self.as_node(Config::read(&config.own_path())?, config.me().peer.clone());
        Ok(Arrived { config, may_found: false })
    }
}

/// What came of asking the other members once.
enum Attempt {
    Arrived(Box<Arrived>),
    /// The node has to ask again, for this reason.
    Waits(String),
}

fn short_hash(text: &str) -> String {
    format!("{:08x}", xxhash_rust::xxh3::xxh3_64(text.as_bytes()) >> 32)
}

fn refuse_data_of_etcd(data: &Path) -> anyhow::Result<()> {
    let folder = data.display();
    ensure!(
        !data.join("member").exists(),
        "{folder} has etcd's data, which Quorate does not touch. To import it: stop all clients, and then all members of etcd. On each \
         machine, move the folder away, like `mv {folder} {folder}.old`. Start each member with `--import {folder}.old/member/snap/db`, or \
         with a file from `etcdctl snapshot save`; ETCD_IMPORT is the same. All need the same --initial-cluster, with the state `new`"
    );
    Ok(())
}

/// What the first member that runs a cluster says; `None` if that cluster does not know this node.
async fn claim(config: &Config) -> anyhow::Result<Option<Welcome>> {
    let security = security_of(config)?;
    let others = config.members.iter().filter(|member| member.id != config.node);
    let asked = others.map(|member| bootstrap::ask_to_claim(config, &security, &member.peer));
    let (mut answers, mut reasons) = (asked.collect::<FuturesUnordered<_>>(), Vec::new());
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(Claim::Granted(welcome)) => return Ok(Some(welcome)),
            Ok(Claim::Unknown) => return Ok(None),
            Ok(Claim::Unfounded) => reasons.push("one has not founded its cluster yet".to_owned()),
            Err(error) => reasons.push(format!("{error:#}")),
        }
    }
    Err(anyhow!(reasons.join("; ")))
}

/// Waits for `signal`, or until the node was removed, on which a member of etcd ends too. Returns which it was.
pub(crate) async fn until_stopped(
    config: &Config,
    system: &Keyspace,
    mut directory: watch::Receiver<Directory>,
    signal: impl Future<Output = ()>,
) -> &'static str {
    tokio::task::spawn_local(announce(config.clone(), system.clone(), directory.clone()));
    tokio::select! {
        () = signal => SIGNALLED,
        true = directory.wait_for(|known| known.state.was_removed(config.node_id())).map(|removed| removed.is_ok()) => {
            "it was removed from the cluster: empty its data folder before it is added again"
        }
    }
}

/// Logs the words for which scripts and test suites wait in etcd's log.
async fn announce(config: Config, system: Keyspace, directory: watch::Receiver<Directory>) {
    let me = config.node_id();
    loop {
        let state = directory.borrow().state.clone();
        let is_published = state.roster.description(me) == Some(&config.description()) && state.has_caught_up(me);
        if is_published && system.status().await.is_ok_and(|status| status.serving || !status.has_part) {
            break;
        }
        sleep(READY_INTERVAL).await;
    }
    tracing::info!("enabled capabilities for version {} of etcd", config.etcd_version());
    tracing::info!("published the name and the URLs of this member; ready to serve client requests");
}
