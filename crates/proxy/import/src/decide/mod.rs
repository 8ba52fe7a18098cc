//! Turns the steps of a site into routes.
//!
//! The steps are run for a request of which nothing is known. When they ask what the facts do not decide, they are run again for both
//! answers. The routes for "yes" come first, so those for "no" need no negation.
//!
//! No route can ask for the client's address. So for each route, the steps run for each set of addresses that they tell apart. If all
//! sets that are not refused fare alike, they become the route's `allow`. Otherwise the guard is undecided.

mod run;

pub(crate) use self::run::{End, Outcome};
use self::run::{Run, Stop};
use crate::addresses::Addresses;
use crate::condition::Test;
use crate::facts::{Facts, Groups};
use crate::model::{Listener, NOT_IMPLEMENTED, Site, names_group};
use crate::report::{Notes, Verdict};
use crate::text::{self, Pairs};

/// The most routes of a site, as in the proxy.
const ROUTES_MAX: usize = 1_000;
/// The most tests that one route passes.
const TESTS_MAX: usize = 16;
/// How many facts one import may compare with conditions.
pub(crate) const WORK_MAX: usize = 100_000_000;

#[derive(Clone, PartialEq)]
pub(crate) struct Route {
    pub(crate) conditions: Pairs,
    pub(crate) outcome: Outcome,
}

/// The first case whose test is passed decides.
#[derive(PartialEq)]
struct Tree {
    cases: Vec<(Test, Tree)>,
    otherwise: Outcome,
}

struct Search<'a> {
    site: &'a Site,
    listener: &'a Listener,
    notes: &'a mut Notes,
    work_left: &'a mut usize,
    routes: usize,
}

/// The routes of a site at one of its listeners. The last one has no conditions, unless it needs the groups of a pattern.
pub(crate) fn routes(site: &Site, listener: &Listener, notes: &mut Notes, work_left: &mut usize) -> Vec<Route> {
    let mut search = Search { site, listener, notes, work_left, routes: 0 };
    let facts = Facts { hosts: listener.hosts.clone(), ..Facts::default() };
    let tree = search.tree(facts.clone()).unwrap_or_else(|| {
        let why = "its conditions combine in too many ways, so all requests get 501: write its routes yourself";
        search.notes.add(Verdict::Undecided, &site.origin, why);
        Tree { cases: Vec::new(), otherwise: Outcome::answering(NOT_IMPLEMENTED) }
    });
    let mut routes = Vec::new();
    search.flatten(tree, facts, &mut routes);
    routes
}

impl Search<'_> {
    /// `None` beyond the limits.
    fn tree(&mut self, mut facts: Facts) -> Option<Tree> {
        let mut cases = Vec::new();
        let otherwise = loop {
            match self.outcome(&facts) {
                Ok(outcome) => break outcome,
                Err(Stop::Ask(test)) if self.routes < ROUTES_MAX && facts.passed.len() < TESTS_MAX => {
                    self.routes += 1;
                    cases.push((test.clone(), self.tree(facts.with(&test))?));
                    facts.fail(test);
                }
                Err(_) => return None,
            }
        };
        let mut tree = Tree { cases: Vec::new(), otherwise };
        for case in cases.into_iter().rev() {
            if case.1 != tree {
                tree.cases.insert(0, case);
            }
        }
        Some(tree)
    }

    /// What becomes of the requests with these facts, from whichever address.
    fn outcome(&mut self, facts: &Facts) -> Result<Outcome, Stop> {
        let (mut open, mut divider) = (vec![Addresses::all()], &self.site.origin);
        let (mut served, mut refusal) = (Vec::<(Addresses, Outcome)>::new(), None);
        let mut asker;
        while let Some(clients) = open.pop() {
            match Run::new(facts, &clients, self.listener, self.notes, self.work_left).finish(&self.site.steps) {
                Ok(outcome) if outcome.refuses() => refusal = refusal.or(Some(outcome)),
                Ok(outcome) => match served.iter_mut().find(|(_, known)| *known == outcome) {
                    Some((known, _)) => *known = known.or(&clients),
                    None => served.push((clients, outcome)),
                },
                Err(Stop::Divide(set, origin)) => {
                    open.extend([clients.without(&set.others()), clients.without(&set)]);
                    asker = origin;
                    divider = &asker;
                }
                Err(stop) => return Err(stop),
            }
        }
        if served.len() > 1 {
            let why = "a route cannot treat clients differently by their address, except to refuse them";
            self.notes.add(Verdict::Undecided, divider, why);
        }
        let Some((clients, mut outcome)) = served.into_iter().next() else {
            return Ok(refusal.expect("each set of addresses is served or refused"));
        };
        let (allowed, denied) = (clients.networks(), clients.others().networks());
        if !denied.is_empty() {
            let (key, list) = if allowed.len() <= denied.len() { ("allow", allowed) } else { ("deny", denied) };
            outcome.rules.insert(0, (key.to_owned(), text::list(&list)));
        }
        Ok(outcome)
    }

    fn flatten(&mut self, tree: Tree, mut facts: Facts, routes: &mut Vec<Route>) {
        for (test, tree) in tree.cases {
            self.flatten(tree, facts.with(&test), routes);
            facts.fail(test);
        }
        let mut outcome = tree.otherwise;
        let groups = std::mem::take(&mut outcome.groups);
        let mut templates = Vec::from_iter(outcome.templates());
        let may_use_rest = templates.iter().all(|text| !names_group(&text.replace("/{1}", "")));
        let route = match facts.conditions(&groups, may_use_rest) {
            Some(conditions) => {
                if matches!(groups, Groups::After(_)) && text::get(&conditions, "path").is_some() {
                    for text in &mut templates {
                        **text = text.replace("/{1}", "{rest}");
                    }
                }
                Route { conditions, outcome }
            }
            None => {
                let why =
                    "a route cannot have all its conditions and the groups of a pattern, so some requests get 501";
                self.notes.add(Verdict::NotSupported, &self.site.origin, why);
                let conditions = facts.conditions(&Groups::None, true).unwrap_or_default();
                Route { conditions, outcome: Outcome::answering(NOT_IMPLEMENTED) }
            }
        };
        routes.push(route);
    }
}
