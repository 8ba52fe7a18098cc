//! A certificate that the proxy orders and renews by itself, with ACME (RFC 8555).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_timing::duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::check_name;
use crate::text::{is_default, words};

/// The directory of Let's Encrypt.
const DEFAULT_DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// The most names of one certificate, as at Let's Encrypt.
const DOMAINS_MAX: usize = 100;
/// The longest name in DNS.
const DOMAIN_BYTES_MAX: usize = 253;

/// What is ordered, and from which CA.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Acme {
    /// The names of the certificate. Default for a site: its hosts.
    pub domains: Vec<String>,
    /// The URL of the CA's directory. Naming it accepts that CA's terms. Default: Let's Encrypt, which needs `accept_terms`; for a
    /// site, the proxy's CA.
    #[serde(skip_serializing_if = "is_default")]
    pub directory: Option<String>,
    /// Whether the operator accepts the CA's terms of service.
    #[serde(skip_serializing_if = "is_default")]
    pub accept_terms: Option<bool>,
    /// The e-mail address of the account.
    #[serde(skip_serializing_if = "is_default")]
    pub contact: Option<String>,
    /// The authorities that sign the certificate of the directory's server. Default: those of the system.
    #[serde(skip_serializing_if = "is_default")]
    pub ca: Option<PathBuf>,
    /// The only challenge to use. Default: `dns-01` for a wildcard; otherwise one of the other two, and the second if that fails.
    #[serde(skip_serializing_if = "is_default")]
    pub challenge: Option<Challenge>,
    /// The customer's account at a CA that demands one.
    #[serde(skip_serializing_if = "is_default")]
    pub external_account: Option<ExternalAccount>,
    /// The kind of certificate, among those that the CA offers, like `shortlived`. Default: the CA's.
    #[serde(skip_serializing_if = "is_default")]
    pub profile: Option<String>,
}

impl Acme {
    /// The directory that the operator has consented to. Without one, no CA may be contacted.
    pub fn accepted_directory(&self) -> Option<&str> {
        match (self.directory.as_deref(), self.accept_terms) {
            (_, Some(false)) | (None, None) => None,
            (Some(directory), _) => Some(directory),
            (None, Some(true)) => Some(DEFAULT_DIRECTORY),
        }
    }

    /// The domains in lower case, each once.
    pub fn names(&self) -> BTreeSet<String> {
        self.domains.iter().map(|domain| domain.to_ascii_lowercase()).collect()
    }

    /// The challenge that an order has to use, if there is no choice.
    pub fn demanded_challenge(&self) -> Option<Challenge> {
        if self.has_wildcard() { Some(Challenge::Dns01) } else { self.challenge }
    }

    fn has_wildcard(&self) -> bool {
        self.domains.iter().any(|domain| domain.starts_with('*'))
    }

    /// Takes what it leaves out from the proxy, unless it has chosen a CA of its own.
    pub(crate) fn inherit(&mut self, proxy: &AcmeSettings) {
        if self.directory.is_some() || self.accept_terms.is_some() {
            return;
        }
        let usual = proxy.for_domains();
        (self.directory, self.accept_terms) = (usual.directory, usual.accept_terms);
        self.contact = self.contact.take().or(usual.contact);
        self.ca = self.ca.take().or(usual.ca);
        self.challenge = self.challenge.or(usual.challenge.filter(|_| !self.has_wildcard()));
        self.external_account = self.external_account.take().or(usual.external_account);
        self.profile = self.profile.take().or(usual.profile);
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        if self.domains.is_empty() {
            return Err(format!("acme.domains has 0 names: list 1 to {DOMAINS_MAX}"));
        }
        self.check_given()?;
        self.accepted_directory().map(drop).ok_or_else(|| {
            "acme orders nothing without your consent: set accept_terms = true to accept the terms of the CA, which is \
             Let's Encrypt (https://letsencrypt.org/repository/) unless you name a `directory`"
                .to_owned()
        })
    }

