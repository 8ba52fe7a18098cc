//! Happens-before: the partial order of events that messages create.
//!
//! `E1 -> E2` if both are events of one process in this order, or if `E1` sends the message that `E2` receives, or if there is an event
//! between them in this sense. Otherwise they are concurrent, `E1 || E2`.
//!
//! Source: Lamport, "Time, Clocks, and the Ordering of Events in a Distributed System", 1978.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::vector::VectorClock;
use crate::trace::{Trace, What};

/// The relation between two events.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Order {
    /// The first can have caused the second.
    Before,
    /// The second can have caused the first.
    After,
    /// Neither can have caused the other.
    Concurrent,
    /// They are one event.
    Equal,
}

/// A vector clock for each step of `trace`. [`VectorClock::order`] compares any two of them.
#[must_use]
pub fn happens_before(trace: &Trace) -> Vec<VectorClock> {
    let mut clocks = BTreeMap::<_, VectorClock>::new();
    let mut sent = BTreeMap::new();
    let mut stamps = Vec::with_capacity(trace.len());
    for step in trace {
        let clock = clocks.entry(step.at).or_default();
        match &step.what {
            What::Receive { id, .. } => match sent.get(id) {
                Some(stamp) => clock.receive(step.at, stamp),
                None => clock.tick(step.at), // the sender is outside the trace
            },
            _ => clock.tick(step.at),
        };
        if let What::Send { id, .. } = step.what {
            sent.insert(id, clock.clone());
        }
        stamps.push(clock.clone());
    }
    stamps
}

/// The shortest sequence of messages through which the step `to` could learn of the step `from`, oldest first. Each message is given by
/// the steps that sent and received it. The sequence is empty within one process. `None` if `from` did not happen before `to`.
///
/// # Panics
/// If `from` or `to` is no step of `trace`.
#[must_use]
pub fn message_path(trace: &Trace, from: usize, to: usize) -> Option<Vec<(usize, usize)>> {
    /// A step that can know of `from`: after how many messages, and from which earlier step.
    #[derive(Clone, Copy)]
    struct Knows {
        message_count: usize,
        by: Option<usize>,
    }
    let mut knowing = BTreeMap::from([(from, Knows { message_count: 0, by: None })]);
    let mut newest = BTreeMap::from([(trace[from].at, from)]);
    let mut sent = BTreeMap::new();
    if let What::Send { id, .. } = trace[from].what {
        sent.insert(id, from);
    }
    for (index, step) in trace.iter().enumerate().take(to + 1).skip(from + 1) {
        let own = newest.get(&step.at).map(|by| (knowing[by].message_count, *by));
        let message = match &step.what {
            What::Receive { id, .. } => sent.get(id).map(|by| (knowing[by].message_count + 1, *by)),
            _ => None,
        };
        let Some((message_count, by)) = own.into_iter().chain(message).min() else { continue };
        knowing.insert(index, Knows { message_count, by: Some(by) });
        newest.insert(step.at, index);
        if let What::Send { id, .. } = step.what {
            sent.insert(id, index);
        }
    }
    let mut messages = Vec::new();
    let mut at = to;
    while let Some(by) = knowing.get(&at)?.by {
        if trace[by].at != trace[at].at {
            messages.push((by, at));
        }
        at = by;
    }
    messages.reverse();
    Some(messages)
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use super::*;
    use crate::pid::Pid;
    use crate::trace::Step;

    #[test]
    fn news_takes_the_fewest_messages_and_never_goes_back_in_time() {
        let [a, b, c] = [1, 2, 3].map(|node| Pid::chain(node, 0));
        let send = |id, to| What::Send { id, to, label: String::new() };
        let receive = |id, from| What::Receive { id, from, label: String::new() };
        let trace: Trace = [
            (a, What::Start),
            (a, send(1, b)),
            (b, receive(1, a)),
            (b, send(2, c)),
            (a, send(3, c)),
            (c, receive(2, b)),
            (c, receive(3, a)),
            (c, What::Sync { count: 1 }),
        ]
        .into_iter()
        .map(|(at, what)| Step { at, what })
        .collect();
        assert_eq!(message_path(&trace, 0, 7), Some(alloc::vec![(4, 6)]));
        assert_eq!(message_path(&trace, 0, 5), Some(alloc::vec![(1, 2), (3, 5)]));
        assert_eq!(message_path(&trace, 0, 4), Some(alloc::vec![]));
        assert_eq!(message_path(&trace, 2, 4), None, "they are concurrent");
        let stamps = happens_before(&trace);
        for from in 0..trace.len() {
            for to in from + 1..trace.len() {
                let is_before = stamps[from].order(&stamps[to]) == Order::Before;
                assert_eq!(message_path(&trace, from, to).is_some(), is_before, "{from} {to}");
            }
        }
    }
}
