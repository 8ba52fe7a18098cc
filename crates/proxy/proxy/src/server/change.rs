//! A change of the configuration, in two steps: everything that can fail (reading certificates, binding ports) is done first and changes
//! nothing, and then what is left cannot fail. So a refused change leaves no trace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_service_catalog::{Catalog, Problem, Service};

use super::port::{Port, Sockets};
use super::stand_in;
use crate::table::Draft;
use crate::{Served, Table};

/// A change that is ready to be put into force.
pub(super) struct Change {
    pub(super) problems: Vec<Problem>,
    /// The services that stay as they are, because they are unchanged or have a problem.
    kept: BTreeMap<String, Arc<Served>>,
    changed: BTreeMap<String, (Draft, Sockets)>,
}

impl Change {
    /// `held` has the sockets that this process has, and `reserved` those that no service may have.
    pub(super) fn prepare(catalog: Catalog, table: &Table, held: &Sockets, reserved: &Sockets) -> Self {
        let problems = catalog.problems_after(|name| table.services.get(name).map(|served| &served.service));
        let mut change = Self { problems, kept: BTreeMap::new(), changed: BTreeMap::new() };
        for (name, service) in &catalog.services {
            let name = name.clone();
            let previous = table.services.get(&name).map(Arc::as_ref);
            let is_in_force = |service: &Service| previous.is_some_and(|previous| previous.service == *service);
            if (is_in_force(service) && !previous.is_some_and(Served::is_stale))
                || change.problems.iter().any(|problem| problem.service == name)
            {
                change.keep(name, table);
                continue;
            }
            let bind = |draft| with_sockets(&name, draft, held, reserved);
            let prepare = |service| Draft::new(&name, service, previous).and_then(bind);
            let prepared = prepare(service.clone()).map_err(|problem| change.problems.push(problem)).ok();
            let prepared =
                prepared.or_else(|| prepare(stand_in::locked(service, previous.map(|served| &served.service))?).ok());
            let prepared = prepared.or_else(|| {
                let reweighted = stand_in::reweighted(service, &previous?.service);
                if is_in_force(&reweighted) {
                    return None;
                }
                Draft::with_rules_of(previous?, reweighted).and_then(bind).ok()
            });
            match prepared {
                Some(prepared) => drop(change.changed.insert(name, prepared)),
                None => change.keep(name, table),
            }
        }
        // A service that stays as it was keeps its old ports, which the catalog may have given to another.
        while let Some(problem) = change.clash() {
            change.changed.remove(&problem.service);
            change.keep(problem.service.clone(), table);
            change.problems.push(problem);
        }
        let refused: BTreeSet<_> = change.problems.iter().map(|problem| problem.service.clone()).collect();
        for name in refused {
            change.guard(&name, &catalog, table, held);
        }
        change
    }

    /// Gives the guards of the refused version to what stands in for it. A service that can neither have them nor be closed is left out.
    fn guard(&mut self, name: &str, catalog: &Catalog, table: &Table, held: &Sockets) {
        let changed = self.changed.get(name).map(|(draft, _)| &draft.service);
        let Some(stand_in) = changed.or_else(|| Some(&self.kept.get(name)?.service)) else { return };
        let guarded = stand_in::guarded(stand_in, &catalog.services[name], catalog);
        if guarded == *stand_in {
            return;
        }
        let previous = table.services.get(name).map(Arc::as_ref);
        let draft =
            Draft::new(name, guarded, previous).or_else(|_| Draft::new(name, stand_in::closed(stand_in), previous));
        let ports = Port::of(stand_in).filter_map(|port| Some((port, held.get(&port)?.clone()))).collect();
        self.kept.remove(name);
        let ports = self.changed.remove(name).map_or(ports, |(_, ports)| ports);
        self.changed.extend(draft.ok().map(|draft| (name.to_owned(), (draft, ports))));
    }

    fn keep(&mut self, name: String, table: &Table) {
        self.kept.extend(table.services.get(&name).map(|served| (name, served.clone())));
    }

    fn clash(&self) -> Option<Problem> {
        self.problems.iter().find_map(|Problem { service: stuck, .. }| {
            let kept = self.kept.get(stuck).map(|served| &served.service);
            let service = kept.or_else(|| Some(&self.changed.get(stuck)?.0.service))?;
            Port::of(service).find_map(|taken| {
                let mut others = self.changed.iter().filter(|(name, _)| *name != stuck);
                let (name, _) = others.find(|(_, (_, ports))| ports.keys().any(|port| port.overlaps(taken)))?;
                let why = format!("the service {stuck} still has {taken}: choose another port, or correct {stuck}");
                Some(Problem::new(name, "listen", why))
            })
        })
    }

    /// The new table, and the sockets of its ports.
    pub(super) fn commit(self, table: &Table, held: &Sockets) -> (Table, Sockets) {
        let Self { problems, kept: mut services, changed } = self;
        let kept_ports = services.values().flat_map(|served| Port::of(&served.service));
        let mut sockets: Sockets = kept_ports.filter_map(|port| Some((port, held.get(&port)?.clone()))).collect();
        for (name, (draft, ports)) in changed {
            let served = draft.commit(&name, table.services.get(&name).map(Arc::as_ref));
            services.insert(name, Arc::new(served));
            sockets.extend(ports);
        }
        (Table::new(services, problems), sockets)
    }
}

fn with_sockets(name: &str, draft: Draft, held: &Sockets, reserved: &Sockets) -> Result<(Draft, Sockets), Problem> {
    let sockets = Port::of(&draft.service).map(|port| {
        if reserved.keys().any(|taken| taken.overlaps(port)) {
            return Err(format!("this proxy has {port} for admin or dns: choose another port"));
        }
        Ok((port, port.open(held)?))
    });
    let sockets = sockets.collect::<Result<_, _>>().map_err(|why| Problem::new(name, "listen", why))?;
    Ok((draft, sockets))
}
