//! Reads nginx: each `server` becomes a site.
//!
//! A block inherits a directive only if it has none of that name itself. The first server of an address, or its `default_server`,
//! gets all names that no other has.

mod content;
mod guards;
mod location;
mod syntax;
mod upstream;
mod variables;

use std::rc::Rc;

use quorate_service_catalog::ListenAddress;

use crate::condition::{covers, is_host};
use crate::model::{Listener, Model, Site, listen_address};
use crate::report::{Verdict, by_name};
use crate::source::{Directive, Origin, Reader};
use crate::text::{self, Pairs, is_among, quote};

/// Tuning, logging, and what the proxy does anyway.
const NEEDLESS: &str = "user pid daemon events worker_* error_log log_* access_log load_module pcre_jit master_process types* \
    default_type sendfile* tcp_* server_tokens server_names_hash_* variables_hash_* map_hash_* keepalive* reset_timedout_connection \
    client_body_buffer_size client_body_temp_path client_body_in_* client_header_buffer_size large_client_header_buffers send_timeout \
    client_body_timeout proxy_http_version proxy_buffer* proxy_busy_buffers_size proxy_request_buffering proxy_max_temp_file_size \
    proxy_temp_* proxy_headers_hash_* proxy_send_timeout proxy_socket_keepalive proxy_cache_bypass proxy_no_cache proxy_pass_header \
    proxy_ssl_session_reuse proxy_ssl_server_name proxy_ssl_protocols proxy_ssl_verify_depth proxy_force_ranges grpc_send_timeout \
    grpc_socket_keepalive ssl_session_* ssl_protocols ssl_ciphers ssl_prefer_server_ciphers ssl_dhparam ssl_ecdh_curve ssl_stapling* \
    ssl_trusted_certificate ssl_buffer_size ssl_early_data ssl_preread ssl_verify_depth ssl_client_certificate ssl_certificate* http2* \
    resolver* gzip_* open_file_cache* chunked_transfer_encoding underscores_in_headers ignore_invalid_headers port_in_redirect \
    absolute_redirect server_name_in_redirect zone real_ip_* limit_req_zone limit_req_log_level limit_conn_zone limit_conn_log_level \
    limit_conn_status map geo set upstream index root fastcgi_* uwsgi_* scgi_* aio* directio output_buffers charset* etag env \
    proxy_intercept_errors recursive_error_pages auth_basic_user_file auth_request_set satisfy lingering_* proxy_responses";
/// Directives that are translated only on the way to a target.
const OF_PROXYING: &str = "proxy_set_header grpc_set_header proxy_hide_header proxy_redirect proxy_cookie_path proxy_ssl_* \
    proxy_cookie_domain proxy_connect_timeout proxy_read_timeout grpc_read_timeout proxy_next_upstream* proxy_pass_request_body gzip \
    client_max_body_size add_header error_page";

/// The blocks around a directive, outermost first.
#[derive(Clone)]
struct Scope<'a>(Vec<&'a Directive>);

/// The translation of one `http` or `stream` block.
struct Nginx<'a, 'r> {
    model: &'a mut Model,
    reader: &'a Reader<'r>,
    top: &'a Directive,
    /// The names of the server that is being translated.
    names: Vec<String>,
    /// The `if` whose condition is being translated. It does not see a later `set`.
    asking: Option<Rc<Origin>>,
}

/// One `listen`.
struct Port<'a> {
    address: ListenAddress,
    flags: &'a [String],
    server: usize,
}

pub(crate) fn read(text: &str, reader: &mut Reader<'_>, model: &mut Model) -> Result<(), String> {
    let file = reader.main.clone();
    let mut root = Directive::new(Vec::new(), &file, 1);
    root.block = syntax::parse(text, &file, 0, reader, &mut model.notes)?;
    if root.block.iter().any(|directive| is_among(directive.name(), "location proxy_pass")) {
        // A part of a server, perhaps after what it needs from `http`.
        let mut server = Directive::new(vec!["server".to_owned()], &file, 1);
        let is_outer = |it: &Directive| is_among(it.name(), "upstream map geo limit_req_zone server http stream");
        (root.block, server.block) = root.block.into_iter().partition(is_outer);
        root.block.push(server);
    }
    if let Some(threads) = root.last("worker_processes") {
        model.notes.needless(threads, "the proxy has one thread for each core, unless you set `threads`");
    }
    let mut blocks = [root.all("http"), root.all("stream")].concat();
    blocks.push(&root);
    for top in blocks {
        Nginx { model, reader, top, names: Vec::new(), asking: None }.servers()?;
    }
    model.notes.sweep(&root.block, judge);
    Ok(())
}

