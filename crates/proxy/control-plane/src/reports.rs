//! How a command gets the reports of a cluster's proxies.
//!
//! A node asks them, so the command needs no way to each proxy. The command itself asks those that the node does not reach, such as a proxy
//! on its own machine with the admin port on loopback. It asks all of them if the cluster is away, or of an earlier release.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_client::api::prefix_end;
use quorate_cluster_client::Cluster;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_meter::{Limits, PROXIES_MAX, Proxies, ProxyList, ProxyRow, ReportList, Sample, Subject};
use quorate_service_catalog::stored::PROXIES_PREFIX;

use crate::service_path;

const LIMITS: Limits = Limits {
    at_once_max: 128,
    report_within: Duration::from_secs(5),
    all_within: Duration::from_secs(60),
    report_bytes_max: 64 << 20,
    all_bytes_max: 1 << 30,
};

/// The proxies that have registered.
///
/// # Errors
/// When no node answers, or the user may not read their keys.
pub async fn registered(cluster: &Cluster) -> anyhow::Result<Proxies> {
    let (key, range_end) = (PROXIES_PREFIX.into(), prefix_end(PROXIES_PREFIX.as_bytes()));
    let request = pb::RangeRequest { key, range_end, limit: PROXIES_MAX.into(), ..Default::default() };
    let mut found = cluster.range(&request).await?;
    found.kvs.sort_by_key(|kv| kv.create_revision);
    Ok(quorate_meter::registered(found.kvs.iter().map(|kv| (&kv.key[..], &kv.value[..]))))
}

/// What each proxy reports about a service. Without `cluster`, no node is asked.
pub fn sample<'a>(cluster: Option<&'a Cluster>, proxies: &'a Proxies, service: &'a str) -> LocalBoxFuture<'a, Sample> {
    Box::pin(async move {
        let mut relayed = ReportList::default();
        if let Some(cluster) = cluster.filter(|_| !proxies.is_empty()) {
            let path = format!("{}/reports", service_path(service));
            relayed = cluster.get_json(&path).await.unwrap_or_default();
        }
        let mut rest = proxies.clone();
        rest.retain(|name, _| !relayed.reports.contains_key(name));
        let mut sample = Sample::take(rest, Subject::Service(service.to_owned()), LIMITS).await;
        if !relayed.reports.is_empty() {
            let age = Duration::from_millis(relayed.age_ms.into());
            sample.at = sample.at.checked_sub(age).unwrap_or(sample.at);
        }
        sample.reports.extend(relayed.reports.into_iter().map(|(name, report)| (name, Ok(report))));
        sample
    })
}

/// All proxies, with what each of them serves.
///
/// # Errors
/// As for [`registered`].
pub async fn rows(cluster: &Cluster) -> anyhow::Result<Vec<ProxyRow>> {
    let mut rest = registered(cluster).await?;
    let (mut rows, mut next) = (Vec::new(), Some("/v1/proxies".to_owned()));
    while let Some(path) = next.filter(|_| !rest.is_empty()) {
        let page: ProxyList = cluster.get_json(&path).await.unwrap_or_default();
        rows.extend(page.proxies.into_iter().filter(|row| row.answers && rest.remove(&row.name).is_some()));
        next = page.next;
    }
    let sample = Sample::take(rest.clone(), Subject::All, LIMITS).await;
    rows.extend(ProxyRow::of(&rest, &sample));
    rows.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(rows)
}
