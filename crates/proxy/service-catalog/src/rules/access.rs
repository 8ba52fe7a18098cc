//! The settings of the guards: the rules that decide whether a client may pass.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use quorate_timing::duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{PasswordHash, Rules};
use crate::text::{as_text, is_default, is_token, words};
use crate::{Key, Service, check_name};

/// The most networks in one `allow` or `deny`.
const NETWORKS_MAX: usize = 200_000;
/// The most entries of `copy_headers`.
const COPIED_HEADERS_MAX: usize = 32;
/// The largest count of a rate, and the largest burst.
const REQUESTS_MAX: u32 = 1_000_000;
const PERIOD_MAX: Duration = Duration::from_secs(86_400);
/// The longest realm or path.
const TEXT_BYTES_MAX: usize = 1024;

/// A kind of guard, by the name of its rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Guard {
    /// Only these addresses pass.
    Allow,
    /// These addresses do not pass.
    Deny,
    /// See [`RateLimit`].
    RateLimit,
    /// See [`BasicAuth`].
    BasicAuth,
    /// See [`ForwardAuth`].
    ForwardAuth,
}
words!(Guard {
    Allow = "allow",
    Deny = "deny",
    RateLimit = "rate_limit",
    BasicAuth = "basic_auth",
    ForwardAuth = "forward_auth",
});

impl Rules {
    /// Whether these rules have a guard of this kind.
    pub fn has(&self, guard: Guard) -> bool {
        match guard {
            Guard::Allow => self.allow.is_some(),
            Guard::Deny => !self.deny.is_empty(),
            Guard::RateLimit => self.rate_limit.is_some(),
            Guard::BasicAuth => self.basic_auth.is_some(),
            Guard::ForwardAuth => self.forward_auth.is_some(),
        }
    }

    /// What is wrong with a guard, after the name of its rule.
    pub(crate) fn check_guards(&self) -> Result<(), String> {
        let check_count = |count: usize| match count {
            ..=NETWORKS_MAX => Ok(()),
            _ => Err(format!("{count} networks are too many: at most {NETWORKS_MAX} are allowed")),
        };
        let allow = match self.allow.as_deref() {
            Some([]) => {
                Err("the list is empty: add the networks that may pass, or remove it to let all pass".to_owned())
            }
            networks => check_count(networks.map_or(0, <[_]>::len)),
        };
        let checks = [
            (Guard::Allow, allow),
            (Guard::Deny, check_count(self.deny.len())),
            (Guard::RateLimit, self.rate_limit.as_ref().map_or(Ok(()), RateLimit::check)),
            (Guard::BasicAuth, self.basic_auth.as_ref().map_or(Ok(()), BasicAuth::check)),
            (Guard::ForwardAuth, self.forward_auth.as_ref().map_or(Ok(()), ForwardAuth::check)),
        ];
        checks.into_iter().try_for_each(|(guard, check)| check.map_err(|why| format!("{guard}: {why}")))
    }

    /// Whether any of the rules needs a request, and so cannot work for TCP or UDP.
    pub(crate) fn needs_http(&self) -> bool {
        let rate_limit = self.rate_limit.clone().filter(|limit| limit.by == Key::Client);
        let (allow, deny, skip) = (self.allow.clone(), self.deny.clone(), self.skip.clone());
        *self != Self { allow, deny, rate_limit, skip, ..Self::default() }
    }
}

impl Service {
    /// The services that its rules send requests of their own to, each with the name of the rule.
    pub fn asked(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.routes.iter().map(|route| &route.rules).chain([&self.rules]).flat_map(|rules| {
            let judge = rules.forward_auth.as_ref().map(|judge| ("forward_auth", &*judge.service));
            judge.into_iter().chain(rules.mirror.as_ref().map(|mirror| ("mirror", &*mirror.to)))
        })
    }

    pub(crate) fn check_skips(&self) -> Result<(), String> {
        if !self.rules.skip.is_empty() {
            return Err("skip has no effect here: write it in the rules of a route".to_owned());
        }
        match self.routes.iter().flat_map(|route| &route.rules.skip).find(|guard| !self.rules.has(**guard)) {
            Some(guard) => {
                Err(format!("a route skips {guard}, but this service has no rules.{guard}: remove it from skip"))
            }
            None => Ok(()),
        }
    }
}

/// How many requests, connections or flows each client may begin.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table like { rate = \"10/s\", burst = 20 }")]
pub struct RateLimit {
    /// How many in the long run, like `"10/s"`.
    pub rate: Rate,
    /// How many at once, after a pause. Default: the count of `rate`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub burst: Option<u32>,
    /// What tells clients apart. Default: the address, which also stands in for a missing header or cookie.
    #[serde(default, skip_serializing_if = "is_default")]
    pub by: Key,
}

impl RateLimit {
    fn check(&self) -> Result<(), String> {
        if self.burst.is_some_and(|burst| !(1..=REQUESTS_MAX).contains(&burst)) {
            return Err(format!("burst is how many requests may come at once: write 1 to {REQUESTS_MAX}"));
        }
        if self.by == Key::Path {
            return Err(
                "a client can spell a path in many ways: write by = client, header:NAME or cookie:NAME".to_owned()
            );
        }
        Ok(())
    }
}

/// A count in a time, like `10/s`, `100/m` or `5/10m`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Rate {
    /// 1 to 1,000,000.
    pub count: u32,
    /// One second to one day.
    pub period: Duration,
}

