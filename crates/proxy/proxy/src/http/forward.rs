//! The way of one request: validation, route, rules, group, target, and retries.
//!
//! A request is sent again only if that cannot repeat its effect:
//!
//! | what happened                                   | which requests            | where to        | budget |
//! |-------------------------------------------------|---------------------------|-----------------|--------|
//! | a pooled connection did not accept it           | all                       | the same target | no     |
//! | a pooled connection closed without an answer    | idempotent                | the same target | no     |
//! | no connection, or a new one did not accept it   | all                       | another target  | yes    |
//! | a new connection closed, or the stream is reset | idempotent, body not read | another target  | yes    |
//! | an answer with one of `retry_statuses`          | idempotent, body not read | another target  | yes    |
//!
//! With an election, the third row needs no budget, and waits for the next leader (`backend/election`).
//!
//! In each case, all of the body that was read must still be here. The first two rows are no fault of the target,
//! which may close an idle connection at any time. Any other response, even a 503, is the target's word and is passed on. A
//! timeout is not retried, since the target may still be at work, and more work makes an overload worse.

use std::future::poll_fn;
use std::rc::Rc;

use http::header::{self, HeaderMap, HeaderValue};
use http::uri::PathAndQuery;
use http::{Response, StatusCode, request, response};
use quorate_service_catalog::{Key, Policy, SameSite};

use super::headers::{self, Outgoing};
use super::record::Record;
use super::refusal::Refusal;
use super::request_body::RequestBody;
use super::response_body::ResponseBody;
use super::rules::Chain;
use super::session::{InFlight, Session};
use super::spelling::Spelling;
use super::target::{self, Attempt, Exchange, Failure, Reuse};
use super::trail::{Stage, Trail};
use super::{access, affinity, challenge, compress, mirror, path, route, validate};
use crate::backend::{self, Announcement, Announcer, GroupId, Outcome, Reservation, Wish};
use crate::entrance::Stray;
use crate::failures::Failed;
use crate::{Served, Table};

/// How often one attempt may find its pooled connection closed.
const STALE_CONNECTIONS_MAX: u32 = 3;

/// The response to `request`: a target's, or the proxy's own. Dropping the future gives the request up.
pub(super) async fn answer(
    request: &request::Parts,
    body: &RequestBody,
    in_flight: InFlight,
) -> Response<ResponseBody> {
    let session = &in_flight.0;
    let table = session.worker.table();
    let found =
        table.entry_of(&session.client, || route::without_port(headers::host_of(request))).map(|entry| &**entry);
    let entry = found.ok().inspect(|entry| session.on_entry(entry));
    let normal =
        entry.filter(|entry| !entry.routes.is_empty()).and_then(|entry| in_normal_form(request, session, entry));
    let request = normal.as_deref().unwrap_or(request);
    let mut head = Outgoing::new(request, session, entry.map(|entry| &entry.service));
    let mut record = Record::begin(session, &mut head, body);
    let mut trail = Trail::begin(session, &head);
    let mut chain = Chain::of(entry);
    let mut counted = entry;
    let mut refusal = 'refused: {
        let served = match admit(&table, found, &mut chain, &mut head, body).await {
            Ok(served) => served,
            Err(refusal) => break 'refused logged(refusal, &trail),
        };
        counted = Some(served);
        let copy = chain.mirror().and_then(|rule| mirror::begin(rule, &table, &head, body));
        let forwarded = forward(session, served, &mut head, body, &mut record, &mut trail).await;
        if let Some(copy) = copy {
            copy.send(body);
        }
        let (mut parts, mut exchange) = match forwarded {
            Ok(response) => response,
            Err(refusal) => break 'refused refusal,
        };
        if !chain.is_empty() {
            if let Some(page) = chain.intercept(&mut parts, &head) {
                break 'refused page;
            }
            chain.replace_in(&mut parts.headers, &head);
            chain.shape_response(&mut parts.headers, &head);
            if let Some(compression) = chain.compression() {
                exchange = compress::apply(compression, request, &mut parts, exchange, &session.worker.counters);
            }
        }
        served.responses.count(parts.status);
        trail.enter(Stage::Body);
        (trail.status, trail.has_length) = (Some(parts.status), parts.headers.contains_key(header::CONTENT_LENGTH));
        if let Some(record) = &mut record {
            record.status = Some(parts.status);
        }
        let tunnel_timeout = served.service.timeouts.tunnel;
        let mut body = ResponseBody::of_target(exchange, trail, record, in_flight);
        body.tunnel_timeout = tunnel_timeout;
        return Response::from_parts(parts, body);
    };
    if let Some(record) = &mut record {
        (record.status, record.error) = (Some(refusal.status), refusal.is_error().then(|| refusal.why.clone()));
    }
    (trail.status, trail.is_settled) = (Some(refusal.status), true);
    counted.inspect(|served| served.responses.count(refusal.status));
    chain.illustrate(&mut refusal);
    let mut response = refusal.response(request);
    if let Ok(id) = HeaderValue::from_bytes(head.id()) {
        response.headers_mut().insert(&headers::X_REQUEST_ID, id);
    }
    chain.shape_response(response.headers_mut(), &head);
    response.map(|text| ResponseBody::of_refusal(text, refusal, record, in_flight))
}

