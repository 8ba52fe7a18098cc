//! The metrics of the default keyspace's loop for Prometheus: syncs of the log, the chain, the store.
//!
//! The loop writes the text about once a second, and gateways read it, so that neither waits for the other.

use std::fmt::Write as _;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_control::swami::DEFAULT;
use quorate_model::{Machine, NodeId};
use quorate_runtime::metrics::HistogramSnapshot;
use quorate_runtime::wal::Wal;

use super::Directory;
use super::log_adapter::Member;

/// The text. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct MetricsText(Arc<Mutex<String>>);

impl MetricsText {
    /// Appends the text to `out`.
    pub fn read(&self, out: &mut String) {
        out.push_str(&self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Replaces the text.
    pub(super) fn write(&self, member: Member<'_>, wal: &Wal) {
        let Member::Chain(node) = member else { return }; // other keyspaces have [`Gauges`](super::Gauges)
        let mut page = String::new();
        let status = node.status();
        let syncs = wal.metrics().sync_us.snapshot();
        histogram(
            &mut page,
            "etcd_disk_wal_fsync_duration_seconds",
            "How long writing and syncing the log took.",
            &syncs,
        );
        for (name, help, value) in [
            ("quorate_wal_bytes", "The size of the log on disk.", wal.bytes()),
            (
                "quorate_feature_level",
                "The feature level of the default keyspace.",
                node.machine().view().level().into(),
            ),
            ("quorate_wal_full", "Whether the log takes no new work until it has freed itself.", wal.is_full().into()),
            ("quorate_chain_joined", "Whether this member knows its place in the chain.", status.joined.into()),
            ("quorate_chain_linked", "Whether its neighbours have greeted it.", status.linked.into()),
            ("quorate_chain_trouble", "Whether something keeps it from serving.", status.fault.is_some().into()),
            (
                "quorate_chain_crowded",
                "Whether this node, as the head, takes no new work until more is committed.",
                status.backpressure.into(),
            ),
            ("quorate_chain_last_index", "The last index of its log.", status.last),
            ("quorate_chain_committed_index", "The last index that it knows to be committed.", status.committed),
            (
                "quorate_store_checkpoint_index",
                "The index of the last checkpoint on disk.",
                node.machine().stored().unwrap_or(0),
            ),
        ] {
            put(&mut page, format_args!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n"));
        }
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = page;
    }
}

impl Directory {
    /// Appends to `page` how long each chain is, and how long it should be. A dead member stays where the chain has no copy to spare, so
    /// members for which `is_dead` holds do not count.
    pub fn put_metrics(&self, is_dead: impl Fn(NodeId) -> bool, page: &mut String) {
        let state = &self.state;
        let counts = state.chains.iter().map(|(number, chain)| {
            let name = state.keyspaces.get(number).map_or(DEFAULT, |keyspace| keyspace.name.as_str());
            let members = chain.configuration.members().iter().filter(|node| !is_dead(**node)).count() as u32;
            (name, [members, chain.wanted_len.saturating_sub(members), state.least_copies(*number)])
        });
        let counts: Vec<_> = counts.collect();
        let families = [
            ("quorate_chain_members", "How many members a chain has that gossip does not call dead or left."),
            ("quorate_chain_members_missing", "How many members a chain lacks for its wanted length."),
            (
                "quorate_chain_least_copies",
                "How many members a chain keeps at least. Writes wait rather than go below it.",
            ),
        ];
        for (at, (family, help)) in families.into_iter().enumerate() {
            put(page, format_args!("# HELP {family} {help}\n# TYPE {family} gauge\n"));
            for (name, counts) in &counts {
                put(page, format_args!("{family}{{keyspace=\"{name}\"}} {}\n", counts[at]));
            }
        }
    }
}

/// Writes a histogram of microseconds as a histogram of seconds.
pub(crate) fn histogram(page: &mut String, name: &str, help: &str, snapshot: &HistogramSnapshot) {
    put(page, format_args!("# HELP {name} {help}\n# TYPE {name} histogram\n"));
    let mut below = 0;
    for (index, count) in snapshot.counts.iter().enumerate() {
        below += count;
        let end = HistogramSnapshot::bucket_end(index) as f64 / 1e6;
        put(page, format_args!("{name}_bucket{{le=\"{end}\"}} {below}\n"));
    }
    let sum = snapshot.sum as f64 / 1e6;
    put(page, format_args!("{name}_bucket{{le=\"+Inf\"}} {below}\n{name}_sum {sum}\n{name}_count {below}\n"));
}

fn put(page: &mut String, text: std::fmt::Arguments<'_>) {
    page.write_fmt(text).expect("a string takes everything");
}