fn judge(directive: &Directive) -> (Verdict, &'static str) {
    match (directive.name(), directive.word(1)) {
        ("include", _) => (Verdict::Undecided, "it cannot be read, and may have guards: import where the file is"),
        ("proxy_cache" | "ssl_verify_client" | "autoindex" | "expires" | "modsecurity" | "auth_basic", "off") => {
            (Verdict::WithoutEffect, "")
        }
        (name, _) if name.ends_with("ssl_crl") => by_name(name),
        ("ssl_protocols", _) if !directive.words.iter().any(|version| version == "TLSv1.2") => {
            (Verdict::NotSupported, "the proxy speaks TLS 1.2 and 1.3")
        }
        ("access_log", file) if file != "off" => (Verdict::WithoutEffect, "for a log, set access_log in [proxy]"),
        (name, _) if is_among(name, NEEDLESS) || is_among(name, OF_PROXYING) => (Verdict::WithoutEffect, ""),
        (name, _) if name.starts_with("proxy_cache") => (Verdict::NotSupported, "the proxy has no cache"),
        ("limit_rate" | "limit_rate_after", _) | ("set", "$limit_rate") => (Verdict::NotSupported, ""),
        ("limit_req_status", _) => (Verdict::WithoutEffect, "a rate limit answers 429"),
        ("limit_conn", _) => (Verdict::Undecided, "the proxy limits a client's rate, but not its connections"),
        ("if" | "return" | "internal", _) => (Verdict::Undecided, "it is not understood at this place"),
        (name, _) => by_name(name),
    }
}

fn is_folder_of_sites(path: &str) -> bool {
    ["conf.d/*", "sites-enabled/*"].iter().any(|usual| path.contains(usual))
}

impl<'a> Scope<'a> {
    fn with(&self, inner: &'a Directive) -> Self {
        Self([&self.0[..], &[inner.take()]].concat())
    }

    fn own(&self) -> &'a Directive {
        self.0.last().expect("a scope has its top block")
    }

    /// The directives with one of these names, from the innermost block that has any. Those that they override are taken, too.
    fn all(&self, names: &str) -> Vec<&'a Directive> {
        let of = |block: &&'a Directive| {
            let is_wanted = |inner: &&Directive| names.split(' ').any(|name| name == inner.name());
            Vec::from_iter(block.block.iter().filter(is_wanted).map(Directive::take))
        };
        self.0.iter().map(of).fold(Vec::new(), |outer, inner| if inner.is_empty() { outer } else { inner })
    }

    fn last(&self, name: &str) -> Option<&'a Directive> {
        self.all(name).pop()
    }

    /// The first argument of a directive, or nothing.
    fn value(&self, name: &str) -> &'a str {
        self.last(name).map_or("", |directive| directive.word(1))
    }
}

