//! Reads HAProxy: each `frontend` and `listen` becomes a site, and each `backend` a pool.
//!
//! Rules run by their kind, wherever they stand: `tcp-request`, `monitor-uri`, `http-request`, `redirect`, and then `use_backend`.
//! The rules of the backend follow in the same order.

mod acl;
mod backend;
mod rules;
mod syntax;

use std::collections::BTreeMap;
use std::path::Path;

use crate::condition::{Case, Condition, Shape};
use crate::model::{Action, Listener, Model, Site, Step, listen_address};
use crate::report::{Verdict, by_name};
use crate::source::{Directive, Reader, strs};
use crate::text::{self, Pairs, is_among, quote};

/// Tuning, logging, and what the proxy does anyway.
const NEEDLESS: &str = "log* daemon user group uid gid chroot pidfile nbproc nbthread cpu-map master-worker ulimit-n tune.* \
    ssl-default-* ssl-dh-param-file spread-checks node description hard-stop-after fullconn backlog timeout retries capture \
    unique-id-* http-reuse hash-type mode acl resolvers stick-table ca-base crt-base external-check insecure-fork-wanted quiet debug \
    server-state-* load-server-state-from-file default-server balance id enabled userlist compression expose-* h1-case-* http-check \
    tcp-check cookie declare nosplice httpclient.* cluster-secret limited-quic strict-limits fd-hard-limit insecure-setuid-wanted";
const NEEDLESS_OPTIONS: &str = "httplog tcplog dontlog* log* forwardfor http-server-close http-keep-alive httpclose forceclose \
    redispatch tcpka clitcpka srvtcpka abortonclose splice-* contstats http-pretend-keepalive tcp-smart-* socket-stats nolinger \
    http-buffer-request prefer-last-server http-use-htx http-ignore-probes independent-streams http-no-delay idle-close-on-response \
    httpchk tcp-check allbackups";

/// A section, with the `defaults` that it builds on.
#[derive(Clone, Copy)]
struct Section<'a> {
    own: &'a Directive,
    defaults: Option<&'a Directive>,
}

struct Haproxy<'a, 'r> {
    model: &'a mut Model,
    reader: &'a Reader<'r>,
    all: &'a [Directive],
    sections: Vec<Section<'a>>,
    /// The conditions of named ACLs, by the line of their section and their name.
    acls: BTreeMap<(usize, String), Condition>,
}

pub(crate) fn read(text: &str, reader: &mut Reader<'_>, model: &mut Model) -> Result<(), String> {
    let mut all = syntax::parse(text, reader)?;
    inherit_defaults(&mut all, model)?;
    let (mut sections, mut latest) = (Vec::new(), None);
    for own in &all {
        match own.name() {
            "defaults" => latest = Some(own.take()),
            "global" => drop(own.take()),
            "frontend" | "backend" | "listen" => {
                let is_named = |it: &&Directive| it.name() == "defaults" && it.word(1) == own.word(3);
                let named = all.iter().filter(|_| own.word(2) == "from").find(is_named);
                sections.push(Section { own, defaults: named.or(latest) });
            }
            _ => {}
        }
    }
    let mut haproxy = Haproxy { model, reader, all: &all, sections: sections.clone(), acls: BTreeMap::new() };
    for section in sections.into_iter().filter(|section| section.own.name() != "backend") {
        haproxy.frontend(section)?;
    }
    model.notes.sweep(&all, judge);
    Ok(())
}

/// Gives each `defaults NAME from OTHER` the lines of the other, before its own.
fn inherit_defaults(all: &mut [Directive], model: &mut Model) -> Result<(), String> {
    for at in 0..all.len() {
        let (earlier, later) = all.split_at_mut(at);
        let ["defaults", .., "from", name] = strs(&later[0].words)[..] else { continue };
        let Some(parent) = earlier.iter().rfind(|it| it.name() == "defaults" && it.word(1) == name) else {
            model.notes.undecided(&later[0], "the defaults that it builds on are not in this file");
            continue;
        };
        model.spend(parent.block.len() + at / 16)?;
        let inherited = parent.block.iter().map(|line| Directive { is_taken: false.into(), ..line.clone() });
        later[0].block.splice(..0, inherited);
        parent.take_all(); // the copies get the notes
    }
    Ok(())
}

