//! Writes the services as a person would: what all routes share stands once, and a site has its targets itself if it can.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;

use quorate_service_catalog::{File, pattern};

use crate::decide::{self, End, Route, WORK_MAX};
use crate::model::{GUARDS, Listener, Model, Pool, Site, free_name, names_group};
use crate::report::{Note, Notes, Verdict};
use crate::text::{self, Pairs, printable, quote};
use crate::{Format, Import};

/// The longest line that holds a whole route.
const LINE_LENGTH_MAX: usize = 140;
/// The most notes of one verdict in the comments. The JSON has all.
const LISTED_MAX: usize = 5_000;
/// The most undecided guards that are repeated in each service, when they belong to none.
const REPEATED_MAX: usize = 20;
/// More text than the proxy reads is of no use.
const OUTPUT_BYTES_MAX: usize = quorate_service_catalog::FILE_BYTES_MAX;

/// A site at those of its listeners where it does the same.
struct Service<'a> {
    site: &'a Site,
    listeners: Vec<&'a Listener>,
    routes: Vec<Route>,
    rules: Pairs,
    undecided: BTreeSet<String>,
}

pub(crate) fn write(mut model: Model, format: Format) -> Import {
    let mut notes = std::mem::take(&mut model.notes);
    let mut of_all = std::mem::take(&mut notes.pending);
    let (mut services, mut work_left) = (Vec::new(), WORK_MAX);
    for site in &model.sites {
        let own = services_of(site, &mut notes, &mut work_left);
        if own.is_empty() {
            of_all.extend(site.undecided.iter().cloned());
        }
        services.extend(own);
    }
    check_counters(&mut services, &mut notes);
    for (at, service) in services.iter_mut().enumerate() {
        service.undecided.extend(of_all.iter().take(if at == 0 { usize::MAX } else { REPEATED_MAX }).cloned());
    }
    let orders =
        |listener: &&Listener| listener.tls.as_ref().is_some_and(|tls| text::get(tls, "certificates").is_none());
    let needs_authority = services.iter().flat_map(|service| &service.listeners).any(orders);
    let mut body = of_process(&model, needs_authority);
    let mut decided = body.clone();
    let count = write_services(&services, &model.pools, &mut body);

    // The proxy would stop at the undecided guards, and not look for errors between services.
    for service in &mut services {
        service.undecided.clear();
    }
    write_services(&services, &model.pools, &mut decided);
    let (errors, warnings) = match File::parse(decided.as_bytes(), Path::new("")) {
        Ok(file) => (Vec::new(), file.warnings(&file.settings)),
        Err(errors) => (errors, Vec::new()),
    };
    let [errors, warnings] = [errors, warnings].map(|all| Vec::from_iter(all.iter().map(|it| printable(&it.message))));
    let notes = notes.finish();
    let toml = head(&notes, &errors, &warnings) + &body;
    Import { format, toml, services: count, notes, errors, needs_authority }
}

fn services_of<'a>(site: &'a Site, notes: &mut Notes, work_left: &mut usize) -> Vec<Service<'a>> {
    let mut listeners = Vec::from_iter(&site.listeners);
    listeners.sort_by_key(|listener| listener.tls.is_none());
    let mut services = Vec::<Service<'_>>::new();
    for listener in listeners {
        let routes = join_patterns(decide::routes(site, listener, notes, work_left));
        let fits = |service: &&mut Service<'_>| {
            let first = service.listeners[0];
            (&first.hosts, first.has_proxy_header) == (&listener.hosts, listener.has_proxy_header)
                && (first.tls == listener.tls || listener.tls.is_none() && site.transport.is_none())
                && first.address.is_some() == listener.address.is_some()
                && service.routes == routes
        };
        match services.iter_mut().find(fits) {
            Some(service) if service.listeners.contains(&listener) => {}
            Some(service) => service.listeners.push(listener),
            None => {
                let undecided = site.undecided.clone();
                services.push(Service { site, listeners: vec![listener], routes, rules: Pairs::new(), undecided });
            }
        }
    }
    for service in &mut services {
        service.undecided.extend(notes.pending.iter().cloned());
        service.share_rules();
    }
    notes.pending.clear();
    services
}

