//! Checks a configuration with its files, and explains it. `quorate serve --check` prints the result, and each start logs the warnings.
//! Nothing is written and no port is opened, so this works beside a running node.
//!
//! Certificates that a handshake would refuse fail `--check`. A start only warns of them: the check assumes what the other side trusts, and
//! a node that has served so far must come back.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::Context;
use quorate_frontend::auth::Auth;
use quorate_gateway::Certificates;
use quorate_model::level::LEVEL_OF_PREVIOUS_RELEASE;
use quorate_node::config::{Config, Encryption, GossipKey};
use quorate_node::folder;
use quorate_tls::host_of;
use quorate_workflow_host::Workflows;
use serde::Serialize;

use crate::exposure;

/// A certificate that expires within so many days gets a warning.
const EXPIRY_WARNING_DAYS: f64 = 14.0;

/// What a node would do with a valid configuration.
#[derive(Serialize)]
pub struct Report {
    /// What it would use.
    pub settings: Vec<Setting>,
    /// What is doubtful, each with its remedy.
    pub warnings: Vec<String>,
    /// The warnings that say why handshakes will fail.
    #[serde(skip)]
    pub refusals: Vec<String>,
}

/// One line of a report.
#[derive(Serialize)]
pub struct Setting {
    /// Such as `data`.
    pub name: &'static str,
    /// In words, for people.
    pub value: String,
}

impl Report {
    /// Fails if the node would refuse to start with this configuration, which was read from `path`.
    pub(crate) fn of(config: &Config, path: &Path) -> anyhow::Result<Self> {
        let mut report = Self { settings: Vec::new(), warnings: exposure::check(config)?, refusals: Vec::new() };
        report.add("node", format!("{} of cluster {}", config.node, config.cluster));
        let members: Vec<_> = config.members.iter().map(|member| format!("{} at {}", member.id, member.peer)).collect();
        report.add("members", members.join(", "));
        let state = if folder::has_run(&config.data) { "in use" } else { "not used yet" };
        report.add("data", format!("{} ({state})", config.data.display()));
        let tls = |is_required| if is_required { "only with TLS" } else { "TLS is not required" };
        report.add("nodes", format!("{}, {}", config.peer_address(), tls(config.peer_tls.is_required())));
        if let Some(tls) = quorate_node::peer_tls::check(config).context("TLS between nodes cannot start")? {
            if !config.peer_tls.has_own_ca()
                && let Err(why) = tls.rehearse(&config.cluster, config.node_id(), &config.me().peer)
            {
                report.add_refusal(format!("TLS between nodes will fail: {why}"));
            }
            let expiry = format!("valid until {}", tls.certificate.expiry());
            report.add(
                "identity",
                if config.peer_tls.has_own_ca() { "from the cluster's own CA".into() } else { expiry },
            );
        }
        for port in config.client_ports() {
            report.add("clients", format!("{}, {}", port.socket, tls(port.encryption == Encryption::Required)));
        }
        if config.client_tls.is_enabled() {
            report.add_client_tls(config).context("TLS for clients cannot start")?;
        }
        report.warn_of_readable_secrets(config, path);
        if let Some(level @ ..LEVEL_OF_PREVIOUS_RELEASE) = config.feature_level_max {
            report.warnings.push(format!(
                "`feature_level_max = {level}` is lower than any release in this cluster needs: write {LEVEL_OF_PREVIOUS_RELEASE} on all \
                 nodes to keep the way back to 0.2.0, or take it out"
            ));
        }
        for url in &config.listen_metrics {
            report.add("metrics", url.clone());
        }
        let backup = &config.backup;
        backup.destination(&config.cluster)?;
        let missing = backup.staging.iter().filter(|folder| !folder.is_dir());
        report
            .warnings
            .extend(missing.map(|folder| format!("snapshots will fail: create the folder {}", folder.display())));
        let schedule = backup
            .to
            .as_ref()
            .map(|to| format!("to {} every {} s, keeping {}", to.display(), backup.interval_ms / 1_000, backup.keep));
        report.add("backups", schedule.unwrap_or_else(|| "none are scheduled".to_owned()));
        Workflows::check(&config.workflows).map_err(anyhow::Error::msg)?;
        Auth::new(&config.auth, &config.data)?;
        report.add("tokens", config.auth.token.clone().unwrap_or_else(|| "simple".to_owned()));
        let quota_bytes = config.bounds.quota_bytes;
        report.add(
            "quota",
            if quota_bytes == 0 { "none".into() } else { format!("{quota_bytes} bytes for each keyspace") },
        );
        Ok(report)
    }

