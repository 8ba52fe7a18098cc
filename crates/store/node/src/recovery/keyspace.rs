//! One keyspace of a node whose cluster is lost: how much of it the node has, and the folder with which the keyspace starts again.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::bail;
use quorate_control::swami::Replication;
use quorate_model::{Machine as _, NodeId, Pid};
use quorate_protocols::gossip::push_pull::{Replica, ReplicaOptions};
use quorate_protocols::paxos::log;
use quorate_protocols::{abd, chain};
use quorate_runtime::wal::{Damage, Folder, FolderIdentity, Identity};
use quorate_storage::{CONDEMNED, Store, StoreOptions};
use serde::Serialize;

use super::decisions::renew_identity;
use super::folder::copy_store;
use super::log::{self as logs, Replayed};
use crate::bootstrap::LogStart;
use crate::keyspace::{Kv, Processes, Role, chain_processes, register_processes};

/// Evaluates `$body` for the node of a [`Member`]. Both kinds have methods of the same names, and no common trait.
macro_rules! either {
    ($member:expr, $node:ident => $body:expr) => {
        match $member {
            Member::Chain($node) => $body,
            Member::Consensus($node) => $body,
        }
    };
}

/// How many entries are applied in one step.
pub const STEP_LEN: usize = 4_096;
/// The pause between two checks whether the store has written its backlog.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How much of a keyspace a node has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Holding {
    /// Everything that it had received until it stopped.
    Whole,
    /// What it had when the other members removed it.
    Left,
    /// It was receiving a copy, which is incomplete: what it had before the copy.
    Before,
    /// Nothing: the keyspace starts empty.
    Nothing,
}

/// The data that a node has of a keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Content {
    /// How much of the keyspace this is.
    pub holding: Holding,
    /// The index of the last entry of its log. For a store that gossips, the number of entries that it has taken; for registers, 0.
    pub index: u64,
    /// The revision of its store; 0 if it has no revisions.
    pub revision: u64,
    /// The number of its keys.
    pub keys: u64,
    /// What else may be missing, in sentences for people.
    pub warnings: Vec<String>,
}

impl Content {
    /// The content of a keyspace that starts empty.
    pub fn nothing(warnings: Vec<String>) -> Self {
        Self { holding: Holding::Nothing, index: 0, revision: 0, keys: 0, warnings }
    }
}

/// Carries keyspaces from the data folder of a stopped node into a new one.
pub struct Salvage<'s> {
    pub me: NodeId,
    /// The data folder of the stopped node, which is only read.
    pub old: &'s Path,
    /// The new data folder.
    pub new: &'s Path,
    /// The name of the new cluster.
    pub cluster: &'s str,
    /// The number of the keyspace that has the decisions of two-phase commit.
    pub decisions: Option<u32>,
}

/// A keyspace that is ready to start again.
pub struct SalvagedKeyspace {
    pub content: Content,
    pub processes: Processes,
    folder: PathBuf,
    /// Dropped last, because the processes hold tables of the store.
    _store: Option<Store>,
}

impl SalvagedKeyspace {
    /// Writes the log of the keyspace into the new folder.
    pub fn write(&self, salvage: &Salvage<'_>) -> anyhow::Result<()> {
        salvage.write_log(&self.folder, &self.processes)
    }
}

/// The path of a keyspace's folder within a data folder.
fn folder(number: u32) -> PathBuf {
    if number == 0 { PathBuf::new() } else { Path::new("keyspaces").join(number.to_string()) }
}

