//! The running proxies, and what they see of services.
//!
//! | request                         | asks the proxies       | for                                                     |
//! |---------------------------------|------------------------|---------------------------------------------------------|
//! | `/v1/live-services`             | through a shared meter | a page of services with their sums                      |
//! | `/v1/services/NAME/live`        | through a shared meter | one service's targets, and the verdict of its experiment |
//! | `/v1/proxies`                   | each time              | what each proxy serves, and its problems                |
//! | `/v1/services/NAME/reports`     | each time              | a client that measures over a time of its own           |
//!
//! Each request reads the keys of the proxies with its sender's rights. Those keys have the tokens of the reports, so a node tells nothing
//! for which the sender lacks the token.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;
use http::StatusCode;
use http::request::Parts;
use quorate_frontend::auth::Action;
use quorate_frontend::offload_message;
use quorate_kv::{Range, Span};
use quorate_meter::{
    Meter, Overview, PROXIES_MAX, Proxies, ProxyList, ProxyRow, ReportList, Reports, Sample, Subject, Summary,
};
use quorate_service_catalog::change;
use quorate_service_catalog::check_name;
use quorate_service_catalog::stored::{PROXIES_PREFIX, ServiceRow};
use serde::Serialize;
use tokio::time::Instant;

use super::error::Refused;
use super::kv::found;
use super::page;
use super::request::{Query, text};
use super::services::read_keys;
use crate::meters::{self, TooManyMeters};
use crate::pages::to_json;
use crate::service::Services;

/// The path of the list of proxies.
const PATH: &str = "/v1/proxies";
const LIVE_SERVICES_PATH: &str = "/v1/live-services";
/// How many problems of each proxy the list of services names.
const PROBLEMS_SHOWN_MAX: usize = 5;

/// A service with its live figures.
#[derive(Serialize)]
struct LiveService {
    /// Whether the proxies have yet to answer.
    pending: bool,
    #[serde(flatten)]
    overview: Overview,
}