    /// Checks the keys that are set.
    pub(crate) fn check_given(&self) -> Result<(), String> {
        if self.domains.len() > DOMAINS_MAX {
            return Err(format!("acme.domains has {} names: list 1 to {DOMAINS_MAX}", self.domains.len()));
        }
        self.names().iter().try_for_each(|domain| check_domain(domain))?;
        if self.challenge.is_some() && self.challenge != self.demanded_challenge() {
            return Err("a CA grants a wildcard only by dns-01: remove acme.challenge".to_owned());
        }
        let directory = self.directory.as_deref().unwrap_or(DEFAULT_DIRECTORY);
        let rest = directory.strip_prefix("https://").unwrap_or_default();
        let server = rest.split(['/', '?']).next().unwrap_or_default();
        if server.is_empty() || server.contains('@') || !is_printable(rest) {
            return Err("acme.directory is no URL of a CA: write https://HOST/PATH".to_owned());
        }
        if self.contact.as_ref().is_some_and(|contact| !contact.contains('@') || !is_printable(contact)) {
            return Err("acme.contact is no e-mail address: write one such as admin@example.com".to_owned());
        }
        Ok(())
    }

    /// Every path, so that relative paths can be completed.
    pub(crate) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        self.ca.iter_mut().chain(self.external_account.as_mut().map(|account| &mut account.key))
    }
}

/// What a proxy's operator says about automatic certificates: the CA of the sites that name none, and how all orders are made.
#[derive(Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AcmeSettings {
    /// The URL of the CA's directory. Naming it accepts that CA's terms. Default: Let's Encrypt, which needs `accept_terms`.
    pub directory: Option<String>,
    /// Whether the operator accepts the CA's terms of service.
    pub accept_terms: Option<bool>,
    /// The e-mail address of the account.
    pub contact: Option<String>,
    /// The authorities that sign the certificate of the directory's server. Default: those of the system.
    pub ca: Option<PathBuf>,
    /// The only challenge to use for names without a wildcard. Default: `tls-alpn-01` or `http-01`, and the other if that fails.
    pub challenge: Option<Challenge>,
    /// The customer's account at a CA that demands one.
    pub external_account: Option<ExternalAccount>,
    /// The kind of certificate, among those that the CA offers, like `shortlived`. Default: the CA's.
    pub profile: Option<String>,
    /// The program that [writes the records of `dns-01`](../proxy/certificates.md#wildcards). Default: none.
    pub dns_command: Option<PathBuf>,
    /// How long those records take to reach all name servers. Default: `"30s"`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub dns_wait: Duration,
    /// The CA's limit on new orders in three hours. Default: 300 at Let's Encrypt, otherwise none.
    pub orders_max: Option<u32>,
    /// Its limit on new certificates for one registered domain in a week. Default: 50 at Let's Encrypt, otherwise none.
    pub orders_per_domain_max: Option<u32>,
}

impl Default for AcmeSettings {
    fn default() -> Self {
        Self {
            directory: None,
            accept_terms: None,
            contact: None,
            ca: None,
            challenge: None,
            external_account: None,
            profile: None,
            dns_command: None,
            dns_wait: Duration::from_secs(30),
            orders_max: None,
            orders_per_domain_max: None,
        }
    }
}

impl AcmeSettings {
    /// Reads flags like `accept_terms=true`. A value is TOML, or else a text.
    ///
    /// # Errors
    /// When one is not understood.
    pub fn from_flags(flags: &[String]) -> Result<Self, String> {
        let mut text = String::new();
        for flag in flags {
            let (key, value) = flag.split_once('=').ok_or("write a key and a value, like accept_terms=true")?;
            let value = value.parse().unwrap_or_else(|_| toml::Value::from(value));
            text.extend([key, " = ", &value.to_string(), "\n"]);
        }
        toml::from_str(&text).map_err(|error| error.message().to_owned())
    }

    /// The limits of the CA at `directory`: on all orders, and on those for one registered domain.
    pub fn limits_at(&self, directory: &str) -> [Option<u32>; 2] {
        let published = |limit| (directory == DEFAULT_DIRECTORY).then_some(limit);
        [self.orders_max.or(published(300)), self.orders_per_domain_max.or(published(50))]
    }

