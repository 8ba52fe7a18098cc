//! How long reads take that need other nodes. Waits for other nodes are as short as a fast network allows, and grow by what such reads
//! show about round trips and syncs.
//!
//! A single slow read may have waited for an outage to end, and must not delay the news of the next outage. So only what two reads in a row
//! took counts.

use std::time::Duration;

/// The most that a wait grows by.
const ALLOWANCE_MAX: Duration = Duration::from_secs(5);

/// The times of the last two reads.
#[derive(Debug, Default)]
pub(crate) struct ReadTimes([Duration; 2]);

impl ReadTimes {
    pub fn record(&mut self, time: Duration) {
        self.0 = [self.0[1], time];
    }

    /// By how much to wait longer: a read that is under way may have to end before the next one brings the answer.
    pub fn allowance(&self) -> Duration {
        (2 * self.0[0].min(self.0[1])).min(ALLOWANCE_MAX)
    }
}
