//! The deliberate bugs that the checks of executions must find.

/// A rule that a test breaks on purpose.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// A stop or a timeout compensates nothing.
    CompensatesOnlyFailures,
    /// An attempt without an answer counts as failed.
    TakesUnknownForFailed,
    /// A failed retry makes up for an earlier attempt without an answer.
    ForgetsEarlierAttempt,
    /// An operation is undone before its outcome is known.
    UndoesBlindly,
    /// Operations are undone oldest first.
    UndoesInForwardOrder,
    /// Each attempt has an operation id of its own.
    ChangesIdOnRetry,
    /// A pivot does not end compensation.
    IgnoresPivot,
    /// A pivot whose outcome is unknown counts as failed.
    IgnoresUnknownPivot,
    /// An execution that is past its pivot ends as any other does.
    EndsAfterPivot,
    /// A timeout counts the time of an outage.
    CountsOutages,
    /// A compensation that failed is not tried again.
    NeverRetriesUndo,
    /// A redrive continues after steps that were undone.
    RedrivesCompensated,
    /// A state that is aborted keeps its lock.
    KeepsLock,
    /// A stop parks an execution that compensates.
    ParksOnRepeatedStop,
    /// A signal that is repeated counts again.
    ForgetsSignalIds,
    /// A decision counts whatever decision it follows.
    TakesAnyDecision,
    /// A signal is lost if code cancels its wait before it has seen the signal.
    DropsCancelledSignals,
    /// Steps of code that have left the record are not undone.
    ForgetsSpooledUndos,
}
