//! The metrics of membership.

use quorate_metrics::Page;
use quorate_runtime::datagram::Refusal;

use super::{Membership, Standing};

impl Membership {
    /// Adds the metrics to the page for Prometheus.
    pub fn put_metrics(&self, page: &mut Page) {
        let known_nodes = self.known_nodes();
        for standing in Standing::ALL {
            page.labelled(&[("standing", standing.name())], |page| {
                let help = "Nodes that are alive, suspected, dead and so on, as far as this node knows.";
                page.gauge("quorate_gossip_members", help, known_nodes.count(standing));
            });
        }
        let help = "The share of the cluster's processors that would be free without its largest zone.";
        page.gauge("quorate_headroom_ratio", help, known_nodes.headroom());
        page.gauge("quorate_gossip_health_signs", "Signs that this node hears badly; 0 is well.", self.health_signs());
        page.gauge("quorate_gossip_rumours", "Rumours that this node tells.", &self.0.gauges.rumours);

        let datagrams = self.datagrams();
        page.counter("quorate_gossip_sent_total", "Datagrams to other nodes.", &datagrams.sent);
        page.counter("quorate_gossip_sent_bytes_total", "Bytes of datagrams to other nodes.", &datagrams.sent_bytes);
        page.counter("quorate_gossip_received_total", "Datagrams from other nodes.", &datagrams.received);
        let help = "Bytes of all datagrams that came, from wherever.";
        page.counter("quorate_gossip_received_bytes_total", help, &datagrams.received_bytes);
        let help = "Errors of the socket that datagrams come from.";
        page.counter("quorate_gossip_socket_errors_total", help, &datagrams.failed_kernel);
        for (reason, count) in [
            ("nowhere", &datagrams.dropped_nowhere),
            ("kernel", &datagrams.dropped_kernel),
            ("too_long", &datagrams.dropped_too_long),
        ] {
            let help = "Messages to other nodes that were not sent, by reason.";
            page.labelled(&[("reason", reason)], |page| page.counter("quorate_gossip_dropped_total", help, count));
        }
        for (reason, count) in Refusal::NAMES.into_iter().zip(&datagrams.refused) {
            let help = "Datagrams that were not heard, by reason.";
            page.labelled(&[("reason", reason)], |page| page.counter("quorate_gossip_refused_total", help, count));
        }
    }
}
