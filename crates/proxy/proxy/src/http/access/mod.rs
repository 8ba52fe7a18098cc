//! Takes a request past its guards: addresses, then rate limits, then passwords, then other services. The cheap ones come first, so that
//! they protect the costly ones. Only a rate limit by a header that a guard writes has to come last.

mod forward_auth;

use std::borrow::Cow;
use std::time::Duration;

use http::StatusCode;
use http::header::{self, HeaderValue};
use quorate_service_catalog::Key;
use quorate_service_catalog::rules::Guard;

use super::edits::Editor;
use super::headers::{self, Outgoing};
use super::refusal::Refusal;
use super::request_body::RequestBody;
use super::route::without_port;
use crate::guard::{Counted, Denial, Denials, Gate};
use crate::{Served, Table};

/// Lets every guard decide, and counts a refusal in `denials`.
pub(super) async fn pass<'a>(
    gate: Gate<'a>,
    head: &mut Outgoing<'a>,
    body: &RequestBody,
    table: &Table,
    denials: &Denials,
) -> Result<(), Refusal> {
    if gate.sets.iter().all(Option::is_none) {
        return Ok(());
    }
    let client = head.client().ip();
    gate.check_address(client).map_err(|denial| refuse(denial, denials))?;
    let counted = |key: &Key| if vouched_name(gate, key).is_some() { Counted::Not } else { claimed(key, head) };
    gate.count(client, counted).map_err(|denial| refuse(denial, denials))?;
    for name in gate.vouched() {
        head.edit().remove(name, Editor::Guard);
        // Some targets merge trailers into the head.
        body.drop_trailers();
    }
    if gate.basic_auths().next().is_some() || gate.judges().next().is_some() {
        Box::pin(authenticate(gate, head, table, denials)).await?;
    }
    let counted = |key: &Key| match vouched_name(gate, key).map(|name| head.field(name)) {
        Some(value) if value.is_empty() => Counted::ByAddress,
        Some(value) => Counted::By(value),
        None => Counted::Not,
    };
    gate.count(client, counted).map_err(|denial| refuse(denial, denials))
}

/// Whether a guard of `served` writes this field. The client's own is then only a claim, which must not choose a route.
pub(super) fn is_vouched(served: &Served, name: &str) -> bool {
    let guards = served.rules.as_ref().and_then(|rules| rules.guards.as_ref());
    guards.is_some_and(|guards| guards.vouched().any(|vouched| vouched.as_str().eq_ignore_ascii_case(name)))
}

async fn authenticate<'a>(
    gate: Gate<'a>,
    head: &mut Outgoing<'a>,
    table: &Table,
    denials: &Denials,
) -> Result<(), Refusal> {
    for basic in gate.basic_auths() {
        let user = basic.check(&head.request.headers, head.client().ip()).await.map_err(|denial| match denial {
            Denial::Busy => refuse(denial, denials),
            _ => refuse(denial, denials).with_field(header::WWW_AUTHENTICATE, basic.challenge.clone()),
        })?;
        if let (Some(name), Some(user)) = (&basic.user_header, user) {
            head.edit().remove(name, Editor::Guard);
            head.edit().add(name, user.as_bytes(), Editor::Guard);
        }
    }
    for judge in gate.judges() {
        Box::pin(forward_auth::ask(judge, head, table)).await.inspect_err(|_| denials.add(Guard::ForwardAuth))?;
    }
    Ok(())
}

/// The header that `key` names, if a guard writes it.
fn vouched_name<'k>(gate: Gate<'_>, key: &'k Key) -> Option<&'k str> {
    let Key::Header(name) = key else { return None };
    gate.vouched().any(|vouched| vouched.as_str() == name).then_some(name)
}

/// What the client has sent for `key`. Of two values, a target might believe the one that was not counted.
fn claimed<'a>(key: &Key, head: &Outgoing<'a>) -> Counted<Cow<'a, [u8]>> {
    let fields = &head.request.headers;
    let value = match key {
        Key::Client | Key::Path => None,
        Key::Header(name) if name == "host" => return Counted::By(without_port(head.host).to_ascii_lowercase().into()),
        Key::Header(name) => only(fields.get_all(name).into_iter().map(HeaderValue::as_bytes)),
        Key::Cookie(name) => only(headers::cookies(fields, name)),
    };
    value.filter(|value| !value.is_empty()).map_or(Counted::ByAddress, |value| Counted::By(value.into()))
}

fn only<T>(mut values: impl Iterator<Item = T>) -> Option<T> {
    values.next().filter(|_| values.next().is_none())
}

fn refuse(denial: Denial, denials: &Denials) -> Refusal {
    denials.add(denial.guard());
    let (status, wait) = match denial {
        Denial::Denied | Denial::NotAllowed => (StatusCode::FORBIDDEN, None),
        Denial::NoPassword | Denial::WrongPassword => (StatusCode::UNAUTHORIZED, None),
        Denial::TooOften(wait) => (StatusCode::TOO_MANY_REQUESTS, Some(wait)),
        Denial::Busy => (StatusCode::SERVICE_UNAVAILABLE, Some(Duration::from_secs(1))),
    };
    let refusal = Refusal::new(status, denial);
    match wait {
        // Rounded up, so that a client that waits as told passes.
        Some(wait) => refusal.with_field(header::RETRY_AFTER, (wait.as_nanos().div_ceil(1_000_000_000) as u64).into()),
        None => refusal,
    }
}
