//! Reads a Caddyfile: each site block becomes a site.
//!
//! An address with a name has HTTPS, and a redirect from HTTP, unless it says `http://` or has the port of HTTP.

mod handlers;
mod matcher;
mod reverse_proxy;
mod syntax;

use std::net::IpAddr;

use crate::condition::is_host;
use crate::model::{Action, Listener, Model, Site, Step, listen_address};
use crate::report::{Verdict, by_name};
use crate::source::{Directive, Reader, strs};
use crate::text::{self, Pairs, is_among, quote};

/// Tuning, logging, and what the proxy does anyway.
const NEEDLESS: &str = "admin debug log* skip_log persist_config storage* grace_period shutdown_delay key_type ocsp_* protocols \
    ciphers curves alpn skip_install_trust renew_interval cert_lifetime flush_interval *_buffers buffer_* max_buffer_size keepalive* \
    read_buffer write_buffer max_header_size lb_try_* fail_duration max_fails unhealthy_* stream_* root resolvers enable_full_duplex \
    strict_sni_host trusted_proxies_strict compression request_buffers response_buffers propagation_* preferred_chains";
/// Private networks, as Caddy lists them.
const PRIVATE_RANGES: &str = "192.168.0.0/16 172.16.0.0/12 10.0.0.0/8 127.0.0.1/8 fd00::/8 ::1";

struct Caddy<'a> {
    model: &'a mut Model,
    options: &'a Directive,
    http_port: u16,
    https_port: u16,
    /// Whether any site has `bind`. Then all name their ports, so that the import finds those that collide.
    has_binds: bool,
    /// The definitions of named matchers, outermost first.
    matchers: Vec<&'a Directive>,
    /// Those of the site that is being translated.
    settings: Pairs,
}

/// One address of a site block.
struct Address {
    host: String,
    port: u16,
    has_tls: bool,
}

pub(crate) fn read(text: &str, reader: &mut Reader<'_>, model: &mut Model) -> Result<(), String> {
    let mut blocks = syntax::parse(text, reader)?;
    let has_options = blocks.first().is_some_and(|first| first.words.is_empty());
    let options = if has_options { blocks.remove(0) } else { Directive::default() };
    if let Some(first) = blocks.first().filter(|first| first.name() != "import") {
        // A lone site needs no braces, and a part of one has no address.
        if handlers::rank(first.name()).is_some() || first.name().starts_with('@') {
            let (origin, block) = (first.origin.clone(), std::mem::take(&mut blocks));
            blocks.push(Directive {
                words: vec![":80".to_owned()],
                block,
                has_block: true,
                origin,
                ..Directive::default()
            });
        } else if !first.has_block {
            (blocks[0].block, blocks[0].has_block) = (blocks.split_off(1), true);
        }
    }
    let port = |name, usual| options.last(name).and_then(|line| line.word(1).parse().ok()).unwrap_or(usual);
    let (http_port, https_port) = (port("http_port", 80), port("https_port", 443));
    let has_binds = blocks.iter().flat_map(|site| &site.block).any(|line| line.name() == "bind");
    let mut caddy = Caddy {
        model,
        options: &options,
        http_port,
        https_port,
        has_binds,
        matchers: Vec::new(),
        settings: Pairs::new(),
    };
    let sites =
        Vec::from_iter(blocks.iter().filter(|block| block.has_block).map(|block| (block, caddy.addresses(block))));
    caddy.authority(&options);
    let of_all = std::mem::take(&mut caddy.model.notes.pending);
    for (block, addresses) in &sites {
        caddy.model.spend(sites.len() / 256)?;
        let has_http_port = |address: &Address| {
            let all = sites.iter().flat_map(|site| &site.1).filter(|it| it.host == address.host);
            let claims = all.filter(|it| it.has_tls || it.port == http_port);
            claims.min_by_key(|it| (it.has_tls, it.port != https_port)).is_some_and(|it| std::ptr::eq(it, address))
        };
        caddy.site(block, addresses, &has_http_port)?;
    }
    if caddy.model.sites.iter().flat_map(|site| &site.listeners).any(|listener| listener.address.is_none()) {
        for (key, port, usual) in [("https", https_port, 443), ("http", http_port, 80)] {
            model.settings.extend((port != usual).then(|| (key.to_owned(), format!("\":{port}\""))));
        }
    }
    for import in blocks.iter().filter(|block| block.name() == "import" && block.word(1).contains('*')) {
        model.notes.unsupported(import, "its folder is not here, so its sites are missing");
    }
    model.notes.pending.extend(of_all);
    model.notes.sweep(&options.block, judge);
    model.notes.sweep(&blocks, judge);
    Ok(())
}

