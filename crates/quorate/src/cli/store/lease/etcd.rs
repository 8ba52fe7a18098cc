//! `quorate lease` on etcd's API. `--output json` prints etcd's answers with their headers, and etcd itself has only this API.

use std::time::Duration;

use anyhow::ensure;
use quorate_cluster_client::{Session, whole_seconds};
use quorate_command_line::{Line, Remote};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::lease_client::LeaseClient;

use super::{granted_line, no_lease, renewed_line, revoked_line, times_line};

pub(super) async fn grant(remote: &Remote, term: Duration) -> anyhow::Result<()> {
    let request = pb::LeaseGrantRequest { ttl: whole_seconds(term), id: 0 };
    let answer = remote.call(async |node| LeaseClient::new(node).lease_grant(remote.request(request)).await).await?;
    remote.output.say(&answer, granted_line(&format!("{:x}", answer.id), answer.ttl))
}

pub(super) async fn revoke(remote: &Remote, lease: i64) -> anyhow::Result<()> {
    let request = pb::LeaseRevokeRequest { id: lease };
    let answer = remote.call(async |node| LeaseClient::new(node).lease_revoke(remote.request(request)).await).await?;
    remote.output.say(&answer, revoked_line(lease))
}

pub(super) async fn show(remote: &Remote, lease: i64) -> anyhow::Result<()> {
    let request = pb::LeaseTimeToLiveRequest { id: lease, keys: true };
    let send = async |node| LeaseClient::new(node).lease_time_to_live(remote.request(request)).await;
    let answer = remote.call(send).await?;
    ensure!(answer.ttl >= 0, no_lease(lease));
    remote.output.print(&answer, || {
        let head = times_line(lease, answer.ttl, answer.granted_ttl);
        std::iter::once(head.into()).chain(answer.keys.iter().map(|key| Line::key(key))).collect()
    })
}

pub(super) async fn list(remote: &Remote) -> anyhow::Result<()> {
    let send = async |node| LeaseClient::new(node).lease_leases(remote.request(pb::LeaseLeasesRequest {})).await;
    let answer = remote.call(send).await?;
    let ids = answer.leases.iter().map(|lease| format!("{:x}", lease.id).into());
    remote.output.print(&answer, || ids.collect())
}

/// Renews a lease, says so, and returns its term in seconds.
pub(super) async fn renew(remote: &Remote, session: &mut Session, lease: i64) -> anyhow::Result<i64> {
    let answer = session.keep_alive(lease).await?;
    ensure!(answer.ttl > 0, "lease {lease:x} is gone: it ran out or was revoked");
    remote.output.say(&answer, renewed_line(lease, answer.ttl))?;
    Ok(answer.ttl)
}
