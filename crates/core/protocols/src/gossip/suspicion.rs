//! Suspicion: how much time a member that did not answer has to refute, before it is declared dead.
//!
//! It is long at first, since the suspecting member may receive badly itself. Each other member that suspects the same one after its own
//! probe shortens it: the first ones much, the later ones less. Even the shortest suspicion gives a rumour time to reach the suspect, and
//! its refutation time to come back.
//!
//! Source: Lifeguard (DSN 2018), section IV.B: `max(min, max - (max - min) * log(c + 1) / log(k + 1))`.

use alloc::collections::BTreeSet;
use core::time::Duration;

use quorate_model::NodeId;
use quorate_model::time::Instant;

/// The most confirmations that shorten a suspicion.
pub(super) const CONFIRMATIONS_MAX: usize = 3;

/// How many times longer a suspicion lasts without confirmations than with all of them.
pub(super) const LONGEST_FACTOR: u32 = 4;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Suspicion {
    /// When we heard of it.
    pub begun: Instant,
    /// When it is over, unless it is confirmed before.
    pub due: Instant,
    /// The members that got no answer: the first one, and those that confirm it.
    pub by: BTreeSet<NodeId>,
}

/// The binary logarithms of 1, 2, 3 and 4, times 1,024.
const LOGARITHMS: [u32; CONFIRMATIONS_MAX + 1] = [0, 1024, 1623, 2048];

/// How long a suspicion lasts in all, with `confirmed` of the `wanted` confirmations.
pub(super) fn lasts(shortest: Duration, confirmed: usize, wanted: usize) -> Duration {
    let longest = shortest * LONGEST_FACTOR;
    let wanted = wanted.min(CONFIRMATIONS_MAX);
    if confirmed >= wanted {
        return shortest;
    }
    (longest - (longest - shortest) * LOGARITHMS[confirmed] / LOGARITHMS[wanted]).max(shortest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_confirmation_shortens_it_the_first_most() {
        let shortest = Duration::from_secs(4);
        let times: alloc::vec::Vec<_> = (0..=4).map(|confirmed| lasts(shortest, confirmed, 3).as_millis()).collect();
        assert_eq!(times, [16_000, 10_000, 6_490, 4_000, 4_000]);
        assert_eq!(lasts(shortest, 0, 0), shortest, "nobody is there who could confirm");
        assert_eq!(lasts(shortest, 0, 1), shortest * 4);
    }
}
