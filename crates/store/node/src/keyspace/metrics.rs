//! The metrics of keyspaces. A loop publishes its values about once a second, and gateways read them, so that neither waits for the
//! other.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_control::swami::DEFAULT;
use quorate_metrics::{Distribution, Page, Value};
use quorate_model::{Instant, NodeId};
use quorate_runtime::wal::Wal;

use super::Directory;

const INTERVAL: Duration = Duration::from_secs(1);

/// The help text for the number of a store's sorted runs.
pub(crate) const STORE_RUNS_HELP: &str = "Sorted files of the store that wait to be merged, as of its last checkpoint. More than 20 for long: its disk is too slow, or full.";

/// What the loop of one keyspace has published last. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct LoopMetrics {
    published: Arc<Mutex<Published>>,
    due: Instant,
}

#[derive(Debug, Default)]
struct Published {
    page: Page,
    /// The syncs of its log since the loop started.
    sync_time: Option<Distribution>,
}

impl LoopMetrics {
    /// Adds the values to the page for Prometheus.
    pub fn put_metrics(&self, page: &mut Page) {
        page.append(&self.published().page);
    }

    /// The value of one gauge, as soon as the loop has published it.
    pub(crate) fn value(&self, name: &str) -> Option<Value> {
        self.published().page.value(name)
    }

    /// How many keys the keyspace had when its loop last ran here. The default keyspace and registers do not say.
    #[must_use]
    pub fn keys(&self) -> Option<u64> {
        self.count("quorate_keyspace_keys")
    }

    /// The same for its bytes. The default keyspace and those of the kind `gossip` do not say.
    #[must_use]
    pub fn bytes(&self) -> Option<u64> {
        self.count("quorate_keyspace_bytes_in_use").or_else(|| self.count("quorate_registers_bytes"))
    }

    fn count(&self, name: &str) -> Option<u64> {
        match self.value(name)? {
            Value::Whole(count) => Some(count),
            Value::Real(_) => None,
        }
    }

    /// How long the syncs of its log took since the loop started.
    pub(crate) fn sync_time(&self) -> Option<Distribution> {
        self.published().sync_time.clone()
    }

    /// Replaces the values with those that `fill` adds, if that is due.
    pub(super) fn update(
        &mut self,
        now: Instant,
        sync_time: impl FnOnce() -> Distribution,
        fill: impl FnOnce(&mut Page),
    ) {
        if now >= self.due {
            self.due = now + INTERVAL;
            let mut page = Page::default();
            fill(&mut page);
            *self.published() = Published { page, sync_time: Some(sync_time()) };
        }
    }

