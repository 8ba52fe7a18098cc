//! What a serving proxy waits for, and how it ends.
//!
//! | event           | action                                                          |
//! |-----------------|-----------------------------------------------------------------|
//! | SIGHUP          | opens the access log again                                      |
//! | SIGUSR2         | starts the program again with the same arguments, as successor  |
//! | a successor     | hands it the sockets, and drains once it serves                 |
//! | SIGTERM, SIGINT | drains; a second one ends the drain                             |
//!
//! Source: sd_notify(3).

use std::io;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use quorate_timing::duration;
use sd_notify::NotifyState;
use tokio::net::UnixListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::takeover::{PATIENCE, Successor};
use super::{Phase, Proxy};

/// How often a draining process counts its clients.
const DRAIN_INTERVAL: Duration = Duration::from_millis(20);
/// How often the counters of trouble are looked at, and how long the log is silent about them after a warning.
const TROUBLE_INTERVAL: Duration = Duration::from_secs(1);
const TROUBLE_SILENCE: Duration = Duration::from_secs(10);

/// The signals, which are caught from the start on so that none is missed or ends the process.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    upgrade: Signal,
}

impl Signals {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            upgrade: signal(SignalKind::user_defined2())?,
        })
    }

    /// Whether a signal has said to stop since the last look.
    pub(super) fn take_stop(&mut self) -> bool {
        self.terminate.recv().now_or_never().or_else(|| self.interrupt.recv().now_or_never()).is_some()
    }

    /// Obeys the other signals until one says to stop.
    async fn until_stop(&mut self, proxy: &Proxy) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                _ = self.hangup.recv() => proxy.0.log.iter().for_each(|log| log.reopen()),
                _ = self.upgrade.recv() => proxy.start_successor(),
            }
        }
    }
}