/// The service whose targets get the request, once the rules have let it pass. `entry` is the one that the client connected to.
async fn admit<'a>(
    table: &'a Table,
    entry: Result<&'a Served, Stray>,
    chain: &mut Chain<'a>,
    head: &mut Outgoing<'a>,
    body: &RequestBody,
) -> Result<&'a Served, Refusal> {
    validate::request(head)?;
    challenge::answer(table, head.session, head.request)?;
    let entry = entry.and_then(|entry| if entry.service.protocol.is_http() { Ok(entry) } else { Err(Stray::Removed) });
    let entry = entry.map_err(|stray| match stray {
        // Closing the connection sends the client to whoever listens now.
        Stray::Removed => Refusal::closing(StatusCode::SERVICE_UNAVAILABLE, "the service has been removed"),
        Stray::Closed => Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the configuration of this site has a problem"),
        Stray::UnknownHost => Refusal::new(StatusCode::NOT_FOUND, "no site has this host"),
        Stray::Misdirected => {
            Refusal::closing(StatusCode::MISDIRECTED_REQUEST, "this connection was not made for this host")
        }
    })?;
    let served = choose_service(table, entry, chain, head)?;
    if entry.requires_certificates() && !head.session.client.has_certificate {
        chain.require_https(head)?;
        return Err(Refusal::new(StatusCode::FORBIDDEN, "the service needs a client certificate, which takes HTTPS"));
    }
    if !chain.is_empty() {
        chain.require_https(head)?;
        access::pass(chain.gate(), head, body, table, &entry.denials).await?;
        chain.shape_request(head, body)?;
    }
    served.ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, "no route matches"))
}

/// Follows the route of the request, and adds its rules to `chain`. `None` if no route matches and `entry` has no targets.
fn choose_service<'a>(
    table: &'a Table,
    entry: &'a Served,
    chain: &mut Chain<'a>,
    head: &Outgoing<'_>,
) -> Result<Option<&'a Served>, Refusal> {
    if entry.routes.is_empty() {
        return Ok(Some(entry));
    }
    let Some(route) = route_of(entry, head)? else {
        return Ok(Some(entry).filter(|entry| !entry.service.targets.is_empty()));
    };
    let Some(to) = route.destination().filter(|to| *to != &*entry.name) else {
        chain.follow(route, None);
        return Ok(Some(entry));
    };
    let served = table.services.get(to).map(|served| &**served).filter(|served| served.service.protocol.is_http());
    if let Some(served) = served {
        served.service.admits_from(to, &entry.service).map_err(|bypass| Refusal::new(StatusCode::FORBIDDEN, bypass))?;
    }
    chain.follow(route, served);
    Ok(Some(served.ok_or(backend::Refusal::NoTarget)?))
}

