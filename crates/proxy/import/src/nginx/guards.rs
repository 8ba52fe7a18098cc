//! The guards of nginx: addresses, rates, passwords and `auth_request`.

use std::rc::Rc;

use super::location::Selector;
use super::{Nginx, Scope};
use crate::addresses::Addresses;
use crate::condition::{Condition, Shape};
use crate::model::{Action, Step};
use crate::report::{Verdict, by_name};
use crate::source::Directive;
use crate::text::{self, Pairs, is_among, quote};

/// The headers that the proxy writes into each question of `forward_auth`.
const TOLD: &str = "x-forwarded-method x-forwarded-proto x-forwarded-host x-forwarded-uri x-forwarded-for x-real-ip \
    x-original-method x-original-uri x-original-url x-request-id content-length connection upgrade";
/// Headers that tell a judge only where to send the client afterwards.
const OF_THE_WAY_BACK: &str = "x-scheme x-auth-request-redirect x-forwarded-port x-forwarded-ssl";

/// Whether a block has any directive that may keep somebody out.
pub(super) fn are_within(block: &Directive) -> bool {
    let is_guard = |it: &Directive| {
        it.name() != "access_log" && by_name(it.name()).0 == Verdict::Undecided
            || it.name() == "return" && it.word(1).starts_with('4')
    };
    block.block.iter().any(|inner| is_guard(inner) || are_within(inner))
}

