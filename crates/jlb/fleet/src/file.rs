//! The file of a fleet, which is the same on all its machines: the secret, the machines, and the objects of the services.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use quorate_datapath::Check;
use quorate_fleet_catalog::service::Objects;
use quorate_fleet_catalog::stored::{Secret, StoredFleet};
use quorate_protocols::jlb::ROSTER_MACHINES_MAX;
use serde::Deserialize;

const FILE_BYTES_MAX: usize = 1 << 20;
const SECRET_BYTES_MIN: usize = 16;
/// With so many ports at each of the most machines, a view of the roster still fits into one datagram.
const PORTS_MAX: usize = 150;
const KEYS: &str = "serve, hosts, check, check_host, require_check, affinity and allow";

/// A file that has been checked.
#[derive(Deserialize, Clone, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub struct FleetFile {
    secret: Option<Secret>,
    other_secret: Option<Secret>,
    /// The addresses of all machines.
    #[serde(default)]
    pub machines: Vec<IpAddr>,
    /// The nodes of the cluster into which the fleet moves, or has moved.
    #[serde(default)]
    pub cluster: Vec<String>,
    /// The objects.
    #[serde(default)]
    pub services: Objects,
}

impl FleetFile {
    /// Reads and checks a file.
    ///
    /// # Errors
    /// The first fault, with its place.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let text = quorate_text_file::read(path, FILE_BYTES_MAX).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => anyhow!(
                "there is no {}: copy it from another machine, or let `quorate jlb init` write one for a new fleet",
                path.display()
            ),
            _ => anyhow!("cannot read {}: {error}", path.display()),
        })?;
        Self::parse(&text).with_context(|| path.display().to_string())
    }

    /// Checks the text of a file.
    ///
    /// # Errors
    /// The first fault. It never quotes a line, which may have the secret.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let file: Self = toml::from_str(text).map_err(|error| {
            let before = text.as_bytes().iter().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| **byte == b'\n').count() + 1;
            anyhow!("line {line}: {}", error.message().replace(char::is_control, " "))
        })?;
        file.check().map(|()| file)
    }

    fn check(&self) -> anyhow::Result<()> {
        let is_short = |secret: &Secret| secret.text().len() < SECRET_BYTES_MIN;
        ensure!(
            !self.secret.iter().chain(&self.other_secret).any(is_short),
            "a secret has at least {SECRET_BYTES_MIN} characters: take one from `openssl rand -hex 32`"
        );
        for (name, object) in &self.services {
            if let Some(key) = object.later.keys().next() {
                let is_misplaced = ["secret", "other_secret", "machines", "cluster"].contains(&key.as_str());
                ensure!(!is_misplaced, "{key} is in services.{name}: move it above the first service");
                bail!("services.{name} has the unknown key {key:?}: a service has {KEYS}");
            }
            Check::of(object).map_err(|why| anyhow!("services.{name}: {why}"))?;
            let is_unlisted = |host: &&IpAddr| self.cluster.is_empty() && !self.machines.contains(host);
            if let Some(host) = object.hosts.iter().flatten().find(is_unlisted) {
                bail!("services.{name}: hosts has {host}, which machines lacks");
            }
        }
        ensure!(BTreeSet::from_iter(&self.machines).len() == self.machines.len(), "machines has an address twice");
        self.fleet().write()?;
        if self.cluster.is_empty() {
            ensure!(!self.machines.is_empty(), "list the machines, like machines = [\"10.0.0.11\", \"10.0.0.12\"]");
            ensure!(self.secret.is_some(), "give the fleet a secret: take one from `openssl rand -hex 32`");
            // An editor may empty a file before it writes the new text. Obeying that would end every service.
            ensure!(!self.services.is_empty(), "add a section like [services.web], with serve = [\"10.0.0.100:80\"]");
            ensure!(
                self.fits_roster(),
                "without a cluster, a fleet has at most {ROSTER_MACHINES_MAX} machines and {PORTS_MAX} ports: name a cluster"
            );
        }
        Ok(())
    }

    /// Whether its machines can agree on a fleet by themselves.
    #[must_use]
    pub fn fits_roster(&self) -> bool {
        let ports = self.services.values().flat_map(|object| object.services()).count();
        self.secret.is_some() && (1..=ROSTER_MACHINES_MAX).contains(&self.machines.len()) && ports <= PORTS_MAX
    }

    /// Its fleet, in which no machine has a role yet. Without a secret in the file, it has a new one.
    #[must_use]
    pub fn fleet(&self) -> StoredFleet {
        let mut fleet = StoredFleet::founded();
        fleet.secret = self.secret.clone().unwrap_or(fleet.secret);
        fleet.other_secret.clone_from(&self.other_secret);
        fleet.machines = self.machines.iter().map(|address| (*address, Default::default())).collect();
        fleet.services.clone_from(&self.services);
        fleet
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    const FILE: &str = r#"secret = "0123456789abcdef"
machines = ["10.0.0.11", "10.0.0.12"]
[services.web]
serve = ["10.0.0.100:80"]
"#;

    #[test]
    fn a_fault_is_named_with_its_place() {
        assert!(FleetFile::parse(FILE).is_ok());
        for (text, said) in [
            (format!("{FILE}chek = \"tcp://127.0.0.1:80\""), "services.web has the unknown key \"chek\""),
            (format!("{FILE}check = \"localhost\""), "services.web: write check = "),
            (format!("{FILE}cluster = []"), "move it above"),
            (format!("{FILE}allow = []"), "To admit all clients"),
            (format!("{FILE}hosts = []"), "To use all machines"),
            (FILE.replace(".100:80", ".100/24:80"), "without the length of its network"),
            (format!("{FILE}require_check = true"), "need a check"),
            (format!("{FILE}allow = [\"10.0.0.0/33\"]"), "allow has \"10.0.0.0/33\""),
            (format!("{FILE}hosts = [\"10.0.0.13\"]"), "which machines lacks"),
            (format!("{FILE}[services.www]\nserve = [\"10.0.0.100:79-81\"]"), "is in services.web already"),
            (FILE.replace("10.0.0.12", "fd00::12"), "all IPv4 or all IPv6"),
            (FILE.replace("10.0.0.12", "db2"), "line 2: "),
            (FILE.replace("10.0.0.100", "10.0.0.11"), "is the address of a machine"),
            (FILE.replace(":80", ":1-151"), "name a cluster"),
            (String::new(), "list the machines"),
        ] {
            let error = format!("{:#}", FleetFile::parse(&text).expect_err(said));
            assert!(error.contains(said), "{error}");
        }
    }

    #[test]
    fn no_damage_makes_an_error_quote_the_secret() {
        let mut random = rand::rngs::StdRng::seed_from_u64(1);
        for _ in 0..3_000 {
            let mut bytes = FILE.as_bytes().to_vec();
            bytes[random.random_range(0..FILE.len())] = random.random_range(0..128);
            let error = FleetFile::parse(&String::from_utf8_lossy(&bytes)).err().map(|error| format!("{error:#}"));
            assert!(!error.unwrap_or_default().contains("0123456789abcdef"));
        }
    }
}
