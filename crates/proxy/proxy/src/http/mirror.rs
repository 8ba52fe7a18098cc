//! The rule `mirror`: another service gets a copy of a request, and its answer is thrown away.
//!
//! The client must not notice the mirror. So the copy is sent only when the original has been answered or has failed, it has a session of
//! its own, and a copy for which there is no room is left out.
//!
//! Rejected: streaming a body to both targets. The slower one would set the pace of the client.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;

use http::header::{self, HeaderMap, HeaderValue};
use http::request;
use quorate_service_catalog::rules::MirrorRule;
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::edits::Editor;
use super::forward::forward;
use super::headers::{
    FORWARDED, Outgoing, X_FORWARDED_FOR, X_FORWARDED_HOST, X_FORWARDED_PROTO, X_REAL_IP, X_REQUEST_ID,
};
use super::request_body::RequestBody;
use super::session::Session;
use super::trail::Trail;
use crate::{Served, Table};

/// The most copies that one thread has under way to one service, and to all.
const COPIES_PER_SERVICE_MAX: usize = 128;
const COPIES_MAX: usize = 1024;
/// A request with a larger body is not copied.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The copies of one thread, by their service.
#[derive(Default)]
pub(super) struct UnderWay(RefCell<BTreeMap<Arc<str>, usize>>);

impl UnderWay {
    /// Counts one more, if there is room.
    fn begin(&self, service: &Arc<str>) -> bool {
        let mut counts = self.0.borrow_mut();
        let has_room =
            counts.get(service) < Some(&COPIES_PER_SERVICE_MAX) && counts.values().sum::<usize>() < COPIES_MAX;
        if has_room {
            *counts.entry(service.clone()).or_default() += 1;
        }
        has_room
    }

    fn end(&self, service: &Arc<str>) {
        let mut counts = self.0.borrow_mut();
        counts.entry(service.clone()).and_modify(|count| *count -= 1);
        counts.retain(|_, count| *count > 0);
    }
}

/// The head of a request as its target gets it.
pub(super) struct Duplicate {
    request: request::Parts,
    /// What the proxy and its rules have added.
    added: HeaderMap,
    to: Arc<Served>,
    original: Rc<Session>,
}

/// Makes the body keep a copy of itself. `None` if the request is not copied.
pub(super) fn begin(
    rule: &MirrorRule,
    table: &Table,
    head: &Outgoing<'_>,
    body: &RequestBody,
) -> Option<Box<Duplicate>> {
    if rule.percent.is_some_and(|percent| rand::random_range(0..100) >= percent) || head.upgrade().is_some() {
        return None;
    }
    let to = table
        .services
        .get(&rule.to)
        .filter(|served| served.service.protocol.is_http() && !served.service.has_guards())?
        .clone();
    let (mut request, ()) = http::Request::new(()).into_parts();
    (request.method, request.version) = (head.request.method.clone(), head.request.version);
    request.uri = head.path_and_query().concat().parse().ok()?;
    request.headers.extend(head.kept().map(|(name, value)| (name.clone(), value.clone())));
    request.headers.insert(header::HOST, HeaderValue::from_bytes(head.target_host()).ok()?);
    for name in [header::TE, header::CONTENT_LENGTH] {
        request.headers.extend(head.request.headers.get(&name).map(|value| (name.clone(), value.clone())));
    }
    let mut added = HeaderMap::new();
    head.added(|name, pieces| {
        if let Ok(value) = HeaderValue::from_bytes(&pieces.concat()) {
            added.append(name, value);
        }
    });
    body.begin_copy(BODY_BYTES_MAX);
    Some(Box::new(Duplicate { request, added, to, original: head.session.clone() }))
}

impl Duplicate {
    /// Sends it, if all of the body has been read.
    pub fn send(self, body: &RequestBody) {
        let Self { request, added, to, original } = self;
        let (worker, client) = (original.worker.clone(), &original.client);
        let Some(body) = body.take_copy() else { return };
        let Some(client) = worker.admit(client.service.clone(), client.peer, client.local) else { return };
        let session = Session::of(client, worker.clone(), original.is_tls, None);
        if !worker.http.mirrored.begin(&to.name) {
            return;
        }
        spawn_local(async move {
            let mut head = Outgoing::new(&request, &session, None);
            // A trusted proxy's fields are among those that the original has kept.
            let of_client =
                [&FORWARDED, &X_FORWARDED_FOR, &X_FORWARDED_HOST, &X_FORWARDED_PROTO, &X_REAL_IP, &X_REQUEST_ID];
            for name in of_client {
                head.edit().remove(name, Editor::Rule);
            }
            let of_trusted = request.headers.iter().filter(|(name, _)| name.as_str().starts_with("x-forwarded-"));
            for (name, value) in of_trusted.chain(&added) {
                head.edit().add(name, value.as_bytes(), Editor::Rule);
            }
            let mut trail = Trail::begin(&session, &head);
            trail.is_settled = true; // `forward` logs a failed attempt
            match forward(&session, &to, &mut head, &body, &mut None, &mut trail).await {
                Ok((answer, mut exchange)) => {
                    to.responses.count(answer.status);
                    // Its connection can be used again once the body is read.
                    let rest = async { while let Some(Ok(_)) = poll_fn(|cx| exchange.poll_frame(cx)).await {} };
                    let _ = timeout(to.service.timeouts.body, rest).await; // an endless answer is cut off
                }
                Err(refusal) => to.responses.count(refusal.status),
            }
            worker.http.mirrored.end(&to.name);
        });
    }
}
