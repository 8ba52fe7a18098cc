//! The settings for TLS, and the check of a server's name.
//!
//! | `sslmode` | tries | checks the certificate | checks its name |
//! |-----------|-------|------------------------|-----------------|
//! | `disable` | plain | | |
//! | `allow` | plain, then TLS | if there are root certificates | no |
//! | `prefer` | TLS, then plain | if there are root certificates | no |
//! | `require` | TLS | if there are root certificates | no |
//! | `verify-ca` | TLS | yes | no |
//! | `verify-full` | TLS | yes | yes |
//!
//! Source: PostgreSQL's manual, "SSL Support".

use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use quorate_tls::{Certificate, Connector, Identity, Servers, Trust};

use super::Host;
use super::given::{File, Given};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

const MODES: [(&str, SslMode); 6] = [
    ("disable", SslMode::Disable),
    ("allow", SslMode::Allow),
    ("prefer", SslMode::Prefer),
    ("require", SslMode::Require),
    ("verify-ca", SslMode::VerifyCa),
    ("verify-full", SslMode::VerifyFull),
];

pub(crate) struct Tls {
    /// `Disable` if all hosts are Unix sockets, which never have TLS.
    pub mode: SslMode,
    /// Whether the handshake names the host (SNI).
    pub sends_name: bool,
    roots: Roots,
    revoked: File,
    certificate: File,
    key: File,
}

enum Roots {
    System(Trust),
    File(File),
}

impl Tls {
    pub(super) fn parse(given: &mut Given<'_>, hosts: &[Host]) -> Result<Self, String> {
        let is_mode_written = given.is_written("sslmode");
        let mut mode = given.choice("sslmode", &MODES)?;
        if hosts.iter().all(|host| host.socket().is_some()) {
            if is_mode_written && mode >= Some(SslMode::Require) {
                return Err("`sslmode` has no effect on a Unix socket, which has no TLS: remove it".to_owned());
            }
            mode = Some(SslMode::Disable);
        }
        if mode == Some(SslMode::Disable) {
            for keyword in ["sslrootcert", "sslcrl", "sslcert", "sslkey"] {
                given.refuse(keyword, "with `sslmode=disable`, or on a Unix socket")?;
            }
        }
        let roots = match given.file("sslrootcert", ".postgresql/root.crt") {
            File::Named(path) if path == Path::new("system") => Roots::System(Trust::system()),
            file => Roots::File(file),
        };
        let default = if matches!(roots, Roots::System(_)) { SslMode::VerifyFull } else { SslMode::Prefer };
        let mut tls = Self {
            mode: mode.unwrap_or(default),
            sends_name: given.choice("sslsni", &[("0", false), ("1", true)])?.unwrap_or(true),
            roots,
            revoked: given.file("sslcrl", ".postgresql/root.crl"),
            certificate: File::None,
            key: File::None,
        };
        if given.choice("sslcertmode", &[("allow", true), ("disable", false)])? == Some(false) {
            given.refuse("sslcert", "with `sslcertmode=disable`")?;
            given.refuse("sslkey", "with `sslcertmode=disable`")?;
            given.text("sslcert");
            given.text("sslkey");
        } else {
            tls.certificate = given.file("sslcert", ".postgresql/postgresql.crt");
            tls.key = given.file("sslkey", ".postgresql/postgresql.key");
        }
        given.only("sslcompression", &["0"])?;
        given.only("sslnegotiation", &["postgres"])?;
        given.only("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2"])?;
        given.only("ssl_max_protocol_version", &["TLSv1.3"])?;
        if tls.mode != SslMode::Disable {
            tls.check(hosts)?;
        }
        Ok(tls)
    }

    fn check(&self, hosts: &[Host]) -> Result<(), String> {
        if matches!(self.roots, Roots::System(_)) && self.mode != SslMode::VerifyFull {
            return Err(
                "`sslrootcert=system` needs `sslmode=verify-full`, since anybody gets such a certificate".to_owned()
            );
        }
        if self.mode == SslMode::VerifyFull && hosts.iter().any(|host| host.name.is_empty()) {
            return Err("`sslmode=verify-full` needs a `host` beside `hostaddr`".to_owned());
        }
        self.connector().map(drop)
    }

    /// Reads the files. The connector checks no name: see [`Tls::check_name`].
    pub fn connector(&self) -> Result<Connector, String> {
        let servers = self.trust()?.map_or(Servers::Any, Servers::Trusted);
        Ok(Connector::new(servers, self.identity()?.as_ref()))
    }

    /// Checks that a server's certificate is made for the host, if the mode asks for that.
    pub fn check_name(&self, certificate: Option<&Certificate>, host: &str) -> Result<(), String> {
        if self.mode != SslMode::VerifyFull {
            return Ok(());
        }
        let names = certificate.map(|it| names(&it.hosts, it.common_name.as_deref(), host)).unwrap_or_default();
        if names.iter().any(|name| covers(name, host)) {
            return Ok(());
        }
        Err(format!("its certificate is made for {names:?}, not for {host}: use one of these names as `host`"))
    }

    fn trust(&self) -> Result<Option<Trust>, String> {
        let trust = match &self.roots {
            Roots::System(trust) => Some(trust.clone()),
            Roots::File(file) => file
                .path()
                .map(|path| Trust::read(path))
                .transpose()
                .map_err(|error| format!("`sslrootcert`: {error}"))?,
        };
        match (trust, self.revoked.path()) {
            (Some(trust), Some(list)) => {
                trust.with_crl_file(list).map(Some).map_err(|error| format!("`sslcrl`: {error}"))
            }
            (Some(trust), None) => Ok(Some(trust)),
            (None, _) if self.mode >= SslMode::VerifyCa => {
                Err("this `sslmode` needs `sslrootcert`: name the file with the server's CA, or `system`".to_owned())
            }
            (None, _) if matches!(self.revoked, File::Named(_)) => {
                Err("`sslcrl` has no effect without `sslrootcert`".to_owned())
            }
            (None, _) => Ok(None),
        }
    }

    fn identity(&self) -> Result<Option<Identity>, String> {
        let (certificate, key) = match (self.certificate.path(), self.key.path()) {
            (Some(certificate), Some(key)) => (certificate, key),
            (Some(_), None) => return Err("`sslcert` needs `sslkey`".to_owned()),
            (None, _) if matches!(self.key, File::Named(_)) => {
                return Err("`sslkey` has no effect without `sslcert`".to_owned());
            }
            (None, _) => return Ok(None),
        };
        // As in libpq, root may share its key with a group.
        if key.metadata().is_ok_and(|about| about.mode() & if about.uid() == 0 { 0o037 } else { 0o077 } != 0) {
            return Err(format!("other users may use the `sslkey`: run `chmod 600 {}`", key.display()));
        }
        Identity::read(certificate, key).map(Some).map_err(|error| format!("`sslcert` and `sslkey`: {error}"))
    }
}

