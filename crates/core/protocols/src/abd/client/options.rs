//! The settings of a client of registers.

use core::time::Duration;

/// The settings of a client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClientOptions {
    /// How many requests may be open.
    pub waiting_len_max: usize,
    /// About how many bytes they may take, including what storages have answered.
    pub waiting_weight_max: usize,
    /// The time from one alarm to the next: at least this, at most twice as long. A round that is still open at its second alarm is sent
    /// again to the storages that have not answered, and to those that were not asked.
    pub retry_after: Duration,
    /// If several storages are late, they have too much to do, and repeated requests would make it worse. So the time to the next alarm
    /// doubles, up to this limit. The limit must be longer than storages take to answer as many requests as may be open. Otherwise repeated
    /// requests cause more of them, and no answer comes in time.
    pub retry_after_max: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            waiting_len_max: 16_384,
            waiting_weight_max: 64 << 20,
            retry_after: Duration::from_millis(3),
            retry_after_max: Duration::from_secs(1),
        }
    }
}
