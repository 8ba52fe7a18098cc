//! What a proxy of a cluster serves while it refuses a version of a service, for a missing file or a port that is taken.
//!
//! The last version alone would not do: a rollout could not withdraw a bad release, and a new password would keep nobody out.
//!
//! | the refused version | what stands in |
//! |---------------------|----------------|
//! | adds a `basic_auth` whose file cannot be used | that version, where this guard has no users |
//! | differs only in targets and weights | that version, with the pages and users that were read before |
//! | differs in more | the last version with the new weights. New targets, and groups that had no weight, may need the new settings, and get nothing |
//!
//! Whatever stands in is then [`guarded`]: it lets nobody in whom the refused version would keep out. If even that cannot be served, the
//! service is [`closed`].

use std::collections::HashSet;

use quorate_service_catalog::rules::Guard;
use quorate_service_catalog::{Catalog, ClientCertificates, Network, Route, Rules, Service};

use crate::guard;

/// `refused`, where each new `basic_auth` with a file that cannot be used lets nobody pass. `None` if it has no such guard.
pub(super) fn locked(refused: &Service, previous: Option<&Service>) -> Option<Service> {
    let mut service = refused.clone();
    lock(&mut service.rules, previous.map(|previous| &previous.rules));
    for route in &mut service.routes {
        let earlier = previous.and_then(|previous| previous.routes.iter().find(|earlier| earlier.picks_like(route)));
        lock(&mut route.rules, earlier.map(|earlier| &earlier.rules));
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

/// `stand_in`, where a request has to pass the guards of `refused` too.
pub(super) fn guarded(stand_in: &Service, refused: &Service, catalog: &Catalog) -> Service {
    let leads_to_guard =
        |route: &Route| route.destinations().filter_map(|to| catalog.services.get(to)).any(|to| keeps_out(&to.rules));
    if !refused.undecided.is_empty() {
        return closed(stand_in);
    }
    let mut service = stand_in.clone();
    tighten(&mut service.rules, &refused.rules);
    if let Some(client_ca) = refused.client_ca() {
        match &mut service.tls {
            Some(tls) => {
                (tls.client_ca, tls.client_certificates) = (Some(client_ca.into()), ClientCertificates::Required)
            }
            None => return closed(stand_in),
        }
    }
    for (at, route) in refused.routes.iter().enumerate() {
        // The requests of this route match no earlier one, so they get at least this far in the stand-in.
        let is_earlier = |old: &&Route| refused.routes[..at].iter().any(|earlier| earlier.picks_like(old));
        let reached = service.routes.iter().take_while(is_earlier).count();
        let rest = &mut service.routes[reached..];
        let may_skip = rest.iter().any(|old| !old.rules.skip.is_empty());
        match rest.first_mut() {
            Some(old) if old.picks_like(route) => {
                tighten(&mut old.rules, &route.rules);
                if old.destinations().ne(route.destinations()) && leads_to_guard(route) {
                    add(&mut old.rules.deny, &Network::EVERYBODY);
                }
            }
            _ if may_skip || keeps_out(&route.rules) || leads_to_guard(route) => {
                service
                    .routes
                    .insert(reached, Route { to: None, split: [].into(), rules: for_nobody(), ..route.clone() });
            }
            _ => {}
        }
    }
    for old in service.routes.iter_mut().filter(|old| !refused.routes.iter().any(|route| route.picks_like(old))) {
        old.rules.skip.clear();
    }
    service
}

/// `service`, with its ports and for nobody.
pub(super) fn closed(service: &Service) -> Service {
    Service { routes: Vec::new(), rules: for_nobody(), ..service.clone() }
}

fn keeps_out(rules: &Rules) -> bool {
    Guard::ALL.iter().any(|guard| rules.has(*guard)) || turns_away(rules)
}

/// Whether all requests get an answer such as 403.
fn turns_away(rules: &Rules) -> bool {
    rules.answer.as_ref().is_some_and(|answer| (400..500).contains(&answer.status))
}

fn for_nobody() -> Rules {
    Rules { deny: Network::EVERYBODY.into(), ..Rules::default() }
}

/// Adds the guards of `new`. Networks have to be allowed by both, the lower rate holds, and users or a judge replace the old ones.
fn tighten(rules: &mut Rules, new: &Rules) {
    let mut deny = new.deny.clone();
    match (&mut rules.allow, &new.allow) {
        (Some(old), Some(new)) if old != new => {
            let mut both = Vec::new();
            for (one, other) in [(&*old, new), (new, &*old)] {
                add(&mut both, one.iter().filter(|network| other.iter().any(|wider| wider.covers(network))));
            }
            if both.is_empty() { deny.extend(Network::EVERYBODY) } else { *old = both }
        }
        (old @ None, new) => old.clone_from(new),
        _ => {}
    }
    if turns_away(new) && !rules.always_answers() {
        deny.extend(Network::EVERYBODY);
    }
    add(&mut rules.deny, &deny);
    rules.skip.retain(|guard| new.skip.contains(guard));
    let limits = new.rate_limit.clone().into_iter().chain(rules.rate_limit.take());
    rules.rate_limit = limits.max_by_key(|limit| limit.rate.period / limit.rate.count);
    rules.forward_auth = new.forward_auth.clone().or(rules.forward_auth.take());
    if let Some(mut guard) = new.basic_auth.clone() {
        let is_unusable = guard.file.take_if(|file| !guard::is_file_of_users(file)).is_some();
        if !is_unusable || rules.basic_auth.is_none() {
            rules.basic_auth = Some(guard);
        }
    }
}

fn add<'a>(networks: &mut Vec<Network>, more: impl IntoIterator<Item = &'a Network>) {
    let mut known: HashSet<_> = networks.iter().map(Network::bounds).collect();
    networks.extend(more.into_iter().filter(|network| known.insert(network.bounds())));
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