/// Joins neighbours that differ only in their patterns, of which a service can have few.
fn join_patterns(routes: Vec<Route>) -> Vec<Route> {
    let mut joined = Vec::<Route>::new();
    for mut route in routes {
        let has_groups = route.outcome.templates().any(|template| names_group(template));
        if let Some(last) = joined.last_mut().filter(|last| last.outcome == route.outcome && !has_groups)
            && let Some(both) = either(&last.conditions, &route.conditions)
        {
            text::set(&mut last.conditions, "pattern", &both);
        } else {
            joined.push(route);
        }
    }
    joined
}

fn either(one: &Pairs, other: &Pairs) -> Option<String> {
    let is_alike = |(a, b): (&(String, String), &(String, String))| a == b || a.0 == "pattern" && b.0 == "pattern";
    let [first, second] = [one, other].map(|pairs| {
        let value = text::get(pairs, "pattern").filter(|value| value.starts_with('\'') || !value.contains('\\'))?;
        value.get(1..value.len() - 1)
    });
    let first = first?;
    let second = second?;
    let second = if first.starts_with("(?i)") { second.strip_prefix("(?i)")? } else { second };
    let both = format!("{first}|{second}");
    let has_flags = both.trim_start_matches("(?i)").replace("(?:", "").contains("(?");
    let fits = one.len() == other.len() && one.iter().zip(other).all(is_alike) && !has_flags;
    (fits && pattern::compile(&both).is_ok()).then(|| quote(&both))
}

