//! The part of a request by which it keeps going to the same target or group.

use std::fmt;
use std::str::FromStr;

use crate::text::{as_text, is_token};

/// What is hashed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Key {
    /// `client`: the client's IP address.
    #[default]
    Client,
    /// `path`: the path without the query.
    Path,
    /// `header:NAME`. The name is kept in lower case.
    Header(String),
    /// `cookie:NAME`.
    Cookie(String),
}

impl FromStr for Key {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text, text.split_once(':')) {
            ("client", _) => Ok(Self::Client),
            ("path", _) => Ok(Self::Path),
            (_, Some(("header", name))) if is_token(name) => Ok(Self::Header(name.to_ascii_lowercase())),
            (_, Some(("cookie", name))) if is_token(name) => Ok(Self::Cookie(name.to_owned())),
            _ => Err(format!("{text:?} is not known here: write client, path, header:NAME or cookie:NAME")),
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client => f.write_str("client"),
            Self::Path => f.write_str("path"),
            Self::Header(name) => write!(f, "header:{name}"),
            Self::Cookie(name) => write!(f, "cookie:{name}"),
        }
    }
}
as_text!(Key);