    /// What a site inherits.
    fn for_domains(&self) -> Acme {
        let Self { directory, accept_terms, contact, ca, challenge, external_account, profile, .. } = self.clone();
        Acme { domains: Vec::new(), directory, accept_terms, contact, ca, challenge, external_account, profile }
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        if [self.orders_max, self.orders_per_domain_max].contains(&Some(0)) {
            return Err("a limit of 0 would allow no order: write the CA's limit, or leave it out".to_owned());
        }
        self.for_domains().check_given()
    }

    /// Every path, so that relative paths can be completed.
    pub(crate) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let of_account = self.external_account.as_mut().map(|account| &mut account.key);
        self.ca.iter_mut().chain(of_account).chain(&mut self.dns_command)
    }
}

/// How a CA checks that a domain leads to the proxy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Challenge {
    /// By a request to port 80.
    Http01,
    /// By a handshake on port 443 (RFC 8737).
    TlsAlpn01,
    /// By a record in DNS, which a program of the operator's writes.
    Dns01,
}
words!(Challenge { Http01 = "http-01", TlsAlpn01 = "tls-alpn-01", Dns01 = "dns-01" });

/// What binds the proxy's account to a customer of the CA (RFC 8555, section 7.3.4).
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExternalAccount {
    /// The key's identifier.
    pub id: String,
    /// A file with the key in base64url, as the CA gives it.
    pub key: PathBuf,
}

fn check_domain(domain: &str) -> Result<(), String> {
    if domain.parse::<IpAddr>().is_ok() {
        return Err(format!("{domain} is an address: acme.domains takes only names"));
    }
    if domain.len() > DOMAIN_BYTES_MAX
        || domain.strip_prefix("*.").unwrap_or(domain).split('.').any(|label| check_name(label).is_err())
    {
        return Err(format!("{domain:?} is no domain: write one such as www.example.com, and other letters as xn--"));
    }
    Ok(())
}

fn is_printable(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// What a proxy says about the certificate that it orders for a service.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(default)]
pub struct CertificateReport {
    /// `missing`, `valid` or `expired`.
    pub state: String,
    /// The names of the certificate in use, or else those that are wanted.
    pub domains: Vec<String>,
    /// When it expires, in RFC 3339.
    pub expires: Option<String>,
    /// Whether an order is under way.
    pub is_ordering: bool,
    /// When the next order or attempt is due, in RFC 3339.
    pub next_order: Option<String>,
    /// Why the last attempt failed, or why the certificate cannot be stored or read.
    pub problem: Option<String>,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(acme: Value) -> Result<(), String> {
        serde_json::from_value::<Acme>(acme).expect("the keys are known").check()
    }

    #[test]
    fn only_a_named_directory_or_accepted_terms_are_consent() {
        let directory = Some("https://127.0.0.1:14000/dir");
        for (directory, accept_terms, is_consent) in [
            (None, None, false),
            (None, Some(false), false),
            (directory, Some(false), false),
            (directory, None, true),
            (None, Some(true), true),
        ] {
            let acme = json!({ "domains": ["A.test"], "directory": directory, "accept_terms": accept_terms });
            assert_eq!(check(acme).is_ok(), is_consent, "{directory:?} {accept_terms:?}");
        }
    }

    #[test]
    fn what_no_ca_would_issue_is_refused() {
        for domain in ["a.*.test", "*", "10.0.0.1", "::1", "a.test.", "", "a_b.test", "bücher.test", "a.test:443"] {
            assert!(check(json!({ "domains": [domain], "accept_terms": true })).is_err(), "{domain}");
        }
        for directory in ["http://a.test/dir", "https://", "https:///dir", "https://u@a.test/", "https://a.test/a b"] {
            assert!(check(json!({ "domains": ["a.test"], "directory": directory })).is_err(), "{directory}");
        }
    }
}