/// The original has one counter for a limit, and the proxy one wherever the limit is written.
fn check_counters(services: &mut [Service<'_>], notes: &mut Notes) {
    let mut seen = BTreeSet::new();
    for service in services {
        let has_own = |route: &&Route| text::get(&route.outcome.rules, "rate_limit").is_some();
        let shared = service.routes.iter().find(|route| route.outcome.counter.is_some() && !has_own(route));
        for route in service.routes.iter().filter(has_own).chain(shared) {
            if let Some((counter, origin)) = &route.outcome.counter
                && !seen.insert(counter.clone())
            {
                let why = "each site or route with this limit counts for itself, so together they let more pass";
                notes.add(Verdict::Undecided, origin, why);
            }
        }
        service.undecided.append(&mut notes.pending);
    }
}

impl Service<'_> {
    /// The route for all requests that are left.
    fn last(&self) -> Option<&Route> {
        self.routes.last().filter(|route| route.conditions.is_empty())
    }

    /// Moves the rules that its routes have in common to the service.
    fn share_rules(&mut self) {
        if self.site.transport.is_some() {
            self.close_refusals();
        }
        let all = self.routes.iter().rev().flat_map(|route| route.outcome.rules.clone());
        let mut tried = BTreeSet::new();
        for rule in Vec::from_iter(all.filter(|rule| tried.insert(rule.clone()))) {
            let (key, value) = (&*rule.0, &*rule.1);
            let has = |route: &Route| route.outcome.rules.contains(&rule);
            let is_for_targets = text::is_among(key, "request_headers* compress replace_in_response");
            let is_moot = |route: &Route| match route.outcome.end {
                End::Pool(_) => false,
                _ => is_for_targets || key == "body_max" && text::get(&route.outcome.rules, key).is_none(),
            };
            let is_shared = if text::is_among(key, "answer redirect rewrite") {
                self.routes.len() == 1 && self.last().is_some()
            } else {
                self.routes.iter().all(|route| has(route) || is_moot(route))
                    || key == "rate_limit" && self.routes.iter().filter(|route| has(route)).count() > 1
                    || self.site.transport.is_some() && self.last().is_some_and(has)
            };
            let needs_route = key != "replace_in_response" && (names_group(value) || value.contains("{rest}"));
            if !is_shared || needs_route || text::get(&self.rules, key).is_some() {
                continue;
            }
            for route in &mut self.routes {
                let rules = &mut route.outcome.rules;
                if !rules.contains(&rule) && GUARDS.contains(&key) {
                    let others = text::get(rules, "skip").map(|list| format!("{}, ", list.trim_matches(['[', ']'])));
                    text::set(rules, "skip", &format!("[{}\"{key}\"]", others.unwrap_or_default()));
                }
                rules.retain(|own| *own != rule);
            }
            self.rules.push(rule);
        }
    }

    /// Without HTTP there are no answers: a route refuses all addresses, and the service has no targets.
    fn close_refusals(&mut self) {
        for route in &mut self.routes {
            route.outcome.rules.retain(|(key, _)| GUARDS.contains(&&**key));
            if !matches!(route.outcome.end, End::Pool(_)) && !route.conditions.is_empty() {
                route.outcome.rules = vec![("deny".to_owned(), r#"["0.0.0.0/0", "::/0"]"#.to_owned())];
            }
        }
    }

    /// The keys about its ports.
    fn entrance(&self) -> Pairs {
        let (mut pairs, first) = (Pairs::new(), self.listeners[0]);
        if !first.hosts.is_empty() {
            text::set(&mut pairs, "hosts", &text::one_or_list(&first.hosts));
        }
        for key in ["listen", "listen_plain"] {
            let listeners = self.listeners.iter().filter(|listener| (listener.tls == first.tls) == (key == "listen"));
            let addresses = Vec::from_iter(listeners.filter_map(|listener| Some(listener.address?.to_string())));
            if !addresses.is_empty() {
                text::set(&mut pairs, key, &text::one_or_list(&addresses));
            }
        }
        pairs.extend(self.site.transport.map(|transport| ("protocol".to_owned(), quote(transport))));
        if first.has_proxy_header {
            text::set(&mut pairs, "accept_proxy_protocol", "true");
        }
        match &first.tls {
            Some(tls) if tls.is_empty() && first.address.is_some() => text::set(&mut pairs, "tls", "{}"),
            tls => pairs.extend(tls.iter().flatten().map(|(key, value)| (format!("tls.{key}"), value.clone()))),
        }
        pairs
    }
}

/// Returns how many it has written.
fn write_services(services: &[Service<'_>], pools: &[Pool], out: &mut String) -> usize {
    let mut users = BTreeMap::<usize, BTreeSet<usize>>::new();
    for (at, service) in services.iter().enumerate() {
        for route in &service.routes {
            if let End::Pool(pool) = route.outcome.end {
                users.entry(pool).or_default().insert(at);
            }
        }
    }
    let own_pool = |service: &Service<'_>| match service.last()?.outcome.end {
        End::Pool(pool) if service.site.transport.is_some() => Some(pool),
        End::Pool(pool) if pools[pool].targets.len() == 1 && pools[pool].settings.is_empty() => Some(pool),
        End::Pool(pool) => (users[&pool].len() == 1).then_some(pool),
        _ => None,
    };
    let is_apart = |at: &usize| {
        pools[*at].is_asked || users.get(at).into_iter().flatten().any(|user| own_pool(&services[*user]) != Some(*at))
    };
    let apart = Vec::from_iter((0..pools.len()).filter(is_apart));
    let mut names = BTreeSet::from_iter(apart.iter().map(|at| pools[*at].name.clone()));
    for service in services {
        let (own, site) = (own_pool(service), service.site);
        let is_plain = service.listeners[0].tls.is_none() && site.listeners.iter().any(|it| it.tls.is_some());
        let wish = if is_plain { "plain" } else { "" };
        let name = free_name(&format!("{} {wish}", site.name), &|name| names.contains(name));
        let mut pairs = service.entrance();
        if !service.undecided.is_empty() {
            let guards = Vec::from_iter(service.undecided.iter().map(|guard| quote(guard)));
            text::set(&mut pairs, "undecided", &in_lines(&guards));
        }
        for (key, value) in own.iter().flat_map(|own| of_pool(&pools[*own])).chain(site.settings.clone()) {
            text::set(&mut pairs, &key, &value);
        }
        pairs.extend(in_rules(&service.rules));
        let mut routes = Vec::from_iter(service.routes.iter().map(|route| {
            let to = match route.outcome.end {
                End::Pool(pool) if Some(pool) != own => vec![("to".to_owned(), quote(&pools[pool].name))],
                _ => Pairs::new(),
            };
            [route.conditions.clone(), to, in_rules(&route.outcome.rules)].concat()
        }));
        routes.pop_if(|last| last.is_empty());
        let _ = write!(out, "\n# {}:{}", site.origin.file, site.origin.line);
        write_service(&name, &pairs, &routes, out);
        names.insert(name);
        if out.len() > OUTPUT_BYTES_MAX {
            return names.len();
        }
    }
    for at in apart {
        write_service(&pools[at].name, &of_pool(&pools[at]), &[], out);
    }
    names.len()
}

fn of_pool(pool: &Pool) -> Pairs {
    let target = |keys: &Pairs| if let [(_, address)] = &keys[..] { address.clone() } else { text::table(keys) };
    let targets = Vec::from_iter(pool.targets.iter().map(target));
    let mut list = text::array(&targets);
    if list.len() > LINE_LENGTH_MAX {
        list = in_lines(&targets);
    }
    [&[("targets".to_owned(), list)], &pool.settings[..]].concat()
}

fn in_lines(values: &[String]) -> String {
    format!("[\n  {},\n]", values.join(",\n  "))
}

fn in_rules(rules: &Pairs) -> Pairs {
    rules.iter().map(|(key, value)| (format!("rules.{key}"), value.clone())).collect()
}

fn write_service(name: &str, pairs: &Pairs, routes: &[Pairs], out: &mut String) {
    write_section(&format!("[services.{name}]"), pairs, out);
    let lines = Vec::from_iter(routes.iter().map(text::table));
    if lines.iter().any(|line| line.len() > LINE_LENGTH_MAX) {
        for route in routes {
            write_section(&format!("[[services.{name}.routes]]"), route, out);
        }
    } else if !lines.is_empty() {
        let _ = writeln!(out, "routes = {}", in_lines(&lines));
    }
}

fn write_section(heading: &str, pairs: &Pairs, out: &mut String) {
    out.extend(["\n", heading, "\n"]);
    for (key, value) in pairs {
        out.extend([key, " = ", value, "\n"]);
    }
}

fn of_process(model: &Model, needs_authority: bool) -> String {
    let mut out = String::new();
    if needs_authority || !model.settings.is_empty() {
        write_section("[proxy]", &model.settings, &mut out);
    }
    if needs_authority {
        out.push_str(
            "# Certificates are ordered once you accept the terms of the CA. To accept them, remove the # below.\n",
        );
        let _ = match &model.authority {
            Some(directory) => writeln!(out, "# acme.directory = {}", quote(directory)),
            None => writeln!(out, "# acme.accept_terms = true    # of Let's Encrypt"),
        };
    }
    out
}

fn head(notes: &[Note], errors: &[String], warnings: &[String]) -> String {
    let of = |verdict| Vec::from_iter(notes.iter().filter(|note| note.verdict == verdict).map(Note::to_string));
    let parts = [
        ("Errors, with which this file does not load", errors.to_vec()),
        ("Undecided guards, with which this file does not load", of(Verdict::Undecided)),
        ("Not supported", of(Verdict::NotSupported)),
        ("Warnings about this file", warnings.to_vec()),
        ("Without effect", of(Verdict::WithoutEffect)),
    ];
    let mut out = "# Written by `quorate proxy import`.\n".to_owned();
    for (heading, lines) in parts.iter().filter(|(_, lines)| !lines.is_empty()) {
        let _ = writeln!(out, "#\n# {heading}:");
        for line in lines.iter().take(LISTED_MAX) {
            out.extend(["#   ", line, "\n"]);
        }
        if lines.len() > LISTED_MAX {
            let _ = writeln!(out, "#   and {} more, which --output json lists", lines.len() - LISTED_MAX);
        }
    }
    out
}