fn judge(directive: &Directive) -> (Verdict, &'static str) {
    match directive.name() {
        "import" => (Verdict::Undecided, "it cannot be read, and may have guards: import where the file is"),
        "order" if handlers::rank(directive.word(1)).is_some() => (Verdict::Undecided, "it may move a guard"),
        "order" | "metrics" | "servers" => (Verdict::WithoutEffect, ""),
        name if name.starts_with('@') || is_among(name, NEEDLESS) => (Verdict::WithoutEffect, ""),
        "dns" | "acme_dns" => {
            (Verdict::NotSupported, "set acme.dns_command in [proxy] to a program that writes the records")
        }
        name if name.starts_with("{$") => (Verdict::NotSupported, "this variable is not set, so it is taken as empty"),
        name => by_name(name),
    }
}

fn has_guards(block: &Directive) -> bool {
    let is_guard =
        |line: &Directive| is_among(line.name(), "basicauth basic_auth forward_auth abort error respond tls");
    block.block.iter().any(|line| is_guard(line) || has_guards(line))
}

/// The networks, with `private_ranges` written out.
fn networks(words: &[String]) -> Vec<String> {
    let each = words.iter().flat_map(|word| if word == "private_ranges" { PRIVATE_RANGES } else { word }.split(' '));
    each.map(str::to_owned).collect()
}

impl<'a> Caddy<'a> {
    fn addresses(&mut self, block: &Directive) -> Vec<Address> {
        let mut addresses = Vec::new();
        for written in block.words.iter().flat_map(|word| word.split(',')).filter(|word| !word.is_empty()) {
            let (scheme, rest) = written.split_once("://").unwrap_or(("", written));
            let rest = rest.trim_end_matches('/');
            let (host, port) = rest.rsplit_once(':').filter(|_| !rest.ends_with(']')).unwrap_or((rest, ""));
            let port = match port {
                "" => Ok(if scheme == "http" { self.http_port } else { self.https_port }),
                port => port.parse::<std::num::NonZeroU16>().map(Into::into),
            };
            let host = if host == "*" { "" } else { host };
            let (true, Ok(port)) = (host.is_empty() || is_host(host), port) else {
                let advice = if written.contains("{$") { "set the variable" } else { "write a host and a port" };
                // Another site may get its requests.
                let verdict = if has_guards(block) { Verdict::Undecided } else { Verdict::NotSupported };
                self.model.notes.add(verdict, &block.take().origin, &format!("{written} is no address: {advice}"));
                continue;
            };
            let has_certificate = block.block.iter().any(|line| line.name() == "tls");
            let is_secure = !host.is_empty() || has_certificate || port == self.https_port;
            let has_tls = scheme == "https" || scheme != "http" && port != self.http_port && is_secure;
            addresses.push(Address { host: host.to_ascii_lowercase(), port, has_tls });
        }
        addresses
    }

