//! The responses that the proxy gives by a rule: redirects, fixed answers and error pages.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Matched, Template, UrlTemplate};
use crate::text::{as_text, is_default};

/// The largest body of an answer or an error page.
pub const PAGE_BYTES_MAX: usize = 256 << 10;
const HTTPS_PORT: u16 = 443;
const FOUND: u16 = 302;

/// Whether a client that came without TLS is sent to HTTPS.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[serde(try_from = "WrittenHttps", into = "WrittenHttps")]
pub enum HttpsRedirect {
    /// A port, or `true` for 443.
    ToPort(u16),
    /// `false`, with which a route is exempt from the rule of its service.
    Off,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "write true, false, or the port of HTTPS")]
#[schemars(inline)]
enum WrittenHttps {
    Flag(bool),
    Port(u16),
}

impl TryFrom<WrittenHttps> for HttpsRedirect {
    type Error = &'static str;

    fn try_from(written: WrittenHttps) -> Result<Self, Self::Error> {
        match written {
            WrittenHttps::Flag(true) => Ok(Self::ToPort(HTTPS_PORT)),
            WrittenHttps::Flag(false) => Ok(Self::Off),
            WrittenHttps::Port(0) => Err("write a port from 1 to 65535"),
            WrittenHttps::Port(port) => Ok(Self::ToPort(port)),
        }
    }
}

impl From<HttpsRedirect> for WrittenHttps {
    fn from(redirect: HttpsRedirect) -> Self {
        match redirect {
            HttpsRedirect::ToPort(HTTPS_PORT) => Self::Flag(true),
            HttpsRedirect::ToPort(port) => Self::Port(port),
            HttpsRedirect::Off => Self::Flag(false),
        }
    }
}

/// `"URL"`, or `{ to = "URL", status = 308 }`.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(try_from = "WrittenRedirect", into = "WrittenRedirect")]
pub struct Redirect {
    /// A URL, or a path on the same host.
    pub to: Template,
    /// 301, 302, 303, 307 or 308. Default: 302.
    pub status: u16,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged, deny_unknown_fields, expecting = "write a URL in quotes, or { to = \"URL\", status = 301 }")]
#[schemars(inline)]
enum WrittenRedirect {
    Url(String),
    Table {
        /// A URL, or a path on the same host.
        to: String,
        /// 301, 302, 303, 307 or 308. Default: 302.
        status: Option<u16>,
    },
}

impl Redirect {
    pub(super) fn check(&self, matched: Matched) -> Result<(), String> {
        if !matches!(self.status, 301..=303 | 307 | 308) {
            return Err(format!("{} does not redirect: write 301, 302, 303, 307 or 308", self.status));
        }
        self.to.check(matched)?;
        UrlTemplate::of_redirect(&self.to).map(drop)
    }
}

impl TryFrom<WrittenRedirect> for Redirect {
    type Error = String;

    fn try_from(written: WrittenRedirect) -> Result<Self, String> {
        let (to, status) = match written {
            WrittenRedirect::Url(to) => (to, None),
            WrittenRedirect::Table { to, status } => (to, status),
        };
        Ok(Self { to: to.parse()?, status: status.unwrap_or(FOUND) })
    }
}

impl From<Redirect> for WrittenRedirect {
    fn from(Redirect { to, status }: Redirect) -> Self {
        let to = to.to_string();
        if status == FOUND { Self::Url(to) } else { Self::Table { to, status: Some(status) } }
    }
}

/// A fixed response.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table like { status = 200, body = \"ok\" }")]
pub struct Answer {
    /// From 200 to 599. Default: 200.
    pub status: u16,
    /// The body, without variables.
    #[serde(skip_serializing_if = "is_default")]
    pub body: Option<String>,
    /// A file on the proxy's machine that has the body.
    #[serde(skip_serializing_if = "is_default")]
    pub file: Option<PathBuf>,
    /// Default: HTML, JSON or plain text, by how the body begins.
    #[serde(skip_serializing_if = "is_default")]
    pub content_type: Option<String>,
}

impl Default for Answer {
    fn default() -> Self {
        Self { status: 200, body: None, file: None, content_type: None }
    }
}