impl Proxy {
    /// Serves until SIGTERM, SIGINT or a takeover, and then until the last client has left or `drain_timeout` is over.
    ///
    /// # Panics
    /// When it is called twice for one proxy.
    pub fn until_drained(self) -> LocalBoxFuture<'static, ()> {
        Box::pin(self.serve_and_drain())
    }

    async fn serve_and_drain(self) {
        let taken = self.0.state.lock().await.signals_and_door.take();
        let (mut signals, door) = taken.expect("only one caller waits for the end of a proxy");
        if self.is_draining() {
            return; // it was stopped before it had served
        }
        let successor = tokio::select! {
            () = signals.until_stop(&self) => None,
            successor = self.until_taken_over(door) => Some(successor),
            never = self.warn_of_trouble() => match never {},
        };
        self.stop_accepting(successor).await;

        let (clients, limit) = (&self.0.counters.clients, self.0.settings.drain_timeout);
        tracing::info!("draining {} clients, for at most {}", clients.load(Relaxed), duration::format(limit));
        let all_have_left = async {
            while clients.load(Relaxed) > 0 {
                sleep(DRAIN_INTERVAL).await;
            }
        };
        tokio::select! {
            _ = timeout(limit, all_have_left) => {}
            () = signals.until_stop(&self) => {}
        }
        match clients.load(Relaxed) {
            0 => tracing::info!("drained"),
            left => tracing::warn!("cutting off {left} clients. A longer drain_timeout would give them more time"),
        }
        let mut state = self.0.state.lock().await;
        state.admin_task.take().inspect(|task| task.abort());
        let _ = timeout(PATIENCE, state.workers.stop()).await;
        if let Some(log) = &self.0.log {
            log.flush().await;
        }
        if let Some(spans) = &*crate::spans::SPANS {
            let _ = timeout(PATIENCE, spans.flush()).await; // the process ends in any case
        }
    }

    async fn stop_accepting(&self, successor: Option<Successor>) {
        self.0.phase.send_replace(Phase::Draining);
        let mut state = self.0.state.lock().await;
        state.sockets.clear();
        state.reserved.clear();
        state.keepers.stop();
        state.workers.drain().await;
        state.dns_task.take().inspect(|task| task.abort());
        match successor {
            Some(_) => drop(state.admin_task.take().inspect(|task| task.abort())),
            // The admin port stays, and tells whoever balances over the proxies that this one drains.
            None => notify(vec![NotifyState::Stopping]).await,
        }
    }

    async fn until_taken_over(&self, door: Option<UnixListener>) -> Successor {
        let Some(door) = door else { return std::future::pending().await };
        let _ = self.0.phase.subscribe().wait_for(|phase| *phase == Phase::Serving).await;
        loop {
            match self.offer_sockets(&door).await {
                Ok(successor) => return successor,
                Err(error) => tracing::warn!("a takeover failed: {error}. This process goes on serving"),
            }
            sleep(DRAIN_INTERVAL * 10).await; // the error may be that no descriptor is free
        }
    }

    async fn offer_sockets(&self, door: &UnixListener) -> io::Result<Successor> {
        let successor = Successor::accept(door).await?;
        {
            // A port that we opened now would be missing in the successor. So changes wait, but not for a successor that hangs.
            let state = self.0.state.lock().await;
            let sockets = state.sockets.clone().into_iter().chain(state.reserved.clone()).collect();
            let mut handing_over = pin!(successor.hand_over(door, sockets));
            match timeout(PATIENCE, &mut handing_over).await {
                Ok(result) => result?,
                Err(_) => {
                    drop(state);
                    tracing::warn!(
                        "a new process has asked for the sockets, but does not serve yet. If it hangs, end it"
                    );
                    handing_over.await?;
                }
            }
        }
        Ok(successor)
    }

    /// Starts the program under the name by which it was started, which leads to the new binary if that has replaced the old one.
    fn start_successor(&self) {
        let mut words = std::env::args_os();
        let (Some(program), true) = (words.next(), self.0.settings.takeover.is_some() && self.is_serving()) else {
            return tracing::warn!("SIGUSR2 is ignored: only a serving proxy with --takeover can start a successor");
        };
        match tokio::process::Command::new(&program).args(words).spawn() {
            Ok(mut child) => drop(tokio::spawn(async move {
                if let Ok(status) = child.wait().await
                    && !status.success()
                {
                    tracing::warn!("the successor ended with {status}");
                }
            })),
            Err(error) => tracing::warn!("cannot start {}: {error}. This process goes on serving", program.display()),
        }
    }

    /// Workers only count the trouble that concerns no single client.
    async fn warn_of_trouble(&self) -> std::convert::Infallible {
        let counters = &self.0.counters;
        let mut troubles = [
            (&counters.clients_max_reached, 0, "clients_max is reached, so new clients wait. Raise it, or add a proxy"),
            (&counters.accept_errors, 0, "no descriptor or memory is free, so new clients wait. Raise `ulimit -Hn`"),
            (
                &counters.log_lines_dropped,
                0,
                "the access log drops lines. Check its disk or reader, or lower access_log_sample",
            ),
        ];
        loop {
            let mut pause = TROUBLE_INTERVAL;
            for (counter, seen, warning) in &mut troubles {
                let count = counter.load(Relaxed);
                if std::mem::replace(seen, count) != count {
                    tracing::warn!("{warning}");
                    pause = TROUBLE_SILENCE;
                }
            }
            sleep(pause).await;
        }
    }
}

/// Tells systemd that this process serves, and is the one to watch from now on.
pub(super) async fn notify_ready() {
    notify(vec![NotifyState::MainPid(std::process::id()), NotifyState::Ready]).await;
}

async fn notify(states: Vec<NotifyState<'static>>) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    // The socket blocks while systemd is busy.
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || sd_notify::notify(&states)).await {
        tracing::warn!("cannot report to systemd: {error}. Check NOTIFY_SOCKET, or unset it");
    }
}
