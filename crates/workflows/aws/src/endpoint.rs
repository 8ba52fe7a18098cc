//! Where the requests to a service go: to the operator's URL, or to AWS's public host.

use http::Uri;

use crate::Error;
use crate::table::{Host, operations};

/// The setting that stands for AWS's public hosts.
const PUBLIC: &str = "aws";

#[derive(Clone)]
pub(crate) enum Endpoint {
    Public,
    Url { origin: Origin, base_path: String },
}

/// A server.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Origin {
    pub is_tls: bool,
    /// As in the header `Host`.
    pub authority: String,
    /// `host:port`.
    pub address: String,
}

/// Where one request goes, and what its signature names.
pub(crate) struct Target<'a> {
    pub origin: Origin,
    pub base_path: &'a str,
    pub region: &'a str,
    pub signing_name: &'a str,
}

impl Endpoint {
    /// The error is the reason. It does not repeat the text, which may have a password.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text == PUBLIC {
            return Ok(Self::Public);
        }
        let uri: Uri = text.parse().unwrap_or_default();
        let authority = uri.authority().filter(|it| !it.as_str().contains('@') && !it.host().is_empty());
        let authority = authority.filter(|it| it.port().is_some() || it.as_str() == it.host());
        let (Some(scheme @ ("http" | "https")), Some(authority), None) = (uri.scheme_str(), authority, uri.query())
        else {
            return Err(format!(
                "`endpoint` must be \"{PUBLIC}\", or like https://s3.example or http://127.0.0.1:5000"
            ));
        };
        let is_tls = scheme == "https";
        let port = authority.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let origin =
            Origin { is_tls, authority: authority.to_string(), address: format!("{}:{port}", authority.host()) };
        Ok(Self::Url { origin, base_path: uri.path().trim_end_matches('/').to_owned() })
    }

    /// `host_prefix` comes before a public host, and counts for no other.
    pub fn target<'a>(&'a self, service: &'a str, region: &'a str, host_prefix: &str) -> Result<Target<'a>, Error> {
        let model = operations(service).next().map(|operation| operation.model);
        let signing_name = model.map_or(service, |model| &model.signing_name);
        if let Self::Url { origin, base_path } = self {
            return Ok(Target { origin: origin.clone(), base_path, region, signing_name });
        }
        if !host_prefix.is_empty() && !is_label(host_prefix.strip_suffix('.').unwrap_or(host_prefix)) {
            return Err(Error::Invalid(format!("'{host_prefix:.100}' cannot be part of the name of a host")));
        }
        let known = model.and_then(|model| model.hosts.iter().find(|host| region.starts_with(&host.regions)));
        let (host, region) = match known {
            Some(Host { host, region: global, .. }) => {
                (host.replace("{region}", region), global.as_deref().unwrap_or(region))
            }
            None if region.starts_with("cn-") => (format!("{service}.{region}.amazonaws.com.cn"), region),
            None => (format!("{service}.{region}.amazonaws.com"), region),
        };
        let authority = format!("{host_prefix}{host}");
        let origin = Origin { is_tls: true, address: format!("{authority}:443"), authority };
        Ok(Target { origin, base_path: "", region, signing_name })
    }
}

/// Whether a text can stand between two dots of a host's name.
pub(crate) fn is_label(text: &str) -> bool {
    (1..64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Whether a text is like `eu-west-1`. Users choose the region of a state machine, and it must not lead to a host such as a bucket's.
pub(crate) fn is_region(text: &str) -> bool {
    let Some((place, number)) = text.rsplit_once('-') else { return false };
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    is_label(text) && place.contains('-') && place.split('-').all(is_word) && number.parse::<u8>().is_ok()
}
