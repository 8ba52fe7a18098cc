//! Records the steps of this node for a live trace: what its loops and its gateway send, receive and sync.
//!
//! While nothing is recorded, a step costs one relaxed load ([`is_on`]). While something is, a step takes a lock and a place in one buffer,
//! which has a fixed size. The text of a label is made only when the steps are fetched.
//!
//! | the recording | when the buffer is full |
//! |---------------|-------------------------|
//! | runs for some time | it ends, and says that it was cut |
//! | waits for an event | it drops its oldest steps, and leaves half of the buffer for what follows the event |
//!
//! So a node always has all its steps between two moments, and none is missing in between.
//!
//! Rejected: vector clocks in messages. They grow with the number of loops, and both sides of a link would have to switch at one moment.
//! A trace computes them afterwards, from the pairs of sends and receipts; see [`MessageId`].

mod request;
mod step;

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::{Instant, NodeId};
use serde::{Deserialize, Serialize};

pub use request::{Call, Current, LooseEnd, Served, within};
pub use step::{Line, MessageId, NodeLine, Serial, Step, Text, What};

use crate::clock;

static IS_ON: AtomicBool = AtomicBool::new(false);
static RECORDING: Mutex<Option<Recording>> = Mutex::new(None);

thread_local! {
    /// The keyspace whose loop runs on this thread. What other threads do counts for the first loop.
    static OWN_LOOP: Cell<u32> = const { Cell::new(0) };
}

/// The steps of this node since some moment.
pub struct Recording {
    id: String,
    node: NodeId,
    steps: VecDeque<Step>,
    steps_max: usize,
    phase: Phase,
    /// No step after this time is missing.
    complete_from: Instant,
    /// Whether the step before that time was dropped for room, and not for its age.
    lacks_room: bool,
    /// When the recording is dropped, unless it is renewed. So it ends although the node that asked for it has died.
    expires: Instant,
}

#[derive(Clone, Copy)]
enum Phase {
    /// Only the steps of this last time are kept.
    Waiting(Duration),
    Running,
    Ended {
        at: Instant,
        is_cut: bool,
    },
}

/// What a node has recorded. Times are nanoseconds on its chip clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Extent {
    /// The node has all its steps from this time on.
    pub from_ns: u64,
    /// And up to this time.
    pub until_ns: u64,
    /// How many they are.
    pub step_count: usize,
    /// Whether the buffer was too small for the time that was asked for.
    pub is_cut: bool,
}

/// Another recording has not ended, or has not been fetched.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Occupied {
    /// That recording.
    pub id: String,
}

impl Recording {
    /// A recording of at most `steps_max` steps, which is dropped after `lease` unless it is renewed.
    #[must_use]
    pub fn new(id: String, node: NodeId, steps_max: usize, lease: Duration) -> Self {
        let now = clock::now();
        let steps = VecDeque::with_capacity(steps_max);
        Self {
            id,
            node,
            steps,
            steps_max,
            phase: Phase::Running,
            complete_from: now,
            lacks_room: false,
            expires: now + lease,
        }
    }

    /// The same, but it keeps only the steps of the last `kept` until [`Recording::hold`].
    #[must_use]
    pub fn waiting(self, kept: Duration) -> Self {
        Self { phase: Phase::Waiting(kept), ..self }
    }

    /// Makes this the recording of the process.
    ///
    /// # Errors
    /// If the process has one.
    pub fn start(mut self) -> Result<(), Occupied> {
        let mut current = lock();
        if let Some(other) = &*current {
            return Err(Occupied { id: other.id.clone() });
        }
        IS_ON.store(true, Ordering::SeqCst);
        self.complete_from = clock::now();
        *current = Some(self);
        Ok(())
    }

    /// Keeps the recording for at least `lease` from now.
    pub fn renew(&mut self, lease: Duration) {
        self.expires = self.expires.max(clock::now() + lease);
    }

