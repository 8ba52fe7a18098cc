//! A diagram: lines, and their steps in an order that one observer could have seen.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::step::{Kind, Step};

/// A whole history, or an excerpt of one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "Unchecked")]
#[schemars(!try_from)]
pub struct Diagram {
    /// What it shows.
    pub title: String,
    /// How many steps the whole history has.
    pub step_count: usize,
    /// The lines, from left to right.
    pub lines: Vec<Line>,
    /// The steps, by their numbers.
    pub steps: Vec<Step>,
    /// Where a claim broke, if one did. An excerpt may lack that step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broken: Option<Broken>,
}

/// A process, a disk or a client: something that takes one step at a time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Line {
    /// A short name, such as `node1`.
    pub name: String,
    /// What it is, such as `chain of orders`. May be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub about: String,
}

/// A claim that does not hold.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Broken {
    /// The number of the step after which it is false.
    pub step: usize,
    /// The claim, as a sentence.
    pub claim: String,
}

impl Line {
    /// A line that has only a name.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), about: String::new() }
    }

    /// The same line, with what it is.
    #[must_use]
    pub fn about(self, about: impl Into<String>) -> Self {
        Self { about: about.into(), ..self }
    }
}

impl Diagram {
    /// Numbers `steps`, in which each message leaves before it arrives, and pairs the ends of messages. `describe` gives each line that
    /// occurs a rank, the lowest on the left, and its name.
    pub fn new<L: Ord + Clone, R: Ord>(
        title: impl Into<String>,
        steps: Vec<Step<L>>,
        describe: impl Fn(&L) -> (R, Line),
    ) -> Self {
        let keys = BTreeSet::from_iter(steps.iter().flat_map(|step| step.peer.iter().chain([&step.line])));
        let mut described = Vec::from_iter(keys.into_iter().map(|key| (key.clone(), describe(key))));
        described.sort_by(|(_, (left, _)), (_, (right, _))| left.cmp(right));
        let indexes = BTreeMap::from_iter(described.iter().enumerate().map(|(index, (key, _))| (key, index)));
        let mut steps = Vec::from_iter(steps.into_iter().map(|step| step.renamed(|key| indexes[key])));
        pair(&mut steps);
        let lines = described.into_iter().map(|(_, (_, line))| line).collect();
        Self { title: title.into(), step_count: steps.len(), lines, steps, broken: None }
    }

    /// The step of this number, if the diagram has it.
    #[must_use]
    pub fn step(&self, number: usize) -> Option<&Step> {
        self.index_of(number).map(|index| &self.steps[index])
    }

    pub(crate) fn index_of(&self, number: usize) -> Option<usize> {
        self.steps.binary_search_by_key(&number, |step| step.number).ok()
    }

    /// What a step of this diagram does, to follow the name of its line: `sends to node2: Forward 12..14`.
    #[must_use]
    pub fn words(&self, step: &Step) -> String {
        let Step { label, .. } = step;
        let peer = step.peer.map_or("another line", |peer| &self.lines[peer].name);
        match step.kind {
            Kind::Start => "starts".to_owned(),
            Kind::Send => format!("sends to {peer}: {label}"),
            Kind::Receive => format!("hears from {peer}: {label}"),
            Kind::Lose => format!("does not get from {peer}: {label}; it is lost"),
            Kind::Alarm => format!("alarm {label}"),
            Kind::Sync => format!("has {label}"),
            Kind::Crash if label.is_empty() => "dies".to_owned(),
            Kind::Crash => format!("dies; {label}"),
            Kind::Note => label.clone(),
        }
    }

    /// The [words](Self::words) of a step, and for an event also its message, which may be long.
    #[must_use]
    pub fn whole_words(&self, step: &Step) -> String {
        let words = self.words(step);
        match step.remark() {
            Some(remark) => format!("{words}: {remark}"),
            None => words,
        }
    }
}

/// Numbers the steps, and tells each that ends a message which step sent it.
fn pair(steps: &mut [Step]) {
    let mut sends = HashMap::new();
    for index in 0..steps.len() {
        let (earlier, rest) = steps.split_at_mut(index);
        let step = &mut rest[0];
        step.number = index + 1;
        let Some(id) = step.message.take() else { continue };
        if step.kind == Kind::Send {
            sends.insert(id, index);
        } else if let Some(send) = sends.get(&id).map(|index| &earlier[*index]) {
            step.sent = Some(send.number);
            step.peer = Some(send.line);
            if step.label.is_empty() {
                step.label.clone_from(&send.label);
                step.is_heartbeat = send.is_heartbeat;
            }
        }
    }
}

/// A diagram as a file or a peer has it.
#[derive(Deserialize)]
struct Unchecked {
    title: String,
    step_count: usize,
    lines: Vec<Line>,
    steps: Vec<Step>,
    broken: Option<Broken>,
}

impl TryFrom<Unchecked> for Diagram {
    type Error = String;

    fn try_from(Unchecked { title, step_count, lines, steps, broken }: Unchecked) -> Result<Self, String> {
        let mut previous = 0;
        for Step { number, line, peer, sent, clock, .. } in &steps {
            if *number <= previous || sent.is_some_and(|sent| sent >= *number) {
                return Err(format!("step {number} is out of order"));
            }
            if peer.iter().chain([line]).any(|line| *line >= lines.len()) {
                return Err(format!("step {number} names a line that the diagram lacks"));
            }
            if !clock.is_empty() && clock.len() != lines.len() {
                return Err(format!("the clock of step {number} does not fit the lines"));
            }
            previous = *number;
        }
        Ok(Self { title, step_count, lines, steps, broken })
    }
}
