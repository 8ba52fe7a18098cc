//! What the proxy does with a request besides passing it on. A service has rules, and so has each of its routes.
//!
//! This module says what can be written, and refuses what is unsafe or could have no effect. The proxy compiles the rest.

mod access;
mod answer;
mod compress;
mod header;
mod password_hash;
mod size;
mod template;
mod url;

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::access::{BasicAuth, ForwardAuth, Guard, Rate, RateLimit};
pub use self::answer::{Answer, ErrorPage, HttpsRedirect, PAGE_BYTES_MAX, Page, Redirect, Statuses};
pub use self::compress::{Compress, Compression, Encoding};
pub use self::header::{HeaderRule, Replacement, is_hop_by_hop, is_in_host};
pub use self::password_hash::PasswordHash;
pub use self::size::BodyLimit;
pub use self::template::{Piece, Template, Variable};
pub use self::url::UrlTemplate;
use crate::text::is_default;
use crate::{Network, check_name};

/// The rules of a service or a route.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Rules {
    /// Sends a client that came without TLS to the same URL with `https`: `true`, the port of HTTPS, or `false`.
    #[serde(skip_serializing_if = "is_default")]
    pub redirect_to_https: Option<HttpsRedirect>,
    /// If set, only clients from these networks pass, like `"10.0.0.0/8"`. See [Access control](../proxy/access.md). Also for TCP and UDP.
    #[serde(skip_serializing_if = "is_default")]
    pub allow: Option<Vec<Network>>,
    /// Clients from these networks do not pass.
    #[serde(skip_serializing_if = "is_default")]
    pub deny: Vec<Network>,
    /// How often a client may come. Also for TCP and UDP, by `client`.
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limit: Option<RateLimit>,
    /// Asks for a name and a password.
    #[serde(skip_serializing_if = "is_default")]
    pub basic_auth: Option<BasicAuth>,
    /// Asks another service whether a request may pass.
    #[serde(skip_serializing_if = "is_default")]
    pub forward_auth: Option<ForwardAuth>,
    /// On a route: the guards of its own service that its requests need not pass.
    #[serde(skip_serializing_if = "is_default")]
    pub skip: Vec<Guard>,
    /// The largest body of a request, like `"10MiB"`, or `false` for no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub body_max: Option<BodyLimit>,
    /// Sends the client to a URL, or `{ to, status }`, instead of asking a target. The default status is 302.
    #[serde(skip_serializing_if = "is_default")]
    pub redirect: Option<Redirect>,
    /// A fixed response, instead of asking a target.
    #[serde(skip_serializing_if = "is_default")]
    pub answer: Option<Answer>,
    /// The path that the target gets.
    #[serde(skip_serializing_if = "is_default")]
    pub rewrite: Option<Template>,
    /// Changes the headers that the target gets: for each name a value, `{ add = VALUE }`, or `false` to remove it.
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: BTreeMap<String, HeaderRule>,
    /// Changes of the headers that the client gets.
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: BTreeMap<String, HeaderRule>,
    /// [Changes within headers](../proxy/rules.md#editing-redirects-and-cookies) of a response, one after the other.
    #[serde(skip_serializing_if = "is_default")]
    pub replace_in_response: Vec<Replacement>,
    /// For a status, `4xx` or `5xx`: what the client is shown instead of the proxy's line of text.
    #[serde(skip_serializing_if = "is_default")]
    pub error_pages: BTreeMap<Statuses, ErrorPage>,
    /// [Compresses](../proxy/compression.md) the responses of targets.
    #[serde(skip_serializing_if = "is_default")]
    pub compress: Option<Compress>,
    /// [Copies requests](../proxy/rules.md#mirroring) to another service.
    #[serde(skip_serializing_if = "is_default")]
    pub mirror: Option<MirrorRule>,
}

/// Sends copies of requests to another service, and throws its answers away.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table like { to = \"next\", percent = 10 }")]
pub struct MirrorRule {
    /// The service whose targets get the copies. Its rules and routes do not apply, so it gets none if it has guards.
    pub to: String,
    /// How many of 100 requests are copied. Default: all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub percent: Option<u32>,
}

impl MirrorRule {
    fn check(&self) -> Result<(), String> {
        if self.percent.is_some_and(|percent| percent > 100) {
            return Err("write a percent from 0 to 100".to_owned());
        }
        check_name(&self.to)
    }
}

/// The parts of a path that a route has found, and that variables can name.
#[derive(Clone, Copy, Default)]
pub(crate) struct Matched {
    pub(crate) has_rest: bool,
    /// How many groups the pattern has.
    pub(crate) captures: usize,
}

impl Rules {
    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }

    /// Whether no request gets past these rules to a target.
    pub fn always_answers(&self) -> bool {
        self.redirect.is_some() || self.answer.is_some()
    }

    pub(crate) fn check(&self, matched: Matched) -> Result<(), String> {
        let checks = [
            ("redirect", self.redirect.as_ref().map_or(Ok(()), |redirect| redirect.check(matched))),
            ("answer", self.answer.as_ref().map_or(Ok(()), Answer::check)),
            ("rewrite", self.rewrite.as_ref().map_or(Ok(()), |rewrite| check_rewrite(rewrite, matched))),
            ("request_headers", header::check_request(&self.request_headers, matched)),
            ("response_headers", header::check_response(&self.response_headers, matched)),
            ("replace_in_response", header::check_replacements(&self.replace_in_response, matched)),
            ("mirror", self.mirror.as_ref().map_or(Ok(()), MirrorRule::check)),
            ("error_pages", self.error_pages.values().try_for_each(|error| error.page().check_given())),
        ];
        for (key, check) in checks {
            check.map_err(|why| format!("{key}: {why}"))?;
        }
        self.check_guards()?;
        self.compress.as_ref().map_or(Ok(()), Compress::check)?;
        if self.redirect.is_some() && self.answer.is_some() {
            return Err("a request gets a redirect or an answer: remove one of them".to_owned());
        }
        Ok(())
    }

    /// Every path, so that relative paths can be completed.
    pub(crate) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let of_errors = self.error_pages.values_mut().flat_map(|page| &mut page.file);
        let of_users = self.basic_auth.iter_mut().flat_map(|basic| &mut basic.file);
        self.answer.iter_mut().flat_map(|answer| &mut answer.file).chain(of_errors).chain(of_users)
    }
}

fn check_rewrite(rewrite: &Template, matched: Matched) -> Result<(), String> {
    rewrite.check(matched)?;
    UrlTemplate::of_rewrite(rewrite).map(drop)
}
