//! Tells a loop that is at work on one long batch from one that is stuck. The mesh's thread looks, since the loop itself cannot speak.
//!
//! A loop is at work if its thread runs or waits for a processor, or has woken often since the last look, as one does that reads many keys
//! from a sound disk. A thread that waits for one slow read or for a lock is neither, and its silence counts. So does that of one which
//! hardly ever gets the processor: the other members, which have the same work, would be done long before it.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_model::Instant;

/// A shorter batch delays no renewal of a lease by much.
const LONG_BATCH: Duration = Duration::from_millis(20);
/// How long one batch may keep the other nodes waiting. A loop that needs longer may never end.
const WORK_MAX: Duration = Duration::from_secs(10);
/// The shortest time between two looks at a thread.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// A thread whose waits take longer on average has a slow disk.
const WAIT_MAX: Duration = Duration::from_millis(2);
/// A thread starves if it has got less than one tick of processor time, which is 10 ms, in each such time. The first few do not count.
const TICK_WITHIN: Duration = Duration::from_millis(100);
const FREE_TICKS: u32 = 4;

/// What a loop shows of itself.
pub(crate) struct Pulse {
    keyspace: u32,
    /// The folder in which the system describes its thread.
    thread: PathBuf,
    /// When its batch began; 0 between two batches.
    began: AtomicU64,
    /// Whether it was at work at the last look during this batch.
    is_working: AtomicBool,
}

impl Pulse {
    /// For the loop on the calling thread.
    pub fn new(keyspace: u32) -> Arc<Self> {
        let thread = std::fs::read_link("/proc/thread-self").unwrap_or_default(); // without it, all silence counts
        Arc::new(Self { keyspace, thread: Path::new("/proc").join(thread), began: 0.into(), is_working: false.into() })
    }

    pub fn begin_batch(&self, now: Instant) {
        self.is_working.store(false, Ordering::Relaxed);
        self.began.store(now.0, Ordering::Relaxed);
    }

    pub fn is_working(&self) -> bool {
        self.is_working.load(Ordering::Relaxed)
    }

    pub fn end_batch(&self) {
        self.began.store(0, Ordering::Relaxed);
    }
}

/// The loops of a node, each with the last look at it during its present batch.
#[derive(Default)]
pub(crate) struct Loops(Vec<(Weak<Pulse>, Option<Look>)>);

#[derive(Clone, Copy)]
struct Look {
    at: Instant,
    wait_count: u32,
    /// The first look during this batch, and the processor time that the thread had got by then.
    first: (Instant, u32),
}

impl Loops {
    pub fn add(&mut self, pulse: &Arc<Pulse>) {
        self.0.retain(|(known, _)| known.strong_count() > 0);
        self.0.push((Arc::downgrade(pulse), None));
    }

    /// The keyspaces whose loops are at work on one long batch.
    pub fn working(&mut self, now: Instant) -> Vec<u32> {
        let mut keyspaces = Vec::new();
        for (pulse, last) in &mut self.0 {
            let Some(pulse) = pulse.upgrade() else { continue };
            let began = Instant(pulse.began.load(Ordering::Relaxed));
            if began.0 == 0 || !(LONG_BATCH..WORK_MAX).contains(&(now - began)) {
                continue;
            }
            last.take_if(|last| last.at < began);
            if last.is_none_or(|last| now - last.at >= LOOK_EVERY) {
                let (seen, is_working) = look(&pulse.thread, *last, now).unzip();
                *last = seen;
                pulse.is_working.store(is_working == Some(true), Ordering::Relaxed);
            }
            keyspaces.extend(pulse.is_working().then_some(pulse.keyspace));
        }
        keyspaces
    }
}

/// Returns also whether the thread is at work. Source: proc_pid_status(5) and proc_pid_stat(5).
fn look(thread: &Path, last: Option<Look>, now: Instant) -> Option<(Look, bool)> {
    let status = read_to_string(thread.join("status")).ok()?;
    let stat = read_to_string(thread.join("stat")).ok()?;
    let number = |text: &str| text.trim().parse::<u64>().ok().map(|number| number as u32);
    let wait_count = number(status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?)?;
    let fields = Vec::from_iter(stat.rsplit_once(") ")?.1.split(' '));
    let ticks = number(fields.get(11)?)?.wrapping_add(number(fields.get(12)?)?);

    let first = last.map_or((now, ticks), |last| last.first);
    let starves = TICK_WITHIN * ticks.wrapping_sub(first.1).saturating_add(FREE_TICKS) < now - first.0;
    let wakes_often = last.is_some_and(|last| WAIT_MAX * wait_count.wrapping_sub(last.wait_count) >= now - last.at);
    Some((Look { at: now, wait_count, first }, (fields[0] == "R" && !starves) || wakes_often))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const BEGAN: Instant = Instant(1);

    #[test]
    fn a_running_thread_is_at_work_only_in_a_long_batch_and_not_if_it_starves() {
        let (pulse, mut loops) = (Pulse::new(7), Loops::default());
        loops.add(&pulse);
        pulse.begin_batch(BEGAN);
        let seen = [LONG_BATCH / 2, LONG_BATCH, WORK_MAX / 2, WORK_MAX].map(|age| loops.working(BEGAN + age));
        assert_eq!(seen, [vec![], vec![7], vec![], vec![]]);
        pulse.end_batch();
        assert!(loops.working(BEGAN + LONG_BATCH).is_empty());
    }

    #[test]
    fn a_thread_that_waits_is_not_at_work() {
        let ((pulses, pulse), (_alive, dropped)) = (mpsc::channel(), mpsc::channel::<()>());
        std::thread::spawn(move || (pulses.send(Pulse::new(7)), dropped.recv()));
        let (pulse, mut loops) = (pulse.recv().expect("the thread runs"), Loops::default());
        loops.add(&pulse);
        let is_idle = |round| {
            std::thread::yield_now(); // until the thread has begun to wait
            pulse.begin_batch(BEGAN + LOOK_EVERY * round);
            loops.working(BEGAN + LONG_BATCH + LOOK_EVERY * round).is_empty()
        };
        assert!((0..1_000_000).any(is_idle));
    }
}
