//! The rules that apply to one request, and the steps in which they act.

use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, StatusCode, response};
use quorate_service_catalog::rules::{BodyLimit, Compress, Compression, HttpsRedirect, MirrorRule};

use super::page::ErrorPage;
use super::variables::Variables;
use super::{Reply, Rules, fields, url};
use crate::Served;
use crate::guard::Gate;
use crate::http::headers::Outgoing;
use crate::http::refusal::{self, Refusal};
use crate::http::request_body::RequestBody;
use crate::http::route::Route;
use crate::http::target::Failure;

/// The rules of the service that a request came to, of its route, and of the service that the route leads to.
#[derive(Clone, Copy, Default)]
pub(in crate::http) struct Chain<'a> {
    entry: Option<&'a Rules>,
    route: Option<&'a Route>,
    destination: Option<&'a Rules>,
}

impl<'a> Chain<'a> {
    pub fn of(entry: Option<&'a Served>) -> Self {
        Self { entry: entry.and_then(|entry| entry.rules.as_deref()), ..Self::default() }
    }

    /// `destination` is another service than the one that the request came to.
    pub fn follow(&mut self, route: &'a Route, destination: Option<&'a Served>) {
        self.route = Some(route).filter(|route| route.rules.is_some());
        self.destination = destination.and_then(|served| served.rules.as_deref());
    }

    pub fn is_empty(&self) -> bool {
        self.entry.is_none() && self.route.is_none() && self.destination.is_none()
    }

    /// The sets of rules, in the order in which the request meets them.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &'a Rules> + use<'a> {
        [self.entry, self.route.and_then(Route::rules), self.destination].into_iter().flatten()
    }

    /// A rule of which only one can hold: the route's, or else the destination's, or else the first service's.
    pub fn most_specific<T>(&self, rule: impl FnMut(&'a Rules) -> Option<T>) -> Option<T> {
        [self.route.and_then(Route::rules), self.destination, self.entry].into_iter().flatten().find_map(rule)
    }

    /// Comes before the guards, so that no client is asked for a password without TLS.
    pub fn require_https(&self, head: &Outgoing<'_>) -> Result<(), Refusal> {
        match self.most_specific(|rules| rules.redirect_to_https) {
            Some(HttpsRedirect::ToPort(port)) if !head.is_https() => {
                // After 301, a client may repeat a POST as a GET.
                let is_read = matches!(head.request.method, Method::GET | Method::HEAD);
                let status = if is_read { StatusCode::MOVED_PERMANENTLY } else { StatusCode::PERMANENT_REDIRECT };
                Err(redirect(status, url::with_https(port, &Variables::new(head, None))?))
            }
            _ => Ok(()),
        }
    }

    /// The guards that the request must pass.
    pub fn gate(&self) -> Gate<'a> {
        Rules::gate(self.entry, self.route, self.destination)
    }

    /// Answers a request that the guards have let in, or prepares it for the target.
    pub fn shape_request(&self, head: &mut Outgoing<'a>, body: &RequestBody) -> Result<(), Refusal> {
        if let Some(BodyLimit::Bytes(bytes_max)) = self.most_specific(|rules| rules.body_max)
            && !body.limit(bytes_max)
        {
            return Err(Failure::TooLarge.into());
        }
        match self.most_specific(|rules| rules.reply.as_ref()) {
            Some(Reply::Redirect(status, to)) => {
                return Err(redirect(*status, url::location(to, &Variables::new(head, self.route))?));
            }
            Some(Reply::Answer(status, page)) => return Err(page.answer(*status)),
            None => {}
        }
        for rules in self.all() {
            // `OPTIONS *` has no path.
            if let Some(template) = rules.rewrite.as_ref().filter(|_| head.request.uri.path() != "*") {
                let uri = url::rewrite(template, &Variables::after_rewrites(head, self.route))?;
                head.edit().uri = Some(uri);
            }
            fields::edit_request(&rules.request_fields, head, self.route)?;
        }
        if let Some(edits) = head.edits() {
            body.remove_from_trailers(edits.removed());
        }
        Ok(())
    }

    /// Gives one of the proxy's own errors its page.
    pub fn illustrate(&self, refusal: &mut Refusal) {
        if !refusal.has_body()
            && let Some(error) = self.error_page(refusal.status)
        {
            error.page.show(refusal);
        }
    }

    /// The answer that replaces a target's error, if a page asks for that.
    pub fn intercept(&self, response: &mut response::Parts, head: &Outgoing<'_>) -> Option<Refusal> {
        let error = self.error_page(response.status).filter(|error| error.intercepts)?;
        (!refusal::is_grpc(head.request)).then(|| error.page.replace(response))
    }

    /// Edits what a target has written. The response meets the sets of rules in the opposite order.
    pub fn replace_in(&self, response: &mut HeaderMap, head: &Outgoing<'_>) {
        for replacement in self.all().rev().flat_map(|rules| &rules.replacements) {
            replacement.apply(response, &Variables::new(head, self.route));
        }
    }

    /// Changes the head of a response: a target's, or the proxy's own.
    pub fn shape_response(&self, response: &mut HeaderMap, head: &Outgoing<'_>) {
        for rules in self.all() {
            fields::edit_response(&rules.response_fields, response, head, self.route);
        }
        for cookie in head.owed_cookies() {
            response.append(header::SET_COOKIE, cookie.clone());
        }
    }

    /// Which service gets a copy of the request.
    pub fn mirror(&self) -> Option<&'a MirrorRule> {
        self.most_specific(|rules| rules.mirror.as_ref())
    }

    /// How a target's response is compressed.
    pub fn compression(&self) -> Option<&'a Compression> {
        match self.most_specific(|rules| rules.compress.as_ref())? {
            Compress::On(compression) => Some(compression),
            Compress::Off => None,
        }
    }

    fn error_page(&self, status: StatusCode) -> Option<&'a ErrorPage> {
        self.most_specific(|rules| rules.error_pages.iter().find(|error| error.statuses.contains(status.as_u16())))
    }
}

fn redirect(status: StatusCode, location: HeaderValue) -> Refusal {
    Refusal::answer(status).with_field(header::LOCATION, location)
}
