//! A change of the configuration, in two steps: everything that can fail (reading certificates, binding ports) is done first and changes
//! nothing, and then what is left cannot fail. So a refused change leaves no trace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_acme::Challenges;
use quorate_service_catalog::{Catalog, Claims, Problem, Service};

use super::port::{Port, Sockets};
use super::stand_in;
use crate::table::Draft;
use crate::{Served, Table};

/// A change that is ready to be put into force.
pub(super) struct Change {
    pub(super) problems: Vec<Problem>,
    /// The services that stay as they are, because they are unchanged or have a problem.
    kept: BTreeMap<String, Arc<Served>>,
    changed: BTreeMap<String, Draft>,
    /// Those that the process has, and those that were opened for the change.
    sockets: Sockets,
    /// The refused versions of sites.
    closed: Vec<Service>,
}

impl Change {
    /// `held` has the sockets that this process has, and `reserved` those that no service may have.
    pub(super) fn prepare(catalog: Catalog, table: &Table, held: &Sockets, reserved: &Sockets) -> Self {
        let problems = catalog.problems_after(|name| table.services.get(name).map(|served| &served.service));
        let mut change = Self {
            problems,
            kept: BTreeMap::new(),
            changed: BTreeMap::new(),
            sockets: held.clone(),
            closed: Vec::new(),
        };
        let invalid = change.refused();
        for (name, service) in &catalog.services {
            let name = name.clone();
            let previous = table.services.get(&name).map(Arc::as_ref);
            let is_in_force = |service: &Service| previous.is_some_and(|previous| previous.service == *service);
            if (is_in_force(service) && !previous.is_some_and(Served::is_stale)) || invalid.contains(&name) {
                change.keep(name, table);
                continue;
            }
            let mut bind = |draft| with_sockets(&name, draft, &mut change.sockets, reserved);
            let mut prepare = |service| Draft::new(&name, service, previous).and_then(&mut bind);
            let prepared = prepare(service.clone()).map_err(|problem| change.problems.push(problem)).ok();
            let prepared =
                prepared.or_else(|| prepare(stand_in::locked(service, previous.map(|served| &served.service))?).ok());
            let prepared = prepared.or_else(|| {
                let reweighted = stand_in::reweighted(service, &previous?.service);
                if is_in_force(&reweighted) {
                    return None;
                }
                Draft::with_rules_of(previous?, reweighted).and_then(&mut bind).ok()
            });
            match prepared {
                Some(prepared) => drop(change.changed.insert(name, prepared)),
                None => change.keep(name, table),
            }
        }
        // A service that stays as it was keeps its old ports and hosts, which the catalog may have given to another.
        while let clashes @ [_, ..] = &change.clashes()[..] {
            for problem in clashes {
                change.changed.remove(&problem.service);
                change.keep(problem.service.clone(), table);
            }
            change.problems.extend_from_slice(clashes);
        }
        for name in change.refused() {
            change.guard(&name, &catalog, table);
            let refused = catalog.services.get(&name).filter(|service| service.is_site());
            change.closed.extend(refused.cloned());
        }
        change
    }

    fn refused(&self) -> BTreeSet<String> {
        self.problems.iter().map(|problem| problem.service.clone()).collect()
    }

    /// Gives the guards of the refused version to what stands in for it. A service that can neither have them nor be closed is left out.
    fn guard(&mut self, name: &str, catalog: &Catalog, table: &Table) {
        let changed = self.changed.get(name).map(|draft| &draft.service);
        let Some(stand_in) = changed.or_else(|| Some(&self.kept.get(name)?.service)) else { return };
        let guarded = stand_in::guarded(stand_in, &catalog.services[name], catalog);
        if guarded == *stand_in {
            return;
        }
        let previous = table.services.get(name).map(Arc::as_ref);
        let draft =
            Draft::new(name, guarded, previous).or_else(|_| Draft::new(name, stand_in::closed(stand_in), previous));
        self.kept.remove(name);
        self.changed.remove(name);
        self.changed.extend(draft.ok().map(|draft| (name.to_owned(), draft)));
    }

    fn keep(&mut self, name: String, table: &Table) {
        self.kept.extend(table.services.get(&name).map(|served| (name, served.clone())));
    }

    /// The changed services that want what another one still has.
    fn clashes(&self) -> Vec<Problem> {
        let (refused, mut claims) = (self.refused(), Claims::default());
        if refused.is_empty() {
            return Vec::new();
        }
        for (name, served) in &self.kept {
            let _ = claims.add(name, &served.service); // they have been served together
        }
        let mut changed = Vec::from_iter(&self.changed);
        changed.sort_by_key(|(name, _)| !refused.contains(*name));
        let clashes = changed.into_iter().filter_map(|(name, draft)| claims.add(name, &draft.service).err());
        let explained = |problem: Problem| {
            let message = format!("{}. That service stays as it was until its own problem is mended", problem.message);
            Problem { message, ..problem }
        };
        clashes.map(explained).collect()
    }

    /// Whether a service is left to serve.
    pub(super) fn has_service(&self) -> bool {
        !(self.kept.is_empty() && self.changed.is_empty())
    }

    /// The new table, and the sockets of its ports.
    pub(super) fn commit(self, table: &Table, challenges: Arc<Challenges>) -> (Table, Sockets) {
        let Self { problems, kept: mut services, changed, mut sockets, closed } = self;
        for (name, draft) in changed {
            let served = draft.commit(&name, table.services.get(&name).map(Arc::as_ref));
            services.insert(name, Arc::new(served));
        }
        let mut table = Table::new(services, problems, challenges);
        for (port, refused) in closed.iter().flat_map(|refused| Port::of(refused).map(move |port| (port, refused))) {
            if let Some(entrance) = table.ports.get_mut(&port).filter(|it| it.default.service.protocol.is_http()) {
                entrance.close(refused);
            }
        }
        sockets.retain(|port, _| table.ports.contains_key(port));
        (table, sockets)
    }
}

fn with_sockets(name: &str, draft: Draft, sockets: &mut Sockets, reserved: &Sockets) -> Result<Draft, Problem> {
    for port in Port::of(&draft.service) {
        let opened = if reserved.keys().any(|taken| taken.overlaps(port)) {
            Err(format!("this proxy has {port} for admin or dns: choose another port"))
        } else {
            port.open(sockets)
        };
        sockets.insert(port, opened.map_err(|why| Problem::new(name, "listen", why))?);
    }
    Ok(draft)
}
