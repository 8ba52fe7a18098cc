//! The least level that is logged. An operator can override it while the process runs, for a time or until it ends.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::line::Line;
use crate::{output, settings};

/// The level in force, for the question that each line asks. It is written under the lock of [`OVERRIDE`].
static LEAST: AtomicU8 = AtomicU8::new(Level::Info as u8);
/// When the override ends, counted from [`EPOCH`]. Each line asks that too, and it is written under the same lock.
static ENDS_MS: AtomicU64 = AtomicU64::new(NEVER);
const NEVER: u64 = u64::MAX;
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
static OVERRIDE: Mutex<Option<Override>> = Mutex::new(None);

/// How much a line matters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "LevelOfLog")]
pub enum Level {
    /// What helps to find a fault, such as the mistakes of clients.
    Debug,
    /// What has changed.
    #[default]
    Info,
    /// What has failed, while the process goes on.
    #[serde(alias = "warning")]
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
    duration: Option<Duration>,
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
    change(&mut lock(), Some(Override { level, duration }));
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
    let left = || match ENDS_MS.load(Ordering::Relaxed) {
        NEVER => None,
        ends_ms => Some(Duration::from_millis(ends_ms).saturating_sub(EPOCH.elapsed())),
    };
    if left()?.is_zero() {
        let mut set = lock();
        // Another thread may have changed the level meanwhile.
        if left()?.is_zero() {
            change(&mut set, None);
        }
    }
    left()
}

/// Says the change at any level, so that the reader of a log knows why lines begin or cease.
fn change(set: &mut Option<Override>, new: Option<Override>) {
    *set = new;
    let ends = new.and_then(|new| EPOCH.elapsed().checked_add(new.duration?));
    ENDS_MS.store(ends.and_then(|ends| u64::try_from(ends.as_millis()).ok()).unwrap_or(NEVER), Ordering::Relaxed);
    let level = new.map_or(settings().level, |new| new.level);
    LEAST.store(level as u8, Ordering::Relaxed);
    let mut line = Line::new(Level::Info, format!("the log level is {} now", level.name()));
    if let Some(duration) = new.and_then(|new| new.duration) {
        line.add("duration_ms", u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).into());
    }
    output::announce(&line);
}

fn lock() -> MutexGuard<'static, Option<Override>> {
    OVERRIDE.lock().unwrap_or_else(PoisonError::into_inner)
}
