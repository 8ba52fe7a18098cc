//! The counters of links.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_metrics::Page;

/// Counters of all links of a node. Any thread may read them at any time.
#[derive(Debug, Default)]
pub struct NetMetrics {
    /// Messages handed to a queue for a peer.
    pub sent: AtomicU64,
    /// Messages put into the mailbox.
    pub received: AtomicU64,
    /// Bytes written to peers.
    pub sent_bytes: AtomicU64,
    /// Bytes read from peers.
    pub received_bytes: AtomicU64,
    /// Writes to peers.
    pub writes: AtomicU64,
    /// Messages dropped because the queue for the peer was full.
    pub dropped_outgoing: AtomicU64,
    /// Messages dropped because the mailbox was full.
    pub dropped_mailbox: AtomicU64,
    /// Messages dropped because they were addressed to another node than this one, or to a node that this one does not know.
    pub dropped_misrouted: AtomicU64,
    /// Timestamps that were too far ahead to move the hybrid clock.
    pub ahead: AtomicU64,
    /// Hellos that this node refused, or that were refused to it.
    pub refused: AtomicU64,
    /// Connections closed because of malformed bytes.
    pub malformed: AtomicU64,
    /// Connections that came up, in either direction: two for each link.
    pub links_up: AtomicU64,
    /// Connections that went down, in either direction.
    pub links_down: AtomicU64,
}

impl NetMetrics {
    /// Adds the counters to the page for Prometheus.
    pub fn put_metrics(&self, page: &mut Page) {
        page.counter("quorate_net_refused_total", "Links that were refused, by either side.", &self.refused);
        let help = "Links closed because bytes came that were not a node's.";
        page.counter("quorate_net_malformed_total", help, &self.malformed);
        page.counter("quorate_net_links_up_total", "Links that came up.", &self.links_up);
        page.counter("quorate_net_links_down_total", "Links that went down.", &self.links_down);
        let help = "Messages dropped because too much waited for a node.";
        page.counter("quorate_net_dropped_outgoing_total", help, &self.dropped_outgoing);
        let help = "Messages dropped because too much waited for this node.";
        page.counter("quorate_net_dropped_mailbox_total", help, &self.dropped_mailbox);
        page.counter("quorate_net_sent_bytes_total", "Bytes to other nodes.", &self.sent_bytes);
        page.counter("quorate_net_received_bytes_total", "Bytes from other nodes.", &self.received_bytes);
        // The same under the names that etcd's dashboards add up.
        page.counter("etcd_network_peer_sent_bytes_total", "Bytes to other nodes.", &self.sent_bytes);
        page.counter("etcd_network_peer_received_bytes_total", "Bytes from other nodes.", &self.received_bytes);
        let help = "Messages dropped because too much waited for a node.";
        page.counter("etcd_network_peer_sent_failures_total", help, &self.dropped_outgoing);
    }
}

pub(super) fn count_link_change(metrics: &NetMetrics, is_up: &AtomicBool, up: bool) {
    if is_up.swap(up, Ordering::Relaxed) != up {
        let counter = if up { &metrics.links_up } else { &metrics.links_down };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
