//! What the proxies report about one service. Their keys are read with the rights of the task, since these keys have the tokens.

use std::time::Duration;

use quorate_kv::{Range, Span};
use quorate_meter::{Limits, PROXIES_MAX, Sample, Subject};
use quorate_service_catalog::report::{TargetReport, TargetState};
use quorate_service_catalog::stored::PROXIES_PREFIX;
use quorate_workflow_host::{CallFailure, ServiceTask};
use tokio::sync::Semaphore;

/// How many samples all tasks of a node take at once.
static SAMPLES: Semaphore = Semaphore::const_new(8);

const LIMITS: Limits = Limits {
    at_once_max: 64,
    report_within: Duration::from_secs(2),
    all_within: Duration::from_secs(3),
    report_bytes_max: 8 << 20,
    all_bytes_max: 16 << 20,
};

pub(crate) async fn sample(task: &ServiceTask<'_>, service: &str) -> Result<Sample, CallFailure> {
    let range = Range { limit: PROXIES_MAX.into(), ..Range::of(Span::prefix(PROXIES_PREFIX.into())) };
    let mut kvs = task.read(range).await?;
    kvs.sort_by_key(|kv| kv.create_revision);
    let proxies = quorate_meter::registered(kvs.iter().map(|kv| (&kv.key[..], &kv.value[..])));
    let _turn = SAMPLES.acquire().await.expect("it is never closed");
    Ok(Sample::take(proxies, Subject::Service(service.to_owned()), LIMITS).await)
}

/// Whether a proxy would give this target a request of its group.
pub(crate) fn works(target: &TargetReport) -> bool {
    target.weight > 0 && target.state <= TargetState::Unchecked
}