fn route_of<'a>(entry: &'a Served, head: &Outgoing<'_>) -> Result<Option<&'a route::Route>, Refusal> {
    let has_rest = |route: &route::Route| {
        route.has_rest(head.request, &|name, is_wanted| {
            head.has_field(name, is_wanted) && !access::is_vouched(entry, name)
        })
    };
    route::find(&entry.routes, head.request.method.as_str(), head.host, head.request.uri.path(), has_rest)
}

/// The request with the normal form of its path, if its route is unclear as it is written. Other paths may mean their doubled slashes.
fn in_normal_form(request: &request::Parts, session: &Rc<Session>, entry: &Served) -> Option<Box<request::Parts>> {
    let path = path::normal(request.uri.path())?;
    route_of(entry, &Outgoing::new(request, session, Some(&entry.service))).err()?;
    let mut uri = request.uri.clone().into_parts();
    let query = request.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    uri.path_and_query = Some((path + &query).parse().ok()?);
    let mut normal = Box::new(request.clone());
    normal.uri = uri.try_into().ok()?;
    normal.extensions.remove::<Spelling>();
    Some(normal)
}

/// Logs why a request got to no service.
fn logged(refusal: Refusal, trail: &Trail) -> Refusal {
    match refusal.status {
        _ if !refusal.is_error() => {}
        StatusCode::SERVICE_UNAVAILABLE => trail.failed().in_proxy(&refusal.why),
        _ => trail.failed().at_client(&refusal.why),
    }
    refusal
}

/// Leaves the place at the last target in `trail`.
pub(super) async fn forward(
    session: &Session,
    served: &Served,
    head: &mut Outgoing<'_>,
    body: &RequestBody,
    record: &mut Option<Box<Record>>,
    trail: &mut Trail,
) -> Result<(response::Parts, Box<dyn Exchange>), Refusal> {
    trail.route_to(&served.name);
    if let Some(record) = record {
        record.service = served.name.clone();
    }
    let (group, new_cookie) = choose_group(served, head);
    let hash = match (&served.service.policy, &served.service.hash_by) {
        (Policy::Hash, key) => {
            let value = key.as_ref().and_then(|key| value_of(key, head));
            backend::hash(value.unwrap_or(head.client_text()))
        }
        _ => 0,
    };
    let (mut tried, mut leaderless_since) = (Vec::new(), None);
    let mut wish = Wish { group, hash, ..Wish::default() };
    if served.service.affinity.is_some() {
        affinity::tie(&mut wish, served, &head.request.headers, |key| value_of(key, head));
    }
    let acquired = served.backend.acquire(wish).await;
    let mut reservation = acquired.inspect_err(|refusal| trail.failed().in_proxy(refusal))?;
    loop {
        if let Some(record) = record {
            (record.target, record.retries) = (Some(reservation.target().clone()), tried.len() as u32);
        }
        if let Some(term) = reservation.term() {
            head.set_fence(&term.lead.token);
        }
        // The trail has the place meanwhile, so that it can name the target if the client leaves.
        trail.reservation = Some(reservation);
        let target = trail.reservation.as_ref().expect("it was just put there").target();
        let exchanged = exchange(&Attempt { session, served, target, head, body, trail }).await;
        reservation = trail.reservation.take().expect("an exchange only borrows the trail");
        let failure = match exchanged {
            Ok((mut parts, exchange)) => {
                reservation.excuse(body.waited());
                reservation.ask_for(page_of(head.request));
                on_response(&mut parts, &mut reservation, trail.failed());
                if served.service.retry_statuses.contains(&parts.status.as_u16())
                    && head.is_idempotent()
                    && !body.is_consumed()
                    && tried.len() < served.service.retries.0 as usize
                    && body.rewind()
                    && served.backend.may_retry()
                {
                    tried.push(reservation.target().slot);
                    drop((exchange, reservation));
                    trail.enter(Stage::Queue);
                    let acquired = served.backend.acquire(Wish { avoid: &tried, ..wish }).await;
                    reservation = acquired.inspect_err(|refusal| trail.failed().in_proxy(refusal))?;
                    continue;
                }
                if let Some(name) = new_cookie {
                    set_cookie(&mut parts.headers, name, &reservation.target().group, served, session);
                }
                if let Some((name, value)) = affinity::cookie(&served.service, wish.tie, reservation.target()) {
                    set_cookie(&mut parts.headers, name, &value, served, session);
                }
                trail.reservation = Some(reservation);
                return Ok((parts, exchange));
            }
            Err(failure) => failure,
        };
        on_failure(failure, &mut reservation, body, trail);
        let is_safe = match failure {
            Failure::Unreachable | Failure::NotAccepted => true,
            Failure::Closed | Failure::Reset | Failure::Down => head.is_idempotent() && !body.is_consumed(),
            _ => false,
        };
        if let (Failure::Unreachable | Failure::NotAccepted, Some(term)) = (failure, reservation.term())
            && body.rewind()
            && Box::pin(served.backend.awaits_leader(term, &mut leaderless_since)).await
        {
            drop(reservation);
            trail.enter(Stage::Queue);
            reservation = served.backend.acquire(wish).await?;
            continue;
        }
        tried.push(reservation.target().slot);
        if !(is_safe && tried.len() <= served.service.retries.0 as usize && body.rewind() && served.backend.may_retry())
        {
            trail.reservation = Some(reservation);
            return Err(failure.into());
        }
        drop(reservation);
        trail.enter(Stage::Queue);
        reservation = served.backend.acquire(Wish { avoid: &tried, ..wish }).await.map_err(|_| failure)?;
    }
}

