//! The targets of `proxy_pass`, with their `upstream`, and the servers of `stream`, which have little else.

use super::guards::upstream_key;
use super::{Nginx, Scope};
use crate::model::{Action, Pool, Step, with_port};
use crate::source::Directive;
use crate::text::{self, Pairs, quote};

/// What the URL of `proxy_pass` names.
pub(super) struct Target {
    pub(super) pool: Pool,
    /// nginx's `$proxy_host`.
    pub(super) host: String,
    /// May be empty, and may have variables.
    pub(super) path: String,
}

impl<'a> Nginx<'a, '_> {
    pub(super) fn stream(&mut self, scope: &Scope<'a>, settings: &mut Pairs) -> Result<Vec<Step>, String> {
        let mut steps = self.guards(scope);
        let is_udp = scope.own().block.iter().any(|it| it.name() == "listen" && it.words.contains(&"udp".to_owned()));
        if let Some(timeout) = scope.last("proxy_timeout").filter(|_| is_udp) {
            self.model.set(settings, timeout, "timeouts.idle", text::time(timeout.word(1), "s"));
        }
        let Some(pass) = scope.last("proxy_pass") else { return Ok(steps) };
        steps.push(self.for_each_value(scope, pass, pass.word(1), &mut |nginx, address| {
            let scheme = if scope.value("proxy_ssl") == "on" { "https" } else { "http" };
            let mut pool = match nginx.target(scope, &format!("{scheme}://{address}")) {
                Ok(target) => target.pool,
                Err(_) if address.is_empty() => return Step::new(pass, Action::status(403)),
                Err(why) => return nginx.model.unserved(pass, &why),
            };
            text::set(&mut pool.settings, "protocol", if is_udp { "\"udp\"" } else { "\"tcp\"" });
            if scope.value("proxy_protocol") == "on" {
                text::set(&mut pool.settings, "send_proxy_protocol", "\"v1\"");
            }
            if let Some(timeout) = scope.last("proxy_timeout").filter(|_| !is_udp) {
                nginx.model.set(&mut pool.settings, timeout, "timeouts.tunnel", text::time(timeout.word(1), "s"));
            }
            Step::new(pass, Action::Forward(nginx.model.pool(pool)))
        }));
        self.model.spend(1)?;
        Ok(steps)
    }

    pub(super) fn target(&mut self, scope: &Scope<'a>, url: &str) -> Result<Target, String> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("grpc", url));
        let (host, path) = match rest.strip_prefix("unix:") {
            Some(socket) => {
                socket.split_once(':').map_or((rest, ""), |(socket, path)| (&rest[..5 + socket.len()], path))
            }
            None => rest.split_at(rest.find(['/', '$']).unwrap_or(rest.len())),
        };
        let is_path =
            ["/", "$request_uri", "$uri", "${request_uri}", "${uri}", "$1"].iter().any(|it| path.starts_with(it));
        if !text::is_among(scheme, "http https grpc grpcs") || !(path.is_empty() || is_path) {
            return Err("a variable cannot choose the target".to_owned());
        }
        let (has_tls, mut pool) = (scheme.ends_with('s'), Pool { name: host.to_owned(), ..Pool::default() });
        let port = if has_tls { 443 } else { 80 };
        match self.top.block.iter().find(|it| it.name() == "upstream" && it.word(1).eq_ignore_ascii_case(host)) {
            Some(upstream) => self.upstream(upstream.take(), &mut pool),
            None => pool.add(&with_port(host, port), Pairs::new())?,
        }
        if scheme.starts_with("grpc") {
            text::set(&mut pool.settings, "target_protocol", "\"http2\"");
        }
        if has_tls {
            let tls = self.target_tls(scope, if scheme == "grpcs" { "grpc" } else { "proxy" }, host);
            text::set(&mut pool.settings, "target_tls", &text::table(&tls));
        }
        self.patience(scope, &mut pool.settings);
        let host = if host.starts_with("unix:") { "localhost" } else { host.trim_end_matches(&format!(":{port}")) };
        Ok(Target { pool, host: host.to_owned(), path: path.to_owned() })
    }

    fn target_tls(&mut self, scope: &Scope<'a>, module: &str, host: &str) -> Pairs {
        let value = |name: &str| Some(scope.value(&format!("{module}_ssl_{name}"))).filter(|value| !value.is_empty());
        let mut tls = Pairs::new();
        let name = value("name").filter(|name| !name.contains('$'));
        if value("verify") == Some("on") {
            tls.extend(value("trusted_certificate").map(|file| ("ca".to_owned(), quote(file))));
            // nginx verifies the name of the upstream, and not that of each server.
            text::set(&mut tls, "server_name", &quote(name.or(host.split(':').next()).unwrap_or(host)));
        } else {
            text::set(&mut tls, "unverified", "true");
            tls.extend(name.map(|name| ("server_name".to_owned(), quote(name))));
        }
        if let (Some(cert), Some(key)) = (value("certificate"), value("certificate_key")) {
            tls.extend([("cert".to_owned(), quote(cert)), ("key".to_owned(), quote(key))]);
        }
        tls
    }

    /// Timeouts and retries.
    fn patience(&mut self, scope: &Scope<'a>, settings: &mut Pairs) {
        let reading = "proxy_read_timeout grpc_read_timeout";
        for (names, key) in [("proxy_connect_timeout", "connect"), (reading, "response_head"), (reading, "body")] {
            if let Some(timeout) = scope.last(names) {
                self.model.set(settings, timeout, &format!("timeouts.{key}"), text::time(timeout.word(1), "s"));
            }
        }
        let causes = scope.last("proxy_next_upstream").map_or(&[][..], |directive| directive.from(1));
        let statuses = causes.iter().filter_map(|cause| cause.strip_prefix("http_")?.parse::<u16>().ok());
        let statuses = Vec::from_iter(statuses.filter(|status| (400..600).contains(status)).map(|it| it.to_string()));
        let tries = text::number(scope.value("proxy_next_upstream_tries")).unwrap_or(0);
        if causes == ["off"] || tries == 1 {
            return text::set(settings, "retries", "0");
        }
        if tries > 0 {
            text::set(settings, "retries", &(tries - 1).min(10).to_string());
        }
        if !statuses.is_empty() {
            text::set(settings, "retry_statuses", &text::array(&statuses));
        }
    }

    fn upstream(&mut self, upstream: &Directive, pool: &mut Pool) {
        let _ = self.model.spend(upstream.block.len().pow(2) / 256); // the caller's next step ends the import
        for directive in &upstream.block {
            let settings = &mut pool.settings;
            match (directive.name(), directive.word(1)) {
                ("server", address) => {
                    let keys = self.server_keys(directive);
                    if let Err(why) = pool.add(&with_port(address, 80), keys) {
                        self.model.notes.unsupported(directive, &why);
                    }
                }
                ("least_conn", _) => text::set(settings, "policy", "\"least-connections\""),
                ("random", "two") => text::set(settings, "policy", "\"two-choices\""),
                ("random", _) => text::set(settings, "policy", "\"random\""),
                ("ip_hash", _) => text::set(settings, "affinity", "\"client\""),
                ("sticky", "cookie") => {
                    text::set(settings, "affinity", &quote(&format!("cookie:{}", directive.word(2))))
                }
                ("hash", "$uri" | "$request_uri") => {
                    text::set(settings, "policy", "\"hash\"");
                    text::set(settings, "hash_by", "\"path\"");
                }
                ("hash", key) => match upstream_key(key) {
                    Some(key) => text::set(settings, "affinity", &quote(&key.replace("cookie:", "app-cookie:"))),
                    None => continue,
                },
                _ => continue,
            }
            directive.take();
        }
    }

    fn server_keys(&mut self, server: &Directive) -> Pairs {
        let mut keys = Pairs::new();
        for parameter in server.from(2) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            match (name, text::number(value)) {
                ("weight", Ok(1)) | ("max_conns", Ok(0)) | ("resolve", _) => {}
                ("weight", Ok(weight)) => text::set(&mut keys, "weight", &weight.to_string()),
                ("max_conns", Ok(count)) => text::set(&mut keys, "connections_max", &count.to_string()),
                ("backup", _) => text::set(&mut keys, "backup", "true"),
                ("down", _) => text::set(&mut keys, "draining", "true"),
                ("max_fails" | "fail_timeout", _) => {
                    self.model.notes.needless(server, &format!("{name}: the proxy ejects targets by `outliers`"));
                }
                _ => self.model.notes.unsupported(server, &format!("its parameter {name}")),
            }
        }
        keys
    }
}
