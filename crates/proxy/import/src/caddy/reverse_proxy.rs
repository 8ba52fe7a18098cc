//! `reverse_proxy`, and `forward_auth`, which names its judge in the same way.

use super::Caddy;
use super::matcher::Matcher;
use crate::model::{Action, Edit, Pool, Side, Step, with_port};
use crate::source::{Directive, strs};
use crate::text::{self, Pairs, is_among, quote};

/// The most targets that a range of ports stands for.
const RANGE_LENGTH_MAX: usize = 100;

impl<'a> Caddy<'a> {
    pub(super) fn reverse_proxy(&mut self, directive: &'a Directive, matcher: &Matcher<'a>) -> Step {
        let pool = match self.pool(directive, matcher.arguments) {
            Ok(pool) => pool,
            Err(why) => return self.model.unserved(directive, &why),
        };
        let mut steps = Vec::new();
        for line in &directive.block {
            match line.name() {
                "header_up" if names_target(line) => steps.push(match &pool.targets[..] {
                    [target] => {
                        let address = target[0].1.trim_matches('"').to_owned();
                        self.model.header(line, (Side::Request, Edit::Set), line.word(1), Ok(address), None)
                    }
                    _ => self.model.instead(line, &Action::nothing(), "all targets get the same value"),
                }),
                "header_up" => steps.push(self.headers(line, line.from(1), Side::Request, matcher.groups)),
                "header_down" => steps.push(self.headers(line, line.from(1), Side::Response, matcher.groups)),
                "rewrite" => steps.push(self.rewrite(line, line.word(1), matcher.groups)),
                // With it, a response can refuse a request or let it go on, as in `forward_auth`.
                "handle_response" => self.model.notes.undecided(line.take_all(), "the proxy does not judge responses"),
                "trusted_proxies" if text::get(&self.settings, "trusted_proxies").is_none() => {
                    self.model
                        .notes
                        .unsupported(line, "set trusted_proxies, which also changes the address that guards see");
                }
                "trusted_proxies" => self.model.notes.needless(line, ""),
                _ => {}
            }
        }
        steps.push(Step::new(directive, Action::Forward(self.model.pool(pool))));
        Step::each(directive, steps)
    }

    pub(super) fn forward_auth(&mut self, directive: &'a Directive, upstreams: &[String]) -> Step {
        match self.question(directive, upstreams) {
            Ok((keys, renamed)) => {
                let mut steps =
                    vec![self.model.step(directive, Action::rule("forward_auth", &text::table(&keys)), None)];
                for (from, to) in renamed {
                    let value = Ok(format!("{{header:{from}}}"));
                    steps.push(self.model.header(directive, (Side::Request, Edit::Set), &to, value, None));
                }
                Step::each(directive, steps)
            }
            Err(why) => self.model.instead(directive.take_all(), &Action::rule("forward_auth", ""), &why),
        }
    }

    /// The keys of `forward_auth`, and the copied headers that get another name.
    fn question(&mut self, directive: &Directive, upstreams: &[String]) -> Result<(Pairs, Pairs), String> {
        let pool = Pool { is_asked: true, ..self.pool(directive, upstreams)? };
        let address = pool.targets[0][0].1.clone();
        let pool = self.model.pool(pool);
        let mut keys = vec![("service".to_owned(), quote(&self.model.pools[pool].name))];
        keys.extend(directive.last("uri").map(|uri| ("path".to_owned(), quote(uri.word(1)))));
        let (mut headers, mut copied, mut renamed) = (Pairs::new(), Vec::new(), Pairs::new());
        for line in directive.all("header_up") {
            match &*line.word(1).to_ascii_lowercase() {
                "host" if names_target(line) => text::set(&mut keys, "host", &address),
                "host" if !line.word(2).contains('{') => text::set(&mut keys, "host", &quote(line.word(2))),
                name if is_among(name, "host x-real-ip x-forwarded-* x-original-*") && line.word(2).contains('{') => {}
                name if name.starts_with(['+', '-']) || line.word(2).contains('{') => {
                    return Err(format!("the header {name} of its question has no fixed value"));
                }
                _ => text::set(&mut headers, &text::key(line.word(1)), &quote(line.word(2))),
            }
        }
        for line in directive.all("copy_headers") {
            for name in line.take_all().from(1).iter().chain(line.block.iter().flat_map(|inner| &inner.words)) {
                renamed.extend(name.split_once('>').map(|(from, to)| (from.to_owned(), to.to_owned())));
                copied.extend(name.split('>').next().map(str::to_owned));
            }
        }
        for line in directive.all("handle_response") {
            self.model.notes.undecided(line.take_all(), "only a 2xx passes, and `sign_in` can redirect after a 401");
        }
        keys.extend((!headers.is_empty()).then(|| ("headers".to_owned(), text::table(&headers))));
        keys.extend((!copied.is_empty()).then(|| ("copy_headers".to_owned(), text::list(&copied))));
        Ok((keys, renamed))
    }

