//! The reports of all proxies at one moment.
//!
//! Users can write the address of a proxy, and a node reaches more than its users do. So:
//!
//! | danger                                    | rule                                                                     |
//! |-------------------------------------------|--------------------------------------------------------------------------|
//! | the request does something at that server | it is always `GET /report`, and no redirect is followed                  |
//! | the answer tells what the user may not see | nothing of it is shown, not even its status, unless it is a report       |
//! | the answer is endless, slow or huge       | [`Limits`] bound each report and all together, in time and in memory     |

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{Request, StatusCode, header};
use quorate_http_client::Connection;
use quorate_service_catalog::check_name;
use quorate_service_catalog::live::{ProxyReport, ServedReport, TOKEN_VARIABLE};
use quorate_service_catalog::report::Counts;
use quorate_service_catalog::stored::RunningProxy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use crate::{Proxies, host};

const NO_REPORT: &str = "the answer is no report: is that the admin address of a proxy?";
/// About what a service, a target, a group or a problem of a report takes in memory, besides its texts and its histogram.
const ENTRY_BYTES: usize = 200;
/// What a histogram takes for each doubling of its longest latency.
const DOUBLING_BYTES: usize = 64;

/// Reports are decoded on another thread, one at a time, since a long one takes many milliseconds.
static DECODING: Semaphore = Semaphore::const_new(1);

/// The report of each proxy, or why there is none.
pub type Reports = BTreeMap<String, Result<ProxyReport, String>>;

/// What the proxies are asked about.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Subject {
    /// All services. Their groups keep their counts, and their targets only their states.
    All,
    /// The service with this name.
    Service(String),
}

/// What one sample may cost. A proxy beyond a limit has no report in it.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// How many proxies are asked at once.
    pub at_once_max: usize,
    /// How long one proxy may take.
    pub report_within: Duration,
    /// How long all may take.
    pub all_within: Duration,
    /// The longest answer of one proxy.
    pub report_bytes_max: usize,
    /// The memory of all reports, as bytes and decoded.
    pub all_bytes_max: usize,
}

/// See the module.
#[derive(Debug)]
pub struct Sample {
    /// When the proxies were asked.
    pub at: Instant,
    /// By the name of the proxy.
    pub reports: Reports,
}

/// The answer to `GET /v1/services/NAME/reports`.
#[derive(Serialize, Deserialize, Debug, Default, JsonSchema)]
pub struct ReportList {
    /// How long before this answer the proxies were asked. A request may wait for its turn, or for a node that is paused.
    pub age_ms: u32,
    /// By the name of the proxy.
    pub reports: BTreeMap<String, ProxyReport>,
    /// Why each other proxy has none.
    pub silent: BTreeMap<String, String>,
}

impl Sample {
    /// Asks each proxy.
    pub fn take(proxies: Proxies, subject: Subject, limits: Limits) -> BoxFuture<'static, Self> {
        Box::pin(async move {
            let round = Round { subject, limits, at: Instant::now(), memory: Semaphore::new(limits.all_bytes_max) };
            let asked: Vec<_> = proxies.into_iter().map(|(name, proxy)| round.ask(name, proxy).boxed()).collect();
            let reports = stream::iter(asked).buffer_unordered(limits.at_once_max).collect().await;
            Self { at: round.at, reports }
        })
    }

    /// What each process says about a service. A process that was reached at two addresses counts once.
    #[must_use]
    pub fn served(&self, service: &str) -> BTreeMap<&str, &ServedReport> {
        let reports = self.reports.values().flatten();
        reports.filter_map(|report| Some((&*report.instance, report.services.get(service)?))).collect()
    }

    /// The weights of a service's groups.
    pub(crate) fn weights(&self, service: &str) -> BTreeMap<String, u32> {
        self.served(service).into_values().flat_map(|served| served.weights.clone()).collect()
    }
}

impl From<Sample> for ReportList {
    fn from(sample: Sample) -> Self {
        let age_ms = sample.at.elapsed().as_millis().try_into().unwrap_or(u32::MAX);
        let mut list = Self { age_ms, ..Self::default() };
        for (name, report) in sample.reports {
            match report {
                Ok(report) => drop(list.reports.insert(name, report)),
                Err(why) => drop(list.silent.insert(name, why)),
            }
        }
        list
    }
}

/// A sample while it is taken.
struct Round {
    subject: Subject,
    limits: Limits,
    at: Instant,
    /// One permit for each byte.
    memory: Semaphore,
}

impl Round {
    async fn ask(&self, name: String, proxy: RunningProxy) -> (String, Result<ProxyReport, String>) {
        let (now, end) = (Instant::now(), self.at + self.limits.all_within);
        let report = if now < end {
            let report = timeout_at(end.min(now + self.limits.report_within), self.report(&proxy)).await;
            report.unwrap_or_else(|_| Err("it does not answer".to_owned()))
        } else {
            Err("it was not asked, since other proxies took all the time".to_owned())
        };
        (name, report.map_err(|why| format!("no report from {}: {why}", proxy.admin)))
    }

