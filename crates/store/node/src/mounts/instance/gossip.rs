//! The instance of a keyspace whose replicas gossip.

use std::cell::OnceCell;
use std::fs;

use quorate_model::Pid;
use quorate_protocols::gossip::push_pull::{Replica, ReplicaOptions};
use quorate_runtime::clock;
use quorate_runtime::wal::FolderIdentity;
use quorate_storage::Store;

use super::{KeyspaceInstance, Opened};
use crate::keyspace::{GossipAdapter, Keyspace, KeyspaceRequest, Kv, REQUESTS_LEN_MAX, Role, TickTimer};
use crate::mounts::LocalBackend;

/// The log is rewritten when it has grown by its size limit divided by this number. It has everything that the replica holds.
const COMPACTED_SHARE: u64 = 4;

impl KeyspaceInstance {
    pub(super) async fn open_gossip(&self, opened: &OnceCell<Store>) -> anyhow::Result<Opened<GossipAdapter>> {
        let config = &self.context.config;
        let (me, bounds) = (config.node_id(), &config.bounds);
        let (disk, log_start) = self.open_log().await?;
        let view = self.context.folder(self.number).join("view");
        if view.exists() {
            fs::remove_dir_all(&view)?; // it is rebuilt from the replica
        }
        let store = Store::open(view, &self.context.memory.store_options)?;
        opened.get_or_init(|| store.clone());
        let kv = Kv::new(store.table("kv")?, bounds.quota_bytes);
        let (keyspace, end) = Keyspace::new(kv.view().clone(), REQUESTS_LEN_MAX, bounds.request_timeout());

        let options = ReplicaOptions::new(self.nodes());
        let replica = Replica::new(me, options).observed_by(Pid::outside(me.0, self.number));
        let replica = replica.with_epoch_min(clock::epoch_min());
        let processes = vec![(Pid::storage(me.0, self.number), Role::Gossip(replica))];
        let mut adapter = GossipAdapter::new(me, self.number, kv, &end, self.move_reporter(), self.metrics.clone());
        if FolderIdentity::read(&*disk)?.is_some() {
            adapter = adapter.returning();
        }
        if log_start.is_after_loss {
            let folder = self.context.folder(self.number).join("log");
            adapter = adapter.after_a_loss(Box::new(move || log_start.filled(&folder)));
        }
        let host = self.open_host(disk, bounds.log_bytes / COMPACTED_SHARE, processes, adapter, end.incoming)?;
        let backend = LocalBackend::Store(keyspace);
        let timer = TickTimer::default();
        Ok(Opened { host, backend, requests: end.requests, tick: || KeyspaceRequest::Tick, timer, store: Some(store) })
    }
}
