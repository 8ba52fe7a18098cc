//! A certificate that the proxy orders and renews by itself, with ACME (RFC 8555).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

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
    /// The names of the certificate.
    pub domains: Vec<String>,
    /// The URL of the CA's directory. Naming it accepts that CA's terms. Default: Let's Encrypt, which needs `accept_terms`.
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
    /// The only challenge to use. Default: one, and the other if that fails.
    #[serde(skip_serializing_if = "is_default")]
    pub challenge: Option<Challenge>,
    /// The customer's account at a CA that demands one.
    #[serde(skip_serializing_if = "is_default")]
    pub external_account: Option<ExternalAccount>,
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

    pub(crate) fn check(&self) -> Result<(), String> {
        if !(1..=DOMAINS_MAX).contains(&self.domains.len()) {
            return Err(format!("acme.domains has {} names: list 1 to {DOMAINS_MAX}", self.domains.len()));
        }
        self.names().iter().try_for_each(|domain| check_domain(domain))?;
        let directory = self.accepted_directory().ok_or(
            "acme orders nothing without your consent: set accept_terms = true to accept the terms of the CA, which is \
             Let's Encrypt (https://letsencrypt.org/repository/) unless you name a `directory`",
        )?;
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

/// How a CA checks that a domain leads to the proxy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Challenge {
    /// By a request to port 80.
    Http01,
    /// By a handshake on port 443 (RFC 8737).
    TlsAlpn01,
}
words!(Challenge { Http01 = "http-01", TlsAlpn01 = "tls-alpn-01" });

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
    if domain.contains('*') {
        return Err(format!(
            "{domain:?} is a wildcard, which a CA grants only for a record in DNS: list each name in acme.domains, or get the \
             certificate with a tool such as certbot or lego, and name its files in `certificates`"
        ));
    }
    if domain.parse::<IpAddr>().is_ok() {
        return Err(format!("{domain} is an address: acme.domains takes only names"));
    }
    if domain.len() > DOMAIN_BYTES_MAX || domain.split('.').any(|label| check_name(label).is_err()) {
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
        for domain in ["*.a.test", "10.0.0.1", "::1", "a.test.", "", "a_b.test", "bücher.test", "a.test:443"] {
            assert!(check(json!({ "domains": [domain], "accept_terms": true })).is_err(), "{domain}");
        }
        for directory in ["http://a.test/dir", "https://", "https:///dir", "https://u@a.test/", "https://a.test/a b"] {
            assert!(check(json!({ "domains": ["a.test"], "directory": directory })).is_err(), "{directory}");
        }
    }
}