    /// `has_http_port` says whether no other address with this host has a better claim to the port of HTTP.
    fn site(
        &mut self,
        block: &'a Directive,
        addresses: &[Address],
        has_http_port: &dyn Fn(&Address) -> bool,
    ) -> Result<(), String> {
        self.settings.clear();
        let has_proxy_header = self.servers();
        let name = addresses.first().map_or("", |address| &address.host).replace('*', "any");
        let mut site = Site { name, origin: block.take().origin.clone(), ..Site::default() };
        let mut redirecting = Site { name: format!("{} redirect", site.name), ..site.clone() };
        let binds = Some(block.all("bind")).filter(|own| !own.is_empty()).unwrap_or(self.options.all("default_bind"));
        let bind = binds.last().copied();
        let ips = bind.map_or(vec![""], |_| binds.iter().flat_map(|bind| strs(bind.from(1))).collect());
        let automatic = self.options.last("auto_https").map_or("", |line| line.word(1));
        let tls = self.tls(block, addresses, automatic);
        let redirects = |it: &Address| {
            it.has_tls && !it.host.is_empty() && !is_among(automatic, "off disable_redirects") && has_http_port(it)
        };
        let is_usual = |it: &Address| redirects(it) && it.port == self.https_port;
        let are_usual = addresses.iter().all(is_usual) && bind.is_none() && !self.has_binds && !has_proxy_header;
        for (address, ip) in addresses.iter().flat_map(|address| ips.iter().map(move |ip| (address, ip))) {
            self.model.spend(1 + site.listeners.len() / 16)?;
            let place = |port: u16| listen_address(ip, &port.to_string());
            let (Ok(own), Ok(plain)) = (place(address.port), place(self.http_port)) else {
                self.model.notes.unsupported(bind.unwrap_or(block), "the proxy listens only on IP addresses");
                continue;
            };
            let tls = address.has_tls.then(|| tls.clone());
            let listener = Listener { address: (!are_usual).then_some(own), hosts: Vec::new(), tls, has_proxy_header };
            add_host(&mut site.listeners, &listener, &address.host);
            if redirects(address) && !are_usual {
                add_host(
                    &mut redirecting.listeners,
                    &Listener { address: Some(plain), tls: None, ..listener },
                    &address.host,
                );
                let port = if address.port == self.https_port { String::new() } else { format!(":{}", address.port) };
                redirecting.steps =
                    vec![Step::new(block, Action::Redirect(308, format!("https://{{host}}{port}{{uri}}")))];
            }
        }
        site.steps = self.handlers(block)?;
        site.steps.push(Step::new(block, Action::status(200)));
        site.settings = self.settings.clone();
        self.model.notes.sweep(&block.block, judge);
        self.model.add(site);
        self.model.add(redirecting);
        Ok(())
    }

    /// Takes the option `servers`, and returns whether connections begin with a PROXY header.
    fn servers(&mut self) -> bool {
        let mut has_proxy_header = false;
        for servers in self.options.all("servers") {
            if let Some(trusted) = servers.last("trusted_proxies") {
                self.trust(trusted, trusted.from(2));
            }
            if let Some(header) = servers.last("client_ip_headers").filter(|_| !self.settings.is_empty()) {
                text::set(&mut self.settings, "client_address_header", &quote(header.word(1)));
            }
            let wrapper = servers.last("listener_wrappers");
            if let Some(wrapper) =
                wrapper.and_then(|wrappers| wrappers.last("tls").and_then(|_| wrappers.last("proxy_protocol")))
            {
                has_proxy_header = true;
                if servers.words.len() > 1 {
                    self.model
                        .notes
                        .undecided(wrapper, "it is set for all ports: remove it where no balancer connects");
                }
            }
        }
        has_proxy_header
    }

    fn trust(&mut self, directive: &Directive, words: &[String]) {
        let list = text::list(&networks(words));
        match self.model.check(&format!("trusted_proxies = {list}")) {
            Ok(()) if !words.is_empty() => text::set(&mut self.settings, "trusted_proxies", &list),
            _ => self.model.notes.unsupported(directive, "list the networks in trusted_proxies"),
        }
    }

