//! The instance of a keyspace with a store that a log drives, whether one node, a chain or a majority orders the log.

use std::cell::OnceCell;

use quorate_control::swami::{LEASE, Replication};
use quorate_model::NodeId;
use quorate_storage::Store;

use super::{KeyspaceInstance, Opened};
use crate::bootstrap::{LogStart, first_voters};
use crate::keyspace::{
    AdapterOptions, Keyspace, KeyspaceRequest, KeyspaceSide, Kv, LogAdapter, OrderedBy, REQUESTS_LEN_MAX,
    SecondaryKeyspace, TickTimer, chain_processes, consensus_processes, start_new_epoch,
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
            Replication::Consensus => {
                let voters = first_voters(&folder.join("log"), self.nodes())?;
                (OrderedBy::Consensus, consensus_processes(config, self.number, voters, !log_start.is_after_loss, kv)?)
            }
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

    /// The members of the chain as this node sees them before it receives a configuration. A node that lost its log does not count itself,
    /// because it has nothing of their data.
    fn members(&self, log_start: LogStart) -> Vec<NodeId> {
        let others = if log_start.is_after_loss { self.others() } else { Vec::new() };
        if others.is_empty() { self.keyspace.founders.clone() } else { others }
    }
}
