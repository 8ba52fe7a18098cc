//! The running proxies, and what they see of services.
//!
//! Each request reads the keys of the proxies with its sender's rights. Those keys have the tokens of the reports, so a node tells nothing
//! for which the sender lacks the token.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;
use quorate_frontend::auth::Action;
use quorate_frontend::offload_message;
use quorate_kv::{Range, Span};
use quorate_meter::{
    Meter, Overview, PROXIES_MAX, Proxies, ProxyList, ProxyRow, ReportList, Reports, Sample, Subject, Summary,
};
use quorate_service_catalog::change;
use quorate_service_catalog::check_name;
use quorate_service_catalog::stored::{PROXIES_PREFIX, ServiceRow};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use super::content::{Reply, Served};
use super::kv::found;
use super::page;
use super::parameter::{AFTER_NAME, LIMIT, SERVICE, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{Query, text};
use super::route::routes;
use super::services::read_keys;
use crate::meters::{self, TooManyMeters};
use crate::refusal::{Code, Refused};
use crate::service::Services;

/// The path of the list of proxies.
const PATH: &str = "/v1/proxies";
const LIVE_SERVICES_PATH: &str = "/v1/live-services";
/// How many problems of each proxy the list of services names.
const PROBLEMS_SHOWN_MAX: usize = 5;

routes! {
    |services, name, head, body|

    /// List services with the sums of their live figures.
    ///
    /// The node asks the proxies at most every 2 s, however many clients ask it. Needs the right to read `quorate/proxies/`.
    listLiveServices: GET "/v1/live-services" -> LiveServices {
        needs: Needs::Login,
        run: live_services(services, head),
        parameters: &[
            query("search", "A part of the name, or of an address on which the service listens."),
            query("troubled", "List only services with `trouble`.").flag(),
            query("settings_only", "Ask no proxy, which needs no right on their keys.").flag(),
            LIMIT,
            AFTER_NAME,
        ],
    }

    /// Show the state, rate, errors and latency of each target, and the verdict of an experiment.
    ///
    /// The node asks the proxies at most once a second. Figures cover about the last 5 s. An experiment adds up for as long as any client asks
    /// this node at least once a minute, and begins again when its weights change. Needs the right to read `quorate/proxies/`.
    showLiveService: GET "/v1/services/{service}/live" -> LiveService {
        needs: Needs::Login,
        run: live_service(services, name, head),
        parameters: &[SERVICE, query("baseline", "The group that the others are compared with.")],
    }

    /// Ask each proxy for its counters of a service.
    ///
    /// Counters only grow. Subtract those of one `instance` to measure over any time. Needs the right to read `quorate/proxies/`.
    listReports: GET "/v1/services/{service}/reports" -> ReportList {
        needs: Needs::Login,
        run: reports(services, name, head),
        parameters: &[SERVICE],
    }

    /// List the running proxies, with what each serves.
    ///
    /// The node asks each proxy of the page. Needs the right to read `quorate/proxies/`.
    listProxies: GET "/v1/proxies" -> ProxyList {
        needs: Needs::Login,
        run: list(services, head),
        parameters: &[LIMIT, AFTER_NAME],
    }
}

/// A service with its live figures.
#[derive(Serialize, JsonSchema)]
struct LiveService {
    /// Whether the proxies have yet to answer.
    pending: bool,
    #[serde(flatten)]
    overview: Overview,
}

/// A page of services with their live figures.
#[derive(Serialize, JsonSchema)]
struct LiveServices {
    /// The proxies have yet to answer, so there are no states and no figures. Ask again.
    pending: bool,
    /// The time that the figures cover. It is 0 in the first answer.
    seconds: f64,
    /// How many services there are, and how many of them have trouble, whatever the filters.
    total: usize,
    /// Those of them with `trouble`.
    troubled: usize,
    services: Vec<Summary>,
    proxies: Vec<ProxyDigest>,
    /// The path of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// A [`ProxyRow`] that stays short with a thousand services.
#[derive(Serialize, JsonSchema)]
struct ProxyDigest {
    name: String,
    host: String,
    admin: String,
    answers: bool,
    service_count: usize,
    problem_count: usize,
    /// The first five.
    problems: Vec<String>,
}

/// Lists a page of proxies.
async fn list(services: &Services, head: &Head) -> Served<ProxyList> {
    let query = Query::of(head)?;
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
        Reply::of(&ProxyList { proxies, next })
    };
    Ok(offload_message(encode).await?)
}

/// Passes on what each proxy reports about one service.
async fn reports(services: &Services, name: &str, head: &Head) -> Served<ReportList> {
    Query::of(head)?;
    check_name(name).map_err(Refused::bad_request)?;
    services.authorize(Action::Read(&change::span_of(name))).await?;
    let proxies = registered(services).await?;
    let sample = meters::own_sample(Subject::Service(name.to_owned()), proxies).await?;
    Ok(offload_message(move || Reply::of(&ReportList::from(sample))).await?)
}

/// Shows one service with its live figures.
async fn live_service(services: &Services, name: &str, head: &Head) -> Served<LiveService> {
    let query = Query::of(head)?;
    check_name(name).map_err(Refused::bad_request)?;
    let (stored, proxies) = try_join(super::services::read_row(services, name), registered(services)).await?;
    let meter = meters::read(Subject::Service(name.to_owned()), proxies).await?;
    let baseline = query.get("baseline").map(|group| text(group));
    let encode = move || {
        let pending = meter.is_none();
        let overview = Overview::of(&or_empty(meter), &stored.name, Some(&stored), baseline.as_deref());
        overview.map(|overview| Reply::of(&LiveService { pending, overview }))
    };
    offload_message(encode).await?.map_err(Refused::bad_request)
}

/// Lists a page of services with their live figures.
async fn live_services(services: &Services, head: &Head) -> Served<LiveServices> {
    let query = Query::of(head)?;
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
        Reply::of(&LiveServices { pending, seconds, total, troubled, services, proxies, next })
    };
    Ok(offload_message(encode).await?)
}

async fn stored_rows(services: &Services, span: Span) -> Result<Vec<ServiceRow>, Refused> {
    let (_, keys) = read_keys(services, span).await?;
    Ok(offload_message(move || keys.mirror().rows().collect()).await?)
}

/// Whether a service is after `after`, and has `search` in its name, a host, or an address on which it listens.
fn is_listed(service: &Summary, query: &Query) -> bool {
    let search = query.get("search").map(|search| text(search)).unwrap_or_default();
    query.get("after").is_none_or(|after| service.name.as_bytes() > &after[..])
        && [&service.name].into_iter().chain(&service.hosts).chain(&service.listen).any(|text| text.contains(&search))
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
        Self(Code::TooManyRequests, why.to_owned())
    }
}