    /// Takes what a block says about the CA.
    fn authority(&mut self, block: &Directive) {
        if let Some(email) = block.last("email") {
            self.contact(email);
        }
        if let Some(ca) = block.last("acme_ca").or(block.last("ca")) {
            self.model.authority = Some(ca.word(1).to_owned());
        }
    }

    fn contact(&mut self, line: &Directive) {
        if line.word(1).contains('@') {
            text::set(&mut self.model.settings, "acme.contact", &quote(line.word(1)));
        } else {
            self.model.notes.unsupported(line, "this is no e-mail address");
        }
    }

    fn tls(&mut self, block: &Directive, addresses: &[Address], automatic: &str) -> Pairs {
        let (mut tls, mut files) = (Pairs::new(), Vec::new());
        let is_local = |host: &str| {
            let ends = [".localhost", ".local", ".internal", ".home.arpa"];
            matches!(host, "" | "localhost")
                || host.parse::<IpAddr>().is_ok()
                || ends.iter().any(|end| host.ends_with(end))
        };
        let mut has_no_authority = addresses.iter().any(|address| address.has_tls && is_local(&address.host))
            || self.options.last("local_certs").is_some()
            || is_among(automatic, "off disable_certs");
        for line in block.all("tls") {
            match strs(line.from(1))[..] {
                ["internal"] => has_no_authority = true,
                [cert, key] => files.push((cert.to_owned(), key.to_owned())),
                [_] => self.contact(line),
                _ => {}
            }
            self.authority(line);
            if let Some(clients) = line.last("client_auth") {
                self.client_auth(clients, &mut tls);
            }
        }
        if files.is_empty() && has_no_authority && addresses.iter().any(|address| address.has_tls) {
            self.model.notes.unsupported(block, "the proxy has no CA of its own: make the files site.crt and site.key");
            files.push(("site.crt".to_owned(), "site.key".to_owned()));
        }
        if files.is_empty() && addresses.iter().any(|address| address.has_tls && address.host.starts_with('*')) {
            self.model.notes.unsupported(block, "a wildcard's certificate needs acme.dns_command in [proxy]");
        }
        if !files.is_empty() {
            tls.insert(0, ("certificates".to_owned(), text::certificates(&files)));
        }
        tls
    }

    fn client_auth(&mut self, clients: &Directive, tls: &mut Pairs) {
        let pools = clients.all("trust_pool").into_iter().filter(|pool| pool.word(1) == "file");
        let listed = pools
            .flat_map(|pool| pool.from(2).iter().chain(pool.all("pem_file").into_iter().flat_map(|it| it.from(1))));
        let files =
            Vec::from_iter(listed.chain(clients.all("trusted_ca_cert_file").into_iter().flat_map(|it| it.from(1))));
        let mode = clients.last("mode").map_or("require_and_verify", |mode| mode.word(1));
        match (mode, &files[..]) {
            ("require_and_verify" | "verify_if_given", [file])
                if clients.block.iter().all(|line| line.is_taken.get()) =>
            {
                text::set(tls, "client_ca", &quote(file));
                tls.extend((mode == "verify_if_given").then(|| ("client_certificates".to_owned(), quote("optional"))));
            }
            _ => self
                .model
                .notes
                .undecided(clients.take_all(), "the proxy verifies clients against one file of authorities"),
        }
    }
}

/// Gives the host to the listener that is `like` this one. An empty host needs a listener of its own.
fn add_host(listeners: &mut Vec<Listener>, like: &Listener, host: &str) {
    let fits =
        |it: &&mut Listener| (it.address, &it.tls, it.hosts.is_empty()) == (like.address, &like.tls, host.is_empty());
    let host = Some(host.to_owned()).filter(|host| !host.is_empty());
    match listeners.iter_mut().find(fits) {
        Some(known) => known.hosts.extend(host.filter(|host| !known.hosts.contains(host))),
        None => listeners.push(Listener { hosts: Vec::from_iter(host), ..like.clone() }),
    }
}