/// A page of services with their live figures.
#[derive(Serialize)]
struct LiveServices {
    pending: bool,
    seconds: f64,
    /// How many services there are, and how many of them have trouble, whatever the filters.
    total: usize,
    troubled: usize,
    services: Vec<Summary>,
    proxies: Vec<ProxyDigest>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// A [`ProxyRow`] that stays short with a thousand services.
#[derive(Serialize)]
struct ProxyDigest {
    name: String,
    host: String,
    admin: String,
    answers: bool,
    service_count: usize,
    problem_count: usize,
    problems: Vec<String>,
}

/// Lists a page of proxies.
pub(super) async fn list(services: &Services, head: &Parts) -> Result<String, Refused> {
    let query = Query::of(head, &["limit", "after"])?;
    let limit = page::limit(&query)? as usize;
    let first = text(&page::first_after(&query));
    let mut later = registered(services).await?.split_off(&first).into_iter();
    let proxies: Proxies = later.by_ref().take(limit).collect();
    let last = proxies.keys().next_back().filter(|_| later.len() > 0);
    let next = last.map(|last| page::next(PATH, &query, "after", last.as_bytes()));
    let sample = meters::own_sample(Subject::All, proxies.clone()).await?;
    let may_read_services = services.authorize(Action::Read(&change::span_of_all())).await.is_ok();
    let encode = move || {
        let mut proxies: Vec<_> = ProxyRow::of(&proxies, &sample).collect();
        // A problem may quote a secret of its service.
        for row in proxies.iter_mut().filter(|row| row.answers && !may_read_services) {
            row.problems.fill("a problem that only users see who may read all services".to_owned());
        }
        to_json(&ProxyList { proxies, next })
    };
    Ok(offload_message(encode).await?)
}

/// Passes on what each proxy reports about one service.
pub(super) async fn reports(services: &Services, name: &str, head: &Parts) -> Result<String, Refused> {
    Query::of(head, &[])?;
    check_name(name).map_err(Refused::bad_request)?;
    services.authorize(Action::Read(&change::span_of(name))).await?;
    let proxies = registered(services).await?;
    let sample = meters::own_sample(Subject::Service(name.to_owned()), proxies).await?;
    Ok(offload_message(move || to_json(&ReportList::from(sample))).await?)
}

/// Shows one service with its live figures.
pub(super) async fn live_service(services: &Services, name: &str, head: &Parts) -> Result<String, Refused> {
    let query = Query::of(head, &["baseline"])?;
    check_name(name).map_err(Refused::bad_request)?;
    let (stored, proxies) = try_join(super::services::read_row(services, name), registered(services)).await?;
    let meter = meters::read(Subject::Service(name.to_owned()), proxies).await?;
    let baseline = query.get("baseline").map(|group| text(group));
    let encode = move || {
        let pending = meter.is_none();
        let overview = Overview::of(&or_empty(meter), &stored.name, Some(&stored), baseline.as_deref());
        overview.map(|overview| to_json(&LiveService { pending, overview }))
    };
    offload_message(encode).await?.map_err(Refused::bad_request)
}

/// Lists a page of services with their live figures.
pub(super) async fn live_services(services: &Services, head: &Parts) -> Result<String, Refused> {
    let query = Query::of(head, &["search", "troubled", "settings_only", "limit", "after"])?;
    let limit = page::limit(&query)? as usize;
    let is_only_troubled = query.flag("troubled")?;
    let has_figures = !query.flag("settings_only")?;
    let measuring = async {
        if !has_figures {
            return Ok((Proxies::new(), None));
        }
        let proxies = registered(services).await?;
        let meter = meters::read(Subject::All, proxies.clone()).await?;
        Ok((proxies, meter))
    };
    let (stored, (proxies, meter)) = try_join(stored_rows(services, change::span_of_all()), measuring).await?;
    let encode = move || {
        let pending = has_figures && meter.is_none();
        let meter = or_empty(meter);
        let mut services: Vec<_> = stored.iter().map(|stored| Summary::of(&meter, stored)).collect();
        let (total, troubled) = (services.len(), services.iter().filter(|one| one.trouble.is_some()).count());
        services.retain(|service| is_listed(service, &query) && (service.trouble.is_some() || !is_only_troubled));
        let last = services.get(limit - 1).filter(|_| services.len() > limit);
        let next = last.map(|last| page::next(LIVE_SERVICES_PATH, &query, "after", last.name.as_bytes()));
        services.truncate(limit);
        let proxies = ProxyRow::of(&proxies, meter.sample()).map(ProxyDigest::from).collect();
        let seconds = meter.length().as_secs_f64();
        to_json(&LiveServices { pending, seconds, total, troubled, services, proxies, next })
    };
    Ok(offload_message(encode).await?)
}

async fn stored_rows(services: &Services, span: Span) -> Result<Vec<ServiceRow>, Refused> {
    let (_, keys) = read_keys(services, span).await?;
    Ok(offload_message(move || keys.mirror().rows().collect()).await?)
}

/// Whether a service is after `after`, and has `search` in its name or in an address on which it listens.
fn is_listed(service: &Summary, query: &Query) -> bool {
    let search = query.get("search").map(|search| text(search)).unwrap_or_default();
    query.get("after").is_none_or(|after| service.name.as_bytes() > &after[..])
        && (service.name.contains(&search) || service.listen.iter().any(|address| address.contains(&search)))
}

fn or_empty(meter: Option<Arc<Meter>>) -> Arc<Meter> {
    meter
        .unwrap_or_else(|| Arc::new(Meter::new(Sample { at: Instant::now(), reports: Reports::new() }, Duration::ZERO)))
}

async fn registered(services: &Services) -> Result<Proxies, Refused> {
    let range = Range { limit: PROXIES_MAX.into(), ..Range::of(Span::prefix(PROXIES_PREFIX.into())) };
    let (_, mut found) = found(services, range).await?;
    found.kvs.sort_by_key(|kv| kv.create_revision);
    Ok(quorate_meter::registered(found.kvs.iter().map(|kv| (&kv.key[..], &kv.value[..]))))
}

impl From<ProxyRow> for ProxyDigest {
    fn from(ProxyRow { name, host, admin, answers, services, mut problems }: ProxyRow) -> Self {
        let problem_count = problems.len();
        problems.truncate(PROBLEMS_SHOWN_MAX);
        Self { name, host, admin, answers, service_count: services.len(), problem_count, problems }
    }
}

impl From<TooManyMeters> for Refused {
    fn from(_: TooManyMeters) -> Self {
        let why = "this node takes too many measurements at once: ask another node, or try again later";
        Self(StatusCode::TOO_MANY_REQUESTS, why.to_owned())
    }
}