impl Answer {
    /// Its body.
    pub fn page(&self) -> Page<'_> {
        Page { body: self.body.as_deref(), file: self.file.as_deref(), content_type: self.content_type.as_deref() }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        match (self.status, self.body.as_ref().is_some_and(|body| !body.is_empty()) || self.file.is_some()) {
            (..200 | 600.., _) => Err(format!("{} cannot be the status: write 200 to 599", self.status)),
            (204 | 205 | 304, true) => Err(format!("a response with {} has no body: remove it", self.status)),
            _ => self.page().check(),
        }
    }
}

/// The body of an error.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table like { file = \"sorry.html\" } or { body = \"TEXT\" }")]
pub struct ErrorPage {
    /// The body, without variables.
    #[serde(skip_serializing_if = "is_default")]
    pub body: Option<String>,
    /// A file on the proxy's machine that has the body.
    #[serde(skip_serializing_if = "is_default")]
    pub file: Option<PathBuf>,
    /// Default: HTML, JSON or plain text, by how the body begins.
    #[serde(skip_serializing_if = "is_default")]
    pub content_type: Option<String>,
    /// Whether the page also replaces the body of a target's response with this status.
    #[serde(skip_serializing_if = "is_default")]
    pub intercept: bool,
}

impl ErrorPage {
    /// Its body.
    pub fn page(&self) -> Page<'_> {
        Page { body: self.body.as_deref(), file: self.file.as_deref(), content_type: self.content_type.as_deref() }
    }
}

/// What an [`Answer`] and an [`ErrorPage`] have in common.
#[derive(Clone, Copy)]
pub struct Page<'a> {
    /// The body.
    pub body: Option<&'a str>,
    /// The file that has the body.
    pub file: Option<&'a Path>,
    /// The type of the body.
    pub content_type: Option<&'a str>,
}

impl Page<'_> {
    pub(super) fn check_given(self) -> Result<(), String> {
        if self.body.is_none() && self.file.is_none() {
            return Err("a page is empty: give it `body` or `file`".to_owned());
        }
        self.check()
    }

    fn check(self) -> Result<(), String> {
        // The right to change a service must not be a way to read the proxy's keys.
        let is_page = |file: &Path| file.extension().is_some_and(|end| end == "html" || end == "htm" || end == "txt");
        let is_type = |text: &str| text.contains('/') && text.trim() == text && !text.contains(char::is_control);
        if self.body.is_some() && self.file.is_some() {
            Err("a page has `body` or `file`: remove one of them".to_owned())
        } else if self.body.is_some_and(|body| body.len() > PAGE_BYTES_MAX) {
            Err(format!("the body is larger than {} KiB: let a target serve it", PAGE_BYTES_MAX >> 10))
        } else if self.file.is_some_and(|file| !is_page(file)) {
            Err("only a file that ends in .html, .htm or .txt can be a page: rename it, or write `body`".to_owned())
        } else if self.content_type.is_some_and(|text| !is_type(text)) {
            Err("content_type is not a type: write it like text/html".to_owned())
        } else {
            Ok(())
        }
    }
}

/// The statuses that an error page is for. A single status sorts before the classes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Statuses {
    /// From 400 to 599.
    One(u16),
    /// `4xx` or `5xx`, as 4 or 5.
    Class(u16),
}

impl Statuses {
    /// Whether `status` is one of them.
    pub fn contains(self, status: u16) -> bool {
        self == Self::One(status) || self == Self::Class(status / 100)
    }
}

impl FromStr for Statuses {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text, text.parse()) {
            ("4xx", _) => Ok(Self::Class(4)),
            ("5xx", _) => Ok(Self::Class(5)),
            (_, Ok(status @ 400..600)) if text.len() == 3 => Ok(Self::One(status)),
            _ => Err(format!("{text:?} is not the status of an error: write 400 to 599, 4xx or 5xx")),
        }
    }
}

impl fmt::Display for Statuses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One(status) => write!(f, "{status}"),
            Self::Class(class) => write!(f, "{class}xx"),
        }
    }
}
as_text!(Statuses);
