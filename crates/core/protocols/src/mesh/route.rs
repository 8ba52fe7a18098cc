//! The route to each peer. The first matching row applies.
//!
//! | the direct link | and | route | the peer is |
//! |-----------------|-----|-------|-------------|
//! | is good | | direct | reached |
//! | is doubted | a relay has two links that are not lossy | that relay | reached |
//! | is lossy or on probation | a relay has two better links | that relay if it is near, and else direct | reached |
//! | is on probation | | direct | reached |
//! | is lossy | | direct | unreached |
//! | has been doubted for a second | a relay has a lossy link | that relay | unreached |
//! | is doubted | | as before | unreached, and silent |

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::time::Probation;
use quorate_model::{Instant, NodeId};

use super::link::Link;
use super::message::{Quality, Reach};
use super::{Delays, Mesh, Mutant};

/// For how long a peer must have had no route before processes hear of it. In this time other nodes are asked to relay.
const UNREACHED_AFTER: Duration = Duration::from_millis(60);

/// For how long a relay must have been in use before people hear of it. A node that has restarted is dialed again within a second.
const DETOURED_AFTER: Duration = Duration::from_secs(2);

/// A farther relay costs more time than the lost packets of a link that still answers.
const NEAR_MAX: Duration = Duration::from_millis(20);

/// For how long a link must have been doubted before a lossy route is better than waiting for it.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(1);

/// How messages travel to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Route {
    /// On the link between the two.
    #[default]
    Direct,
    /// Through this node.
    Via(NodeId),
}

/// All that a mesh has concluded.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Outlook {
    /// The relay of each peer that has one.
    pub relays: BTreeMap<NodeId, NodeId>,
    /// The peers that answer on no route.
    pub silent: BTreeSet<NodeId>,
    /// What processes are told.
    pub reach: Reach,
    /// What a node goes by that passes requests on.
    pub delays: Delays,
}

/// The route to one peer, and since when it has been as it is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Way {
    route: Route,
    relayed_since: Option<Instant>,
    unreached_since: Option<Instant>,
    silent_since: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Reached,
    Lossy,
    Silent,
}

impl Way {
    pub fn is_lost(&self) -> bool {
        self.silent_since.is_some()
    }

    fn then(self, route: Route, verdict: Verdict, now: Instant) -> Self {
        let since = |known: Option<Instant>, holds: bool| holds.then(|| known.unwrap_or(now));
        Self {
            route,
            relayed_since: since(self.relayed_since, route != Route::Direct && verdict == Verdict::Reached),
            unreached_since: since(self.unreached_since, verdict != Verdict::Reached),
            silent_since: since(self.silent_since, verdict == Verdict::Silent),
        }
    }
}

impl Mesh {
    /// The route to a peer.
    #[must_use]
    pub fn route(&self, node: NodeId) -> Route {
        self.links.get(&node).map_or(Route::Direct, |link| link.way.route)
    }

    /// Whether the peer has left a greeting on the direct link unanswered.
    #[must_use]
    pub fn doubts(&self, node: NodeId) -> bool {
        self.links.get(&node).is_some_and(Link::is_doubted)
    }

    /// The conclusions of the last [`Mesh::poll`].
    #[must_use]
    pub fn outlook(&self, now: Instant) -> Outlook {
        let mut outlook = Outlook::default();
        let overdue = self.links.iter().filter(|(_, link)| link.way.is_lost());
        outlook.reach.overdue = Some(overdue.map(|(node, _)| *node).collect());
        for (&node, link) in &self.links {
            let has_lasted = |since: Option<Instant>, time| since.is_some_and(|since| now - since >= time);
            // The first connection to a distant node takes several round trips.
            let grace = if link.is_measured() { UNREACHED_AFTER } else { Probation::FIRST };
            if let Route::Via(relay) = link.way.route {
                outlook.relays.insert(node, relay);
            }
            if has_lasted(link.way.silent_since, grace) {
                outlook.silent.insert(node);
            }
            let is_reached = !has_lasted(link.way.unreached_since, grace);
            if !is_reached {
                outlook.reach.unreached.push(node);
            }
            outlook.delays.note(node, is_reached.then(|| link.delay(now)));
            if self.is_strained(link, now) {
                outlook.reach.strained.push(node);
            }
            if link.was_late(now) {
                outlook.reach.late.push(node);
            }
            if has_lasted(link.way.relayed_since, DETOURED_AFTER) {
                outlook.reach.detoured.push(node);
            }
            outlook.reach.working.extend(link.working(now).map(|keyspace| (node, keyspace)));
            if let Some(round_trip) = link.far {
                outlook.reach.far.insert(node, round_trip);
            }
        }
        outlook
    }

    pub(super) fn choose_routes(&mut self, now: Instant) {
        let chosen: Vec<_> = self.links.iter().map(|(node, link)| self.choose_route(*node, link, now)).collect();
        for (link, (route, verdict)) in self.links.values_mut().zip(chosen) {
            link.way = link.way.then(route, verdict, now);
        }
    }

    fn choose_route(&self, node: NodeId, link: &Link, now: Instant) -> (Route, Verdict) {
        let quality = self.quality_of(link, now);
        if quality == Quality::Good {
            return (Route::Direct, Verdict::Reached);
        }
        let is_given_up = link.doubted_since().is_some_and(|since| now - since >= GIVEN_UP_AFTER);
        match (quality, self.best_relay(node, link, now)) {
            (_, Some((relay, through @ (Quality::Good | Quality::Avoided)))) if through < quality => {
                let is_worth_it = quality == Quality::Doubted || self.links[&relay].round_trip() < NEAR_MAX;
                (if is_worth_it { Route::Via(relay) } else { Route::Direct }, Verdict::Reached)
            }
            (Quality::Good | Quality::Avoided, _) => (Route::Direct, Verdict::Reached),
            (Quality::Lossy, _) => (Route::Direct, Verdict::Lossy),
            (Quality::Doubted, Some((relay, _))) if is_given_up => (Route::Via(relay), Verdict::Lossy),
            (Quality::Doubted, _) => (link.way.route, Verdict::Silent),
        }
    }

    /// A peer that only stands still is doubted too. But no relay has heard it, and it finds no fault with the link.
    fn is_strained(&self, link: &Link, now: Instant) -> bool {
        match self.quality_of(link, now) {
            Quality::Good | Quality::Avoided => false,
            Quality::Lossy => true,
            Quality::Doubted => !link.way.is_lost() || link.quality_to(self.me) >= Quality::Lossy,
        }
    }

    /// The quality of a link, which is lossy if either of its nodes has seen that.
    fn quality_of(&self, link: &Link, now: Instant) -> Quality {
        match link.quality_to(self.me) {
            Quality::Lossy => link.quality(now).max(Quality::Lossy),
            _ => link.quality(now),
        }
    }

    /// The best node that has heard `node` since we have not, and the worse of its two links. The present relay wins among equals.
    fn best_relay(&self, node: NodeId, link: &Link, now: Instant) -> Option<(NodeId, Quality)> {
        let since = link.doubted_since().unwrap_or_default();
        let others = self.links.iter().filter(|(_, other)| other.vouches_for(node, since));
        let relays = others.map(|(relay, other)| (*relay, self.quality_of(other, now).max(other.quality_to(node))));
        let working = relays.filter(|(_, quality)| *quality != Quality::Doubted && !self.breaks(Mutant::NeverRelays));
        working.min_by_key(|(relay, quality)| {
            (*quality, link.way.route != Route::Via(*relay), self.links[relay].round_trip())
        })
    }
}
