//! The least level that is logged. An operator can override it while the process runs, for a time or until it ends.

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::line::Line;
use crate::{output, settings};

/// The level in force, for the question that each line asks. It is written under the lock of [`OVERRIDE`].
static LEAST: AtomicU8 = AtomicU8::new(Level::Info as u8);
static OVERRIDE: Mutex<Option<Override>> = Mutex::new(None);

/// How much a line matters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// What helps to find a fault, such as the mistakes of clients.
    Debug,
    /// What has changed.
    #[default]
    Info,
    /// What has failed, while the process goes on.
    Warn,
    /// What needs a person.
    Error,
}

impl Level {
    /// All levels, the least first.
    pub const ALL: [Self; 4] = [Self::Debug, Self::Info, Self::Warn, Self::Error];

    /// Its name in flags and in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }

    /// Whether lines of this level are logged now.
    pub(crate) fn is_wanted(self) -> bool {
        self as u8 >= LEAST.load(Ordering::Relaxed)
    }
}

#[derive(Clone, Copy)]
struct Override {
    level: Level,
    until: Option<Instant>,
}

/// The level of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelInForce {
    /// The least level that is logged now.
    pub level: Level,
    /// The level with which the process started.
    pub configured: Level,
    /// When the configured level returns, if `level` was set for a time.
    pub remaining: Option<Duration>,
}

/// The level of this process.
#[must_use]
pub fn level() -> LevelInForce {
    let remaining = expire();
    let configured = settings().level;
    LevelInForce { level: lock().map_or(configured, |set| set.level), configured, remaining }
}

/// Overrides the level for `duration`, or else until the process ends.
pub fn set_level(level: Level, duration: Option<Duration>) {
    let until = duration.and_then(|duration| Instant::now().checked_add(duration));
    change(&mut lock(), Some(Override { level, until }));
}

/// Returns to the level with which the process started.
pub fn unset_level() {
    change(&mut lock(), None);
}

pub(crate) fn begin(level: Level) {
    LEAST.store(level as u8, Ordering::Relaxed);
}

/// Ends an override whose time is over. Returns how long the override in force lasts.
pub(crate) fn expire() -> Option<Duration> {
    let mut set = lock();
    let remaining = (*set)?.until?.checked_duration_since(Instant::now());
    if remaining.is_none() {
        change(&mut set, None);
    }
    remaining
}

/// Says the change at any level, so that the reader of a log knows why lines begin or cease.
fn change(set: &mut Option<Override>, new: Option<Override>) {
    *set = new;
    let level = new.map_or(settings().level, |new| new.level);
    LEAST.store(level as u8, Ordering::Relaxed);
    let mut line = Line::new(Level::Info, format!("the log level is {} now", level.name()));
    if let Some(until) = new.and_then(|new| new.until) {
        let seconds = until.saturating_duration_since(Instant::now()).as_secs_f64().round() as u64;
        line.add("for_s", seconds.into());
    }
    output::announce(&line);
}

fn lock() -> MutexGuard<'static, Option<Override>> {
    OVERRIDE.lock().unwrap_or_else(PoisonError::into_inner)
}