fn judge(directive: &Directive) -> (Verdict, &'static str) {
    let skipped = usize::from(directive.name() == "no");
    match (directive.word(skipped), directive.word(skipped + 1)) {
        ("backend", _) => (Verdict::WithoutEffect, "no translated rule leads to it"),
        ("stats", "socket" | "timeout" | "maxconn") => (Verdict::WithoutEffect, ""),
        ("stats", _) => (Verdict::NotSupported, "`admin` in [proxy] serves /metrics and /report"),
        ("option", name) if is_among(name, NEEDLESS_OPTIONS) || skipped == 1 => (Verdict::WithoutEffect, ""),
        ("option", _) => (Verdict::NotSupported, ""),
        ("maxconn", _) => (Verdict::WithoutEffect, "the proxy's limit is clients_max in [proxy]"),
        ("filter", "compression" | "trace") => (Verdict::WithoutEffect, ""),
        (name, _) if is_among(name, NEEDLESS) => (Verdict::WithoutEffect, ""),
        (name, _)
            if is_among(name, ".if .elif .else filter http-request tcp-request tcp-response req* rspdeny rspideny") =>
        {
            (Verdict::Undecided, "it may keep somebody out")
        }
        ("lua-load", _) => (Verdict::NotSupported, ""),
        (name, _) => by_name(name),
    }
}

impl<'a> Section<'a> {
    /// Takes the lines that begin with these words, those of `defaults` first.
    fn all(self, words: &str) -> Vec<&'a Directive> {
        let lines = self.defaults.into_iter().chain([self.own]).flat_map(|section| &section.block);
        let begins = |line: &&Directive| words.split(' ').enumerate().all(|(at, word)| line.word(at) == word);
        lines.filter(begins).map(Directive::take).collect()
    }

    fn last(self, words: &str) -> Option<&'a Directive> {
        self.all(words).pop()
    }

    /// The line `option NAME`, unless a later one says `no`.
    fn option(self, name: &str) -> Option<&'a Directive> {
        let off = self.last(&format!("no option {name}")).map_or(0, |line| line.origin.line);
        self.last(&format!("option {name}")).filter(|on| on.origin.line > off)
    }

    /// The default is TCP. But a part of a file lacks its `defaults`, so there the rules tell.
    fn is_http(self) -> bool {
        let needs_http = |line: &Directive| {
            is_among(line.name(), "http-request http-response redirect cookie")
                || line.words.iter().any(|word| is_among(word, "path* hdr* req.hdr* forwardfor httplog"))
        };
        let guess = || self.defaults.is_none() && self.own.block.iter().any(needs_http);
        self.last("mode").map_or_else(guess, |mode| mode.word(1) == "http")
    }
}