impl<'a> Nginx<'a, '_> {
    pub(super) fn guards(&mut self, scope: &Scope<'a>) -> Vec<Step> {
        let mut steps = Vec::from_iter(scope.all("limit_req").into_iter().map(|limit| self.rate(scope, limit)));
        let rules = scope.all("allow deny");
        let (allowed, denied) = self.addresses(&rules);
        let refusal = rules.first().map(|it| Step::new(it, Action::status(403)).when(Condition::From(Rc::new(denied))));
        let question = self.question(scope);
        // With `satisfy any`, a login can overrule `deny`. Where `auth_basic` is off and no judge is asked, `deny` holds.
        let if_off = refusal.as_ref().filter(|_| question.is_none());
        let mut logins = Vec::from_iter(self.password(scope, if_off));
        logins.extend(question);
        match rules.first() {
            Some(first) if scope.value("satisfy") == "any" && !logins.is_empty() => {
                steps.push(Step::each(first, logins).when(Condition::From(Rc::new(allowed)).negated()));
            }
            _ => steps.extend(refusal.into_iter().chain(logins)),
        }
        steps
    }

    /// The addresses that the rules allow, and those that they deny. The first rule that has an address decides.
    fn addresses(&mut self, rules: &[&Directive]) -> (Addresses, Addresses) {
        let (mut allowed, mut denied) = (Addresses::default(), Addresses::default());
        for alike in rules.chunk_by(|one, other| one.name() == other.name()) {
            let mut networks = Vec::new();
            for rule in alike {
                match rule.word(1) {
                    "all" => networks.extend(["0.0.0.0/0".to_owned(), "::/0".to_owned()]),
                    "unix:" => self.model.notes.needless(rule, "no client comes by a socket"),
                    network => match network.parse::<quorate_service_catalog::Network>() {
                        Ok(_) => networks.push(network.to_owned()),
                        Err(why) => self.model.notes.undecided(rule, &why),
                    },
                }
            }
            if self.model.spend((networks.len() + allowed.ranges() + denied.ranges()) / 64).is_err() {
                return (Addresses::default(), Addresses::all());
            }
            let set = Addresses::parse(&networks).unwrap_or_default();
            if alike[0].name() == "allow" {
                allowed = allowed.or(&set.without(&denied));
            } else {
                denied = denied.or(&set.without(&allowed));
            }
        }
        (allowed, denied)
    }

    fn rate(&mut self, scope: &Scope<'a>, limit: &Directive) -> Step {
        let argument = |directive: &Directive, key: &str| {
            directive.words.iter().find_map(|word| Some(word.strip_prefix(key)?.split(':').next()?.to_owned()))
        };
        let name = argument(limit, "zone=").unwrap_or_default();
        let is_its = |it: &&Directive| it.name() == "limit_req_zone" && argument(it, "zone=").as_ref() == Some(&name);
        let refusal = Action::RateLimit(String::new(), String::new());
        let Some(zone) = self.top.block.iter().find(is_its).map(Directive::take) else {
            return self.model.instead(limit, &refusal, "its limit_req_zone is not in this file");
        };
        let rate = quote(&argument(zone, "rate=").unwrap_or_default().replace("r/", "/"));
        let burst =
            argument(limit, "burst=").and_then(|burst| burst.parse::<u32>().ok()).unwrap_or(0).saturating_add(1);
        self.for_each_value(scope, limit, zone.word(1), &mut |nginx, key| {
            let by = match upstream_key(key) {
                _ if key.is_empty() => return Step::new(limit, Action::nothing()),
                Some(key) if key == "client" => String::new(),
                Some(key) => format!(", by = {}", quote(&key)),
                None => return nginx.model.instead(limit, &refusal, &format!("the proxy cannot count by {key}")),
            };
            let value = format!("{{ rate = {rate}, burst = {burst}{by} }}");
            nginx.model.step(limit, Action::RateLimit(value, name.clone()), None)
        })
    }

    /// `if_off` runs where the realm is `off`.
    fn password(&mut self, scope: &Scope<'a>, if_off: Option<&Step>) -> Option<Step> {
        let (realm, file) = (scope.last("auth_basic")?, scope.value("auth_basic_user_file"));
        let mut keys = Pairs::new();
        if !file.is_empty() && !file.contains('$') {
            text::set(&mut keys, "file", &quote(file));
        }
        if let Some(header) = user_header(scope) {
            text::set(&mut keys, "user_header", &quote(header));
        }
        Some(self.for_each_value(scope, realm, realm.word(1), &mut |nginx, name| {
            if name == "off" {
                return Step::each(realm, Vec::from_iter(if_off.cloned()));
            }
            let keys = [&[("realm".to_owned(), quote(name))], &keys[..]].concat();
            nginx.model.step(realm, Action::rule("basic_auth", &text::table(&keys)), None)
        }))
    }

    fn question(&mut self, scope: &Scope<'a>) -> Option<Step> {
        let directive = scope.last("auth_request").filter(|directive| directive.word(1) != "off")?;
        Some(match self.forward_auth(scope, directive.word(1)) {
            Ok(keys) => self.model.step(directive, Action::rule("forward_auth", &text::table(&keys)), None),
            Err(why) => self.model.instead(directive, &Action::rule("forward_auth", ""), &why),
        })
    }

    fn forward_auth(&mut self, scope: &Scope<'a>, uri: &str) -> Result<Pairs, String> {
        let server = Scope(scope.0[..2].to_vec());
        let fit = |location: &'a Directive| match Selector::of(location)? {
            it if it.shape == Shape::Exact && it.text == uri => Some((usize::MAX, location, it.text)),
            it if it.shape == Shape::Prefix && uri.starts_with(it.text) => Some((it.text.len(), location, it.text)),
            _ => None,
        };
        let found = server.own().block.iter().filter_map(fit).max_by_key(|(length, ..)| *length);
        let (_, location, prefix) = found.ok_or("no location has its path")?;
        let judge = server.with(location);
        let decides = |it: &Directive| is_among(it.name(), "if return rewrite deny limit_* proxy_method");
        let pass = location.last("proxy_pass").filter(|_| !location.block.iter().any(decides));
        let pass = pass.ok_or("its location does more than ask a server")?;
        let [(_, url)] = &self.cases(&judge, pass.word(1), 8)[..] else {
            return Err("it asks several servers".to_owned());
        };
        let mut target = self.target(&judge, url)?;
        target.pool.is_asked = true;
        let pool = self.model.pool(target.pool);

        let mut keys = vec![("service".to_owned(), quote(&self.model.pools[pool].name))];
        let rest = if pass.word(1).contains('$') { "" } else { &uri[prefix.len()..] };
        let path = if target.path.is_empty() { uri.to_owned() } else { format!("{}{rest}", target.path) };
        if path.contains('$') {
            return Err("the path of its question has a variable".to_owned());
        }
        text::set(&mut keys, "path", &quote(&path));
        let (mut host, mut headers) = (Some(target.host), Pairs::new());
        for header in judge.all("proxy_set_header") {
            let (name, value) = (header.word(1).to_ascii_lowercase(), header.word(2));
            match &*name {
                "host" => host = (!value.contains('$')).then(|| value.to_owned()),
                name if is_among(name, TOLD) || value == format!("$http_{}", name.replace('-', "_")) => {}
                _ if !value.contains('$') => text::set(&mut headers, &text::key(header.word(1)), &quote(value)),
                name if is_among(name, OF_THE_WAY_BACK) => {
                    self.model
                        .notes
                        .unsupported(header, "the question has this in X-Forwarded-Proto and X-Original-Url");
                }
                _ => return Err(format!("the header {name} of its question has a variable")),
            }
        }
        keys.extend(host.map(|host| ("host".to_owned(), quote(&host))));
        if !headers.is_empty() {
            text::set(&mut keys, "headers", &text::table(&headers));
        }
        let copied =
            scope.all("proxy_set_header").into_iter().filter_map(|header| copied_header(scope, header.word(2)));
        let copied = Vec::from_iter(copied);
        if !copied.is_empty() {
            text::set(&mut keys, "copy_headers", &text::list(&copied));
        }
        keys.extend(sign_in(scope).map(|url| ("sign_in".to_owned(), quote(url))));
        Ok(keys)
    }
}