impl Salvage<'_> {
    /// The new folder of a keyspace.
    pub fn folder(&self, number: u32) -> PathBuf {
        self.new.join(folder(number))
    }

    /// Carries over a keyspace other than the default one, and returns its content and the name of its log. Returns `None` if the node has
    /// nothing of it.
    pub fn keyspace(&self, number: u32, replication: Replication) -> anyhow::Result<Option<(Content, u64)>> {
        let (old, new) = (self.old.join(folder(number)), self.folder(number).join("log"));
        let Ok(disk) = Folder::existing(old.join("log")) else { return Ok(None) };
        if FolderIdentity::read(&disk)?.is_none() {
            return Ok(None);
        }
        fs::create_dir_all(&new)?;
        if old.join("log/begun").exists() {
            fs::copy(old.join("log/begun"), new.join("begun"))?;
        }
        let log_start = LogStart::read_or_draw(&new)?;
        let mut salvaged = match replication {
            Replication::Quorum => self.registers(number, log_start.name)?,
            Replication::Gossip => self.replica(number)?,
            Replication::Local | Replication::Chain | Replication::Consensus => {
                self.log_driven(number, replication, Vec::new())?
            }
        };
        if log_start.is_after_loss {
            let warning = match replication {
                Replication::Gossip => "its folder was lost before, and the others had not filled it again yet",
                // The other kinds do not record when they were filled.
                _ => "its folder was lost once: it is complete only if the node has served this keyspace since",
            };
            salvaged.content.warnings.push(warning.to_owned());
            log_start.filled(&new)?;
        }
        salvaged.write(self)?;
        Ok(Some((salvaged.content, log_start.name)))
    }

    /// Carries over a store that a log drives. `others` are the processes that share this log.
    pub fn log_driven(
        &self,
        number: u32,
        replication: Replication,
        others: Processes,
    ) -> anyhow::Result<SalvagedKeyspace> {
        let old = self.old.join(folder(number));
        copy_store(&old.join("store"), &self.folder(number).join("store"))?;
        let replay = |processes: &mut Processes| logs::replay(&old.join("log"), self.me, processes);
        // A condemned store may be the last copy, so the operator decides about it.
        let was_condemned = fs::remove_file(self.folder(number).join("store").join(CONDEMNED)).is_ok();
        let mut salvaged = self.apply_log(number, replication, others, replay)?;
        if was_condemned {
            salvaged.content.warnings.push("its data differed from that of a majority of the members".to_owned());
        }
        Ok(salvaged)
    }

    /// Writes the log of `processes` into the new folder of their keyspace.
    pub fn write_log(&self, folder: &Path, processes: &Processes) -> anyhow::Result<()> {
        let identity = Identity { cluster: self.cluster.to_owned(), node: self.me };
        logs::write(&folder.join("log"), &identity, processes)
    }

    /// A keyspace whose store was restored into the new folder. `others` are the processes that share its log.
    pub fn restored(
        &self,
        number: u32,
        replication: Replication,
        others: Processes,
    ) -> anyhow::Result<SalvagedKeyspace> {
        self.apply_log(number, replication, others, |_| Ok(Replayed { damage: None, was_joining: false }))
    }

    /// Opens the store in the new folder and applies all entries that `replay` brings into its log.
    fn apply_log(
        &self,
        number: u32,
        replication: Replication,
        others: Processes,
        replay: impl FnOnce(&mut Processes) -> anyhow::Result<Replayed>,
    ) -> anyhow::Result<SalvagedKeyspace> {
        let store = Store::open(self.folder(number).join("store"), &StoreOptions::default())?;
        let kv = Kv::new(store.table("kv")?, 0);
        let mut processes = match replication {
            Replication::Consensus => consensus_processes(self.me, number, kv)?,
            _ => chain_processes(self.me, number, &[self.me], None, kv),
        };
        processes.extend(others);
        let replayed = replay(&mut processes)?;
        let mut member = member(&mut processes).expect("the processes of a log have its member");
        if let Some(lacks) = either!(&member, node => node.lacks()) {
            bail!("its store is older than its log, and has not all that came of entry {lacks}");
        }
        let holding = member.holding(self.me, &replayed);
        let mut warnings = damage(&replayed);
        if member.gaps() > 0 {
            warnings.push(format!("{} entries that others decided are missing in it", member.gaps()));
        }
        while either!(&mut member, node => node.salvage(STEP_LEN)) {}
        if self.decisions == Some(number) {
            renew_identity(either!(&mut member, node => node.machine_mut()));
            wait_until_stored(&store, || member.machine().table().checkpoints_waiting() == 0)?; // or the next one may be skipped
        }
        either!(&mut member, node => node.begin_alone());
        let index = member.index();
        if self.decisions == Some(number) {
            // The log has not grown with the identity, so an earlier checkpoint may have the same index.
            wait_until_stored(&store, || member.machine().table().checkpoints_waiting() == 0)?;
        }
        wait_until_stored(&store, || member.machine().stored().unwrap_or(index) >= index)?;
        let view = member.machine().view();
        let content = Content { holding, index, revision: view.revision().0, keys: view.keys(), warnings };
        Ok(SalvagedKeyspace { content, processes, folder: self.folder(number), _store: Some(store) })
    }

    /// Carries over registers, each with the value that this node's disk has.
    fn registers(&self, number: u32, disk: u64) -> anyhow::Result<SalvagedKeyspace> {
        let configuration = abd::Configuration::new([(self.me, disk)]);
        let mut processes = register_processes(self.me, number, disk, configuration.clone());
        let replayed = logs::replay(&self.old.join(folder(number)).join("log"), self.me, &mut processes)?;
        // The new storage has the same registers, and a configuration in which this disk is the only one.
        let Some((_, Role::Registers(abd::Role::Storage(storage)))) = processes.first_mut() else {
            unreachable!("the storage is the first process")
        };
        let mut alone = abd::Storage::new(self.me, disk, configuration);
        for (key, held) in storage.registers() {
            let record = abd::Record::Holds { key: key.clone(), held: held.clone() };
            quorate_model::Process::replay(&mut alone, record);
        }
        let keys = (alone.registers().count() - alone.deleted_len()) as u64;
        *storage = alone;
        let mut warnings = damage(&replayed);
        warnings.push("each key is as this node had it: others may have had a newer value".to_owned());
        let content = Content { holding: Holding::Whole, index: 0, revision: 0, keys, warnings };
        Ok(SalvagedKeyspace { content, processes, folder: self.folder(number), _store: None })
    }

    /// Carries over a replica that gossips, which has everything that reached it.
    fn replica(&self, number: u32) -> anyhow::Result<SalvagedKeyspace> {
        let replica = Replica::new(self.me, ReplicaOptions::new(vec![self.me]));
        let mut processes = vec![(Pid::storage(self.me.0, number), Role::Gossip(replica))];
        let replayed = logs::replay(&self.old.join(folder(number)).join("log"), self.me, &mut processes)?;
        let status = processes[0].1.replica().expect("the only process is a replica").status();
        let (keys, warnings) = (status.entries as u64, damage(&replayed));
        let content = Content { holding: Holding::Whole, index: status.accepted, revision: 0, keys, warnings };
        Ok(SalvagedKeyspace { content, processes, folder: self.folder(number), _store: None })
    }
}

