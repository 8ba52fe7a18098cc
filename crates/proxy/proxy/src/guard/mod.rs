//! The guards: the rules that decide whether a client may pass. This room has what they know; `http` and `transport` ask it.
//!
//! | file                 | job                                                 |
//! |----------------------|-----------------------------------------------------|
//! | `networks`           | `allow` and `deny`                                  |
//! | `rate`               | `rate_limit`                                        |
//! | `basic`, `htpasswd`  | `basic_auth`, and its users                         |
//! | `passwords`, `crypt` | checks of passwords off the workers, and the hashes |

mod basic;
mod crypt;
mod htpasswd;
mod networks;
mod passwords;
mod rate;

use std::hash::Hash;
use std::net::IpAddr;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::{HeaderName, HeaderValue, Uri};
use quorate_service_catalog::rules::{ForwardAuth, Guard};
use quorate_service_catalog::{Key, Rules};

use self::basic::Basic;
pub(crate) use self::basic::decode as decode_credentials;
use self::networks::Networks;
use self::rate::Limiter;

/// The guards of one service or route.
pub(crate) struct Guards {
    allow: Option<Networks>,
    deny: Option<Networks>,
    rate_limit: Option<(Limiter, Key)>,
    basic_auth: Option<Basic>,
    forward_auth: Option<Judge>,
}

/// One rule `forward_auth`.
pub(crate) struct Judge {
    pub service: String,
    pub uri: Uri,
    pub host: Option<HeaderValue>,
    pub fields: Vec<(HeaderName, HeaderValue)>,
    pub copied: Vec<HeaderName>,
    pub sign_in: Option<String>,
}

impl Guards {
    /// `None` if the rules have no guard. A rate limit goes on with the counts of `previous`.
    ///
    /// # Errors
    /// When the file of users cannot be used. The text says what to do.
    pub fn new(rules: &Rules, previous: Option<&Self>) -> Result<Option<Self>, String> {
        if !Guard::ALL.iter().any(|guard| rules.has(*guard)) {
            return Ok(None);
        }
        let earlier = previous.and_then(|previous| previous.rate_limit.as_ref()).map(|(limiter, _)| limiter);
        let basic_auth = rules.basic_auth.as_ref().map(Basic::new).transpose();
        let forward_auth = rules.forward_auth.as_ref().map(Judge::new).transpose();
        Ok(Some(Self {
            allow: rules.allow.as_deref().map(Networks::new),
            deny: rules.has(Guard::Deny).then(|| Networks::new(&rules.deny)),
            rate_limit: rules.rate_limit.as_ref().map(|limit| (Limiter::new(limit, earlier), limit.by.clone())),
            basic_auth: basic_auth.map_err(|why| format!("basic_auth: {why}"))?,
            forward_auth: forward_auth.map_err(|error| format!("forward_auth: {error}"))?,
        }))
    }

    /// The fields in which these guards tell a target about the client, and which no client may write.
    pub fn vouched(&self) -> impl Iterator<Item = &HeaderName> {
        let copied = self.forward_auth.iter().flat_map(|judge| &judge.copied);
        self.basic_auth.iter().flat_map(|basic| &basic.user_header).chain(copied)
    }

    /// Takes over a file of users that has changed. It may block.
    pub fn reload(&self, service: &str) {
        if let Some(basic) = &self.basic_auth {
            basic.reload(service);
        }
    }
}

/// Whether `basic_auth` can use this file. It may block.
pub(crate) fn is_file_of_users(path: &Path) -> bool {
    htpasswd::File::open(path).is_ok()
}

impl Judge {
    fn new(settings: &ForwardAuth) -> Result<Self, http::Error> {
        Ok(Self {
            service: settings.service.clone(),
            uri: settings.path.as_deref().unwrap_or("/").parse()?,
            host: settings.host.as_deref().map(str::parse).transpose()?,
            fields: settings
                .headers
                .iter()
                .map(|(name, value)| Ok((name.parse()?, value.parse()?)))
                .collect::<Result<_, http::Error>>()?,
            copied: settings.copy_headers.iter().map(HeaderName::try_from).collect::<Result<_, _>>()?,
            sign_in: settings.sign_in.clone(),
        })
    }
}

