//! The fuzz target for DNS queries.

use super::answer::{Carrier, answer};
use super::query::Query;
use super::zone::Endpoint;

/// Answers a message over UDP and over TCP. True if the answer has records of targets.
///
/// # Panics
/// When it finds a bug.
pub fn dns_queries(message: &[u8]) -> bool {
    let endpoint = |number: u32| Endpoint { address: (number.to_be_bytes(), 80).into(), weight: 1 };
    let directory = |service: &str, _: Option<&str>| (service == "web").then(|| (0..40).map(endpoint).collect());
    let mut has_records = false;
    for carrier in [Carrier::Udp, Carrier::Tcp] {
        let Some(bytes) = answer(message, carrier, "q", &directory) else {
            assert!(message.len() < 12 || message[2] >= 0x80, "a query gets no answer");
            continue;
        };
        let query = Query::parse(message);
        let offered = query.as_ref().and_then(|query| query.edns).map_or(0, |edns| edns.udp_bytes_max);
        assert!(
            carrier == Carrier::Tcp || bytes.len() <= usize::from(offered.clamp(512, 1232)),
            "the answer is too long"
        );
        assert_eq!(bytes[..2], message[..2], "the id differs");
        assert_eq!(answer(&bytes, carrier, "q", &directory), None, "an answer is answered");
        if bytes.len() > 12 {
            let question = |query: Query<'_>| (query.labels.join(&b'.'), query.kind, query.class);
            assert_eq!(Query::parse(&bytes).map(question), query.map(question), "the question differs");
        }
        has_records |= bytes[6..8] != [0, 0];
    }
    has_records
}
