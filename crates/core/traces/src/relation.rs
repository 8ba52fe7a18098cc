//! Whether one step happened before another.
//!
//! A path of recorded steps and messages proves `before`. The lack of one proves `concurrent` only if no path can run through what was not
//! recorded: a silent node, or the time before a node began and after it ended. Such a path leaves the trace in the future of one step, and
//! enters it later in the past of the other. If the times allow that, the answer is `unknown`.

use std::collections::BTreeSet;

use quorate_diagram::{Diagram, Kind, Order};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::excerpt::EXCERPT_STEPS_MAX;
use crate::merge::Coverage;
use crate::trace::Trace;

/// By how much the clocks of two nodes may drift apart, in parts per million. A trace has one offset for each node.
const DRIFT_PPM: i64 = 200;

/// How the first of two steps is related to the second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "StepOrder")]
pub enum Verdict {
    /// It can have caused the second.
    Before,
    /// The second can have caused it.
    After,
    /// Neither can have caused the other.
    Concurrent,
    /// They are one step.
    Equal,
    /// No recorded messages connect them, but others may.
    Unknown,
}

/// A verdict with its evidence.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Relation {
    /// `unknown`: no recorded messages connect them, but others may.
    pub order: Verdict,
    /// The fewest messages that told the later step of the earlier one, each as the steps that sent and received it.
    pub messages: Vec<(usize, usize)>,
    /// The two steps, and those of the messages.
    pub diagram: Diagram,
}

impl From<Order> for Verdict {
    fn from(order: Order) -> Self {
        match order {
            Order::Before => Self::Before,
            Order::After => Self::After,
            Order::Concurrent => Self::Concurrent,
            Order::Equal => Self::Equal,
        }
    }
}

impl Relation {
    /// The relation of two steps in a history from which nothing is missing. `None` if it has no such steps.
    #[must_use]
    pub fn within(history: &Diagram, first: usize, second: usize) -> Option<Self> {
        let order = history.order(first, second)?.into();
        let messages = history.message_path(first.min(second), first.max(second)).unwrap_or_default();
        let ends = messages.iter().flat_map(|(sent, received)| [*sent, *received]);
        let shown = BTreeSet::from_iter([first, second].into_iter().chain(ends).take(EXCERPT_STEPS_MAX));
        Some(Self { order, messages, diagram: history.select(|step| shown.contains(&step.number)) })
    }
}

impl Trace {
    /// How the step `first` is related to the step `second`.
    ///
    /// # Errors
    /// A sentence, if the trace has no such step.
    pub fn relation(&self, first: usize, second: usize) -> Result<Relation, String> {
        self.step(first)?;
        self.step(second)?;
        let mut relation = Relation::within(&self.diagram, first, second).ok_or("there is no such step")?;
        if relation.order == Verdict::Concurrent
            && (self.may_hide_path(first, second) || self.may_hide_path(second, first))
        {
            relation.order = Verdict::Unknown;
        }
        relation.diagram.title = format!("steps {first} and {second}");
        Ok(relation)
    }

    /// Whether news of `from` can have left the trace before news that `to` has entered it.
    fn may_hide_path(&self, from: usize, to: usize) -> bool {
        let error_ns = self.coverage.values().map(|node| node.error_ns).max().unwrap_or(0);
        // The time of a step is rounded down, and may have been raised to that of a step of another node.
        let rounding_ns = 4 * error_ns + 1_000;
        let margin_ns = rounding_ns + self.summary().duration_us as i64 * DRIFT_PPM / 1_000;
        let exit = |number| self.border_ns(number, Kind::Send, |node| node.until_ns);
        let entry = |number| self.border_ns(number, Kind::Receive, |node| node.from_ns);
        let leaves_ns = self.diagram.future_of(from, self.origins.len()).into_iter().map(exit).min();
        let enters_ns = self.diagram.past_of(to, 1).into_iter().map(entry).max();
        leaves_ns.zip(enters_ns).is_some_and(|(leaves_ns, enters_ns)| leaves_ns <= enters_ns + margin_ns)
    }

    /// When news crosses the border of the trace by this step: at once by a message of `kind` whose other end is missing, else where its line ends.
    fn border_ns(&self, number: usize, kind: Kind, end: fn(&Coverage) -> i64) -> i64 {
        let (step, origin) = (&self.diagram.steps[number - 1], self.origins[number - 1]);
        if origin.loose_end == Some(kind) {
            return self.began_ns() + step.time_us.unwrap_or(0) as i64 * 1_000;
        }
        end(&self.coverage[&origin.place.node])
    }
}