    /// It has at least one target.
    fn pool(&mut self, directive: &Directive, upstreams: &[String]) -> Result<Pool, String> {
        let (mut pool, mut tls) = (Pool::default(), None);
        for upstream in upstreams.iter().chain(directive.all("to").into_iter().flat_map(|to| to.from(1))) {
            let (scheme, address) = upstream.split_once("://").unwrap_or(("", upstream));
            let address = address.trim_end_matches('/');
            if scheme == "https" || scheme.is_empty() && address.ends_with(":443") {
                tls = Some(Pairs::new());
            }
            if scheme == "h2c" || address.starts_with("unix+h2c/") {
                text::set(&mut pool.settings, "target_protocol", "\"http2\"");
            }
            let address = match address.strip_prefix("unix/").or(address.strip_prefix("unix+h2c/")) {
                Some(path) => format!("unix:{path}"),
                None if address.starts_with(':') => format!("localhost{address}"),
                None => with_port(address, if scheme == "https" { 443 } else { 80 }),
            };
            if pool.name.is_empty() {
                pool.name.clone_from(&address);
            }
            self.model.spend(1 + pool.targets.len() / 16)?;
            for address in each_port(&address) {
                pool.add(&address, Pairs::new())?;
            }
        }
        if pool.targets.is_empty() {
            return Err("it names no target".to_owned());
        }
        if let Some(transport) = directive.last("transport") {
            self.transport(transport, &mut pool.settings, &mut tls)?;
        }
        pool.settings.extend(tls.map(|tls| ("target_tls".to_owned(), text::table(&tls))));
        self.balancing(directive, &mut pool);
        self.check(directive, &mut pool.settings);
        Ok(pool)
    }

    fn transport(
        &mut self,
        transport: &Directive,
        settings: &mut Pairs,
        tls: &mut Option<Pairs>,
    ) -> Result<(), String> {
        if transport.word(1) != "http" {
            return Err("let a target that speaks HTTP do this".to_owned());
        }
        for line in &transport.block {
            let mut set_tls = |key, value: &str| text::set(tls.get_or_insert_default(), key, value);
            match strs(&line.words)[..] {
                ["tls"] => drop(tls.get_or_insert_default()),
                ["tls_insecure_skip_verify"] => set_tls("unverified", "true"),
                ["tls_server_name", name] if !name.contains('{') => set_tls("server_name", &quote(name)),
                ["tls_trusted_ca_certs", file] | ["tls_trust_pool", "file", file] => set_tls("ca", &quote(file)),
                ["tls_client_auth", cert, key] => {
                    set_tls("cert", &quote(cert));
                    set_tls("key", &quote(key));
                }
                ["versions", ref versions @ ..] if versions.contains(&"1.1") => {}
                ["versions", ..] => text::set(settings, "target_protocol", "\"http2\""),
                ["proxy_protocol", version @ ("v1" | "v2")] => {
                    text::set(settings, "send_proxy_protocol", &quote(version))
                }
                ["dial_timeout", time] => self.model.set(settings, line, "timeouts.connect", text::time(time, "s")),
                ["read_timeout", time] => {
                    self.model.set(settings, line, "timeouts.response_head", text::time(time, "s"));
                    self.model.set(settings, line, "timeouts.body", text::time(time, "s"));
                }
                ["response_header_timeout", time] => {
                    self.model.set(settings, line, "timeouts.response_head", text::time(time, "s"));
                }
                ["max_conns_per_host", count] if text::number(count).is_ok_and(|count| count > 0) => {
                    text::set(settings, "connections_max", count.trim_start_matches(['+', '0']));
                }
                _ => continue,
            }
            line.take();
        }
        Ok(())
    }