/// Waits until `is_stored` says that the store has its data on disk.
pub fn wait_until_stored(store: &Store, is_stored: impl Fn() -> bool) -> io::Result<()> {
    while !is_stored() {
        if let Some(failure) = store.failure() {
            return Err(io::Error::other(failure));
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
    Ok(())
}

fn damage(replayed: &Replayed) -> Vec<String> {
    let Some(Damage { offset, file, .. }) = &replayed.damage else { return Vec::new() };
    vec![format!("its log is damaged at byte {offset} of {file}: what came later is missing")]
}

fn consensus_processes(me: NodeId, number: u32, kv: Kv) -> anyhow::Result<Processes> {
    let member = log::Node::new(me, log::Members::first(vec![me])?, log::NodeOptions::default(), kv);
    let client = log::Client::new(log::ClientBounds::default());
    Ok(vec![
        (Pid::consensus(me.0, number), Role::Consensus(log::Role::Node(Box::new(member)))),
        (Pid::client(me.0, number), Role::Consensus(log::Role::Client(client))),
    ])
}

/// The member of a log that drives a store.
enum Member<'p> {
    Chain(&'p mut chain::Node<Kv>),
    Consensus(&'p mut log::Node<Kv>),
}

fn member(processes: &mut Processes) -> Option<Member<'_>> {
    processes.iter_mut().find_map(|(_, role)| match role {
        Role::Chain(chain::Role::Node(node)) => Some(Member::Chain(node)),
        Role::Consensus(log::Role::Node(node)) => Some(Member::Consensus(node)),
        _ => None,
    })
}

impl Member<'_> {
    fn machine(&self) -> &Kv {
        either!(self, node => node.machine())
    }

    fn index(&self) -> u64 {
        match self {
            Self::Chain(node) => node.applied(),
            Self::Consensus(node) => node.status().applied,
        }
    }

    fn holding(&self, me: NodeId, replayed: &Replayed) -> Holding {
        let (is_member, last) = match self {
            Self::Chain(node) => (node.configuration().is_member(me), node.status().last),
            Self::Consensus(node) => (node.members().contains(me), node.status().last),
        };
        match () {
            () if last == 0 => Holding::Nothing,
            () if replayed.was_joining => Holding::Before,
            () if is_member => Holding::Whole,
            () => Holding::Left,
        }
    }

    fn gaps(&self) -> u64 {
        match self {
            Self::Chain(_) => 0, // the log of a chain has no gaps
            Self::Consensus(node) => node.gaps(),
        }
    }
}