impl<'a> Nginx<'a, '_> {
    fn servers(&mut self) -> Result<(), String> {
        let is_of_sites = |it: &&Directive| it.name() == "include" && is_folder_of_sites(it.word(1));
        for include in self.top.block.iter().filter(is_of_sites) {
            self.model.notes.unsupported(include, "its folder is not here, so its sites are missing");
        }
        let servers = self.top.all("server");
        let ports = self.ports(&servers);
        let names = Vec::from_iter(servers.iter().map(|server| self.names_of(server)));
        for (at, server) in servers.iter().enumerate() {
            self.model.spend(ports.len() / 256)?;
            self.names.clone_from(&names[at]);
            let scope = Scope(vec![self.top, server]);
            let name = self.names.first().map_or(self.top.name(), |name| name);
            let mut site = Site { name: name.replace('*', "any"), origin: server.origin.clone(), ..Site::default() };
            for port in ports.iter().filter(|port| port.server == at) {
                let listeners = self.listeners(&scope, port, &ports, &names);
                site.listeners.extend(listeners);
            }
            if self.top.name() == "stream" {
                let is_udp = ports.iter().any(|port| port.server == at && port.has("udp"));
                site.transport = Some(if is_udp { "udp" } else { "tcp" });
                site.steps = self.stream(&scope, &mut site.settings)?;
            } else {
                self.trust(&scope, &mut site.settings);
                site.steps = self.server(&scope)?;
            }
            if site.listeners.is_empty() {
                self.model.notes.unsupported(server, "it has no address and name of its own");
            }
            // What is left of this server belongs to its site, and not to all.
            self.model.notes.sweep(&server.block, judge);
            self.model.add(site);
        }
        Ok(())
    }

    fn ports(&mut self, servers: &[&'a Directive]) -> Vec<Port<'a>> {
        let mut ports = Vec::new();
        for (server, directive) in servers.iter().enumerate() {
            let listens = directive.all("listen");
            if listens.is_empty() {
                ports.push(Port { address: ListenAddress { ip: None, port: 80 }, flags: &[], server });
            }
            for listen in listens {
                let (host, port) = match listen.word(1).rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
                    Some(both) => both,
                    None if listen.word(1).parse::<u16>().is_ok() => ("", listen.word(1)),
                    None => (listen.word(1), "80"),
                };
                match listen_address(host, port) {
                    Ok(_) if listen.words.iter().any(|flag| flag == "quic" || flag == "http3") => {
                        self.model.notes.unsupported(listen, "the proxy has no HTTP/3");
                    }
                    Ok(address) => ports.push(Port { address, flags: listen.from(2), server }),
                    Err(why) => self.model.notes.unsupported(listen, &why),
                }
            }
        }
        ports
    }

    fn names_of(&mut self, server: &Directive) -> Vec<String> {
        let mut names = Vec::new();
        for directive in server.all("server_name") {
            for name in directive.from(1).iter().map(|name| name.to_ascii_lowercase()) {
                match name.strip_prefix('.') {
                    Some(parent) if is_host(parent) => names.extend([parent.to_owned(), format!("*.{parent}")]),
                    _ if is_host(&name) => names.push(name),
                    _ if matches!(&*name, "_" | "") => {}
                    // Its requests would go to the default server, without the guards of this one.
                    _ if self.top.all("server").len() > 1 && guards::are_within(server) => {
                        self.model.notes.undecided(directive, &format!("a site cannot have the name {name}"));
                    }
                    _ => self.model.notes.unsupported(directive, &format!("a site cannot have the name {name}")),
                }
            }
        }
        names.dedup();
        names
    }

    /// What the server has of one address. TLS and the PROXY protocol hold for all servers there, if one asks for them.
    fn listeners(
        &mut self,
        scope: &Scope<'a>,
        own: &Port<'_>,
        all: &[Port<'_>],
        names: &[Vec<String>],
    ) -> Vec<Listener> {
        let is_beside = |port: &&Port<'_>| port.address.port == own.address.port && port.has("udp") == own.has("udp");
        let mut address = own.address;
        if address.ip.is_some() && all.iter().filter(is_beside).any(|port| port.address.ip.is_none()) {
            let why = format!("it listens only on {address}, but has to share that port with sites on all addresses");
            self.model.notes.undecided(scope.own(), &why);
            address.ip = None;
        }
        let sharing =
            Vec::from_iter(all.iter().filter(is_beside).filter(|it| address.ip.is_none() || it.address == address));
        let any_has = |flag| sharing.iter().any(|port| port.has(flag));
        let default = sharing.iter().find(|port| port.has("default_server") || port.has("default")).or(sharing.first());
        let has_tls = any_has("ssl") || scope.value("ssl") == "on";
        if has_tls && scope.value("ssl_reject_handshake") == "on" {
            return Vec::new(); // a port without a default service does that
        }
        let tls = has_tls.then(|| self.tls(scope, sharing.iter().map(|port| port.server).collect()));
        let earlier = || sharing.iter().filter(|port| port.server < own.server).flat_map(|port| &names[port.server]);
        let hosts = Vec::from_iter(self.names.iter().filter(|name| !earlier().any(|it| it == *name)).cloned());
        let named = Listener { address: Some(address), hosts, tls, has_proxy_header: any_has("proxy_protocol") };
        if default.is_none_or(|port| port.server != own.server) {
            return Vec::from_iter((!named.hosts.is_empty()).then_some(named));
        }
        // A site's wildcard would win over a service without hosts.
        let mut others = sharing.iter().filter(|port| port.server != own.server);
        let is_covered = others.any(|port| named.hosts.iter().any(|host| covers(&names[port.server], host)));
        let needs_hosts = named.tls.as_ref().is_some_and(|tls| text::get(tls, "certificates").is_none());
        let for_all = Listener { hosts: Vec::new(), ..named.clone() };
        match (needs_hosts, is_covered) {
            (true, _) => Vec::from_iter((!named.hosts.is_empty()).then_some(named)),
            (false, true) => vec![named, for_all],
            (false, false) => vec![for_all],
        }
    }

    /// A server without a certificate uses that of another one on its port, which are `sharing`.
    fn tls(&mut self, scope: &Scope<'a>, sharing: Vec<usize>) -> Pairs {
        let (mut tls, servers) = (Pairs::new(), self.top.all("server"));
        let others = sharing.into_iter().map(|at| Scope(vec![self.top, servers[at]]));
        if let Some(owner) = [scope.clone()].into_iter().chain(others).find(|it| it.last("ssl_certificate").is_some()) {
            let pairs = owner.all("ssl_certificate").into_iter().zip(owner.all("ssl_certificate_key"));
            let files = Vec::from_iter(pairs.map(|(cert, key)| (cert.word(1).to_owned(), key.word(1).to_owned())));
            text::set(&mut tls, "certificates", &text::certificates(&files));
        } else {
            self.model.notes.unsupported(scope.own(), "it names no certificate, so the proxy has to order one");
        }
        let Some(verify) = scope.last("ssl_verify_client").filter(|verify| verify.word(1) != "off") else { return tls };
        match (verify.word(1), scope.last("ssl_client_certificate")) {
            (mode @ ("on" | "optional"), Some(ca)) => {
                text::set(&mut tls, "client_ca", &quote(ca.word(1)));
                if mode == "optional" {
                    text::set(&mut tls, "client_certificates", "\"optional\"");
                }
            }
            _ => self.model.notes.undecided(verify, "the proxy takes only certificates that it has verified"),
        }
        tls
    }

    fn trust(&mut self, scope: &Scope<'a>, settings: &mut Pairs) {
        let (trusted, header) = (scope.all("set_real_ip_from"), scope.value("real_ip_header"));
        let mut networks = Vec::new();
        for directive in trusted {
            match directive.word(1).parse::<quorate_service_catalog::Network>() {
                _ if header == "proxy_protocol" => self.trust_proxy_header(scope, directive),
                Ok(_) => networks.push(directive.word(1).to_owned()),
                Err(why) => self.model.notes.undecided(directive, &why),
            }
        }
        if !networks.is_empty() {
            text::set(settings, "trusted_proxies", &text::list(&networks));
            text::set(settings, "client_address_header", &quote(if header.is_empty() { "X-Real-IP" } else { header }));
        }
        for (name, key) in [("client_header_timeout", "timeouts.request_head"), ("keepalive_timeout", "timeouts.idle")]
        {
            match scope.last(name) {
                Some(timeout) if timeout.word(1) == "0" => self.model.notes.needless(timeout, ""),
                Some(timeout) => self.model.set(settings, timeout, key, text::time(timeout.word(1), "s")),
                None => {}
            }
        }
    }

    /// nginx believes a PROXY header only from the networks of `set_real_ip_from`, and the proxy from all.
    fn trust_proxy_header(&mut self, scope: &Scope<'a>, trusted: &Directive) {
        let why = "the proxy believes each PROXY header, so let only the balancer reach this port";
        if trusted.word(1).ends_with("/0") {
            return;
        }
        if guards::are_within(scope.own()) || scope.last("allow deny limit_req").is_some() {
            self.model.notes.undecided(trusted, why);
        } else {
            self.model.notes.unsupported(trusted, why);
        }
    }
}

impl Port<'_> {
    fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|own| own == flag)
    }
}
