//! How a connection or a flow of layer 4 gets its target. Only the client's address is known, so that is what is hashed.

use std::net::{IpAddr, SocketAddr};

use crate::Served;
use crate::backend::{Refusal, Reservation, Slot, Tie, Wish, hash};
use crate::failures::Failed;

/// A place at a target that is not in `avoid`, or why there is none, for the access log.
pub(super) async fn choose(served: &Served, peer: SocketAddr, avoid: &[Slot]) -> Result<Reservation, &'static str> {
    let hash = match peer.ip().to_canonical() {
        IpAddr::V4(ip) => hash(&ip.octets()),
        IpAddr::V6(ip) => hash(&ip.octets()),
    };
    let tie = if served.service.affinity.is_some() { Tie::Hash } else { Tie::None };
    let group = served.backend.group((served.service.sticky.is_some() || tie == Tie::Hash).then_some(hash));
    let chosen = served.backend.acquire(Wish { group, hash, tie, avoid }).await.map_err(|refusal| match refusal {
        Refusal::NoTarget => "no target is available",
        Refusal::Full { .. } => "every target is at its limit, and the queue is full",
        Refusal::TimedOut => "no target became free in time",
    });
    // After a failed attempt, the log has the cause already.
    if let (Err(why), []) = (&chosen, avoid) {
        Failed::connection(&served.name, peer).in_proxy(why);
    }
    chosen
}
