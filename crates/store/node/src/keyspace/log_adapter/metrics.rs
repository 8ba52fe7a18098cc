//! The metrics of a keyspace that a log orders. The default keyspace has names of its own, without a label.

use quorate_metrics::Page;
use quorate_model::{Machine, NodeId};
use quorate_runtime::host::AdapterContext;
use quorate_runtime::wal::Wal;

use super::super::metrics::{STORE_RUNS_HELP, put_wal_metrics};
use super::super::{LoopMetrics, Role};
use super::{Member, Replica};

impl Replica {
    pub(super) fn update_metrics(&self, metrics: &mut LoopMetrics, cx: &AdapterContext<'_, Role>) {
        let member = self.member(cx);
        metrics.update(
            cx.now,
            || cx.wal().sync_time(),
            |page| match self.secondary {
                None => put_default(member, cx.wal(), page),
                Some(_) => {
                    put_secondary(member, self.options.me, page);
                    put_wal_metrics(cx.wal(), page);
                    page.gauge("quorate_keyspace_store_runs", STORE_RUNS_HELP, self.options.store.run_count());
                }
            },
        );
    }
}

fn put_default(member: Member<'_>, wal: &Wal, page: &mut Page) {
    let help = "How long writing and syncing the log took.";
    page.histogram("etcd_disk_wal_fsync_duration_seconds", help, wal.sync_time());
    page.gauge("quorate_wal_bytes", "The size of the log on disk.", wal.bytes());
    page.gauge("quorate_wal_full", "Whether the log takes no new work until it has freed itself.", wal.is_full());

    let level = u64::from(member.machine().view().level());
    page.gauge("quorate_feature_level", "The feature level of the default keyspace.", level);
    let checkpoint = member.machine().stored().unwrap_or(0);
    page.gauge("quorate_store_checkpoint_index", "The index of the last checkpoint on disk.", checkpoint);

    let Member::Chain(node) = member else { return };
    let status = node.status();
    page.gauge("quorate_chain_joined", "Whether this member knows its place in the chain.", status.joined);
    page.gauge("quorate_chain_linked", "Whether its neighbours have greeted it.", status.linked);
    page.gauge("quorate_chain_trouble", "Whether something keeps it from serving.", status.fault.is_some());
    let help = "Whether this node, as the head, takes no new work until more is committed.";
    page.gauge("quorate_chain_crowded", help, status.backpressure);
    page.gauge("quorate_chain_last_index", "The last index of its log.", status.last);
    page.gauge("quorate_chain_committed_index", "The last index that it knows to be committed.", status.committed);
}

fn put_secondary(member: Member<'_>, me: NodeId, page: &mut Page) {
    let view = member.machine().view();
    page.gauge("quorate_keyspace_revision", "Changes of its store, as this node has it.", view.revision().0);
    page.gauge("quorate_keyspace_keys", "Its keys.", view.keys());
    page.gauge("quorate_keyspace_bytes_in_use", "What its keys, versions and leases take.", view.bytes_in_use());

    let standing = member.standing();
    page.gauge("quorate_keyspace_log_index", "The last index of its log.", standing.last);
    page.gauge("quorate_keyspace_applied_index", "The last index that is applied.", standing.applied);
    page.gauge("quorate_keyspace_heads", "Whether this node orders its writes.", member.head(me) == Some(me));
    page.gauge("quorate_keyspace_trouble", "Whether something keeps it from serving.", standing.fault.is_some());
}
