//! etcd's lock and election services.

use std::time::{Duration, Instant};

use crate::support::{Server, soon, start};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::v3electionpb::election_client::ElectionClient;
use quorate_etcd_messages::v3electionpb::{CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest};
use quorate_etcd_messages::v3lockpb::lock_client::LockClient;
use quorate_etcd_messages::v3lockpb::{LockRequest, UnlockRequest};

async fn grant(server: &Server) -> i64 {
    let request = pb::LeaseGrantRequest { ttl: 600, id: 0 };
    soon(server.lease().lease_grant(request)).await.expect("a lease").into_inner().id
}

fn ask(lease: i64) -> LockRequest {
    LockRequest { name: "l".into(), lease }
}

/// etcd's watchers catch up every 100 ms, which adds 6 s to 60 handovers. Here a handover must cost only its work. The test first measures
/// that work without contention, because the machine may be busy.
#[tokio::test]
async fn a_contended_lock_is_handed_over_without_waiting_for_a_tick() {
    const TURNS: u32 = 30;
    let server = start().await;
    let contend = async || {
        let mut lock = LockClient::new(server.channel.clone());
        let lease = grant(&server).await;
        for _ in 0..TURNS {
            let key = soon(lock.lock(ask(lease))).await.expect("the lock").into_inner().key;
            soon(lock.unlock(UnlockRequest { key })).await.expect("given back");
        }
    };
    let begun = Instant::now();
    contend().await;
    contend().await;
    let alone = begun.elapsed();
    let begun = Instant::now();
    tokio::join!(contend(), contend());
    let contended = begun.elapsed();
    let ticks = 2 * TURNS * Duration::from_millis(100);
    assert!(contended < alone * 2 + ticks / 2, "{contended:?}, and {alone:?} without a rival");
}

#[tokio::test]
async fn locking_again_with_the_same_lease_returns_the_same_key() {
    let server = start().await;
    let mut lock = LockClient::new(server.channel.clone());
    let lease = grant(&server).await;
    let first = soon(lock.lock(ask(lease))).await.expect("the lock").into_inner().key;
    let again = soon(lock.lock(ask(lease))).await.expect("the lock").into_inner().key;
    assert_eq!(first, again);
    assert_eq!(first, format!("l/{lease:x}"));
}

/// etcd also renews the lease of a lock call while the call waits.
#[tokio::test]
async fn the_lease_of_a_client_that_waits_for_a_lock_keeps_being_renewed() {
    let server = start().await;
    let (mut holder, mut waiter) = (LockClient::new(server.channel.clone()), LockClient::new(server.channel.clone()));
    let key = soon(holder.lock(ask(grant(&server).await))).await.expect("the lock").into_inner().key;
    let short = soon(server.lease().lease_grant(pb::LeaseGrantRequest { ttl: 6, id: 0 })).await.expect("a lease");
    let lease = short.into_inner();
    let waiting = tokio::spawn(async move { waiter.lock(ask(lease.id)).await });
    // Only a renewal makes the remaining TTL grow.
    soon(async {
        let (mut left_s, mut renewals) = (i64::MAX, 0);
        while renewals < 2 {
            let request = pb::LeaseTimeToLiveRequest { id: lease.id, keys: false };
            let time = server.lease().lease_time_to_live(request).await.expect("an answer").into_inner();
            assert!(time.ttl >= 0, "it ended");
            renewals += u32::from(time.ttl > left_s);
            left_s = time.ttl;
        }
    })
    .await;
    soon(holder.unlock(UnlockRequest { key })).await.expect("given back");
    soon(waiting).await.expect("no panic").expect("the lock");
}

#[tokio::test]
async fn a_waiter_whose_lease_ends_gets_an_error() {
    let server = start().await;
    let mut lock = LockClient::new(server.channel.clone());
    let (first, second) = (grant(&server).await, grant(&server).await);
    soon(lock.lock(ask(first))).await.expect("the lock");
    let mut other = LockClient::new(server.channel.clone());
    let waiting = tokio::spawn(async move { other.lock(ask(second)).await });
    until_there(&server, second).await;
    soon(server.lease().lease_revoke(pb::LeaseRevokeRequest { id: second })).await.expect("revoked");
    let refused = soon(waiting).await.expect("no panic").expect_err("its lease is gone");
    assert_eq!((refused.code(), refused.message()), (tonic::Code::Unknown, "mutex: session is expired"));
}

#[tokio::test]
async fn a_waiter_that_disconnects_leaves_the_queue() {
    let server = start().await;
    let mut lock = LockClient::new(server.channel.clone());
    let (first, second) = (grant(&server).await, grant(&server).await);
    let key = soon(lock.lock(ask(first))).await.expect("the lock").into_inner().key;
    let mut other = LockClient::new(server.channel.clone());
    let waiting = tokio::spawn(async move { other.lock(ask(second)).await });
    until_there(&server, second).await;
    // The watch event may come before the store's answer, which tells the frontend that there is a place to remove. Answers come in order,
    // so that answer has arrived when this put returns.
    server.put("later", "").await;
    waiting.abort();
    let mut watching = server.watch().await;
    watching.create(crate::support::of_key(&format!("l/{second:x}"), 1)).await;
    watching.created().await;
    let mut deleted = false;
    while !deleted {
        let answer = watching.next().await;
        deleted = answer.events.iter().any(|event| event.r#type == 1);
    }
    soon(lock.unlock(UnlockRequest { key })).await.expect("given back");
}

/// Waits until the lock's key of `lease` is there.
async fn until_there(server: &Server, lease: i64) {
    let mut watching = server.watch().await;
    watching.create(crate::support::of_key(&format!("l/{lease:x}"), 1)).await;
    watching.created().await;
    while watching.next().await.events.is_empty() {}
}

#[tokio::test]
async fn an_election_has_one_leader_after_the_other_and_observers_see_each() {
    let server = start().await;
    let mut election = ElectionClient::new(server.channel.clone());
    let leader = || LeaderRequest { name: "e".into() };
    let nobody = soon(election.leader(leader())).await.expect_err("nobody leads");
    assert_eq!((nobody.code(), nobody.message()), (tonic::Code::Unknown, "election: no leader"));
    let nothing = soon(election.resign(ResignRequest { leader: None })).await.expect_err("nobody to resign");
    assert_eq!(nothing.message(), "\"leader\" field must be provided");

    let mut observed = soon(election.observe(leader())).await.expect("a stream").into_inner();
    let mut seen = async || {
        let answer = soon(observed.message()).await.expect("no error").expect("no end");
        String::from_utf8(answer.kv.expect("a leader").value.to_vec()).expect("text")
    };
    let campaign = |lease, value: &'static str| CampaignRequest { name: "e".into(), lease, value: value.into() };
    let (first, second) = (grant(&server).await, grant(&server).await);
    let won = soon(election.campaign(campaign(first, "one"))).await.expect("the lead").into_inner();
    assert_eq!(seen().await, "one");
    let mut other = ElectionClient::new(server.channel.clone());
    let waiting = tokio::spawn(async move { other.campaign(campaign(second, "two")).await });
    let proclaim = ProclaimRequest { leader: won.leader.clone(), value: "more".into() };
    soon(election.proclaim(proclaim.clone())).await.expect("proclaimed");
    assert_eq!(seen().await, "more");
    soon(election.resign(ResignRequest { leader: won.leader })).await.expect("resigned");
    soon(waiting).await.expect("no panic").expect("the lead");
    assert_eq!(seen().await, "two");
    let late = soon(election.proclaim(proclaim)).await.expect_err("no longer the leader");
    assert_eq!(late.message(), "election: not leader");
}
