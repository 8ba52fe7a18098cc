//! Replay windows: for each sender, which datagrams have arrived, so that none is accepted twice.
//!
//! Each sender numbers its datagrams. A window keeps the greatest number that has arrived, and one bit for each of the [`WINDOW_LEN`]
//! numbers up to it. A datagram is refused if its bit is set, or if it is older than the window. A later epoch of the sender starts a new
//! window, and datagrams of earlier epochs are refused. Source: RFC 4303, appendix A2; RFC 6479.

use std::collections::BTreeMap;

use quorate_model::NodeId;

use super::key_ring::SenderEpoch;
use super::refusal::Refusal;

/// The size of the window: a datagram is refused when so many newer ones of its sender have overtaken it.
pub const WINDOW_LEN: u64 = 1024;

const WORDS_LEN: usize = WINDOW_LEN as usize / 64;

struct Window {
    epoch: SenderEpoch,
    greatest: u64,
    bits: [u64; WORDS_LEN],
}

impl Window {
    fn new(epoch: SenderEpoch, number: u64) -> Self {
        let mut window = Self { epoch, greatest: number, bits: [0; WORDS_LEN] };
        window.mark(number);
        window
    }

    /// Marks a number within the window. Returns whether it was marked before.
    fn mark(&mut self, number: u64) -> bool {
        let place = number % WINDOW_LEN;
        let (word, bit) = (&mut self.bits[(place / 64) as usize], 1 << (place % 64));
        let before = *word & bit != 0;
        *word |= bit;
        before
    }

    fn check(&mut self, number: u64) -> Result<(), Refusal> {
        if number > self.greatest {
            if number - self.greatest >= WINDOW_LEN {
                self.bits = [0; WORDS_LEN];
            } else {
                for skipped in self.greatest + 1..=number {
                    let place = skipped % WINDOW_LEN;
                    self.bits[(place / 64) as usize] &= !(1 << (place % 64));
                }
            }
            self.greatest = number;
        } else if self.greatest - number >= WINDOW_LEN {
            return Err(Refusal::Replayed); // it may be new, but its bit is gone
        }
        if self.mark(number) { Err(Refusal::Replayed) } else { Ok(()) }
    }
}

/// The windows of all senders.
pub(super) struct Windows {
    by_sender: BTreeMap<NodeId, Window>,
    len_max: usize,
}

impl Windows {
    pub fn new(len_max: usize) -> Self {
        Self { by_sender: BTreeMap::new(), len_max }
    }

    /// Checks datagram `number` of an epoch of `from`, and marks it as arrived.
    pub fn check(&mut self, from: NodeId, epoch: SenderEpoch, number: u64) -> Result<(), Refusal> {
        let is_full = self.by_sender.len() >= self.len_max;
        match self.by_sender.get_mut(&from) {
            None if is_full => Err(Refusal::TooManySenders),
            Some(window) if epoch < window.epoch => Err(Refusal::EarlierEpoch),
            Some(window) if epoch == window.epoch => window.check(number),
            Some(_) | None => {
                self.by_sender.insert(from, Window::new(epoch, number));
                Ok(())
            }
        }
    }

    /// Forgets a sender that has left for good.
    pub fn forget(&mut self, from: NodeId) {
        self.by_sender.remove(&from);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    const EPOCH: SenderEpoch = SenderEpoch { number: 1, salt: 1 };

    /// Compares the windows with a set that remembers all numbers.
    #[test]
    fn each_number_is_accepted_once_in_any_order_within_the_window() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for _ in 0..200 {
            let mut windows = Windows::new(1);
            let (mut heard, mut greatest) = (BTreeSet::new(), 0_u64);
            let jump = [3, 100, 2_000][rng.random_range(0..3)];
            for _ in 0..2_000 {
                let number = (greatest + rng.random_range(0..jump)).saturating_sub(rng.random_range(0..jump));
                let old = greatest.saturating_sub(number) >= WINDOW_LEN && !heard.is_empty();
                let expected = if old || !heard.insert(number) { Err(Refusal::Replayed) } else { Ok(()) };
                assert_eq!(windows.check(NodeId(1), EPOCH, number), expected, "{number} of {greatest}");
                greatest = greatest.max(number);
            }
        }
    }

    #[test]
    fn a_later_epoch_starts_a_new_window_and_ends_the_earlier_one() {
        let mut windows = Windows::new(1);
        let (node, later) = (NodeId(1), SenderEpoch { number: 2, salt: 0 });
        assert_eq!(windows.check(node, EPOCH, 5), Ok(()));
        assert_eq!(windows.check(node, later, 5), Ok(()));
        assert_eq!(windows.check(node, EPOCH, 6), Err(Refusal::EarlierEpoch));
        assert_eq!(windows.check(node, later, 5), Err(Refusal::Replayed));
        assert_eq!(windows.check(NodeId(2), EPOCH, 1), Err(Refusal::TooManySenders));
        windows.forget(node);
        assert_eq!(windows.check(NodeId(2), EPOCH, 1), Ok(()));
    }

    #[test]
    fn the_greatest_number_there_is_breaks_nothing() {
        let mut windows = Windows::new(1);
        for number in [0, u64::MAX, u64::MAX - 1, 7] {
            let _ = windows.check(NodeId(1), EPOCH, number);
        }
        assert_eq!(windows.check(NodeId(1), EPOCH, u64::MAX), Err(Refusal::Replayed));
    }
}
