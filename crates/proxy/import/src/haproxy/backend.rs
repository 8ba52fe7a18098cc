//! The servers of a backend, with their balancing and their checks.

use super::{Haproxy, Section};
use crate::model::{Action, Pool, Step};
use crate::source::{Directive, strs};
use crate::text::{self, Pairs, is_among, quote};

/// The words of `server` that take no value.
const FLAGS: &str = "check no-check backup no-backup disabled enabled ssl no-ssl check-ssl no-check-ssl send-proxy* agent-check \
    check-send-proxy no-* force-* tfo stick non-stick allow-0rtt ssl-reuse";
/// Those without effect in the proxy.
const NEEDLESS: &str = "cookie id resolvers resolve-* init-addr fastinter downinter observe error-limit on-error pool-* maxqueue \
    minconn ciphers ssl-m* force-* no-* tfo check-sni check-alpn check-send-proxy enabled ssl-reuse guid";

impl<'a> Haproxy<'a, '_> {
    /// The steps from the rules for the response to the targets.
    pub(super) fn backend(
        &mut self,
        front: Section<'a>,
        section: Section<'a>,
        transport: Option<&'static str>,
    ) -> Result<Step, String> {
        let own = section.own;
        section.all("mode");
        self.model.spend(1 + own.block.len().pow(2) / 256 + front.own.block.len() / 16)?;
        let mut pool = Pool { name: own.word(1).to_owned(), ..Pool::default() };
        pool.settings.extend(transport.map(|transport| ("protocol".to_owned(), quote(transport))));
        let health = self.servers(section, &mut pool);
        if pool.targets.is_empty() {
            return Ok(Step::new(own, Action::status(503)));
        }
        self.balancing(section, &mut pool.settings);
        if let Some(mut health) = health {
            self.check(section, &mut health);
            text::set(&mut pool.settings, "health", &text::table(&health));
        }
        let timeouts: &[_] = match transport {
            None => &[("connect", "connect"), ("server", "response_head"), ("server", "body"), ("tunnel", "tunnel")],
            Some(_) => &[("connect", "connect"), ("server", "tunnel"), ("tunnel", "tunnel")],
        };
        for (name, key) in timeouts {
            if let Some(timeout) = section.last(&format!("timeout {name}")) {
                self.model.set(
                    &mut pool.settings,
                    timeout,
                    &format!("timeouts.{key}"),
                    text::time(timeout.word(2), "ms"),
                );
            }
        }
        let mut steps = Vec::new();
        if transport.is_none() {
            let sections = if std::ptr::eq(front.own, own) { &[section][..] } else { &[section, front] };
            for section in sections {
                steps.extend(self.response_rules(*section));
                steps.extend(self.compression(*section));
            }
            steps.extend(self.error_pages(section));
        }
        steps.push(Step::new(own, Action::Forward(self.model.pool(pool))));
        Ok(Step::each(own, steps))
    }

    /// Returns the keys of `health`, if the servers are checked.
    fn servers(&mut self, section: Section<'a>, pool: &mut Pool) -> Option<Pairs> {
        let (mut shared, mut backups) = (None::<(Pairs, Pairs)>, 0);
        let defaults = section.all("default-server");
        for line in [section.all("server"), section.all("server-template")].concat() {
            let start = if line.name() == "server" { 3 } else { 4 };
            let mut options = Pairs::new();
            for default in defaults.iter().filter(|default| default.origin.line < line.origin.line) {
                read_options(default.from(1), &mut options);
            }
            read_options(line.from(start), &mut options);
            let (mut keys, mut settings, mut health) = self.server(line, &options);
            let first = shared.get_or_insert_with(|| (settings.clone(), health.clone()));
            if let Some(port) = text::get(&health, "port").filter(|port| Some(*port) != text::get(&first.1, "port")) {
                text::set(&mut keys, "health_port", port);
                health.clone_from(&first.1);
            }
            // A sorry server mostly has no check.
            if text::get(&keys, "backup").is_some() && health.is_empty() {
                (settings, health) = (settings.clone(), first.1.clone());
            }
            if text::get(&first.0, "target_tls") != text::get(&settings, "target_tls") {
                self.model.notes.undecided(line, "all targets of a service have the TLS of the first");
            } else if (&first.0, &first.1) != (&settings, &health) {
                self.model
                    .notes
                    .unsupported(line, "all targets of a service have the settings and the check of the first");
            }
            backups += usize::from(text::get(&keys, "backup").is_some());
            if let Err(why) = pool.add(&address(line.word(start - 1), section), keys) {
                self.model.notes.unsupported(line, &why);
            }
        }
        let (settings, mut health) = shared?;
        pool.settings.extend(settings);
        if backups > 1 && section.option("allbackups").is_none() {
            text::set(&mut pool.settings, "backups", "\"first\"");
            // The proxy takes the heaviest backup, and HAProxy the first.
            for target in pool.targets.iter_mut().filter(|target| text::get(target, "backup").is_some()) {
                text::set(target, "weight", &backups.to_string());
                backups -= 1;
            }
        }
        let is_checked = !health.is_empty();
        health.retain(|(key, _)| key != "check");
        is_checked.then_some(health)
    }

    /// The keys of the target, those of its service, and those of its check, which are empty without one.
    fn server(&mut self, line: &Directive, options: &Pairs) -> (Pairs, Pairs, Pairs) {
        let (mut keys, mut settings, mut health, mut tls) = (Pairs::new(), Pairs::new(), Pairs::new(), Pairs::new());
        let has = |name: &str| text::get(options, name).is_some();
        let mut agent = Pairs::new();
        for (name, value) in options {
            let number = || text::number(value).map(|number| number.to_string());
            let (table, key, value) = match (&**name, &**value) {
                ("weight", "1") | ("maxconn", "0") | ("ssl" | "agent-check" | "verify", _) => continue,
                ("weight", _) => (&mut keys, "weight", number()),
                ("maxconn", _) => (&mut keys, "connections_max", number()),
                ("backup", _) => (&mut keys, "backup", Ok("true".to_owned())),
                ("disabled", _) => (&mut keys, "draining", Ok("true".to_owned())),
                ("check", _) => (&mut health, "check", Ok(String::new())),
                ("port" | "rise" | "fall", _) => (&mut health, &**name, number()),
                ("inter", _) => (&mut health, "interval", text::time(value, "ms")),
                ("check-ssl", _) => (&mut health, "tls", Ok("true".to_owned())),
                ("agent-port", _) => (&mut agent, "port", number()),
                ("agent-inter", _) => (&mut agent, "interval", text::time(value, "ms")),
                ("slowstart", _) => (&mut settings, "slow_start", text::time(value, "ms")),
                ("on-marked-down", _) if has("check") => (&mut settings, "close_on_down", Ok("true".to_owned())),
                ("send-proxy", _) => (&mut settings, "send_proxy_protocol", Ok(quote("v1"))),
                (name, _) if name.starts_with("send-proxy-v2") => {
                    (&mut settings, "send_proxy_protocol", Ok(quote("v2")))
                }
                ("proto" | "alpn", "h2") => (&mut settings, "target_protocol", Ok(quote("http2"))),
                ("ca-file", file) if file != "@system-ca" => (&mut tls, "ca", Ok(quote(&self.based("ca-base", file)))),
                ("crt", file) => (&mut tls, "cert", Ok(quote(&self.based("crt-base", file)))),
                ("verifyhost", name) => (&mut tls, "server_name", Ok(quote(name))),
                ("sni", name) if name.starts_with("str(") && !has("verifyhost") => {
                    (&mut tls, "server_name", Ok(quote(name[4..].trim_end_matches(')'))))
                }
                (name, _) if is_among(name, NEEDLESS) || is_among(name, "alpn ca-file") => continue,
                ("crl-file", _) => {
                    self.model.notes.undecided(line, "the proxy has nothing like crl-file");
                    continue;
                }
                (name, _) => (&mut keys, "", Err(format!("its word {name}"))),
            };
            self.model.set(table, line, key, value);
        }
        let global = self.all.iter().filter(|it| it.name() == "global").find_map(|it| it.last("ssl-server-verify"));
        if text::get(options, "verify").or(global.map(|line| line.word(1))) == Some("none") {
            tls.retain(|(key, _)| key != "ca");
            text::set(&mut tls, "unverified", "true");
        }
        tls.extend(text::get(&tls, "cert").map(|file| ("key".to_owned(), file.to_owned())));
        if has("ssl") {
            text::set(&mut settings, "target_tls", &text::table(&tls));
            health.retain(|(key, _)| key != "tls" || has("port"));
        }
        if let Some(ca) = text::get(&tls, "ca").filter(|_| text::get(&health, "tls").is_some()) {
            text::set(&mut health, "ca", ca);
        }
        if has("agent-check") && has("agent-port") {
            text::set(&mut settings, "agent", &text::table(&agent));
        }
        health.retain(|_| has("check"));
        health.sort();
        (keys, settings, health)
    }

    fn balancing(&mut self, section: Section<'a>, settings: &mut Pairs) {
        if let Some(balance) = section.last("balance") {
            match balance.word(1).trim_end_matches(')').split_once('(').unwrap_or((balance.word(1), "")) {
                ("roundrobin" | "static-rr" | "", _) => {}
                ("leastconn", _) => text::set(settings, "policy", "\"least-connections\""),
                ("first", _) => text::set(settings, "policy", "\"max-connections\""),
                ("random", "1") => text::set(settings, "policy", "\"random\""),
                ("random", _) => text::set(settings, "policy", "\"two-choices\""),
                ("source", _) => text::set(settings, "affinity", "\"client\""),
                ("hdr", name) => text::set(settings, "affinity", &quote(&format!("header:{name}"))),
                ("uri", _) => {
                    text::set(settings, "policy", "\"hash\"");
                    text::set(settings, "hash_by", "\"path\"");
                }
                _ => self.model.notes.unsupported(balance, "the targets take turns instead"),
            }
        }
        if section.last("stick on src").is_some() {
            text::set(settings, "affinity", "\"client\"");
        }
        let is_http = text::get(settings, "protocol").is_none();
        if let Some(cookie) = section.last("cookie").filter(|_| is_http) {
            // With `prefix` or `rewrite`, the name is that of the application's cookie, which has to stay.
            let suffix = if cookie.words.iter().any(|word| word == "insert") { "" } else { "-target" };
            text::set(settings, "affinity", &quote(&format!("cookie:{}{suffix}", cookie.word(1))));
        }
        let retries = section.last("retries").and_then(|retries| text::number(retries.word(1)).ok());
        settings.extend(retries.map(|retries| ("retries".to_owned(), retries.min(10).to_string())));
        let statuses = section.last("retry-on").map_or(&[][..], |line| line.from(1)).iter();
        let statuses =
            Vec::from_iter(statuses.filter(|it| text::number(it).is_ok_and(|it| (400..600).contains(&it))).cloned());
        if !statuses.is_empty() && retries != Some(0) && is_http {
            text::set(settings, "retry_statuses", &text::array(&statuses));
        }
        if let Some(timeout) = section.last("timeout queue") {
            self.model.set(settings, timeout, "queue.wait_max", text::time(timeout.word(2), "ms"));
        }
    }

    /// Adds what the check asks. If the proxy cannot ask that, it only connects.
    fn check(&mut self, section: Section<'a>, health: &mut Pairs) {
        if let Some(timeout) = section.last("timeout check") {
            self.model.set(health, timeout, "timeout", text::time(timeout.word(2), "ms"));
        }
        let mut asking = health.clone();
        let line = if let Some(command) = section.option("external-check").and(section.last("external-check command")) {
            text::set(&mut asking, "command", &quote(command.word(2)));
            command
        } else if let Some(option) = section.option("httpchk") {
            self.http_check(section, option, &mut asking);
            option
        } else if let Some(option) = section.option("redis-check") {
            asking.extend([("send".to_owned(), quote("PING\r\n")), ("expect".to_owned(), quote("+PONG"))]);
            option
        } else if let Some(option) = section.option("tcp-check") {
            self.tcp_check(section, &mut asking);
            option
        } else {
            return text::set(health, "kind", "\"tcp\"");
        };
        match self.model.check(&format!("health = {}", text::table(&asking))) {
            Ok(()) => *health = asking,
            Err(why) => {
                self.model.notes.unsupported(line, &format!("{why}; the check only connects"));
                text::set(health, "kind", "\"tcp\"");
            }
        }
    }

    fn http_check(&mut self, section: Section<'a>, option: &Directive, health: &mut Pairs) {
        let path = option.from(2).iter().find(|word| word.starts_with('/')).map_or("/", |path| path);
        let (key, value) = if path == "/" { ("kind", "http") } else { ("path", path) };
        text::set(health, key, &quote(value));
        if let Some((_, host)) = option.word(4).split_once("Host:") {
            let host = if host.trim().is_empty() { option.word(5) } else { host.trim() };
            text::set(health, "host", &quote(host.split('\r').next().unwrap_or_default()));
        }
        for line in section.all("http-check") {
            match strs(line.from(1))[..] {
                ["expect", "status", status] if text::number(status).is_ok() => text::set(health, "status", status),
                ["expect", "status" | "rstatus", statuses]
                    if statuses.trim_start_matches(['^', '(']).starts_with('2') =>
                {
                    self.model.notes.needless(line, "the check passes with 200 to 399");
                }
                ["send" | "connect", ref words @ ..] => {
                    for (at, word) in words.iter().enumerate() {
                        match (&*word.to_ascii_lowercase(), words.get(at + 1)) {
                            ("uri", Some(path)) => text::set(health, "path", &quote(path)),
                            ("host", Some(host)) => text::set(health, "host", &quote(host)),
                            ("port", Some(port)) if text::number(port).is_ok() => text::set(health, "port", port),
                            ("ssl", _) => text::set(health, "tls", "true"),
                            _ => {}
                        }
                    }
                }
                _ => self.model.notes.unsupported(line, "the check judges only the status"),
            }
        }
    }

    /// The proxy sends all at once, and waits for the last text that is not the answer to `QUIT`.
    fn tcp_check(&mut self, section: Section<'a>, health: &mut Pairs) {
        let (mut sent, mut has_quit) = (String::new(), false);
        text::set(health, "kind", "\"tcp\"");
        for line in section.all("tcp-check") {
            match strs(line.from(1))[..] {
                ["send", text, ..] if text.to_ascii_uppercase().starts_with("QUIT") => has_quit = true,
                ["send", text, ..] => sent.push_str(text),
                ["expect", "string", _, ..] if has_quit => {}
                ["expect", "string", text, ..] => text::set(health, "expect", &quote(text)),
                ["connect", "port", port] if text::number(port).is_ok() => text::set(health, "port", port),
                ["connect", "ssl"] => text::set(health, "tls", "true"),
                ["connect"] | ["comment", ..] => {}
                _ => self.model.notes.unsupported(line, "a check sends one text, and expects one"),
            }
        }
        if !sent.is_empty() {
            text::set(health, "send", &quote(&sent));
        }
    }

    fn compression(&mut self, section: Section<'a>) -> Option<Step> {
        let line = section.last("compression algo")?;
        let types =
            section.last("compression type").map(|types| format!("{{ types = {} }}", text::list(types.from(2))));
        Some(self.model.step(line, Action::rule("compress", types.as_deref().unwrap_or("true")), None))
    }

    /// HAProxy's files are whole responses, of which the proxy takes the body.
    fn error_pages(&mut self, section: Section<'a>) -> Vec<Step> {
        let mut steps = Vec::new();
        for line in section.all("errorfile") {
            if line.word(2).starts_with("/etc/haproxy/errors/")
                && line.word(2).ends_with(&format!("/{}.http", line.word(1)))
            {
                self.model.notes.needless(line, "the proxy has its own texts, unless you set error_pages");
                continue;
            }
            let response = self.reader.surroundings.read(&self.reader.beside(line.word(2))).unwrap_or_default();
            let Some((_, body)) = response.split_once("\r\n\r\n").or(response.split_once("\n\n")) else {
                self.model.notes.unsupported(line, "its file cannot be read");
                continue;
            };
            let key = format!("error_pages.{}", text::key(line.word(1)));
            steps.push(self.model.step(line, Action::rule(&key, &format!("{{ body = {} }}", quote(body))), None));
        }
        steps
    }
}

fn read_options(words: &[String], options: &mut Pairs) {
    let mut words = words.iter();
    while let Some(name) = words.next() {
        options.retain(|(known, _)| name.strip_prefix("no-") != Some(known));
        let value = if is_among(name, FLAGS) { "" } else { words.next().map_or("", |value| value) };
        text::set(options, name, value);
    }
}

/// A server without a port has the one that the client connected to.
fn address(written: &str, section: Section<'_>) -> String {
    let written = ["unix@", "ipv4@", "ipv6@"].iter().find_map(|it| written.strip_prefix(it)).unwrap_or(written);
    match (written.rsplit_once(':'), &section.all("bind")[..]) {
        _ if written.starts_with('/') => format!("unix:{written}"),
        (Some((host, port)), _) if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        (None, [bind]) => format!("{written}:{}", bind.word(1).rsplit(':').next().unwrap_or_default()),
        _ => written.to_owned(),
    }
}