    /// Whether it was not renewed in time.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        clock::now() >= self.expires
    }

    /// Drops no further steps, because the awaited event has happened.
    pub fn hold(&mut self) {
        if let Phase::Waiting(_) = self.phase {
            self.phase = Phase::Running;
        }
    }

    /// Ends the recording, if it has not ended.
    pub fn end(&mut self) -> Extent {
        IS_ON.store(false, Ordering::SeqCst);
        let (at, is_cut) = match self.phase {
            Phase::Ended { at, is_cut } => (at, is_cut),
            Phase::Waiting(_) | Phase::Running => (clock::now(), self.lacks_room),
        };
        self.phase = Phase::Ended { at, is_cut };
        Extent { from_ns: self.complete_from.0, until_ns: at.0, step_count: self.steps.len(), is_cut }
    }

    /// At most `len_max` steps after the first `skipped`.
    #[must_use]
    pub fn steps(&self, skipped: usize, len_max: usize) -> Vec<Step> {
        self.steps.iter().skip(skipped).take(len_max).cloned().collect()
    }

    fn push(&mut self, step: Step) {
        let now = Instant(step.at_ns);
        match self.phase {
            Phase::Waiting(kept) => {
                while let Some(oldest) = self.steps.front().map(|oldest| Instant(oldest.at_ns))
                    && (self.steps.len() >= self.steps_max / 2 || now.since(oldest) > kept)
                {
                    self.steps.pop_front();
                    self.complete_from = oldest;
                    self.lacks_room = now.since(oldest) <= kept;
                }
                self.steps.push_back(step);
            }
            Phase::Running if self.steps.len() < self.steps_max => self.steps.push_back(step),
            Phase::Running => self.phase = Phase::Ended { at: now, is_cut: true },
            Phase::Ended { .. } => {} // the thread saw the switch a moment before it was turned off
        }
    }
}

/// Whether steps are recorded.
#[inline]
#[must_use]
pub fn is_on() -> bool {
    IS_ON.load(Ordering::Relaxed)
}

/// Looks at the recording with this id, or changes it. `None` if the process does not have it. Steps wait meanwhile.
pub fn with<T>(id: &str, work: impl FnOnce(&mut Recording) -> T) -> Option<T> {
    lock().as_mut().filter(|recording| recording.id == id).map(work)
}

/// Ends the recording with this id, and takes it away, so that another one can start.
pub fn take(id: &str) -> Option<Recording> {
    let mut current = lock();
    let mut recording = current.take_if(|recording| recording.id == id)?;
    recording.end();
    Some(recording)
}

/// Records a step of the loop that runs on this thread. Callers ask [`is_on`] first, before they make the label.
#[cold]
pub fn record(what: What, text: impl Into<Text>) {
    record_at(own_loop(), None, what, text.into());
}

fn record_at(line: Line, request: Option<Serial>, what: What, text: Text) {
    let mut current = lock();
    let Some(recording) = current.as_mut() else { return };
    let is_heartbeat = matches!(&text, Text::Label(label) if label.is_heartbeat());
    // The clock is read with the lock, so that the steps of a node are in the order of their times.
    recording.push(Step { at_ns: clock::now().0, line, request, what, text, is_heartbeat });
    if let Phase::Ended { .. } = recording.phase {
        IS_ON.store(false, Ordering::SeqCst);
    }
}

/// Says that this thread runs the loop of `keyspace`.
pub(crate) fn set_own_loop(keyspace: u32) {
    OWN_LOOP.set(keyspace);
}

fn own_loop() -> Line {
    Line::Loop(OWN_LOOP.get())
}

fn lock() -> MutexGuard<'static, Option<Recording>> {
    RECORDING.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recording(steps_max: usize) -> Recording {
        Recording::new("1-1".to_owned(), NodeId(1), steps_max, Duration::ZERO)
    }

    fn push(recording: &mut Recording, times_ns: impl IntoIterator<Item = u64>) {
        for at_ns in times_ns {
            let text = Text::Written(Box::default());
            let (line, what) = (Line::Gateway, What::Alarm);
            recording.push(Step { at_ns, line, request: None, what, text, is_heartbeat: false });
        }
    }

    fn times(recording: &Recording) -> Vec<u64> {
        recording.steps(0, usize::MAX).iter().map(|step| step.at_ns).collect()
    }

    #[test]
    fn a_full_recording_ends_at_the_first_step_that_it_lacks() {
        let mut recording = recording(3);
        push(&mut recording, 1..=9);
        let extent = recording.end();
        assert_eq!((extent.until_ns, extent.is_cut), (4, true));
        assert_eq!(times(&recording), [1, 2, 3]);
    }

    #[test]
    fn a_waiting_recording_keeps_the_newest_steps_and_room_for_those_after_the_event() {
        let mut recording = recording(6).waiting(Duration::from_nanos(50));
        push(&mut recording, [1, 2, 100]);
        assert_eq!(times(&recording), [100], "the others are too old");
        push(&mut recording, 101..=104);
        assert_eq!(times(&recording), [102, 103, 104], "half of the buffer stays free");
        recording.hold();
        push(&mut recording, 200..=202);
        let extent = recording.end();
        assert_eq!((extent.from_ns, extent.step_count, extent.is_cut), (101, 6, true));
    }
}
