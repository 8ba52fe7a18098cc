//! When one group takes the requests of another, so that a release whose targets are gone costs no request.
//!
//! | the request's group | the request goes to |
//! |---------------------|---------------------|
//! | has no usable target | the heaviest group that has one |
//! | has only targets that were ejected for refusing connections | the same, apart from trials, unless no group has better ones |
//! | has failed it twice, or at all its targets | the heaviest other group with a free place |

use core::cmp::Reverse;
use core::time::Duration;

use crate::pool::Pool;
use crate::target::TrackedTarget;
use crate::{GroupId, Settings};

/// After so many targets of its group have failed a request, the others are likely to be gone, too.
pub(crate) const TRIES_IN_GROUP_MAX: usize = 2;

/// The pool that serves a group.
pub(crate) fn pool_for(pools: &[Pool], group: GroupId) -> Option<usize> {
    let is_usable = |&at: &usize| pools[at].weight > 0 && (pools[at].has_targets() || pools[at].has_free_place());
    let own = pools.binary_search_by_key(&group, |pool| pool.group).ok().filter(is_usable);
    own.or_else(|| (0..pools.len()).filter(is_usable).min_by_key(|&at| Reverse(pools[at].weight)))
}

/// The pool for a retry that leaves the pool `failed`. A pool that is merely full keeps its requests, which wait in turn.
pub(crate) fn pool_after(pools: &[Pool], failed: usize) -> Option<usize> {
    let is_open =
        |&at: &usize| at != failed && pools[at].weight > 0 && pools[at].has_targets() && pools[at].has_free_place();
    let other = (0..pools.len()).filter(is_open).min_by_key(|&at| Reverse(pools[at].weight));
    other.filter(|_| pools[failed].has_free_place())
}

/// Tells each pool whether some pool has a target that accepts connections.
pub(crate) fn review(pools: &mut [Pool], targets: &[TrackedTarget], settings: &Settings, now: Duration) {
    let has_stand_in = pools.iter().any(|pool| pool.weight > 0 && pool.is_reachable());
    for pool in pools.iter_mut().filter(|pool| pool.has_stand_in != has_stand_in) {
        pool.has_stand_in = has_stand_in;
        pool.refresh_all(targets, settings, now);
    }
}