/// The names of a certificate that count for a host. Unlike a browser, libpq takes the common name if no alternative name is of the
/// host's kind, and PostgreSQL's manual makes such certificates.
fn names<'c>(alternatives: &'c [String], common_name: Option<&'c str>, host: &str) -> Vec<&'c str> {
    let is_address = |name: &str| name.parse::<IpAddr>().is_ok();
    let has_same_kind = alternatives.iter().any(|name| is_address(name) == is_address(host));
    alternatives.iter().map(String::as_str).chain(common_name.filter(|_| !has_same_kind)).collect()
}

fn covers(name: &str, host: &str) -> bool {
    if let Ok(address) = host.parse::<IpAddr>() {
        return name.parse() == Ok(address);
    }
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => {
            !label.is_empty() && !domain.is_empty() && domain.eq_ignore_ascii_case(rest)
        }
        _ => name.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_as_in_libpq() {
        for (alternatives, common_name, host, is_covered) in [
            ("", "db.example", "DB.example", true),
            ("other.example", "db.example", "db.example", false),
            ("10.0.0.1", "db.example", "db.example", true),
            ("db.example", "10.0.0.1", "10.0.0.1", true),
            ("10.0.0.2", "10.0.0.1", "10.0.0.1", false),
            ("::1", "", "0::1", true),
            ("*.example", "", "db.example", true),
            ("*.example", "", "a.db.example", false),
            ("*.example", "", "example", false),
            ("*.0.0.1", "", "10.0.0.1", false),
        ] {
            let alternatives: Vec<_> = alternatives.split_whitespace().map(str::to_owned).collect();
            let names = names(&alternatives, Some(common_name), host);
            assert_eq!(names.iter().any(|name| covers(name, host)), is_covered, "{names:?} {host}");
        }
    }
}
