//! A visit: one stay of an execution in a state. Visits form a tree, since each is in a branch of the visit of a `Map` or `Parallel`.

use alloc::string::String;
use alloc::vec::Vec;
use core::iter::successors;

use super::Mark;

/// One stay in a state. Retries and redrives continue it.
pub struct Visit<'d> {
    /// The state.
    pub state: &'d str,
    /// Whether it does the state's work, or is part of undoing that.
    pub purpose: Purpose,
    /// The id of the event that entered the state.
    pub event: u64,
    /// How it has fared.
    pub mark: Mark,
    /// When it began, in seconds since 1970.
    pub entered: f64,
    /// When it ended.
    pub ended: Option<f64>,
    /// How often its task was scheduled, or its branches were started.
    pub attempts: u64,
    /// Its input, if its state is the detailed one.
    pub input: Option<String>,
    /// Its output, likewise.
    pub output: Option<String>,
    /// The name of its last error, unless it has succeeded since.
    pub error: Option<String>,
    /// The cause of that error.
    pub cause: Option<String>,
    /// The arguments of its last attempt, if its state is the detailed one and calls a service.
    pub parameters: Option<String>,
    /// What the service answered when that attempt submitted its job or its token.
    pub submitted: Option<String>,
    /// The map run of a distributed `Map`.
    pub map_run_arn: Option<String>,
    pub(super) scope: Option<Scope>,
    /// The visit before it in its branch.
    pub(super) predecessor: Option<usize>,
    pub(super) has_exited: bool,
    pub(super) kind: &'static str,
    /// The event before the one that entered the state.
    pub(super) entered_after: u64,
    /// The arguments of the last attempt, until the visit is left.
    pub(super) request: Option<String>,
    /// Whether the last attempt has failed.
    pub(super) is_failing: bool,
    /// How many iterations the last attempt has started.
    pub(super) started_count: u64,
}

/// What a visit is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// What the state says.
    Work,
    /// Finding out whether the work took effect.
    Resolution,
    /// Undoing the work.
    Compensation,
    /// A person has taken the undoing over.
    Skip,
}

/// The branch that a visit is in.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Scope {
    /// The visit of the `Map` or `Parallel`.
    pub fork: usize,
    pub attempt: u64,
    /// The iteration, in a `Map`.
    pub index: Option<u64>,
}

/// The branches that a visit is in, from the inside out.
pub(super) fn scopes(visits: &[Visit], at: usize) -> impl Iterator<Item = Scope> {
    successors(visits[at].scope, |scope| visits[scope.fork].scope)
}

/// The iterations that a visit is in, from the outside in.
pub(super) fn indexes(visits: &[Visit], at: usize) -> Vec<u64> {
    let mut indexes: Vec<_> = scopes(visits, at).filter_map(|scope| scope.index).collect();
    indexes.reverse();
    indexes
}
