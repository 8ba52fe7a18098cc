//! Buffers that are used again and again. Each log and each link of each keyspace has several, outside the node's budget of memory.
//! Untrimmed, each would keep the size of its largest burst. A loop trims its buffers once a second. A connection trims its own at each
//! ping, and so not while it is too busy for pings.
//!
//! Rejected: freeing a large buffer after each use, which made puts of 16 KiB and more about a tenth slower.

use std::collections::VecDeque;

use quorate_model::Writer;

/// A buffer of up to this capacity is never trimmed.
const KEPT_BYTES_MAX: usize = 64 << 10;

pub(crate) trait Trim {
    /// Frees spare capacity, if there is much of it. The content stays.
    fn trim(&mut self);
}

impl<T> Trim for Vec<T> {
    fn trim(&mut self) {
        if is_oversized::<T>(self.len(), self.capacity()) {
            self.shrink_to_fit();
        }
    }
}

impl<T> Trim for VecDeque<T> {
    fn trim(&mut self) {
        if is_oversized::<T>(self.len(), self.capacity()) {
            self.shrink_to_fit();
        }
    }
}

/// A writer is emptied all the time, so it is trimmed only then.
impl Trim for Writer {
    fn trim(&mut self) {
        if self.is_empty() && self.capacity() > KEPT_BYTES_MAX {
            *self = Self::default();
        }
    }
}

/// A buffer that is at least a quarter full stays, so that a backlog is not copied again and again.
fn is_oversized<T>(len: usize, capacity: usize) -> bool {
    capacity * size_of::<T>() > KEPT_BYTES_MAX && len < capacity / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_buffer_that_is_mostly_empty_shrinks_and_none_loses_its_content() {
        for (len, capacity, shrinks) in
            [(0, 8192, false), (0, 8193, true), (100, 40_000, true), (10_000, 40_000, false)]
        {
            let mut buffer = Vec::<u64>::with_capacity(capacity);
            buffer.extend(0..len);
            let mut queue = VecDeque::with_capacity(capacity);
            queue.extend(0..len);
            buffer.trim();
            queue.trim();
            assert_eq!(
                [buffer.capacity() < capacity, queue.capacity() < capacity],
                [shrinks; 2],
                "{len} of {capacity}"
            );
            assert!(buffer.into_iter().eq(0..len) && queue.into_iter().eq(0..len));
        }
    }
}