/// The guards that one request or connection meets: those of its service, of its route, and of the service that the route leads to.
#[derive(Clone, Copy)]
pub(crate) struct Gate<'a> {
    pub sets: [Option<&'a Guards>; 3],
    /// What the route lets it skip in the first set.
    pub skipped: &'a [Guard],
}

impl<'a> Gate<'a> {
    /// Checks a TCP connection or a UDP flow.
    pub fn admit(self, client: IpAddr) -> Result<(), Denial> {
        self.check_address(client)?;
        self.count(client, |_| Counted::<()>::ByAddress)
    }

    pub fn check_address(self, client: IpAddr) -> Result<(), Denial> {
        if self.each(Guard::Deny, |guards| &guards.deny).any(|denied| denied.contains(client)) {
            return Err(Denial::Denied);
        }
        if !self.each(Guard::Allow, |guards| &guards.allow).all(|allowed| allowed.contains(client)) {
            return Err(Denial::NotAllowed);
        }
        Ok(())
    }

    /// Counts a request against each rate limit. `counted` gets the limit's `by`.
    pub fn count<T: Hash>(self, client: IpAddr, counted: impl Fn(&Key) -> Counted<T>) -> Result<(), Denial> {
        for (limiter, key) in self.each(Guard::RateLimit, |guards| &guards.rate_limit) {
            let admitted = match counted(key) {
                Counted::ByAddress => limiter.admit((0_u8, subscriber_of(client))),
                Counted::By(value) => limiter.admit((1_u8, value)),
                Counted::Not => Ok(()),
            };
            admitted.map_err(Denial::TooOften)?;
        }
        Ok(())
    }

    pub fn basic_auths(self) -> impl Iterator<Item = &'a Basic> {
        self.each(Guard::BasicAuth, |guards| &guards.basic_auth)
    }

    pub fn judges(self) -> impl Iterator<Item = &'a Judge> {
        self.each(Guard::ForwardAuth, |guards| &guards.forward_auth)
    }

    /// See [`Guards::vouched`]. It includes the fields of guards that are skipped.
    pub fn vouched(self) -> impl Iterator<Item = &'a HeaderName> {
        self.sets.into_iter().flatten().flat_map(Guards::vouched)
    }

    fn each<T: 'a>(self, kind: Guard, pick: fn(&Guards) -> &Option<T>) -> impl Iterator<Item = &'a T> {
        let sets = self.sets.into_iter().skip(self.skipped.contains(&kind).into());
        sets.filter_map(move |guards| pick(guards?).as_ref())
    }
}

/// Under what a rate limit counts a request.
pub(crate) enum Counted<T> {
    ByAddress,
    By(T),
    /// The request is counted at another step.
    Not,
}

/// What stands for one subscriber, which commonly has all IPv6 addresses of a network of 64 bits.
fn subscriber_of(address: IpAddr) -> (bool, u64) {
    match address.to_canonical() {
        IpAddr::V4(address) => (false, address.to_bits().into()),
        IpAddr::V6(address) => (true, (address.to_bits() >> 64) as u64),
    }
}

/// Why a guard has refused. The client and the access log get the text.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum Denial {
    #[error("this address is refused (rules.deny)")]
    Denied,
    #[error("this address is not allowed (rules.allow)")]
    NotAllowed,
    /// With the time until the client may come again.
    #[error("this client has come too often (rules.rate_limit)")]
    TooOften(Duration),
    #[error("a name and a password are needed (rules.basic_auth)")]
    NoPassword,
    #[error("the name or the password is wrong (rules.basic_auth)")]
    WrongPassword,
    #[error("too many passwords wait for their check (rules.basic_auth)")]
    Busy,
}

impl Denial {
    pub fn guard(self) -> Guard {
        match self {
            Self::Denied => Guard::Deny,
            Self::NotAllowed => Guard::Allow,
            Self::TooOften(_) => Guard::RateLimit,
            Self::NoPassword | Self::WrongPassword | Self::Busy => Guard::BasicAuth,
        }
    }
}

/// How often each kind of guard has refused a client of one service.
#[derive(Default)]
pub(crate) struct Denials([AtomicU64; Guard::ALL.len()]);

impl Denials {
    pub fn add(&self, guard: Guard) {
        self.0[guard as usize].fetch_add(1, Relaxed);
    }

    pub fn of(&self, guard: Guard) -> u64 {
        self.0[guard as usize].load(Relaxed)
    }
}
