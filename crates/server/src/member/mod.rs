//! A node that was started with etcd's flags. These name neither its number nor, for a node that joins, its cluster, and they stay the same
//! after the first start. So the node finds out which node it is, and writes that node's configuration into the data folder.
//!
//! | the data folder | the other members | the node |
//! |-----------------|-------------------|----------|
//! | has etcd's data | | is refused, and touches nothing |
//! | is in use | | resumes, whatever the flags say about the cluster |
//! | is empty | run a cluster that has its address | joins as that node, or returns after a lost disk; a founder that is late founds |
//! | is empty | run a cluster that lacks its address | is refused |
//! | is empty | run none, or do not answer | founds the cluster if that is `new`; with a file to import, see `import`; else it waits |

mod import;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use quorate_node::config::{AuthConfig, Bounds, Config, MemberConfig};
use quorate_node::keyspace::{Directory, Keyspace};
use quorate_node::registration::{Claim, Offer, Welcome};
use quorate_node::{bootstrap, folder, recovery};
use quorate_runtime::clock;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use import::Import;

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
    /// Each member has such a file of etcd's, and the cluster begins from the newest.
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
            tracing::warn!("--import is ignored, since the data folder is in use: remove it, or move the folder away");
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
        let mut import = if let ClusterState::Imported(file) = &self.state { Some(Import::of(file)) } else { None };
        let mut warned = Instant::now();
        let way = loop {
            let reason = match self.find_way(&config, import.as_mut()).await? {
                Ok(way) => break way,
                Err(reason) => reason,
            };
            if warned.elapsed() >= WARNING_INTERVAL {
                warned = Instant::now();
                tracing::warn!("this member has no data, and waits: {reason}");
            }
            sleep(RETRY_DELAY).await;
        };
        if let Some(import) = &mut import {
            import.end_offer().await;
        }
        match (way, import) {
            (Way::Joins(welcome), _) => self.joined(&config, &welcome),
            (Way::Begins, None) => Ok(Arrived { config, may_found: true }),
            (Way::Begins, Some(import)) => {
                // Members of an earlier import must not take this cluster for theirs.
                import
                    .run(&config, &format!("{}-{}", self.config.cluster, short_hash(&clock::wall_ms().to_string())))?;
                let config = self.as_node(Config::read(&config.own_path())?, config.me().peer.clone());
                Ok(Arrived { config, may_found: false })
            }
        }
    }

    /// Asks the other members once. The inner error says why the node has to ask again.
    async fn find_way(&self, config: &Config, import: Option<&mut Import>) -> anyhow::Result<Result<Way, String>> {
        let security = security_of(config)?;
        let may_found = async || bootstrap::ask_whether_it_founds(config, &security).await;
        Ok(match (claim(config).await?, import) {
            (Heard::Granted(welcome), import) => {
                let is_founded = welcome.cluster == config.cluster;
                ensure!(
                    import.is_none() || !is_founded,
                    "the other members were started without --import, and have begun an empty cluster. Stop them, empty their data \
                     folders, and start each with --import; or start this one without it"
                );
                let is_founder = !welcome.is_new && is_founded && welcome.node == config.node;
                let is_late = is_founder && self.state == ClusterState::New && may_found().await.is_ok();
                Ok(if is_late { Way::Begins } else { Way::Joins(Box::new(welcome)) })
            }
            (Heard::NoCluster { offers, reasons }, Some(import)) => {
                import.is_chosen(config, &offers, &reasons).await?.map(|()| Way::Begins)
            }
            (Heard::NoCluster { offers, .. }, None) if !offers.is_empty() => {
                Err("another member waits to import etcd's data, for which this one needs --import too".to_owned())
            }
            (Heard::NoCluster { .. }, None) if self.state == ClusterState::New => {
                may_found().await.map(|()| Way::Begins).map_err(|error| format!("{error:#}"))
            }
            (Heard::NoCluster { reasons, .. }, None) => {
                Err(format!("no other member admits it ({})", reasons.join("; ")))
            }
        })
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
}

/// How a node gets its first data.
enum Way {
    /// It founds the cluster, or imports its file.
    Begins,
    Joins(Box<Welcome>),
}

/// What the other members say.
enum Heard {
    /// They run a cluster that knows this node.
    Granted(Welcome),
    /// None runs a cluster: what each one offers to import, by its number, and why the others say nothing.
    NoCluster { offers: BTreeMap<u32, Offer>, reasons: Vec<String> },
}

fn short_hash(text: &str) -> String {
    format!("{:08x}", xxhash_rust::xxh3::xxh3_64(text.as_bytes()) >> 32)
}

fn refuse_data_of_etcd(data: &Path) -> anyhow::Result<()> {
    let folder = data.display();
    ensure!(
        !data.join("member").exists(),
        "{folder} has etcd's data, which Quorate does not touch. To import it: stop all clients, and then all members of etcd. On each \
         machine, move the folder away, like `mv {folder} {folder}.old`. Start each member with `--import {folder}.old`, or \
         with a file from `etcdctl snapshot save`; ETCD_IMPORT is the same. All need the same --initial-cluster, with the state `new`"
    );
    Ok(())
}

/// Asks all other members, until one runs a cluster.
async fn claim(config: &Config) -> anyhow::Result<Heard> {
    let security = &security_of(config)?;
    let asked =
        config.others().map(async |member| (member, bootstrap::ask_to_claim(config, security, &member.peer).await));
    let (mut answers, mut offers, mut reasons) = (asked.collect::<FuturesUnordered<_>>(), BTreeMap::new(), Vec::new());
    while let Some((member, answer)) = answers.next().await {
        match answer {
            Ok(Claim::Granted(welcome)) => return Ok(Heard::Granted(welcome)),
            Ok(Claim::Unknown) => bail!(
                "the other members run a cluster that has no member at {}: add it with `etcdctl member add`, and start it with the \
                 variables which that prints",
                config.me().peer
            ),
            Ok(Claim::Offers(offer)) => drop(offers.insert(member.id, offer)),
            Ok(Claim::Unfounded) => reasons.push(format!("{} waits to found an empty cluster", member.name())),
            Err(error) => reasons.push(format!("{error:#}")),
        }
    }
    Ok(Heard::NoCluster { offers, reasons })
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