    fn balancing(&mut self, directive: &Directive, pool: &mut Pool) {
        let settings = &mut pool.settings;
        if let Some(retries) = directive.last("lb_retries") {
            self.model.set(
                settings,
                retries,
                "retries",
                text::number(retries.word(1)).map(|it| it.min(10).to_string()),
            );
        }
        let Some(policy) = directive.last("lb_policy") else { return };
        match strs(policy.from(1))[..] {
            ["round_robin"] => {}
            ["random"] => text::set(settings, "policy", "\"random\""),
            ["random_choose", ..] => text::set(settings, "policy", "\"two-choices\""),
            ["least_conn"] => text::set(settings, "policy", "\"least-connections\""),
            ["first"] => text::set(settings, "policy", "\"max-connections\""),
            ["ip_hash" | "client_ip_hash"] => text::set(settings, "affinity", "\"client\""),
            ["header", name] => text::set(settings, "affinity", &quote(&format!("header:{name}"))),
            ["cookie", ref name @ ..] => {
                text::set(settings, "affinity", &quote(&format!("cookie:{}", name.first().unwrap_or(&"lb"))))
            }
            ["uri_hash"] => {
                text::set(settings, "policy", "\"hash\"");
                text::set(settings, "hash_by", "\"path\"");
            }
            ["weighted_round_robin", ref weights @ ..] => {
                for (target, weight) in pool.targets.iter_mut().zip(weights) {
                    self.model.set(target, policy, "weight", text::number(weight).map(|weight| weight.to_string()));
                }
            }
            _ => self.model.notes.unsupported(policy, "the targets take turns instead"),
        }
    }

    fn check(&mut self, directive: &Directive, settings: &mut Pairs) {
        let Some(first) =
            directive.block.iter().find(|line| is_among(line.name(), "health_uri health_path health_port"))
        else {
            return;
        };
        let mut health = vec![("interval".to_owned(), quote("30s"))];
        for line in &directive.block {
            let (value, number) = (line.word(1), text::number(line.word(1)).map(|number| number.to_string()));
            let (key, value) = match line.name() {
                "health_uri" | "health_path" => ("path", Ok(quote(value))),
                "health_port" => ("port", number),
                "health_interval" => ("interval", text::time(value, "s")),
                "health_timeout" => ("timeout", text::time(value, "s")),
                "health_status" if value == "2xx" => {
                    self.model.notes.needless(line, "the check passes with 200 to 399");
                    continue;
                }
                "health_status" => ("status", number),
                "health_passes" => ("rise", number),
                "health_fails" => ("fall", number),
                _ => continue,
            };
            self.model.set(&mut health, line, key, value);
        }
        // In Caddy, one failure is enough.
        for key in ["rise", "fall"] {
            if text::get(&health, key).is_none() {
                text::set(&mut health, key, "1");
            }
        }
        let health = text::table(&health);
        let checked = self.model.check(&format!("health = {health}"));
        self.model.set(settings, first, "health", checked.map(|()| health));
    }
}

/// Whether a header's value is the address of the target.
fn names_target(line: &Directive) -> bool {
    is_among(line.word(2), "{upstream_hostport} {http.reverse_proxy.upstream.hostport}")
}

/// The addresses that one like `app:8001-8003` stands for.
fn each_port(address: &str) -> Vec<String> {
    let range = address.rsplit_once(':').and_then(|(host, ports)| {
        let (first, last) = ports.split_once('-')?;
        Some((host, first.parse::<u16>().ok()?..=last.parse().ok()?))
    });
    match range.filter(|(_, ports)| ports.len() <= RANGE_LENGTH_MAX) {
        Some((host, ports)) => ports.map(|port| format!("{host}:{port}")).collect(),
        None => vec![address.to_owned()],
    }
}
