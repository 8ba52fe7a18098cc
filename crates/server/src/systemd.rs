//! Tells systemd that the node has started, what it is doing, and that it still runs.
//!
//! Each report follows an answer of the node's first loop, so a loop that hangs starves the watchdog. A node that waits for other nodes
//! counts as started and alive: the first founder has nobody to talk to, and restarting a node that is cut off would not help.
//!
//! Source: sd_notify(3).

use std::time::Duration;

use quorate_node::keyspace::{Keyspace, Status};
use sd_notify::NotifyState;

/// The longest time between two reports.
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How often the loop is asked within the watchdog's time, at least. A loop whose queue is full refuses some of the questions.
const REPORTS_PER_TIMEOUT: u32 = 4;

/// Reports until the node ends. Returns at once if systemd does not listen.
pub(crate) async fn report(keyspace: Keyspace) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let interval =
        sd_notify::watchdog_enabled().map_or(INTERVAL_MAX, |timeout| (timeout / REPORTS_PER_TIMEOUT).min(INTERVAL_MAX));
    let mut has_warned = false;
    loop {
        if let Ok(status) = keyspace.status().await {
            let text = describe(&status);
            // The socket blocks while systemd is busy, and this thread has leases to renew.
            let send =
                move || sd_notify::notify(&[NotifyState::Ready, NotifyState::Watchdog, NotifyState::Status(text)]);
            if let Ok(Err(error)) = tokio::task::spawn_blocking(send).await
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!("cannot report to systemd: {error}. Check NOTIFY_SOCKET, or unset it");
            }
        }
        tokio::time::sleep(interval).await;
    }
}

fn describe(status: &Status) -> &'static str {
    match status {
        Status { serving: true, .. } => "serving",
        Status { has_part: false, .. } => "not a member of the default keyspace",
        _ => "waiting for other nodes, or catching up",
    }
}