/// Logs a failed attempt, and tells the balancer if it is the target's fault.
fn on_failure(failure: Failure, reservation: &mut Reservation, body: &RequestBody, trail: &Trail) {
    let cause = trail.cause_of(failure);
    if failure.is_of_client() {
        return trail.failed().at_client(&cause);
    }
    trail.failed().at_target(&reservation.target().address, &cause);
    match failure {
        // The target may have given up on a slow client, which must not get it ejected.
        Failure::Closed | Failure::Reset if body.is_wanted() && !body.is_complete() => {}
        Failure::Unreachable => reservation.failed(Outcome::Unreachable, &cause),
        _ => reservation.failed(Outcome::Error, &cause),
    }
}

/// Sends the request to one target, and waits for the head of the response.
async fn exchange(attempt: &Attempt<'_>) -> Result<(response::Parts, Box<dyn Exchange>), Failure> {
    let mut stale_count = 0;
    loop {
        let reuse = match stale_count {
            0 => Reuse::Allowed,
            1 => Reuse::OnlyHttp2,
            _ => Reuse::Never,
        };
        attempt.trail.enter(Stage::Connect);
        let started = target::start(attempt, reuse).await;
        attempt.trail.enter(Stage::FirstByte);
        let (failure, is_reused) = match started {
            Err(failure) => (failure, true),
            Ok(mut exchange) => match poll_fn(|cx| exchange.poll_head(cx)).await {
                Ok(parts) if switches_unasked(&parts, attempt) => return Err(Failure::Malformed),
                Ok(parts) => return Ok((parts, exchange)),
                Err(failure) => (failure, exchange.is_reused()),
            },
        };
        let is_safe = failure == Failure::NotAccepted || (failure == Failure::Closed && attempt.head.is_idempotent());
        stale_count += 1;
        if !(is_reused && is_safe && stale_count <= STALE_CONNECTIONS_MAX && attempt.body.rewind()) {
            return Err(failure);
        }
    }
}

/// A tunnel that the client did not ask for would carry requests that the proxy never sees.
fn switches_unasked(response: &response::Parts, attempt: &Attempt<'_>) -> bool {
    response.status == StatusCode::SWITCHING_PROTOCOLS && {
        let asked = attempt.head.upgrade().map_or(&[][..], HeaderValue::as_bytes);
        let given = response.headers.get(header::UPGRADE).map_or(&[][..], HeaderValue::as_bytes);
        !headers::members(asked).any(|protocol| protocol.eq_ignore_ascii_case(given))
    }
}