    fn add(&mut self, name: &'static str, value: String) {
        self.settings.push(Setting { name, value });
    }

    fn add_refusal(&mut self, why: String) {
        self.warnings.push(why.clone());
        self.refusals.push(why);
    }

    fn warn_of_readable_secrets(&mut self, config: &Config, path: &Path) {
        let Config { client_tls, peer_tls, auth, .. } = config;
        let options = auth.token.iter().flat_map(|token| token.split(','));
        let of_tokens = options.filter_map(|option| option.trim().strip_prefix("priv-key=")).map(Path::new);
        let keys = [&client_tls.key_file, &peer_tls.key_file, &peer_tls.client_key_file].into_iter().flatten();
        let keys = keys.map(|key| key.as_path()).chain(of_tokens).map(|key| (key, "a private key"));
        // The file itself decides, since a variable can set the same secret.
        let has_secrets = Config::read(path).is_ok_and(|file| {
            let has_gossip_key = file.gossip_keys.iter().any(|key| *key != GossipKey::PUBLIC);
            has_gossip_key
                || file.workflows.databases.values().any(|url| url.contains("password") || url.contains('@'))
                || file.peer_tls.secret.is_some()
                || file.backup.s3.secret_access_key.is_some()
        });
        let files: BTreeSet<_> =
            keys.chain(has_secrets.then_some((path, "the secrets of the configuration"))).collect();
        for (file, what) in files.into_iter().filter_map(|(file, what)| Some((folder::expand_home(file).ok()?, what))) {
            if file.metadata().is_ok_and(|about| about.mode() & 0o004 != 0) {
                self.warnings
                    .push(format!("other users of this machine can read {what}: `chmod o= {}`", file.display()));
            }
        }
    }

    fn add_client_tls(&mut self, config: &Config) -> anyhow::Result<()> {
        let settings = &config.client_tls;
        let certificates = Certificates::check(config)?;
        if let Err(why) = certificates.rehearse() {
            self.add_refusal(format!("TLS for clients will fail: {why}"));
        }
        let Certificates { server, authorities, .. } = certificates;
        self.add("certificate", format!("for {}, valid until {}", server.hosts.join(", "), server.expiry()));
        let names: Vec<_> =
            authorities.iter().map(|ca| ca.common_name.as_deref().unwrap_or("a CA without a name")).collect();
        let access = match (names.is_empty(), settings.client_cert_auth) {
            (true, _) => "clients need no certificate, so only users and roles keep strangers out".to_owned(),
            (false, Some(true)) => {
                format!("clients need a certificate from {}; its CN is their user", names.join(" or "))
            }
            (false, _) => format!("clients need a certificate from {}", names.join(" or ")),
        };
        self.add("access", access);

        for certificate in authorities.iter().chain([&server]).filter(|one| one.days_left() < EXPIRY_WARNING_DAYS) {
            let name = certificate.common_name.as_deref().unwrap_or_default();
            self.warnings
                .push(format!("the certificate `{name}` is valid only until {}: renew it", certificate.expiry()));
        }
        let host = host_of(&config.me().client);
        if !server.is_valid_for(host) {
            self.warnings
                .push(format!("clients that dial {host} will refuse the certificate: add that subjectAltName"));
        }
        for suite in settings.policy()?.unsupported_suites() {
            self.warnings.push(format!("the cipher suite {suite} is not supported: remove it from the list"));
        }
        Ok(())
    }
}
