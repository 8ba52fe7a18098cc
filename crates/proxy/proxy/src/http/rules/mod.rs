//! The rules of services and routes, compiled when the configuration changes.
//!
//! Up to three sets of rules apply to a request, and make its [`Chain`]. They act in this order:
//!
//! | step                          | of which sets               | file        |
//! |-------------------------------|-----------------------------|-------------|
//! | `redirect_to_https`           | the most specific           | `chain`     |
//! | guards                        | all                         | `chain`     |
//! | `body_max`                    | the most specific           | `chain`     |
//! | `redirect`, `answer`          | the most specific           | `page`      |
//! | `rewrite`, `request_headers`  | all, one after the other    | `url`, `fields` |
//! | `mirror`                      | the most specific           | `chain`     |
//! | `error_pages`                 | the most specific           | `page`      |
//! | `replace_in_response`         | all, the last set first     | `replace`   |
//! | `response_headers`            | all, one after the other    | `fields`    |
//! | `compress`                    | the most specific           | `chain`     |
//!
//! A request without rules has an empty chain, and runs none of this.

mod chain;
mod fields;
mod page;
mod replace;
#[cfg(test)]
mod tests;
mod url;
mod variables;

use http::StatusCode;
use quorate_service_catalog::rules::{self as written, BodyLimit, Compress, HttpsRedirect, MirrorRule, UrlTemplate};

pub(super) use self::chain::Chain;
use self::fields::FieldRule;
use self::page::{ErrorPage, Page};
use self::replace::Replacement;
use super::Route;
use crate::guard::{Gate, Guards};

/// The rules of one service or route.
pub(crate) struct Rules {
    redirect_to_https: Option<HttpsRedirect>,
    pub(crate) guards: Option<Guards>,
    body_max: Option<BodyLimit>,
    reply: Option<Reply>,
    rewrite: Option<UrlTemplate>,
    request_fields: Vec<FieldRule>,
    response_fields: Vec<FieldRule>,
    replacements: Vec<Replacement>,
    error_pages: Vec<ErrorPage>,
    compress: Option<Compress>,
    mirror: Option<MirrorRule>,
}

/// What stands in for a target's response.
enum Reply {
    Redirect(StatusCode, UrlTemplate),
    Answer(StatusCode, Page),
}

impl Rules {
    /// `None` if there are no rules. `previous` has the state that outlives a change of the configuration.
    ///
    /// # Errors
    /// When a file cannot be used. The text says what to do.
    pub(crate) fn new(rules: &written::Rules, previous: Option<&Self>) -> Result<Option<Box<Self>>, String> {
        if rules.is_empty() {
            return Ok(None);
        }
        let status = |code| StatusCode::from_u16(code).map_err(|error| error.to_string());
        let reply = match (&rules.redirect, &rules.answer) {
            (Some(redirect), _) => {
                Some(Reply::Redirect(status(redirect.status)?, UrlTemplate::of_redirect(&redirect.to)?))
            }
            (None, Some(answer)) => Some(Reply::Answer(status(answer.status)?, Page::load(answer.page())?)),
            (None, None) => None,
        };
        Ok(Some(Box::new(Self {
            redirect_to_https: rules.redirect_to_https,
            guards: Guards::new(rules, previous.and_then(|previous| previous.guards.as_ref()))?,
            body_max: rules.body_max,
            reply,
            rewrite: rules.rewrite.as_ref().map(UrlTemplate::of_rewrite).transpose()?,
            request_fields: FieldRule::of_request(&rules.request_headers)?,
            response_fields: FieldRule::of_response(&rules.response_headers)?,
            replacements: rules.replace_in_response.iter().map(Replacement::new).collect::<Result<_, _>>()?,
            error_pages: rules.error_pages.iter().map(ErrorPage::load).collect::<Result<_, _>>()?,
            compress: rules.compress.clone(),
            mirror: rules.mirror.clone(),
        })))
    }

    /// The guards of the service that a client came to, of its route, and of another service that the route leads to.
    pub(crate) fn gate<'a>(
        entry: Option<&'a Self>,
        route: Option<&'a Route>,
        destination: Option<&'a Self>,
    ) -> Gate<'a> {
        let sets = [entry, route.and_then(Route::rules), destination].map(|rules| rules?.guards.as_ref());
        Gate { sets, skipped: route.map_or(&[], |route| &route.written.rules.skip) }
    }

    /// Whether the file of a page has changed since it was read. It reads files, so it may block.
    pub(crate) fn is_stale(&self) -> bool {
        matches!(&self.reply, Some(Reply::Answer(_, page)) if page.is_stale())
            || self.error_pages.iter().any(|error| error.page.is_stale())
    }
}