/// What tells clients apart in the proxy, for a variable that does so in nginx.
pub(super) fn upstream_key(variable: &str) -> Option<String> {
    match variable.strip_prefix('$')?.trim_matches(['{', '}']) {
        name if name.contains('$') => None,
        "remote_addr" | "binary_remote_addr" => Some("client".to_owned()),
        name if name.starts_with("http_") => Some(format!("header:{}", name[5..].replace('_', "-"))),
        name => name.strip_prefix("cookie_").map(|name| format!("cookie:{name}")),
    }
}

/// The header into which `basic_auth` writes the user's name.
pub(super) fn user_header<'a>(scope: &Scope<'a>) -> Option<&'a str> {
    scope.last("auth_basic").filter(|realm| realm.word(1) != "off")?;
    let headers = scope.all("proxy_set_header");
    headers.into_iter().find(|header| header.word(2) == "$remote_user").map(|header| header.word(1))
}

/// The header of the judge's answer that `auth_request_set` has put into this variable.
pub(super) fn copied_header(scope: &Scope<'_>, variable: &str) -> Option<String> {
    scope.last("auth_request").filter(|directive| directive.word(1) != "off")?;
    let set = scope.all("auth_request_set").into_iter().find(|set| set.word(1) == variable)?;
    Some(set.word(2).strip_prefix("$upstream_http_")?.replace('_', "-"))
}

/// Where `error_page 401` sends a client, without the parameter `rd`, which the proxy adds.
pub(super) fn sign_in<'a>(scope: &Scope<'a>) -> Option<&'a str> {
    let page = scope.all("error_page").into_iter().find(|page| page.word(1) == "401")?;
    let mut url = page.words.last()?;
    if url.starts_with('@') {
        url = scope.0[1].block.iter().find(|location| location.word(1) == url)?.last("return")?.words.last()?;
    }
    let url = url.split("?rd=").next()?;
    let url = ["$scheme://$http_host", "$scheme://$host"].iter().find_map(|own| url.strip_prefix(own)).unwrap_or(url);
    (!url.contains('$') && !url.ends_with(".html")).then_some(url)
}
