//! All of a cast that does not depend on the type of its processes. The explorer and the simulator work on this, and leave only the steps
//! of processes to code that is compiled for each type.

use std::collections::BTreeSet;

use quorate_model::{NodeId, Pid};

use super::view::ReadSet;
use super::{AnyMessage, HostState, Hosting};
use crate::linearizable::Verdict;
use crate::trace::Labels;

/// The name of the claim of [`Cast::compaction_is_faithful`](super::Cast::compaction_is_faithful).
pub(crate) const FAITHFUL: &str = "compaction is faithful";

/// Judges a state, and says which parts of it were read.
pub(super) type Judge = Box<dyn Fn(&dyn HostState) -> (Judged, ReadSet) + Send + Sync>;
/// Whether a node may lose its disk in a state.
pub type MayLose = Box<dyn Fn(&dyn HostState, NodeId) -> bool + Send + Sync>;
/// Whether the second message answers the first.
type Answers = Box<dyn Fn(&AnyMessage, &AnyMessage) -> bool + Send + Sync>;

/// The pids, askers and properties of a cast.
#[derive(Default)]
pub struct Outline {
    /// The pid of each process. Hosts number the processes in this order.
    pub pids: Vec<Pid>,
    /// The askers.
    pub askers: Vec<Asker>,
    /// The properties, in the order in which they are checked.
    pub properties: Vec<Property>,
    /// When a simulated node may lose its disk. `None` if the cast does not say what comes of that.
    pub may_lose: Option<MayLose>,
    pub(crate) absent: BTreeSet<Pid>,
    pub(super) answers: Option<Answers>,
    pub(crate) labels: Labels,
    pub(crate) hosting: Option<Hosting>,
}

impl Outline {
    pub(crate) fn index_of(&self, pid: Pid) -> Option<usize> {
        self.pids.iter().position(|seat| *seat == pid)
    }

    /// The number of the process that `asker` asks.
    pub(crate) fn asked_by(&self, asker: &Asker) -> usize {
        self.index_of(asker.to).unwrap_or_else(|| panic!("{} is asked and not in the cast", asker.to))
    }

    /// The number of the asker at `pid`.
    pub(crate) fn asker_at(&self, pid: Pid) -> Option<usize> {
        self.askers.iter().position(|asker| asker.pid == pid)
    }

    pub(crate) fn answers(&self, ask: &AnyMessage, said: &AnyMessage) -> bool {
        self.answers.as_ref().is_none_or(|answers| answers(ask, said))
    }

    /// The nodes that have processes, in order.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        let nodes: BTreeSet<NodeId> = self.pids.iter().map(|pid| pid.node).collect();
        nodes.into_iter().collect()
    }
}

/// A simulated user outside the system, which sends requests to one process, one at a time.
pub struct Asker {
    /// The asker's pid.
    pub pid: Pid,
    /// The process that receives the requests.
    pub to: Pid,
    /// The requests, in order.
    pub asks: Vec<AnyMessage>,
    /// Whether the asker waits for each answer. If false, its messages have no answers.
    pub waits: bool,
}

/// A claim and its name: a sentence that is printed when it fails.
pub struct Property {
    /// The sentence.
    pub name: String,
    /// Of which states it must be true.
    pub claim: Claim,
    pub(crate) judge: Judge,
}

impl Property {
    /// Whether it is true in this state.
    pub fn holds(&self, host: &dyn HostState) -> bool {
        (self.judge)(host).0 == Judged::Holds
    }

    /// What to print if it is not true in this state.
    pub(crate) fn failure(&self, host: &dyn HostState) -> Option<String> {
        match (self.judge)(host).0 {
            Judged::Holds => None,
            Judged::Fails => Some(self.name.clone()),
            Judged::GaveUp => Some(format!("{}: not judged, since the judge gave up", self.name)),
        }
    }
}

/// What is claimed; see the table of [`crate::cast`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Claim {
    /// True in every state.
    Always,
    /// True in at least one state.
    Sometimes,
    /// From every state there is a way to a state where it is true.
    Possible,
    /// Every state where it is not true has a next step.
    StepsUntil,
    /// True in every state that has no next step.
    Finally,
    /// True of every history.
    History,
}

/// The result of checking a claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Judged {
    Holds,
    Fails,
    /// The check reached its limit without a result. The run fails with a message that says so.
    GaveUp,
}

impl From<bool> for Judged {
    fn from(holds: bool) -> Self {
        if holds { Self::Holds } else { Self::Fails }
    }
}

impl From<Verdict> for Judged {
    fn from(verdict: Verdict) -> Self {
        if verdict == Verdict::Unfinished { Self::GaveUp } else { verdict.is_linearizable().into() }
    }
}
