//! What the proxy does with a request besides passing it on. A service has rules, and so has each of its routes.
//!
//! This module says what can be written, and refuses what is unsafe or could have no effect. The proxy compiles the rest.

mod answer;
mod header;
mod size;
mod template;
mod url;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use self::answer::{Answer, ErrorPage, HttpsRedirect, PAGE_BYTES_MAX, Page, Redirect, Statuses};
pub use self::header::{HeaderRule, is_hop_by_hop, is_in_host};
pub use self::size::BodyLimit;
pub use self::template::{Piece, Template, Variable};
pub use self::url::UrlTemplate;
use crate::text::is_default;

/// The rules of a service or a route.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
#[serde(default, deny_unknown_fields)]
pub struct Rules {
    /// Sends a client that came without TLS to the same URL with `https`.
    #[serde(skip_serializing_if = "is_default")]
    pub redirect_to_https: Option<HttpsRedirect>,
    /// The largest body of a request.
    #[serde(skip_serializing_if = "is_default")]
    pub body_max: Option<BodyLimit>,
    /// Sends the client elsewhere, instead of asking a target.
    #[serde(skip_serializing_if = "is_default")]
    pub redirect: Option<Redirect>,
    /// A fixed response, instead of asking a target.
    #[serde(skip_serializing_if = "is_default")]
    pub answer: Option<Answer>,
    /// The path that the target gets.
    #[serde(skip_serializing_if = "is_default")]
    pub rewrite: Option<Template>,
    /// Changes of the headers that the target gets.
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: BTreeMap<String, HeaderRule>,
    /// Changes of the headers that the client gets.
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: BTreeMap<String, HeaderRule>,
    /// What the client is shown instead of the proxy's line of text.
    #[serde(skip_serializing_if = "is_default")]
    pub error_pages: BTreeMap<Statuses, ErrorPage>,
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
            ("error_pages", self.error_pages.values().try_for_each(|error| error.page().check_given())),
        ];
        for (key, check) in checks {
            check.map_err(|why| format!("{key}: {why}"))?;
        }
        if self.redirect.is_some() && self.answer.is_some() {
            return Err("a request gets a redirect or an answer: remove one of them".to_owned());
        }
        Ok(())
    }

    /// Every path, so that relative paths can be completed.
    pub(crate) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let of_errors = self.error_pages.values_mut().flat_map(|page| &mut page.file);
        self.answer.iter_mut().flat_map(|answer| &mut answer.file).chain(of_errors)
    }
}

fn check_rewrite(rewrite: &Template, matched: Matched) -> Result<(), String> {
    rewrite.check(matched)?;
    UrlTemplate::of_rewrite(rewrite).map(drop)
}
