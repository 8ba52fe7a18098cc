//! What ties a client to one target.

use std::fmt;
use std::str::FromStr;

use crate::text::as_text;
use crate::{Key, Service};

/// How the proxy recognizes a client that has to stay with its target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Affinity {
    /// `cookie:NAME`: the proxy sets this cookie, which names the target.
    Cookie(String),
    /// `client`, `header:NAME` or `app-cookie:NAME`: the hash of this value decides.
    Hash(Key),
}

impl FromStr for Affinity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let of_application = text.strip_prefix("app-");
        match (of_application, of_application.unwrap_or(text).parse()) {
            (None, Ok(Key::Cookie(name))) => Ok(Self::Cookie(name)),
            (None, Ok(key @ (Key::Client | Key::Header(_)))) | (Some(_), Ok(key @ Key::Cookie(_))) => {
                Ok(Self::Hash(key))
            }
            _ => Err(format!("{text:?} is not known here: write cookie:NAME, client, header:NAME or app-cookie:NAME")),
        }
    }
}

impl fmt::Display for Affinity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cookie(name) => write!(f, "cookie:{name}"),
            Self::Hash(key @ Key::Cookie(_)) => write!(f, "app-{key}"),
            Self::Hash(key) => key.fmt(f),
        }
    }
}
as_text!(Affinity);

impl Service {
    pub(crate) fn check_affinity(&self) -> Result<(), String> {
        match (&self.affinity, &self.sticky) {
            (Some(Affinity::Cookie(name)), Some(Key::Cookie(other))) if name == other => {
                Err(format!("sticky sets the cookie {name} too: choose another name, or remove sticky"))
            }
            (None | Some(Affinity::Hash(Key::Client)), _) => Ok(()),
            _ if self.protocol.is_http() => Ok(()),
            _ => Err(format!("a {} service reads no headers or cookies: write \"client\"", self.protocol)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_affinity_is_written_as_it_was_read() {
        for text in ["client", "cookie:Server", "app-cookie:SID", "header:x-user"] {
            assert_eq!(text.parse::<Affinity>().map(|affinity| affinity.to_string()).as_deref(), Ok(text));
        }
        for wrong in ["path", "app-client", "app-header:a", "cookie:", "cookie:a b", ""] {
            assert!(wrong.parse::<Affinity>().is_err(), "{wrong}");
        }
    }
}
