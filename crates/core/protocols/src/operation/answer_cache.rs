//! Answers to operations of other nodes' clients. Usually the member on a client's own node answers it. If that member leaves, or starts
//! from a snapshot that already contains the operation, another member must supply the answer.

use alloc::collections::VecDeque;

use super::OperationId;

/// How many answers the cache holds. If more operations are in flight, it keeps the newest answers.
const KEPT_LEN_MAX: usize = 4_096;

/// The least number of new answers between two searches for answers that their clients have received.
const TIDY_EACH: usize = 1_024;

/// How many bytes the cache holds.
const KEPT_BYTES_MAX: usize = 16 << 20;

/// A longer answer is not sent to another node.
pub const ANSWER_BYTES_MAX: usize = 4 << 20;

/// Answers, newest last.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct AnswerCache<A> {
    /// Each answer with its operation and its size in bytes.
    answers: VecDeque<(OperationId, usize, A)>,
    /// The total size of the answers.
    bytes: usize,
    /// After this many further answers, the cache drops those that their clients have received.
    tidy_in: usize,
}

impl<A> Default for AnswerCache<A> {
    fn default() -> Self {
        Self { answers: VecDeque::new(), bytes: 0, tidy_in: TIDY_EACH }
    }
}

impl<A> AnswerCache<A> {
    /// The answer to an operation, if it is kept.
    #[must_use]
    pub fn answer(&self, operation: OperationId) -> Option<&A> {
        self.answers.iter().find(|(kept, ..)| *kept == operation).map(|(.., answer)| answer)
    }

    /// All answers that are kept, each with its operation.
    pub fn answers(&self) -> impl Iterator<Item = (OperationId, &A)> {
        self.answers.iter().map(|(operation, _, answer)| (*operation, answer))
    }

    /// Adds an answer of `bytes` bytes. The cache first drops answers that their clients have received.
    pub fn keep(&mut self, operation: OperationId, answer: A, bytes: usize, is_over: impl Fn(OperationId) -> bool) {
        if bytes > ANSWER_BYTES_MAX {
            return;
        }
        if self.tidy_in == 0 {
            self.answers.retain(|(operation, ..)| !is_over(*operation));
            self.bytes = self.answers.iter().map(|(_, bytes, _)| bytes).sum();
            self.tidy_in = TIDY_EACH.max(self.answers.len()); // rarely, so that the cost per answer is small
        }
        self.tidy_in -= 1;
        self.answers.push_back((operation, bytes, answer));
        self.bytes += bytes;
        while self.answers.len() > KEPT_LEN_MAX || self.bytes > KEPT_BYTES_MAX {
            let (_, bytes, _) = self.answers.pop_front().expect("a cache over its bound is not empty");
            self.bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::NodeId;

    use super::*;

    #[test]
    fn the_cache_is_bounded_and_drops_received_answers_first() {
        let name = |number| OperationId { owner: NodeId(2), epoch: 1, number };
        let mut kept = AnswerCache::default();
        let numbers = |kept: &AnswerCache<&str>| (kept.answers[0].0.number, kept.answers.len());
        for number in 1..=TIDY_EACH as u64 + 1 {
            kept.keep(name(number), "a", 1, |operation| operation.number != 7);
        }
        assert_eq!(numbers(&kept), (7, 2), "only one old answer has not reached its client");
        for number in 0..2 * KEPT_LEN_MAX as u64 {
            kept.keep(name(10_000 + number), "a", 1, |_| false);
        }
        assert_eq!(kept.answers.len(), KEPT_LEN_MAX);
        for number in 0..=KEPT_LEN_MAX as u64 {
            kept.keep(name(19_000 + number), "a", 1, |operation| operation.number < 19_000);
        }
        assert!(kept.answers.iter().all(|(operation, ..)| operation.number >= 19_000), "a full cache is tidied too");
        for number in 0..100 {
            kept.keep(name(30_000 + number), "a", (1 << 20) + 1, |_| false);
        }
        assert_eq!(kept.answers.len(), 15, "each has just over a megabyte");
        kept.keep(name(40_000), "a", 5 << 20, |_| false);
        assert_eq!(kept.answers.back().map(|(operation, ..)| operation.number), Some(30_099), "too long to keep");
    }
}