/// The group, and the name of a cookie to set if the client has no valid one.
fn choose_group<'a>(served: &'a Served, head: &Outgoing<'_>) -> (GroupId, Option<&'a str>) {
    let backend = &served.backend;
    let Some(key) = &served.service.sticky else { return (backend.group(None), None) };
    let value = value_of(key, head);
    let Key::Cookie(name) = key else { return (backend.group(value.map(backend::hash)), None) };
    match value.and_then(|value| backend.group_named(str::from_utf8(value).ok()?)) {
        Some(group) => (group, None),
        None => (backend.group(None), Some(name)),
    }
}

fn value_of<'a>(key: &Key, head: &'a Outgoing<'_>) -> Option<&'a [u8]> {
    match key {
        Key::Client => Some(head.client_text()),
        Key::Path => Some(head.request.uri.path().as_bytes()),
        Key::Header(name) if name.eq_ignore_ascii_case("host") => Some(head.host),
        Key::Header(name) => head.request.headers.get(name).map(HeaderValue::as_bytes),
        Key::Cookie(name) => headers::cookie(&head.request.headers, name),
    }
}

fn set_cookie(fields: &mut HeaderMap, name: &str, value: &str, served: &Served, session: &Session) {
    let (same_site, needs_https) = match served.service.cookie_same_site {
        SameSite::Lax => ("Lax", false),
        SameSite::Strict => ("Strict", false),
        SameSite::None => ("None", true),
    };
    let secure = if session.is_tls || needs_https { "; Secure" } else { "" };
    if let Ok(cookie) = HeaderValue::try_from(format!("{name}={value}; Path=/; HttpOnly; SameSite={same_site}{secure}"))
    {
        fields.append(header::SET_COOKIE, cookie);
    }
}

/// Tells the balancer what the head of a response says about its target.
fn on_response(response: &mut response::Parts, reservation: &mut Reservation, failed: Failed<'_>) {
    let (mut has_admission, mut has_grpc_failed, mut is_grpc_refusal) = (false, false, false);
    for (name, value) in &response.headers {
        match name.as_str() {
            "quorate-admission" => has_admission = true,
            "grpc-status" => (has_grpc_failed, is_grpc_refusal) = (headers::is_grpc_failure(value), value != "0"),
            _ => {}
        }
    }
    if has_admission
        && let Some(value) = response.headers.remove(backend::ADMISSION_HEADER)
        && let Some(announcement) = Announcement::parse(value.as_bytes())
    {
        reservation.target().announce(Announcer::Header, announcement);
    }
    // Any client can cause these two.
    let is_unsupported =
        matches!(response.status, StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED);
    let has_failed = has_grpc_failed || (response.status.is_server_error() && !is_unsupported);
    if !has_failed {
        match response.status.as_u16() {
            300..=303 | 305..=399 => reservation.count(|counts| counts.redirects += 1),
            status if status >= 400 || is_grpc_refusal => reservation.count(|counts| counts.refusals += 1),
            _ => {}
        }
        return reservation.succeeded();
    }
    let cause = match response.headers.get("grpc-status").filter(|_| has_grpc_failed) {
        Some(code) => format!("the target answered with gRPC status {}", code.as_bytes().escape_ascii()),
        None => format!("the target answered with status {}", response.status.as_u16()),
    };
    failed.at_target(&reservation.target().address, &cause);
    reservation.failed(Outcome::BadAnswer, &cause);
}

/// A hash of the path and the query, which differs for the methods that change something.
fn page_of(request: &request::Parts) -> u32 {
    backend::hash(request.uri.path_and_query().map_or("", PathAndQuery::as_str).as_bytes()) as u32
        ^ u32::from(request.method.is_safe())
}
