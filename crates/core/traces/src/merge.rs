//! Gives the steps of all nodes one order, in which each line keeps its own and each send comes before its receipt.
//!
//! Each node has read its own chip clock. A message arrives after it was sent, so each message between a node and the recording node bounds
//! the offset of their clocks from one side. The middle of what remains is taken, as in NTP.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap, VecDeque};
use std::ops::RangeInclusive;

use quorate_runtime::recorder::{Extent, NodeLine, Step, What};

/// What one node has recorded.
#[derive(Clone, Debug)]
pub struct Part {
    /// The node.
    pub node: u32,
    /// From when until when.
    pub extent: Extent,
    /// Its steps, oldest first.
    pub steps: Vec<Step>,
    /// What has to be added to its times to get those of the recording node, at least and at most.
    pub offset_ns: RangeInclusive<i64>,
}

/// A step among those of all nodes.
pub(crate) struct Merged {
    pub node: u32,
    pub step: Step,
    /// On the clock of the recording node.
    pub at_ns: i64,
    /// Identifies the step among all.
    pub id: usize,
    /// The `id` and the place of the other end of its message, if that was recorded.
    pub other_end: Option<(usize, NodeLine)>,
}

/// When a node has recorded, on the clock of the recording node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Coverage {
    pub from_ns: i64,
    pub until_ns: i64,
    /// By how much the node's times may be wrong.
    pub error_ns: i64,
}

impl Merged {
    pub fn place(&self) -> NodeLine {
        NodeLine { node: self.node, line: self.step.line }
    }

    /// The `id` of the send, if this is its receipt.
    fn awaited(&self) -> Option<usize> {
        self.other_end.filter(|_| matches!(self.step.what, What::Receive(..))).map(|(id, _)| id)
    }
}

/// All steps in their order, and the coverage of each node. `reference` is the recording node.
pub(crate) fn merge(parts: Vec<Part>, reference: u32) -> (Vec<Merged>, BTreeMap<u32, Coverage>) {
    let mut steps = Vec::with_capacity(parts.iter().map(|part| part.steps.len()).sum());
    let (mut offsets, mut extents) = (BTreeMap::new(), BTreeMap::new());
    for Part { node, extent, steps: own, offset_ns } in parts {
        offsets.insert(node, if node == reference { (0, 0) } else { offset_ns.into_inner() });
        extents.insert(node, extent);
        for step in own {
            steps.push(Merged { node, at_ns: step.at_ns as i64, step, id: steps.len(), other_end: None });
        }
    }
    pair(&mut steps);
    narrow(&mut offsets, &steps, reference);
    let offset_of = |node: u32| i64::midpoint(offsets[&node].0, offsets[&node].1);
    for step in &mut steps {
        step.at_ns += offset_of(step.node);
    }
    let coverage = extents.into_iter().map(|(node, extent)| {
        let (least, most) = offsets[&node];
        let (from_ns, until_ns) = (extent.from_ns as i64 + offset_of(node), extent.until_ns as i64 + offset_of(node));
        // The bounds cross if the clocks have drifted.
        (node, Coverage { from_ns, until_ns, error_ns: (most - least).abs() / 2 })
    });
    (ordered(steps), coverage.collect())
}

/// Finds the send of each receipt. In doubt it finds none: a wrong pair would claim that a step happened before another.
fn pair(steps: &mut [Merged]) {
    // A loop that starts again may repeat a timestamp, if another node's wall clock is ahead. Such an id has `None`.
    let mut sends = HashMap::new();
    for merged in steps.iter() {
        if let What::Send(message, _) = merged.step.what {
            sends.entry(message).and_modify(|send| *send = None).or_insert(Some(merged.id));
        }
    }
    for receipt in 0..steps.len() {
        let What::Receive(message, _) = steps[receipt].step.what else { continue };
        let Some(&Some(send)) = sends.get(&message) else { continue };
        let is_for_other = matches!(steps[send].step.what, What::Send(_, Some(to)) if to.node != steps[receipt].node);
        if !is_for_other && steps[send].other_end.is_none() {
            steps[send].other_end = Some((receipt, steps[receipt].place()));
            steps[receipt].other_end = Some((send, steps[send].place()));
        }
    }
}

/// Narrows the least and the most offset of each node by its messages from and to the recording node.
fn narrow(offsets: &mut BTreeMap<u32, (i64, i64)>, steps: &[Merged], reference: u32) {
    for receipt in steps {
        let Some(send) = receipt.awaited().map(|send| &steps[send]) else { continue };
        let took_ns = receipt.at_ns - send.at_ns;
        match (send.node == reference, receipt.node == reference) {
            (true, false) => _ = offsets.entry(receipt.node).and_modify(|(least, _)| *least = (*least).max(-took_ns)),
            (false, true) => _ = offsets.entry(send.node).and_modify(|(_, most)| *most = (*most).min(took_ns)),
            _ => {}
        }
    }
}

/// Takes the earliest step that is first in its line and waits for no send, until none is left. Times that would go back are raised.
fn ordered(steps: Vec<Merged>) -> Vec<Merged> {
    let mut order: Vec<Merged> = Vec::with_capacity(steps.len());
    let mut is_taken = vec![false; steps.len()];
    let mut lines = BTreeMap::<NodeLine, VecDeque<Merged>>::new();
    for step in steps {
        lines.entry(step.place()).or_default().push_back(step);
    }
    let mut ready: BinaryHeap<_> = lines.iter().map(|(place, line)| Reverse((line[0].at_ns, *place))).collect();
    // The lines whose first step is a receipt, by the send that it waits for.
    let mut waiting = BTreeMap::<usize, NodeLine>::new();
    let mut unpaired = Vec::new();
    loop {
        let Some(Reverse((_, place))) = ready.pop() else {
            // Lines that wait for each other prove that a pair is wrong, and do not tell which one.
            for (send, place) in std::mem::take(&mut waiting) {
                lines.entry(place).or_default()[0].other_end = None;
                unpaired.push(send);
                ready.push(Reverse((i64::MIN, place)));
            }
            if ready.is_empty() {
                break;
            }
            continue;
        };
        let line = lines.entry(place).or_default();
        if let Some(send) = line[0].awaited().filter(|send| !is_taken[*send]) {
            waiting.insert(send, place);
            continue;
        }
        let mut step = line.pop_front().expect("a line is ready only while it has steps");
        step.at_ns = step.at_ns.max(order.last().map_or(i64::MIN, |last| last.at_ns));
        is_taken[step.id] = true;
        ready.extend(line.front().map(|next| Reverse((next.at_ns, place))));
        ready.extend(waiting.remove(&step.id).map(|receiver| Reverse((step.at_ns, receiver))));
        order.push(step);
    }
    unpaired.sort_unstable();
    for send in order.iter_mut().filter(|step| unpaired.binary_search(&step.id).is_ok()) {
        send.other_end = None;
    }
    order
}
