//! What belongs to one proxy process rather than to a service: the section `[proxy]`.

use std::path::PathBuf;
use std::time::Duration;

use quorate_timing::duration;
use serde::Deserialize;

use crate::ListenAddress;
use crate::address::is_host_name;

const THREADS_MAX: usize = 256;
/// Leaves room for the labels in front of the domain, within the 255 bytes of a name.
const DOMAIN_BYTES_MAX: usize = 200;

/// The settings of a proxy process. They are read when it starts.
#[derive(Deserialize, Clone, PartialEq, Debug)]
#[serde(default, deny_unknown_fields)]
pub struct ProxySettings {
    /// Threads that serve clients. 1 to 256. Default: one for each core.
    pub threads: Option<usize>,
    /// Where health, metrics and reports are served.
    pub admin: Option<ListenAddress>,
    /// Where DNS is served, over UDP and TCP.
    pub dns: Option<ListenAddress>,
    /// The domain of the names that DNS answers. Default: `quorate`.
    pub dns_domain: String,
    /// The file of the access log, or `-` for standard output.
    pub access_log: Option<PathBuf>,
    /// The share of requests that is logged, from 0 to 1. Default: 1.
    pub access_log_sample: f64,
    /// Open connections of clients. Default: what the limit on open files allows.
    pub clients_max: Option<usize>,
    /// How long open connections may go on after SIGTERM or a takeover. Default: 30 s.
    #[serde(with = "duration::stored")]
    pub drain_timeout: Duration,
    /// The Unix socket over which a new process takes over the listening sockets.
    pub takeover: Option<PathBuf>,
    /// The folders below which Unix sockets may be targets. Default: none for the services of a cluster, and all for those of a file.
    pub socket_dirs: Vec<PathBuf>,
    /// The folder for what a proxy needs after a restart. Default: that of its systemd unit, or one in the user's state folder.
    pub state: Option<PathBuf>,
}

impl Default for ProxySettings {
    fn default() -> Self {
        Self {
            threads: None,
            admin: None,
            dns: None,
            dns_domain: "quorate".to_owned(),
            access_log: None,
            access_log_sample: 1.0,
            clients_max: None,
            drain_timeout: Duration::from_secs(30),
            takeover: None,
            socket_dirs: Vec::new(),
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
        if self.clients_max == Some(0) {
            return Err(("clients_max", "write at least 1, or leave it out".to_owned()));
        }
        Ok(())
    }
}