    fn published(&self) -> MutexGuard<'_, Published> {
        self.published.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds what every keyspace but the default one shows about its log, whatever its kind.
pub(super) fn put_wal_metrics(wal: &Wal, page: &mut Page) {
    page.gauge("quorate_keyspace_wal_bytes", "The size of its log on disk.", wal.bytes());
    page.gauge("quorate_keyspace_wal_full", "Whether its log takes no new work.", wal.is_full());
}

impl Directory {
    /// Adds how many copies each keyspace has and lacks. A dead node may stay a member, so members for which `is_dead` holds do not count.
    pub fn put_metrics(&self, is_dead: impl Fn(NodeId) -> bool, page: &mut Page) {
        let is_dead = |node| is_dead(node) || !self.state.works(node);
        page.headings(|page| put_chain(0, 0, 0, page));
        for (number, chain) in &self.state.chains {
            let name = self.state.keyspaces.get(number).map_or(DEFAULT, |keyspace| keyspace.name.as_str());
            let members = chain.configuration.members().iter().filter(|node| !is_dead(**node)).count() as u32;
            let follower = self.state.follower(*number).filter(|node| !is_dead(*node));
            let wanted_len = chain.wanted_len.saturating_sub(follower.is_some().into());
            let least_copies = self.state.least_copies(*number);
            page.labelled(&[("keyspace", name)], |page| put_chain(members, wanted_len, least_copies, page));
        }
        let unfit = self.state.picture.by_node();
        if unfit.is_empty() {
            put_unfit(false, page);
        }
        for (node, unfit) in unfit {
            let node = node.0.to_string();
            let labels = [("node", node.as_str()), ("trouble", unfit.trouble.name())];
            page.labelled(&labels, |page| put_unfit(true, page));
        }
        let help = "How many pairs of nodes send their messages through a third node.";
        page.gauge("quorate_links_detoured", help, self.state.picture.detours.len() as u64);
        page.headings(|page| put_copies(0, 0, page));
        for number in self.state.numbers().filter(|_| self.state.revision > 0) {
            let has_copy = |node: &&NodeId| !is_dead(**node) && !self.state.lacks(number, **node);
            let follower = self.state.follower(number);
            let copies = self.state.members(number).iter().chain(&follower).filter(has_copy).count() as u32;
            let wanted = self.state.wanted_copies(number);
            page.labelled(&[("keyspace", self.state.name_of(number))], |page| put_copies(copies, wanted, page));
        }
    }
}

fn put_unfit(is_unfit: bool, page: &mut Page) {
    page.gauge("quorate_node_unfit", "1 for each unfit node of the cluster, with the labels `node` and `trouble`; 0, without labels, if there is none.", is_unfit);
}

fn put_copies(copies: u32, wanted: u32, page: &mut Page) {
    page.gauge(
        "quorate_keyspace_copies",
        "Nodes that have it and that gossip does not call dead or left, whatever its kind.",
        copies,
    );
    let help = "Copies that it lacks: of its nodes, of its wanted length, or of those that it had before a restore.";
    page.gauge("quorate_keyspace_copies_missing", help, wanted.saturating_sub(copies));
}

fn put_chain(members: u32, wanted_len: u32, least_copies: u32, page: &mut Page) {
    page.gauge(
        "quorate_chain_members",
        "How many members a chain has that gossip does not call dead or left.",
        members,
    );
    let help = "Members that the chain lacks for its wanted length; a distant follower counts as one.";
    page.gauge("quorate_chain_members_missing", help, wanted_len.saturating_sub(members));
    let help = "How many members a chain keeps at least. Writes wait rather than go below it.";
    page.gauge("quorate_chain_least_copies", help, least_copies);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metrics_of_chains_have_their_headings_before_there_is_a_chain() {
        let mut page = Page::default();
        Directory::default().put_metrics(|_| false, &mut page);
        let text = page.into_text();
        assert!(text.contains("# TYPE quorate_chain_members gauge\n"), "{text}");
        let values: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            (text.matches("# TYPE").count(), values),
            (7, vec!["quorate_links_detoured 0", "quorate_node_unfit 0"])
        );
    }

    #[test]
    fn values_of_one_name_stand_together_under_one_heading() {
        let mut page = Page::default();
        for (name, revision) in [("orders", 7_u64), ("scratch", 9)] {
            let shown = LoopMetrics::default();
            let mut of_loop = shown.clone();
            let no_syncs = || quorate_metrics::Histogram::default().distribution();
            of_loop.update(Instant(1), no_syncs, |page| {
                page.gauge("revision", "Changes.", revision);
                page.gauge("full", "Whether.", false);
            });
            of_loop.update(Instant(2), no_syncs, |_| {}); // too soon
            assert_eq!(shown.value("revision"), Some(revision.into()));
            page.labelled(&[("keyspace", name)], |page| shown.put_metrics(page));
        }
        let expected = "# HELP full Whether.\n# TYPE full gauge\nfull{keyspace=\"orders\"} 0\nfull{keyspace=\"scratch\"} 0\n\
                        # HELP revision Changes.\n# TYPE revision gauge\nrevision{keyspace=\"orders\"} 7\n\
                        revision{keyspace=\"scratch\"} 9\n";
        assert_eq!(page.into_text(), expected);
    }
}
