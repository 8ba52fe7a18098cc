//! Vector clocks: one counter for each process. They show whether one event happened before another.
//!
//! Source: Fidge 1988; Mattern, "Virtual Time and Global States of Distributed Systems", 1989.

use alloc::collections::BTreeMap;

use super::happens_before::Order;
use crate::pid::Pid;

/// How many events of each process happened before an event, itself included. A missing process counts 0.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct VectorClock(BTreeMap<Pid, u64>);

impl VectorClock {
    /// Counts a local event of `me`, or that it sends a message.
    pub fn tick(&mut self, me: Pid) -> &Self {
        *self.0.entry(me).or_default() += 1;
        self
    }

    /// Counts that `me` receives a message that was sent at `sent`.
    pub fn receive(&mut self, me: Pid, sent: &Self) -> &Self {
        for (&pid, &count) in &sent.0 {
            let mine = self.0.entry(pid).or_default();
            *mine = (*mine).max(count);
        }
        self.tick(me)
    }

    /// The relation between this event and `other`.
    #[must_use]
    pub fn order(&self, other: &Self) -> Order {
        match (self.within(other), other.within(self)) {
            (true, true) => Order::Equal,
            (true, false) => Order::Before,
            (false, true) => Order::After,
            (false, false) => Order::Concurrent,
        }
    }

    fn within(&self, other: &Self) -> bool {
        self.0.iter().all(|(pid, count)| other.0.get(pid).copied().unwrap_or(0) >= *count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_orders_and_silence_does_not() {
        let (a, b) = (Pid::chain(1, 0), Pid::chain(2, 0));
        let (mut left, mut right) = (VectorClock::default(), VectorClock::default());
        let sent = left.tick(a).clone();
        let alone = right.tick(b).clone();
        assert_eq!(sent.order(&alone), Order::Concurrent);
        let received = right.receive(b, &sent).clone();
        assert_eq!(sent.order(&received), Order::Before);
        assert_eq!(received.order(&alone), Order::After);
        assert_eq!(sent.order(&sent.clone()), Order::Equal);
    }
}
