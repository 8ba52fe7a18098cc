//! The rules that tests can make a member break.

/// One rule that is broken on purpose, to prove that tests notice it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// Promises, and votes in lower ballots all the same.
    ForgetsPromise,
    /// Sends `Voted` before the vote is on disk.
    SaysBeforeDurable,
    /// Goes on in its old ballot after a restart.
    SkipsPhaseOne,
    /// Puts its own commands where a quorum may have voted already.
    IgnoresVotes,
    /// Treats one vote as a quorum.
    DecidesAlone,
    /// Grants a lease without a margin for clock drift.
    IgnoresDrift,
    /// Counts its lease from when it was granted.
    CountsLeaseFromGrant,
    /// Promises at once after a restart, although it may have granted a lease before.
    ForgetsGrant,
    /// Waits only for the fixed term after a restart or a lost disk, although it may have granted a longer one.
    ForgetsTerm,
    /// Grants a longer term before the record of it is on disk.
    GrantsUnsyncedTerm,
    /// Lets a short grant replace a long one that has not ended.
    ShortensGrant,
    /// Counts on the term that it asked for, whatever the members granted.
    CountsOnWantedTerm,
    /// Proposes a change of members while its lease outlasts the time for which new members wait.
    ChangesUnderLongLease,
    /// Asks for the fixed term, however long a round trip takes.
    KeepsFixedTerm,
    /// Goes on leading although its disk is far slower than the others'.
    LeadsThoughSlow,
    /// Goes on leading although its links to a majority lose messages.
    LeadsThoughStrained,
    /// Stops leading while a long lease keeps all others from it.
    LeavesLongLease,
    /// Asks for a longer lease because of rounds that its own links have delayed.
    CountsHinderedRounds,
    /// Goes on leading although its node is stopping.
    LeadsThoughStopping,
    /// Goes on leading after it has told the others that its lease is over.
    LeadsAfterHandOver,
    /// Supports a leader from which only small messages arrive.
    FollowsUnreached,
    /// Gives up its campaign when a node refuses that it does not reach well.
    HeedsUnreached,
    /// Forgets that it was called to lead when an earlier message of the leader arrives.
    ForgetsCall,
    /// Counts the silence of a leader that it shuns, although it has promised a candidate since.
    HurriesPastCandidate,
    /// Takes the disks of followers for quick before it has timed a vote.
    TrustsUntimed,
    /// Says that it leads although a change of members is in flight, which may be chosen.
    LeadsDuringChange,
    /// Says that it leads as soon as new members have confirmed it, whatever the former ones granted.
    LeadsAfterChange,
    /// Restarts the numbers of its rounds after a change of members, and so counts late answers to old rounds.
    CountsRoundsAnew,
    /// Answers reads without asking whether it still leads.
    ReadsUnconfirmed,
    /// Answers reads before it has applied the slots of earlier leaders.
    ReadsBeforeBarrier,
    /// Answers reads before the current members have promised.
    ReadsDuringChange,
    /// Tells a former member of its removal only when no lease is valid, which may be never.
    KeepsFormerMembersWaiting,
    /// Counts the votes of new members before the change is chosen.
    UsesMembersEarly,
    /// Orders after a change of members before it is chosen.
    OrdersBehindChange,
    /// Takes the machine from a base, but not the sessions.
    DropsSessions,
    /// Mixes the pages of different snapshots.
    MixesCopies,
    /// Keeps no answers for nodes that start from a snapshot.
    ForgetsOthers,
    /// Goes on applying while a copy is made durable, and begins from the copy then.
    AppliesBehindCopy,
    /// Marks all its votes as chosen, also those that it has not applied.
    MarksUnchosen,
    /// Votes although there is no space.
    TakesWithoutSpace,
    /// Ignores that there is space again.
    StaysFull,
    /// Queues commands without a bound.
    QueuesWithoutBound,
    /// Applies an operation again when it was ordered again.
    ForgetsSessions,
    /// Promises and votes after a lost disk, before it has recalled.
    AnswersBeforeRecall,
    /// Accepts answers to the `Recall` of an earlier epoch.
    CountsOldAnswers,
    /// Recalls from just enough members to intersect each quorum, not from all.
    RecallsFromFew,
}
