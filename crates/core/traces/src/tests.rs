//! Random histories, of which the nodes record only parts. What the trace says is compared with reachability in the whole history.

use std::collections::{BTreeMap, BTreeSet};

use quorate_runtime::recorder::{Extent, Line, MessageId, NodeLine, Serial, Step, Text, What};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::{Focus, Part, Selection, Trace, Verdict};

const STEP_COUNT: usize = 60;
const STEP_NS: u64 = 100_000;

/// A step with its node, and with the indexes of all steps that happened before it.
struct Happened {
    node: u32,
    step: Step,
    past: BTreeSet<usize>,
}

fn step(at_ns: u64, line: Line, what: What, text: &str) -> Step {
    Step { at_ns, line, request: None, what, text: Text::Written(text.into()), is_heartbeat: false }
}

/// Messages overtake each other, and some never arrive. The text of a step is its index.
fn history(random: &mut ChaCha8Rng) -> Vec<Happened> {
    let place = |random: &mut ChaCha8Rng| NodeLine {
        node: random.random_range(1..=3),
        line: Line::Loop(random.random_range(0..2)),
    };
    let (mut history, mut in_flight) = (Vec::<Happened>::new(), Vec::<(usize, NodeLine, NodeLine)>::new());
    for index in 0..STEP_COUNT {
        let id = |send: usize, from: NodeLine| MessageId::Stamped(from.node, 0, send as u64, 0);
        let (at, what, send) = if !in_flight.is_empty() && random.random_bool(0.55) {
            let (send, from, to) = in_flight.swap_remove(random.random_range(0..in_flight.len()));
            (to, What::Receive(id(send, from), Some(from)), Some(send))
        } else {
            let (from, to) = (place(random), place(random));
            in_flight.extend(random.random_bool(0.9).then_some((index, from, to)));
            (from, What::Send(id(index, from), Some(to)), None)
        };
        let before = history.iter().rposition(|it| it.node == at.node && it.step.line == at.line);
        let causes = before.into_iter().chain(send);
        let past = causes.flat_map(|cause| history[cause].past.iter().copied().chain([cause])).collect();
        let step = step((index as u64 + 1) * STEP_NS, at.line, what, &index.to_string());
        history.push(Happened { node: at.node, step, past });
    }
    history
}

/// What a node with a clock of its own records of the steps with these indexes.
fn part(history: &[Happened], node: u32, indexes: std::ops::Range<usize>, random: &mut ChaCha8Rng) -> Part {
    let ahead_ns = if node == 1 { 0 } else { random.random_range(0..1_000_000_000) };
    let own = history[indexes.clone()].iter().filter(|it| it.node == node);
    let steps = Vec::from_iter(own.map(|it| Step { at_ns: it.step.at_ns + ahead_ns, ..it.step.clone() }));
    let [from_ns, until_ns] = [indexes.start, indexes.end + 1].map(|index| index as u64 * STEP_NS + ahead_ns);
    let extent = Extent { from_ns, until_ns, step_count: steps.len(), is_cut: false };
    let [below, above] = [(); 2].map(|()| random.random_range(0..2 * STEP_NS as i64));
    Part { node, extent, steps, offset_ns: -(ahead_ns as i64) - below..=-(ahead_ns as i64) + above }
}

/// Checks the verdict on each pair of steps, and counts the verdicts.
fn judge(history: &[Happened], parts: Vec<Part>, counts: &mut BTreeMap<String, usize>) {
    let trace = Trace::of(parts, 1, &BTreeMap::new());
    let all =
        Selection { focus: Focus::All, first: None, last: None, has_heartbeats: true, keyspace: None, limit: 999 };
    let steps = trace.excerpt(&all).expect("all steps").diagram.steps;
    let index = |step: &quorate_diagram::Step| step.label.parse::<usize>().expect("an index");
    for (at, first) in steps.iter().enumerate() {
        for second in &steps[at + 1..] {
            let is_before = history[index(second)].past.contains(&index(first));
            let is_after = history[index(first)].past.contains(&index(second));
            let verdict = trace.relation(first.number, second.number).expect("both exist").order;
            let is_right = match verdict {
                Verdict::Before => is_before,
                Verdict::Concurrent => !is_before && !is_after,
                Verdict::Unknown => true,
                Verdict::After | Verdict::Equal => false,
            };
            assert!(is_right, "{verdict:?} for {first:?} and {second:?}");
            assert_eq!(second.clock[first.line] >= first.number, verdict == Verdict::Before, "the clocks agree");
            *counts.entry(format!("{verdict:?} {}", is_before || is_after)).or_default() += 1;
        }
    }
}

#[test]
fn a_trace_of_a_whole_history_finds_each_order() {
    let mut counts = BTreeMap::new();
    for seed in 0..5 {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let history = history(random);
        let parts = Vec::from_iter((1..=3).map(|node| part(&history, node, 0..STEP_COUNT, random)));
        judge(&history, parts, &mut counts);
    }
    assert!(!counts.contains_key("Unknown true"), "{counts:?}");
    assert!(counts["Concurrent false"] > 10 * counts.get("Unknown false").unwrap_or(&0), "{counts:?}");
}

