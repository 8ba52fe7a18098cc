//! The settings of a member.

use core::time::Duration;

use super::super::lease::Lease;

/// The settings of a member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeOptions {
    /// Approximate bytes of the items of one message and one record.
    pub batch_weight_max: usize,
    /// How many batches may be ordered and not chosen, and how many may be in flight to one member. What comes meanwhile gathers into the
    /// next batch.
    pub window_len_max: usize,
    /// Approximate bytes of the batches that are ordered and not chosen. A single one may weigh more.
    pub window_weight_max: usize,
    /// How many commands may wait to be ordered.
    pub waiting_len_max: usize,
    /// Their approximate size in bytes. A single one may weigh more.
    pub waiting_weight_max: usize,
    /// Approximate bytes of the applied items that are kept for lagging members. A member that lags further gets a snapshot.
    pub kept_weight_max: usize,
    /// How many applied items are kept at most, since a small item takes far more memory than it weighs.
    pub kept_len_max: usize,
    /// The bound in bytes at the leader while a member lags, including the memory that votes take beside their items.
    pub absent_weight_max: usize,
    /// The same bound while a node copies a snapshot, since it needs the slots that are chosen meanwhile. Beyond the bound the copy starts
    /// over, so this must cover the writes of the time that a copy takes.
    pub copied_weight_max: usize,
    /// Approximate bytes of the applied items that the log need not mark as chosen. A member that restarts may receive them again.
    pub unmarked_weight_max: usize,
    /// Approximate bytes of chosen items in one `Promise` or `Recalled`. A node that lacks more does not get that answer. Together with a
    /// full window of votes, this must fit a frame.
    pub told_weight_max: usize,
    /// How long to wait before repeating an unanswered message: at least this, at most twice this.
    pub retry_after: Duration,
    /// How long to wait for the leader's answer before trying to lead: at least this, at most twice this, and doubled after each failed
    /// attempt. In an observed log the first attempt comes sooner (`node/observe`).
    pub patience: Duration,
    /// In an observed log, members wait longer for a leader that was slow recently ([`quorate_model::time::Punctuality`]), up to this
    /// bound, and their other times follow what they measure (`node/pace`). With `None` all times are fixed.
    pub patience_max: Option<Duration>,
    /// The operator's lower bound for the wait for a leader that has been heard. It needs `patience_max`.
    pub patience_min: Duration,
    /// The longest term of a lease that follows the round trip (`node/term`). A member that lost its disk assumes that it granted no more,
    /// so no release may lower this.
    pub term_max: Duration,
    /// The lease under which the leader answers reads alone. With `None`, each read costs a round of `Confirm`.
    pub lease: Option<Lease>,
    /// Whether each read costs that round even with a lease: then no read relies on clocks.
    pub read_rounds: bool,
    /// Whether a leader that hands over may give up its lease. It may not if its observer makes promises that last as long as the lease.
    pub releases_lease: bool,
}

impl Default for NodeOptions {
    fn default() -> Self {
        Self {
            batch_weight_max: 1 << 20,
            window_len_max: 16,
            window_weight_max: 24 << 20,
            waiting_len_max: 64 << 10,
            waiting_weight_max: 32 << 20,
            kept_weight_max: 16 << 20,
            kept_len_max: 64 << 10,
            absent_weight_max: 256 << 20,
            copied_weight_max: 256 << 20,
            unmarked_weight_max: 4 << 20,
            told_weight_max: 32 << 20,
            retry_after: Duration::from_millis(50),
            patience: Duration::from_millis(300),
            patience_max: None,
            patience_min: Duration::ZERO,
            term_max: Duration::from_secs(3),
            lease: None,
            read_rounds: false,
            releases_lease: false,
        }
    }
}