    async fn report(&self, proxy: &RunningProxy) -> Result<ProxyReport, String> {
        if proxy.admin.parse::<SocketAddr>().is_ok_and(|admin| admin.ip().is_loopback()) && proxy.host != host() {
            return Err(format!(
                "that is the loopback address of {}: ask there, or start the proxy with --admin :PORT",
                proxy.host
            ));
        }
        let request = self.request(proxy)?;
        let mut connection = Connection::open(&proxy.admin, None).await.map_err(|error| error.to_string())?;
        let answer = connection.send(request).await.map_err(|_| NO_REPORT)?;
        let (head, mut body) = answer.into_parts();
        let (mut bytes, mut held) = (Vec::new(), self.reserve(0)?);
        while let Some(chunk) = body.chunk().await.map_err(|_| NO_REPORT)? {
            if bytes.len() + chunk.len() > self.limits.report_bytes_max {
                return Err(format!("the answer has more than {} bytes", self.limits.report_bytes_max));
            }
            held.merge(self.reserve(chunk.len())?);
            bytes.extend_from_slice(&chunk);
        }
        let subject = self.subject.clone();
        let turn = DECODING.acquire().await.expect("it is never closed");
        let decoding = spawn_blocking(move || {
            let _turn = turn; // it lasts as long as the work, also when the caller has given up
            decode(head.status, &bytes, &subject)
        });
        let (report, memory_bytes) = decoding.await.map_err(|_| NO_REPORT)??;
        drop(held);
        self.reserve(memory_bytes)?.forget();
        Ok(report)
    }

    fn request(&self, proxy: &RunningProxy) -> Result<Request<Bytes>, String> {
        let path = match &self.subject {
            Subject::All => "/report".to_owned(),
            Subject::Service(name) => check_name(name).map(|()| format!("/report?service={name}"))?,
        };
        let request = Request::get(path)
            .header(header::HOST, &proxy.admin)
            .header(header::AUTHORIZATION, format!("Bearer {}", proxy.token));
        request.body(Bytes::new()).map_err(|_| "its address or its token has characters that HTTP forbids".to_owned())
    }

    fn reserve(&self, bytes: usize) -> Result<SemaphorePermit<'_>, String> {
        let permit = u32::try_from(bytes).ok().and_then(|bytes| self.memory.try_acquire_many(bytes).ok());
        permit.ok_or_else(|| format!("all reports together need more than {} bytes", self.limits.all_bytes_max))
    }
}

/// The report without what was not asked for, and about how much memory it takes.
fn decode(status: StatusCode, body: &[u8], subject: &Subject) -> Result<(ProxyReport, usize), String> {
    if status == StatusCode::UNAUTHORIZED && str::from_utf8(body).is_ok_and(|text| text.contains(TOKEN_VARIABLE)) {
        return Err(format!("the report needs a token: give the proxy and this command the same {TOKEN_VARIABLE}"));
    }
    // All fields have defaults, so only the instance tells a report from any other JSON object.
    let is_instance = |text: &str| (8..=32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let report = serde_json::from_slice::<ProxyReport>(body).ok();
    let mut report =
        report.filter(|report| status == StatusCode::OK && is_instance(&report.instance)).ok_or(NO_REPORT)?;
    match subject {
        Subject::Service(wanted) => report.services.retain(|name, _| name == wanted),
        Subject::All => {
            let targets = report.services.values_mut().flat_map(|served| &mut served.counters.targets);
            targets.for_each(|target| target.counts = Counts::default());
        }
    }
    let memory_bytes = memory_bytes(&report);
    Ok((report, memory_bytes))
}

fn memory_bytes(report: &ProxyReport) -> usize {
    let entry = |text: &String| ENTRY_BYTES + text.len();
    let histogram = |counts: &Counts| {
        let longest = counts.latency.buckets().last();
        longest.map_or(0, |(latency, _)| DOUBLING_BYTES * (latency.as_micros() + 1).ilog2() as usize)
    };
    let mut bytes = report.problems.iter().map(entry).sum();
    for (name, ServedReport { weights, counters, certificate, .. }) in &report.services {
        if let Some(its) = certificate {
            let texts = its.domains.iter().chain([&its.state]).chain(&its.expires).chain(&its.next_order);
            bytes += texts.chain(&its.problem).map(entry).sum::<usize>();
        }
        bytes += entry(name) + weights.keys().map(entry).sum::<usize>();
        for (name, counts) in &counters.groups {
            bytes += entry(name) + histogram(counts);
        }
        let mut targets = Vec::from_iter(&counters.targets);
        while let Some(target) = targets.pop() {
            bytes += entry(&target.address) + target.group.len() + target.reason.len() + histogram(&target.counts);
            targets.extend(&target.addresses);
        }
    }
    bytes
}
