//! The instance of a keyspace with a store that a log drives, whether one node, a chain or a majority orders the log.

use std::cell::OnceCell;

use quorate_control::swami::{LEASE, PATIENCE_MAX, Replication};
use quorate_model::{NodeId, Pid};
use quorate_protocols::paxos::log;
use quorate_storage::Store;

use super::log_start::first_voters;
use super::{KeyspaceInstance, LogStart, Opened};
use crate::keyspace::{
    AdapterOptions, Keyspace, KeyspaceRequest, KeyspaceSide, Kv, LogAdapter, OrderedBy, REQUESTS_LEN_MAX, Role,
    SecondaryKeyspace, TickTimer, chain_processes, start_new_epoch,
};
use crate::mounts::LocalBackend;
use crate::repair::MismatchedFiles;

/// An internal keyspace gets this share of a user's keyspace's growth between checkpoints. Its writes have many small
/// keys, which take several times their bytes in memory until the next checkpoint, and a node has several such keyspaces.
const INTERNAL_SHARE: u64 = 4;

impl KeyspaceInstance {
    pub(super) async fn open_stored(&self, opened: &OnceCell<Store>) -> anyhow::Result<Opened<LogAdapter>> {
        let config = &self.context.config;
        let (me, mut bounds) = (config.node_id(), config.bounds.clone());
        if self.keyspace.is_internal() {
            bounds.checkpoint_bytes = bounds.checkpoint_bytes.div_ceil(INTERNAL_SHARE);
        }
        let (disk, log_start) = self.open_log().await?;
        let folder = self.context.folder(self.number);
        let store = Store::open(folder.join("store"), &self.context.memory.store_options)?;
        opened.get_or_init(|| store.clone());
        let kv = Kv::new(store.table("kv")?, bounds.quota_bytes);
        let (keyspace, end) = Keyspace::new(kv.view().clone(), REQUESTS_LEN_MAX, bounds.request_timeout());

        let replication = self.keyspace.replication;
        let members = self.members(log_start);
        let (ordered_by, mut processes) = match replication {
            Replication::Consensus => (OrderedBy::Consensus, self.consensus_processes(me, log_start, kv)?),
            Replication::Local => (OrderedBy::Chain, chain_processes(me, self.number, &members, None, kv)),
            _ => (OrderedBy::Chain, chain_processes(me, self.number, &members, Some(LEASE.term), kv)),
        };
        start_new_epoch(&mut processes);
        let options = AdapterOptions {
            me,
            keyspace: self.number,
            name: self.keyspace.name.clone(),
            ordered_by,
            bounds: bounds.clone(),
            auto_compaction: config.auto_compaction(Some(self.keyspace.called())),
            schedule: self.schedule.clone(),
            store: store.clone(),
            memory: self.context.memory.share(),
        };
        let secondary = SecondaryKeyspace::new(replication, self.move_reporter(), self.context.system.clone());
        let side = KeyspaceSide::Secondary(Box::new(secondary));
        let timer = TickTimer::default();
        let adapter = LogAdapter::new(options, side, &end, self.metrics.clone(), timer.clone());
        let host = self.open_host(disk, bounds.cut_growth_bytes(), processes, adapter, end.incoming)?;
        let member = host.driver().process(ordered_by.member(me, self.number));
        let lacks = member.and_then(|role| role.chain().map_or_else(|| role.consensus()?.lacks(), |node| node.lacks()));
        if lacks.is_some() {
            return Err(MismatchedFiles("the store's folder is older than the log's".to_owned()).into());
        }
        let backend = LocalBackend::Store(keyspace);
        Ok(Opened { host, backend, requests: end.requests, tick: || KeyspaceRequest::Tick, timer, store: Some(store) })
    }

    /// The member and the client of a log that is ordered by consensus.
    fn consensus_processes(&self, me: NodeId, log_start: LogStart, kv: Kv) -> anyhow::Result<Vec<(Pid, Role)>> {
        let folder = self.context.folder(self.number).join("log");
        let members = log::Members::first(first_voters(&folder, self.nodes())?)?;
        let bounds = &self.context.config.bounds;
        let options = log::NodeOptions {
            lease: Some(LEASE),
            patience_max: Some(PATIENCE_MAX),
            patience_min: bounds.failover_min(),
            read_rounds: bounds.read_rounds,
            ..log::NodeOptions::default()
        };
        let outside = Pid::outside(me.0, self.number);
        let member = log::Node::new(me, members, options, kv).observed_by(outside).shown_to(outside);
        let member = member.with_nonce(rand::random());
        let member = if log_start.is_after_loss { member } else { member.begun_anew() };
        let client = log::Client::new(log::ClientBounds::default()).measuring();
        Ok(vec![
            (Pid::consensus(me.0, self.number), Role::Consensus(log::Role::Node(Box::new(member)))),
            (Pid::client(me.0, self.number), Role::Consensus(log::Role::Client(client))),
        ])
    }

    /// The members of the chain as this node sees them before it receives a configuration. A node that lost its log does not count itself,
    /// because it has nothing of their data.
    fn members(&self, log_start: LogStart) -> Vec<NodeId> {
        let others = if log_start.is_after_loss { self.others() } else { Vec::new() };
        if others.is_empty() { self.keyspace.founders.clone() } else { others }
    }
}