#[test]
fn late_starts_early_ends_and_a_silent_node_make_no_verdict_wrong() {
    let mut counts = BTreeMap::new();
    for seed in 0..40 {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let history = history(random);
        let mut parts = Vec::new();
        for node in 1..=random.random_range(2..=3) {
            let indexes = random.random_range(0..25)..random.random_range(35..=STEP_COUNT);
            parts.push(part(&history, node, indexes, random));
        }
        judge(&history, parts, &mut counts);
    }
    for seen in ["Before true", "Concurrent false", "Unknown true"] {
        assert!(counts[seen] > 100, "{counts:?}");
    }
}

fn trace_of(nodes: Vec<Vec<Step>>) -> Trace {
    let parts = (1..).zip(nodes).map(|(node, steps)| {
        let extent = Extent { from_ns: 0, until_ns: 1_000_000, step_count: steps.len(), is_cut: false };
        Part { node, extent, steps, offset_ns: 0..=0 }
    });
    Trace::of(parts.collect(), 1, &BTreeMap::new())
}

fn of(node: u32) -> Option<NodeLine> {
    Some(NodeLine { node, line: Line::Loop(0) })
}

#[test]
fn a_timestamp_that_two_messages_have_pairs_neither() {
    let id = MessageId::Stamped(1, 0, 7, 0);
    let sends = [1_000, 2_000].map(|at_ns| step(at_ns, Line::Loop(0), What::Send(id, of(2)), ""));
    let trace = trace_of(vec![sends.to_vec(), vec![step(3_000, Line::Loop(0), What::Receive(id, of(1)), "")]]);
    assert_eq!(trace.relation(1, 3).expect("steps").order, Verdict::Unknown);
}

/// A silent node hears of step 1 and asks node 2, whose gateway does not know the caller.
#[test]
fn a_call_from_a_line_that_is_not_known_can_carry_news() {
    let told = step(100_000, Line::Loop(0), What::Send(MessageId::Stamped(1, 0, 7, 0), of(3)), "");
    let order = |at_ns| {
        let asked = step(at_ns, Line::Gateway, What::Receive(MessageId::Call(Serial(2, 1)), None), "");
        trace_of(vec![vec![told.clone()], vec![asked]]).relation(1, 2).expect("steps").order
    };
    assert_eq!(order(200_000), Verdict::Unknown);
    assert_eq!(order(50_000), Verdict::Concurrent);
}

#[test]
fn pairs_that_form_a_circle_are_given_up() {
    let id = |node| MessageId::Stamped(node, 0, 7, 0);
    let line = |me, other| {
        let receipt = step(1_000, Line::Loop(0), What::Receive(id(other), of(other)), "");
        vec![receipt, step(2_000, Line::Loop(0), What::Send(id(me), of(other)), "")]
    };
    let trace = trace_of(vec![line(1, 2), line(2, 1)]);
    assert_eq!(trace.diagram.steps.iter().map(|step| step.sent).collect::<Vec<_>>(), [None; 4]);
}

#[test]
fn the_way_of_a_request_leaves_out_other_requests_and_what_its_answer_did_not_wait_for() {
    let (own, other) = (Some(Serial(1, 1)), Some(Serial(1, 2)));
    let (call, reply) = (MessageId::Call(Serial(1, 3)), MessageId::Reply(Serial(1, 3)));
    let gateway = Some(NodeLine { node: 1, line: Line::Gateway });
    let [there, back] = [1, 2].map(|node| MessageId::Stamped(node, 0, 7, 0));
    let at = |time: u64, line, what, request| Step { request, ..step(time * 1_000, line, what, "") };
    let first = vec![
        at(1, Line::Gateway, What::Arrive, own),
        at(2, Line::Gateway, What::Send(call, None), own),
        at(3, Line::Gateway, What::Arrive, other),
        at(4, Line::Loop(0), What::Receive(call, gateway), own),
        at(5, Line::Loop(0), What::Send(there, of(2)), None),
        at(11, Line::Loop(0), What::Receive(back, of(2)), None),
        at(12, Line::Loop(0), What::Send(reply, gateway), own),
        at(13, Line::Gateway, What::Receive(reply, None), own),
        at(14, Line::Gateway, What::Answer, own),
    ];
    let second = vec![
        at(6, Line::Loop(0), What::Alarm, None),
        at(7, Line::Loop(0), What::Receive(there, of(1)), None),
        at(8, Line::Loop(0), What::Sync(1, 1), None),
        at(9, Line::Loop(0), What::Send(back, of(1)), None),
        at(10, Line::Loop(0), What::Alarm, None),
    ];
    let trace = trace_of(vec![first, second]);
    let way = Selection {
        focus: Focus::Request(1),
        first: None,
        last: None,
        has_heartbeats: false,
        keyspace: None,
        limit: 99,
    };
    let steps = trace.excerpt(&way).expect("a request").diagram.steps;
    assert_eq!(Vec::from_iter(steps.iter().map(|step| step.number)), [1, 2, 4, 5, 7, 8, 9, 11, 12, 13, 14]);
}