impl FromStr for Rate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (count, period) = text.split_once('/')?;
            let (count, period) = (count.trim().parse().ok()?, period.trim());
            let one = if period.starts_with(|first: char| first.is_ascii_digit()) { "" } else { "1" };
            let period = duration::stored::parse(&format!("{one}{period}")).ok()?;
            let fits = (1..=REQUESTS_MAX).contains(&count) && (Duration::from_secs(1)..=PERIOD_MAX).contains(&period);
            fits.then_some(Self { count, period })
        };
        read().ok_or_else(|| {
            format!("{text:?} is not a rate: write 10/s, 100/m or 5/10m, with 1 to {REQUESTS_MAX} in a second to a day")
        })
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let period = duration::format(self.period);
        write!(f, "{}/{}", self.count, period.strip_prefix('1').filter(|unit| unit.len() == 1).unwrap_or(&period))
    }
}
as_text!(Rate);

/// Asks for a name and a password. Source: RFC 7617.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BasicAuth {
    /// The name under which a browser keeps the password. Default: `restricted`.
    #[serde(skip_serializing_if = "is_default")]
    pub realm: Option<String>,
    /// For each user, the hash of the password, as `htpasswd -B` prints it.
    #[serde(skip_serializing_if = "is_default")]
    pub users: BTreeMap<String, String>,
    /// An htpasswd file on the proxy's machine, instead of `users`.
    #[serde(skip_serializing_if = "is_default")]
    pub file: Option<PathBuf>,
    /// A header that tells the target the user's name.
    #[serde(skip_serializing_if = "is_default")]
    pub user_header: Option<String>,
}

impl BasicAuth {
    fn check(&self) -> Result<(), String> {
        if self.users.is_empty() == self.file.is_none() {
            return Err("give either users = { NAME = \"HASH\" } or file = \"FILE\"".to_owned());
        }
        if self.realm.as_ref().is_some_and(|realm| realm.len() > TEXT_BYTES_MAX || realm.contains(char::is_control)) {
            return Err(format!("realm: write one line of at most {TEXT_BYTES_MAX} bytes"));
        }
        for (name, hash) in &self.users {
            if name.is_empty() || name.contains(|letter: char| letter == ':' || letter.is_control()) {
                return Err(format!("{name:?} cannot be a user's name: write one line without a colon"));
            }
            hash.parse::<PasswordHash>().map_err(|why| format!("the user {name}: {why}"))?;
        }
        self.user_header.as_deref().map_or(Ok(()), check_vouched)
    }
}

/// Asks another service whether a request may pass.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForwardAuth {
    /// The service whose targets decide.
    pub service: String,
    /// The path, and perhaps a query, at which they do. Default: `/`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub path: Option<String>,
    /// The `Host` of the question. Default: that of the request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host: Option<String>,
    /// Headers that the question gets, in place of the request's own of these names.
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: BTreeMap<String, String>,
    /// The headers of their consent that the request's target gets. A client's own headers of these names are removed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copy_headers: Vec<String>,
    /// Where a client is redirected if they answer 401, with the URL that it asked for in the parameter `rd`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sign_in: Option<String>,
}

impl ForwardAuth {
    fn check(&self) -> Result<(), String> {
        check_name(&self.service).map_err(|why| format!("service is the name of a service, not an address. {why}"))?;
        let is_plain = |text: &str| {
            text.len() <= TEXT_BYTES_MAX
                && text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"#<>\\`{}".contains(&byte))
        };
        if self.path.as_ref().is_some_and(|path| !(path.starts_with('/') && is_plain(path))) {
            return Err("path: write a path like /oauth2/auth, without spaces or variables".to_owned());
        }
        let is_url = |text: &str| ["/", "https://", "http://"].iter().any(|start| text.starts_with(start));
        if self.sign_in.as_ref().is_some_and(|url| !(is_url(url) && is_plain(url))) {
            return Err(
                "sign_in: write a path or URL like /oauth2/start, without variables. The proxy adds rd".to_owned()
            );
        }
        if self.copy_headers.len() > COPIED_HEADERS_MAX {
            return Err(format!("copy_headers has too many names: at most {COPIED_HEADERS_MAX} are allowed"));
        }
        if self
            .host
            .as_ref()
            .is_some_and(|host| host.is_empty() || !is_plain(host) || !host.bytes().all(super::is_in_host))
        {
            return Err("host: write one like auth.internal or auth.internal:8080".to_owned());
        }
        let is_value = |value: &String| {
            value.len() <= TEXT_BYTES_MAX && value.trim() == value && !value.contains(char::is_control)
        };
        if self.headers.len() > COPIED_HEADERS_MAX || !self.headers.values().all(is_value) {
            return Err(format!("headers: write at most {COPIED_HEADERS_MAX}, each with a short line as its value"));
        }
        self.copy_headers.iter().chain(self.headers.keys()).try_for_each(|name| check_vouched(name))
    }
}

/// Checks the name of a header in which a guard tells the target about the client.
fn check_vouched(name: &str) -> Result<(), String> {
    const OF_THE_PROXY: &str = "host content-length expect connection keep-alive proxy-connection te trailer \
        transfer-encoding upgrade http2-settings";
    if !is_token(name) || name.len() > TEXT_BYTES_MAX || name.contains('*') {
        return Err(format!("{name:?} is not the name of a header: write one like X-User"));
    }
    if OF_THE_PROXY.split(' ').any(|own| name.eq_ignore_ascii_case(own)) {
        return Err(format!("the proxy writes {name} itself: choose another header"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_reads_back_as_it_is_written() {
        for text in ["10/s", "100/m", "5/10m", "1/h", "1000000/d", "3/90s"] {
            assert_eq!(text.parse::<Rate>().map(|rate| rate.to_string()).as_deref(), Ok(text));
        }
        for wrong in ["", "10", "0/s", "-1/s", "0.5/s", "10r/s", "1/0s", "1/ms", "1/2d", "1000001/s", "10/"] {
            assert!(wrong.parse::<Rate>().is_err(), "{wrong}");
        }
    }
}
