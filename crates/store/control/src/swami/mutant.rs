//! The rules of the swami that tests can break.

/// A rule that a test breaks on purpose, to prove that the checker notices.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mutant {
    /// Grants leases that outlive its lead.
    GrantsForTooLong,
    /// Waits only for the term of a lease, without a margin for clock drift.
    IgnoresDrift,
    /// Grants leases and decides after its lead has ended.
    OutlivesItsRight,
    /// Admits a joiner before the tail reports that it has caught up.
    AdmitsEarly,
    /// Grants a lease to a node whose removal it has proposed.
    GrantsToLeaving,
    /// Grants a lease to a node that acts on an old configuration.
    GrantsToOld,
    /// Reads the state instead of taking over, so that late changes of earlier swamis are still applied.
    TakesNothingOver,
    /// Counts the time of its own pause as silence of the members.
    TrustsItsPause,
    /// Treats every member that may hold a lease as responsive.
    TrustsTheSilent,
    /// Removes several members on one request for a lease by a member that stays.
    ReusesSignOfLife,
    /// Removes a member whose lease may still be valid.
    WaitsForNobody,
    /// Removes members although fewer than the least copies remain.
    IgnoresLeastCopies,
    /// Keeps a dead tail in its place, where no joiner can copy from it.
    KeepsDeadTail,
    /// Removes a member that has lost its data without holding the chain.
    VacatesWithoutHolding,
    /// Accepts only the answer to its latest attempt, however long answers take.
    AsksAnew,
    /// Treats nodes with this trouble as fit.
    Ignores(super::Trouble),
    /// Treats a node as fit as soon as its trouble is over.
    SkipsProbation,
    /// Removes a member that it does not hear as soon as ever, although other nodes hear it.
    HearsNoWitness,
    /// Blames the links of a node that only one other node misses.
    BelievesOneWitness,
    /// Blames the links of a node only when no relay is left, and its own report has come over them.
    OverlooksLateAnswers,
    /// Keeps two members that have no route to each other, if the others reach both.
    KeepsBothEnds,
    /// Refuses leases to a member that it has asked to retire, also when all others have fallen silent.
    ReprievesNobody,
    /// Counts the small requests of a node that a majority does not reach.
    HearsTheUnreached,
}
