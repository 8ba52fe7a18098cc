//! The settings of a member, and the rules that tests can make it break.

use core::time::Duration;

/// The settings of a member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeOptions {
    /// Whether the head gathers waiting commands into one batch, or orders each command as it comes.
    pub batching: bool,
    /// Approximate bytes of the entries of one message and one record.
    pub batch_weight_max: usize,
    /// How long to wait before repeating an unanswered message: at least this, at most twice this.
    pub retry_after: Duration,
    /// While nothing is committed, the pause doubles up to this.
    pub retry_after_max: Duration,
    /// How many uncommitted commands the head accepts.
    pub uncommitted_len_max: usize,
    /// Their approximate size in bytes. A single command may weigh more.
    pub uncommitted_weight_max: usize,
    /// Approximate bytes of the committed commands that the tail keeps for a joiner during a copy. If clients write more, the copy starts
    /// over. So this must cover the writes of the time that a copy takes.
    pub copied_weight_max: usize,
    /// Approximate bytes of the newest entries that a member always keeps, in case another member stops now and returns.
    pub kept_weight_max: usize,
    /// The same bound after a node has left. A node that misses more gets a snapshot.
    pub absent_weight_max: usize,
    /// Approximate bytes of entries or pages that may be on their way to the joiner's disk.
    pub window_weight_max: usize,
    /// The term of a read lease. The node renews it three times per term. With `None` reads need no lease, which suits a chain with fixed
    /// members. With zero the node asks for none, and has each read confirmed.
    pub lease_term: Option<Duration>,
    /// Whether the swami gives up a join that its node does not begin, and offers another one.
    pub joins_time_out: bool,
}

impl Default for NodeOptions {
    fn default() -> Self {
        Self {
            batching: true,
            batch_weight_max: 1 << 20,
            retry_after: Duration::from_millis(50),
            retry_after_max: Duration::from_millis(1_600),
            uncommitted_len_max: 64 << 10,
            uncommitted_weight_max: 32 << 20,
            copied_weight_max: 256 << 20,
            kept_weight_max: 16 << 20,
            absent_weight_max: 256 << 20,
            window_weight_max: 16 << 20,
            lease_term: None,
            joins_time_out: false,
        }
    }
}

/// One rule that is broken on purpose, to prove that tests notice it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// Sends `Durable` before the entries are on disk.
    AcknowledgesBeforeDurable,
    /// Applies an entry when it comes, not when it is committed.
    ReadsUncommitted,
    /// Reads at once although an uncommitted entry affects the query.
    IgnoresDirty,
    /// Applies an operation again when it was proposed again.
    ForgetsSessions,
    /// Treats resent entries as new ones.
    ReordersOnResend,
    /// Applies each committed entry once more.
    AppliesTwice,
    /// Replays only the first entry of each record.
    ReplaysOneOfBatch,
    /// Accepts the tail's reply to a `ReadIndex` of an earlier epoch.
    TakesLateAnswers,
    /// Concludes from a late `Welcome` that the successor has lost the entries sent since.
    TakesLateWelcomes,
    /// Accepts entries from an earlier epoch of the predecessor.
    TakesStaleForwards,
    /// Orders before it knows what its successor has.
    OrdersBeforeJoined,
    /// Answers as the tail before it has committed again what it found in its log.
    AnswersBeforeBarrier,
    /// Commits what the tail has without asking whether the members before have it.
    CommitsAtTailAlone,
    /// Takes entries although there is no space for them.
    TakesWithoutSpace,
    /// Drops all entries while it is full, even those that reads wait for.
    DropsBelowBarrier,
    /// Ignores that there is space again.
    StaysFull,
    /// Orders commands without a bound on the uncommitted ones.
    OrdersWithoutBound,
    /// Keeps sending and accepting messages of its first configuration.
    HearsOldConfigurations,
    /// Assumes after any move that its log is at least as long as its successor's.
    KeepsAnyPlace,
    /// Forgets its configuration in a restart.
    ForgetsConfiguration,
    /// Forgets what is committed although a joiner does not have it.
    KeepsNothingForJoiner,
    /// Reports that the joiner may be admitted while the copy still runs.
    AdmitsEarly,
    /// Forgets in a restart that commits wait for the joiner.
    ForgetsCaughtUp,
    /// Joins with the data of an earlier membership.
    JoinsWithOldLog,
    /// Keeps the entries after its mark when it joins again.
    ResumesWithUncommitted,
    /// Marks the end of its log as committed.
    MarksUncommitted,
    /// Keeps its entries although the tail has another operation at its mark.
    ResumesAnyHistory,
    /// Forgets in a restart that the tail has confirmed its mark.
    ForgetsResumed,
    /// Keeps its machine after it has given up a copy that a restart would find instead.
    ResumesBesideCopy,
    /// Keeps no more entries after a node has left than before.
    KeepsNothingForAbsent,
    /// Drops in a restart the entries that its checkpoint covers.
    RestartsFromCheckpoint,
    /// Sends entries again whenever the joiner has been silent for a while.
    RepeatsWhenSilent,
    /// Never asks the joiner whether a message was lost.
    NeverProbes,
    /// Lets commits wait only for a joiner that lags by few entries, however far away it is.
    AwaitsFixedLag,
    /// Resumes its place as a member after its disk was lost.
    TakesLostPlace,
    /// Takes part in a join that a lost disk may have begun.
    TakesAnyJoin,
    /// Derives a blank machine from another blank one, which deletes the storage of the replaced machine.
    ForgetsReplacedMachine,
    /// Begins from a copy although entries that are not in it came in the meantime.
    BeginsBehindLog,
    /// Copies to a joiner at full speed, even while clients write.
    CopiesAtFullSpeed,
    /// Slows a copy for writes even when the log after the snapshot will exceed its bound.
    NeverHurriesCopies,
    /// Keeps no answers to operations of other nodes' clients.
    ForgetsOthers,
    /// Answers reads after its lease has run out.
    ReadsAfterLease,
    /// Counts a lease from the arrival of the grant.
    CountsFromGrant,
    /// Accepts a lease that it requested before it gave up all leases.
    TakesRetiredLease,
    /// Answers no read without a lease.
    NeedsLease,
    /// Answers a read without a lease once the tail has confirmed the configuration.
    ConfirmsWithTailAlone,
    /// Confirms for a joiner that the swami may admit already.
    ConfirmsWithoutJoiner,
    /// Takes the answer to an earlier `Confirm` for one to the open request.
    TakesEarlierConfirmation,
    /// Commits although the chain is held.
    CommitsWhileHeld,
    /// Reports that the joiner has caught up when it has only the entries that the tail knows to be committed.
    AdmitsBelowBarrier,
    /// Requires the joiner to have entries that only the tail's predecessor has.
    AwaitsPredecessorsEntries,
}