impl<'a> Haproxy<'a, '_> {
    fn frontend(&mut self, section: Section<'a>) -> Result<(), String> {
        let own = section.own.take();
        if let Some(disabled) = section.last("disabled") {
            own.take_all();
            self.model.notes.needless(disabled, "its section is left out");
            return Ok(());
        }
        let choices = section.all("use_backend");
        let default =
            section.last("default_backend").filter(|it| own.name() != "listen" || it.origin.line > own.origin.line);
        let has_servers = own.block.iter().any(|line| is_among(line.name(), "server server-template"));
        let shows_figures = |line: &Directive| line.name() == "stats" || line.word(2) == "prometheus-exporter";
        if choices.is_empty() && default.is_none() && !has_servers && own.block.iter().any(shows_figures) {
            self.model.notes.unsupported(own.take_all(), "`admin` in [proxy] serves /metrics and /report");
            return Ok(());
        }
        let backends =
            Vec::from_iter(choices.iter().chain(&default).filter_map(|line| self.backend_named(line.word(1))));
        let is_http = section.is_http() || !backends.is_empty() && backends.iter().all(|backend| backend.is_http());
        let transport = (!is_http).then_some("tcp");
        let mut site = Site { name: own.word(1).to_owned(), origin: own.origin.clone(), transport, ..Site::default() };
        for bind in section.all("bind") {
            site.listeners.extend(self.bind(bind));
        }
        if own.word(2).contains(':') {
            site.listeners.extend(self.addresses(own, own.word(2), None, false));
        }
        if site.listeners.is_empty() {
            self.model.notes.unsupported(own, "it has no address that the proxy can listen on");
        }
        for (words, key) in
            [("timeout http-request", "timeouts.request_head"), ("timeout http-keep-alive", "timeouts.idle")]
        {
            if let Some(timeout) = is_http.then(|| section.last(words)).flatten() {
                self.model.set(&mut site.settings, timeout, key, text::time(timeout.word(2), "ms"));
            }
        }

        site.steps = self.request_rules(section, &mut site.settings)?;
        let mut ways = Vec::new();
        for choice in choices {
            let when = self.condition(section, choice.from(2));
            ways.extend(self.ways(section, choice, transport)?.into_iter().map(|way| way.when(when.clone())));
        }
        match default {
            Some(default) => ways.extend(self.ways(section, default, transport)?),
            None if has_servers => ways.push(self.backend(section, section, transport)?),
            None => {}
        }
        ways.push(Step::new(own, Action::status(503)));
        site.steps.push(Step::first(own, ways));
        self.model.notes.sweep(&own.block, judge);
        self.model.add(site);
        Ok(())
    }

    fn backend_named(&self, name: &str) -> Option<Section<'a>> {
        self.sections.iter().copied().find(|it| it.own.name() != "frontend" && it.own.word(1) == name)
    }

    /// The steps into the backend of `use_backend` or `default_backend`. A map of hosts gives one for each entry.
    fn ways(
        &mut self,
        front: Section<'a>,
        line: &'a Directive,
        transport: Option<&'static str>,
    ) -> Result<Vec<Step>, String> {
        let mut ways = Vec::new();
        let Some(entries) = self.backends_by_host(line.word(1)) else {
            return Ok(vec![self.model.unserved(line, "a variable cannot choose the backend")]);
        };
        for (when, name) in entries {
            self.model.spend(1 + self.sections.len() / 16)?;
            let Some(backend) = self.backend_named(&name) else {
                ways.push(self.model.unserved(line, "its backend is not in this file").when(when));
                continue;
            };
            let mut steps = self.request_rules(backend, &mut Pairs::new())?;
            steps.push(self.backend(front, backend, transport)?);
            self.model.notes.sweep(&backend.own.take().block, judge);
            ways.push(Step::each(line, steps).when(when));
        }
        Ok(ways)
    }

    fn backends_by_host(&self, name: &str) -> Option<Vec<(Condition, String)>> {
        let Some(sample) = name.strip_prefix("%[") else {
            return (!name.contains("%[")).then(|| vec![(Condition::always(), name.to_owned())]);
        };
        let (fetch, map) = sample.strip_suffix(")]")?.rsplit_once('(')?;
        let (fetch, converter) = fetch.rsplit_once(',')?;
        if !is_among(converter, "map map_str map_dom") || !acl::is_host(fetch) {
            return None;
        }
        let (file, default) = map.split_once(',').map_or((map, None), |(file, default)| (file, Some(default)));
        let mut entries = Vec::new();
        for line in self.lines_of(file)? {
            let (host, backend) = line.split_once(char::is_whitespace)?;
            let below = (converter == "map_dom").then(|| format!("*.{host}"));
            let hosts = Vec::from_iter([host.to_owned()].into_iter().chain(below));
            entries.push((Condition::hosts(&hosts), backend.trim().to_owned()));
        }
        entries.extend(default.map(|default| (Condition::always(), default.to_owned())));
        Some(entries)
    }

    /// The lines of a map or a list, without comments.
    fn lines_of(&self, file: &str) -> Option<Vec<String>> {
        let read = |file: &str| self.reader.surroundings.read(&self.reader.beside(file)).ok();
        let text = read(file).or_else(|| read(file.strip_prefix("/etc/haproxy/")?))?;
        Some(
            text.lines()
                .map(str::trim)
                .filter(|it| !it.is_empty() && !it.starts_with('#'))
                .map(str::to_owned)
                .collect(),
        )
    }

    fn monitor(&mut self, section: Section<'a>) -> Option<Step> {
        let monitor = section.last("monitor-uri")?;
        Some(Step::new(monitor, Action::status(200)).when(Condition::path(
            Shape::Exact,
            monitor.word(1),
            Case::Matters,
        )))
    }

    /// A file, which may count from `crt-base` or `ca-base`.
    fn based(&self, base: &str, file: &str) -> String {
        let base = self.all.iter().filter(|it| it.name() == "global").find_map(|global| global.last(base));
        Path::new(base.map_or("", |base| base.word(1))).join(file).to_string_lossy().into_owned()
    }

    fn bind(&mut self, bind: &Directive) -> Vec<Listener> {
        let (mut files, mut tls, mut has_tls, mut has_proxy_header) = (Vec::new(), Pairs::new(), false, false);
        let (mut ca, mut verify) = (None, "none");
        let mut words = bind.from(2).iter().map(String::as_str);
        while let Some(word) = words.next() {
            match word {
                "ssl" => has_tls = true,
                "accept-proxy" => has_proxy_header = true,
                "crt" => files.extend(self.certificates(bind, words.next().unwrap_or_default())),
                "ca-file" => ca = words.next(),
                "verify" => verify = words.next().unwrap_or_default(),
                "alpn" | "npn" | "proto" | "name" | "ciphers" | "ciphersuites" | "curves" | "ssl-min-ver"
                | "ssl-max-ver" | "maxconn" | "process" | "thread" | "backlog" => drop(words.next()),
                word if is_among(
                    word,
                    "v4v6 v6only tfo defer-accept no-* force-* allow-0rtt prefer-client-ciphers",
                ) => {}
                "strict-sni" => self.model.notes.undecided(bind, "for strict-sni, give the service `hosts`"),
                "crl-file" | "interface" | "namespace" | "crt-list" | "ca-verify-file" => {
                    self.model.notes.undecided(bind, &format!("the proxy has nothing like {word}"));
                    words.next();
                }
                _ => self.model.notes.unsupported(bind, &format!("its word {word}")),
            }
        }
        text::set(&mut tls, "certificates", &text::certificates(&files));
        match (verify, ca) {
            ("none", _) => {}
            (_, None) => self.model.notes.undecided(bind, "it verifies clients, and names no ca-file"),
            (_, Some(ca)) => text::set(&mut tls, "client_ca", &quote(&self.based("ca-base", ca))),
        }
        if verify == "optional" && ca.is_some() {
            text::set(&mut tls, "client_certificates", "\"optional\"");
        }
        self.addresses(bind, bind.word(1), has_tls.then_some(tls), has_proxy_header)
    }

    fn addresses(&mut self, bind: &Directive, list: &str, tls: Option<Pairs>, has_proxy_header: bool) -> Vec<Listener> {
        let mut listeners = Vec::new();
        for address in list.split(',') {
            let address = address.trim_start_matches("ipv4@").trim_start_matches("ipv6@");
            let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
            match listen_address(host, port) {
                Ok(address) => {
                    listeners.push(Listener {
                        address: Some(address),
                        hosts: Vec::new(),
                        tls: tls.clone(),
                        has_proxy_header,
                    });
                }
                Err(why) => self.model.notes.unsupported(bind, &why),
            }
        }
        listeners
    }

    /// The files of a certificate and its key, or of all in a folder.
    fn certificates(&mut self, bind: &Directive, path: &str) -> Vec<(String, String)> {
        let path = self.based("crt-base", path);
        let mut files = match self.reader.surroundings.list(&self.reader.beside(&path)) {
            Some(files) => Vec::from_iter(files.iter().filter_map(|it| Some(Path::new(&path).join(it.file_name()?)))),
            None => vec![path.clone().into()],
        };
        if path.ends_with('/') && files == [Path::new(&path)] {
            self.model.notes.unsupported(bind, "its folder is not here: list the files in tls.certificates");
        }
        files.retain(|file| {
            !file.extension().is_some_and(|end| is_among(&end.to_string_lossy(), "key ocsp issuer sctl"))
        });
        files.sort();
        let with_key = |file: &std::path::PathBuf| {
            let (file, key) = (file.to_string_lossy().into_owned(), format!("{}.key", file.display()));
            let is_apart = self.reader.surroundings.read(&self.reader.beside(&key)).is_ok();
            (file.clone(), if is_apart { key } else { file })
        };
        files.iter().map(with_key).collect()
    }
}
