//! A timer that limits how long a connection waits without progress.
//!
//! One timer lives as long as its connection. Progress only clears a flag, and the next wait moves the deadline
//! forward, which tokio does with one atomic operation and without touching its timer wheel. So a request that is
//! answered in time registers no timer.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// Longer limits are cut to this, so that adding one to the clock cannot overflow.
const LIMIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Measures the current wait.
#[derive(Default)]
pub(super) struct Timer {
    sleep: Option<Pin<Box<Sleep>>>,
    is_running: bool,
}

impl Timer {
    /// Ends the current wait: there was progress, or another phase begins.
    pub fn restart(&mut self) {
        self.is_running = false;
    }

    /// Whether `limit` has passed since the first call after [`Self::restart`]. If not, the task is woken when it has.
    pub fn has_expired(&mut self, cx: &mut Context<'_>, limit: Duration) -> bool {
        let deadline = || Instant::now() + limit.min(LIMIT_MAX);
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline())));
        if !std::mem::replace(&mut self.is_running, true) {
            sleep.as_mut().reset(deadline());
        }
        sleep.as_mut().poll(cx).is_ready()
    }
}
