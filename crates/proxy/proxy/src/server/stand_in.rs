//! What a proxy of a cluster serves while it refuses a version of a service, for a missing file or a port that is taken.
//!
//! The last version alone would not do: a rollout could not withdraw a bad release, and a new password would keep nobody out.
//!
//! | the refused version | what stands in |
//! |---------------------|----------------|
//! | adds a `basic_auth` whose file cannot be used | that version, where this guard has no users |
//! | differs only in targets and weights | that version, with the pages and users that were read before |
//! | differs in more | the last version with the new weights. New targets, and groups that had no weight, may need the new settings, and get nothing |

use quorate_service_catalog::{Rules, Service};

use crate::{Served, guard};

/// `refused`, where each new `basic_auth` with a file that cannot be used lets nobody pass. `None` if it has no such guard.
pub(super) fn locked(refused: &Service, previous: Option<&Served>) -> Option<Service> {
    let mut service = refused.clone();
    lock(&mut service.rules, previous.map(|previous| &previous.service.rules));
    for route in &mut service.routes {
        let earlier = previous.and_then(|previous| {
            let at = previous.routes.iter().position(|earlier| earlier.picks_like(route))?;
            Some(&previous.service.routes[at].rules)
        });
        lock(&mut route.rules, earlier);
    }
    (service != *refused).then_some(service)
}

fn lock(rules: &mut Rules, earlier: Option<&Rules>) {
    let earlier = earlier.and_then(|earlier| earlier.basic_auth.as_ref());
    let had_users = earlier.is_some_and(|earlier| earlier.file.is_some() || !earlier.users.is_empty());
    if !had_users && let Some(guard) = &mut rules.basic_auth {
        guard.file.take_if(|file| !guard::is_file_of_users(file));
    }
}

/// `previous`, with as much of the way in which `refused` divides the requests as is safe.
pub(super) fn reweighted(refused: &Service, previous: &Service) -> Service {
    let mut service = Service { targets: refused.targets.clone(), groups: refused.groups.clone(), ..previous.clone() };
    if service == *refused {
        return service;
    }
    service.clone_from(previous);
    for (group, weight) in service.groups.iter_mut().filter(|(_, weight)| **weight > 0) {
        *weight = refused.groups.get(group).copied().unwrap_or(0);
    }
    let is_served = service.targets.iter().any(|target| service.groups.get(target.group()) != Some(&0));
    if is_served { service } else { previous.clone() }
}
