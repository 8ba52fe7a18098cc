//! How a machine stops.
//!
//! | signal | host | ingress |
//! |--------|------|---------|
//! | SIGTERM, SIGINT | wants no new flows, and waits for its flows to end | withdraws its routes, and forwards for another second |
//! | SIGQUIT | stops at once, for an upgrade | the same as for SIGTERM |
//! | a second one | stops at once | stops at once |
//!
//! Trackers and egresses leave the fleet, and so does a host without flows. The flows of others go on in the kernel, for the next process.
//! A machine without a cluster always leaves, so its flows wait until the next process has claimed them.

use std::time::Duration;

use quorate_datapath::Handle;
use quorate_protocols::gossip::Roles;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{sleep, timeout};

/// How long routers get to move the flows of an ingress.
const WITHDRAWAL: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(100);
/// Every so many polls, a host says what it waits for.
const TOLD_EVERY: u32 = 100;
/// After so many polls without a connection, the flows that are left are refused ones and probes.
const IDLE_POLLS: u32 = 30;

/// Waits for a signal, and then until the machine may end. Returns the roles that it gives up.
pub(crate) async fn wind_down(datapath: &Handle, patience: Duration) -> anyhow::Result<Roles> {
    let mut signals = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?, signal(SignalKind::quit())?];
    let drains = next(&mut signals).await != SignalKind::quit();
    let passing = Roles::TRACKER.and(Roles::EGRESS);
    let Some(report) = datapath.report().await else { return Ok(passing) };
    let wait = async {
        if !report.announced.is_empty() {
            datapath.wind_down().await;
            sleep(WITHDRAWAL).await;
        }
        if !drains || report.load.is_none() {
            return passing;
        }
        if timeout(patience, drain(datapath)).await.is_err() {
            tracing::warn!("--stop-timeout has passed, so the flows that are left wait for the next process");
            return passing;
        }
        vacate(datapath).await;
        passing.and(Roles::HOST_AGENT)
    };
    tokio::select! {
        roles = wait => Ok(roles),
        _ = next(&mut signals) => Ok(passing),
    }
}

async fn next([terminate, interrupt, quit]: &mut [Signal; 3]) -> SignalKind {
    tokio::select! {
        _ = terminate.recv() => SignalKind::terminate(),
        _ = interrupt.recv() => SignalKind::interrupt(),
        _ = quit.recv() => SignalKind::quit(),
    }
}

async fn vacate(datapath: &Handle) {
    datapath.vacate().await;
    for _ in 0..IDLE_POLLS {
        if datapath.report().await.is_none_or(|report| !report.setting_up) {
            return;
        }
        sleep(POLL).await;
    }
}

async fn drain(datapath: &Handle) {
    datapath.wind_down().await;
    let mut idle_polls = 0;
    for poll in 0.. {
        sleep(POLL).await; // a flow that was reserved may still open
        let Some(report) = datapath.report().await else { return };
        let flows = report.flows.get("host-agent").copied().unwrap_or(0).max(report.load.unwrap_or(0).into());
        idle_polls = if datapath.has_connections().await { 0 } else { idle_polls + 1 };
        match flows + report.claiming {
            0 => return,
            _ if idle_polls == IDLE_POLLS => return,
            left if poll % TOLD_EVERY == 0 => tracing::info!("draining {left} flows; another signal stops at once"),
            _ => {}
        }
    }
}
