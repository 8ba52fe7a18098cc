//! A limit on the memory that the answers to all clients take together, from when an answer is read from the store
//! until its client has received it. Without it, a few clients that request much, or many that read slowly, would crash
//! the node, and then the next node that they send their requests to.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_node::memory::process_bytes_max;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::Error;

/// The unit in which memory is counted.
const UNIT_BYTES: usize = 1 << 10;
/// One part in so many of the process's memory may be taken by short answers, as much by long ones, and as much by
/// watches.
const PART: usize = 8;
/// The lower and upper bounds of each of these shares.
const BYTES_MIN: usize = 32 << 20;
const BYTES_MAX: usize = 1 << 30;
/// How long an answer waits for memory, which is free once other clients have read their answers.
const PATIENCE: Duration = Duration::from_secs(5);

/// The memory for one kind of answers. Each kind has its own, so that short answers do not wait for long ones.
#[derive(Clone, Debug)]
pub struct Pool {
    free: Arc<Semaphore>,
    bytes_max: usize,
}

/// The memory for short answers.
pub static SHORT: LazyLock<Pool> = LazyLock::new(|| Pool::of(part_bytes()));
/// The memory for long answers, including those that are streamed.
pub static LONG: LazyLock<Pool> = LazyLock::new(|| Pool::of(part_bytes()));

/// Memory that was reserved in a pool. It is released when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct MemoryPermit(Vec<Arc<OwnedSemaphorePermit>>);

impl MemoryPermit {
    fn of(permit: OwnedSemaphorePermit) -> Self {
        Self(vec![Arc::new(permit)])
    }

    /// Releases what is reserved beyond `bytes`. A permit that was cloned or merged stays as it is.
    pub(crate) fn shrunk_to(mut self, bytes: usize) -> Self {
        if let [only] = &mut self.0[..]
            && let Some(permit) = Arc::get_mut(only)
        {
            drop(permit.split(permit.num_permits().saturating_sub(units(bytes) as usize)));
        }
        self
    }

    /// The same bytes, which keep this memory reserved for as long as a connection buffers any of them.
    #[must_use]
    pub fn attach_to(&self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { bytes, _permit: self.clone() })
    }

    /// The memory of several answers that are merged into one; `None` if none of them has any.
    pub fn sum<'s>(shares: impl IntoIterator<Item = &'s Self>) -> Option<Self> {
        let permits: Vec<_> = shares.into_iter().flat_map(|permit| permit.0.iter().cloned()).collect();
        (!permits.is_empty()).then_some(Self(permits))
    }
}

struct ReservedBytes {
    bytes: Bytes,
    _permit: MemoryPermit,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// How many bytes may wait on all watch streams together before the limit for each stream shrinks.
pub static WATCHES_BYTES: LazyLock<usize> = LazyLock::new(part_bytes);

fn part_bytes() -> usize {
    process_bytes_max().map_or(BYTES_MAX, |max| max / PART).clamp(BYTES_MIN, BYTES_MAX)
}

impl Pool {
    /// The size of the pool.
    #[must_use]
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    fn of(bytes_max: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(bytes_max / UNIT_BYTES)), bytes_max }
    }

    /// Reserves memory if enough is free.
    #[must_use]
    pub fn try_take(&self, bytes: usize) -> Option<MemoryPermit> {
        let permit = Arc::clone(&self.free).try_acquire_many_owned(units(bytes)).ok()?;
        Some(MemoryPermit::of(permit))
    }

    /// Reserves memory that is probably not needed, if half of the pool stays free for others.
    pub(crate) fn try_take_spare(&self, bytes: usize) -> Option<MemoryPermit> {
        let spare = (self.free.available_permits() * UNIT_BYTES).saturating_sub(self.bytes_max / 2);
        if bytes <= spare { self.try_take(bytes) } else { None }
    }

    /// Reserves memory, and waits until enough is free.
    ///
    /// # Errors
    /// [`Error::AnswerTooLarge`] if the pool is smaller than that, [`Error::TooManyRequests`] if not enough is released in
    /// time.
    pub async fn take(&self, bytes: usize) -> Result<MemoryPermit, Error> {
        if bytes > self.bytes_max {
            return Err(Error::AnswerTooLarge);
        }
        let permit = tokio::time::timeout(PATIENCE, Arc::clone(&self.free).acquire_many_owned(units(bytes))).await;
        let permit = permit.ok().and_then(Result::ok).ok_or(Error::TooManyRequests)?;
        Ok(MemoryPermit::of(permit))
    }
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn who_wants_more_than_is_free_waits_for_others() {
        let pool = Pool::of(10 * UNIT_BYTES);
        let first = pool.try_take(7 * UNIT_BYTES).expect("all is free");
        assert!(pool.try_take(4 * UNIT_BYTES).is_none());
        assert_eq!(pool.take(11 * UNIT_BYTES).await.expect_err("there never is so much"), Error::AnswerTooLarge);
        let (second, ()) = tokio::join!(pool.take(4 * UNIT_BYTES), async { drop(first) });
        second.expect("it was given back");
        assert!(process_bytes_max().is_some_and(|max| max > 1 << 20));
    }
}
