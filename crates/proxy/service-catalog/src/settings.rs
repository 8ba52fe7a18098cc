//! What belongs to one proxy process rather than to a service: the section `[proxy]`.

use std::path::PathBuf;
use std::time::Duration;

use quorate_timing::duration;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::address::is_host_name;
use crate::{AcmeSettings, ListenAddress};

const THREADS_MAX: usize = 256;
/// Leaves room for the labels in front of the domain, within the 255 bytes of a name.
const DOMAIN_BYTES_MAX: usize = 200;

/// The settings of a proxy process. They are read when it starts.
#[derive(Deserialize, Clone, PartialEq, Debug, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProxySettings {
    /// Threads that serve clients, up to 256. Default: one for each core.
    pub threads: Option<usize>,
    /// Where [sites](../proxy/sites.md) without `listen` serve HTTPS. Default: `":443"`.
    #[serde(deserialize_with = "ListenAddress::one_or_more")]
    #[schemars(with = "quorate_schema::OneOrMore<String>")]
    pub https: Vec<ListenAddress>,
    /// Where they redirect to HTTPS, or `[]` for nowhere. Default: `":80"`.
    #[serde(deserialize_with = "ListenAddress::one_or_more")]
    #[schemars(with = "quorate_schema::OneOrMore<String>")]
    pub http: Vec<ListenAddress>,
    /// The CA of sites, and how certificates are ordered.
    pub acme: AcmeSettings,
    /// The address of `/health`, `/metrics` and `/report`. Default: none.
    pub admin: Option<ListenAddress>,
    /// The address of [DNS](../proxy/health-and-dns.md), over UDP and TCP. Default: none.
    pub dns: Option<ListenAddress>,
    /// The domain of its names, up to 200 bytes. Default: `"quorate"`.
    pub dns_domain: String,
    /// The file of [the access log](../proxy/overview.md#the-access-log), or `"-"` for standard output. Default: none.
    pub access_log: Option<PathBuf>,
    /// The share of requests that is logged. Default: `1`.
    pub access_log_sample: f64,
    /// Open connections and UDP flows of all services. Default: [by open files](limits.md#the-proxys-process).
    pub clients_max: Option<usize>,
    /// How long connections may go on during [a drain](../proxy/overview.md#draining). Default: `"30s"`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub drain_timeout: Duration,
    /// The Unix socket for [replacing the binary](../proxy/overview.md#replacing-the-binary). Default: none.
    pub takeover: Option<PathBuf>,
    /// The folders below which [Unix sockets](../proxy/targets.md#unix-sockets) may be targets. Default: all; with a cluster, none.
    pub socket_dirs: Vec<PathBuf>,
    /// The folders below which programs may be [health checks](../proxy/health-and-dns.md#run-a-program). Default: all; with a cluster, none.
    pub check_dirs: Vec<PathBuf>,
    /// The folder for what a proxy needs after a restart, such as [the services of its cluster](../proxy/services.md#when-the-cluster-is-away).
    /// Default: `$STATE_DIRECTORY`, or `$XDG_STATE_HOME/quorate/proxy`, or `~/.local/state/quorate/proxy`.
    pub state: Option<PathBuf>,
}

impl Default for ProxySettings {
    fn default() -> Self {
        Self {
            threads: None,
            https: vec![ListenAddress { ip: None, port: 443 }],
            http: vec![ListenAddress { ip: None, port: 80 }],
            acme: AcmeSettings::default(),
            admin: None,
            dns: None,
            dns_domain: "quorate".to_owned(),
            access_log: None,
            access_log_sample: 1.0,
            clients_max: None,
            drain_timeout: Duration::from_secs(30),
            takeover: None,
            socket_dirs: Vec::new(),
            check_dirs: Vec::new(),
            state: None,
        }
    }
}

impl ProxySettings {
    /// Checks the values.
    ///
    /// # Errors
    /// The key that is wrong, and what to write instead.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        if self.threads.is_some_and(|threads| !(1..=THREADS_MAX).contains(&threads)) {
            return Err(("threads", format!("write 1 to {THREADS_MAX}, or leave it out for one thread per core")));
        }
        if self.admin.zip(self.dns).is_some_and(|(admin, dns)| admin.overlaps(dns)) {
            return Err(("dns", "admin has the same address: choose another port".to_owned()));
        }
        if self.dns_domain.len() > DOMAIN_BYTES_MAX
            || !is_host_name(self.dns_domain.strip_suffix('.').unwrap_or(&self.dns_domain))
        {
            return Err((
                "dns_domain",
                format!("write a domain like lb.example.com, of at most {DOMAIN_BYTES_MAX} bytes"),
            ));
        }
        if !(0.0..=1.0).contains(&self.access_log_sample) {
            return Err((
                "access_log_sample",
                "write a share from 0 to 1, like 0.01 for one request in 100".to_owned(),
            ));
        }
        if self.socket_dirs.iter().any(|folder| folder.is_relative()) {
            return Err(("socket_dirs", "write absolute paths, like /run/apps".to_owned()));
        }
        if self.check_dirs.iter().any(|folder| folder.is_relative()) {
            return Err(("check_dirs", "write absolute paths, like /etc/quorate/checks".to_owned()));
        }
        if self.https.is_empty() {
            return Err(("https", "write at least one address, or leave it out for :443".to_owned()));
        }
        if self.http.iter().any(|http| self.https.iter().any(|https| https.overlaps(*http))) {
            return Err(("http", "`https` has this port: choose another".to_owned()));
        }
        self.acme.check().map_err(|why| ("acme", why))?;
        if self.clients_max == Some(0) {
            return Err(("clients_max", "write at least 1, or leave it out".to_owned()));
        }
        Ok(())
    }
}
