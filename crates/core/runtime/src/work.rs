//! Tells a loop that is at work from one that is stuck. The mesh's thread looks, since the loop itself cannot speak.
//!
//! A loop is silent during a long batch, and while another task holds its thread, such as a gateway that parses a large request. So it is
//! watched from when a batch begins or is due.
//!
//! It is at work if its thread runs or waits for a processor, or has woken often since the last look, as one does that reads many keys
//! from a sound disk. A thread that waits for one slow read or for a lock is neither, and its silence counts. So does that of one which
//! hardly ever gets the processor: the other members, which have the same work, would be done long before it.
//!
//! A large write keeps the disk busy beyond its own sync: the log prepares new segments, and the store writes the same bytes again.
//! Until a slow disk can have done all that, no sync and no wait of any loop counts against the node.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_model::Instant;

use crate::clock;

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
/// A longer record is a large write. Requests within etcd's default limit make shorter ones, however many there are.
const LARGE_WRITE_BYTES: usize = 4 << 20;
/// The pace that is granted to a large write. With all that follows from it, the disk has to write 16 MiB a second.
const WRITTEN_BYTES_PER_MILLI: usize = 4 << 10;

/// What a loop shows of itself.
pub(crate) struct Pulse {
    keyspace: u32,
    /// The folder in which the system describes its thread.
    thread: PathBuf,
    /// When its batch began, or when the next one is due; 0 before the first.
    began: AtomicU64,
    /// Whether it was at work at the last look after `began`.
    is_working: AtomicBool,
    /// Until when the large writes of all loops may keep the disk busy.
    writes_until: Arc<AtomicU64>,
    /// The last such time that this loop has been excused for.
    excused_until: AtomicU64,
}

impl Pulse {
    /// Returns for how long syncs are delayed by what has happened since the last batch.
    pub fn begin_batch(&self, now: Instant) -> Duration {
        if !(1..=now.0).contains(&self.began.load(Ordering::Relaxed)) {
            self.watch_from(now); // it is the first batch, or an early one
        }
        let delay = self.excuse(0);
        self.watch_from(now);
        delay
    }

    /// A batch begins at this time, or is due then.
    pub fn watch_from(&self, began: Instant) {
        self.is_working.store(false, Ordering::Relaxed);
        self.began.store(began.0, Ordering::Relaxed);
    }

    fn is_working(&self) -> bool {
        self.is_working.load(Ordering::Relaxed)
    }

    /// Notes the largest record since the watch began. Returns for how long, from then, syncs are delayed on any disk.
    pub fn excuse(&self, record_bytes: usize) -> Duration {
        let began = Instant(self.began.load(Ordering::Relaxed));
        let worked = if self.is_working() { clock::now() - began } else { Duration::ZERO };
        if record_bytes > LARGE_WRITE_BYTES {
            let time = worked + Duration::from_millis((record_bytes / WRITTEN_BYTES_PER_MILLI) as u64);
            self.writes_until.fetch_max((began + time.min(WORK_MAX)).0, Ordering::Relaxed);
        }
        let writes_until = self.writes_until.load(Ordering::Relaxed);
        let is_news = self.excused_until.swap(writes_until, Ordering::Relaxed) != writes_until;
        if is_news { worked.max(Instant(writes_until) - began) } else { worked }
    }
}

/// The loops of a node, each with the last look at it during its present batch.
#[derive(Default)]
pub(crate) struct Loops {
    pulses: Vec<(Weak<Pulse>, Option<Look>)>,
    writes_until: Arc<AtomicU64>,
}

#[derive(Clone, Copy)]
struct Look {
    at: Instant,
    wait_count: u32,
    /// The first look during this batch, and the processor time that the thread had got by then.
    first: (Instant, u32),
}

impl Loops {
    /// Adds the loop on the calling thread.
    pub fn add(&mut self, keyspace: u32) -> Arc<Pulse> {
        let thread = std::fs::read_link("/proc/thread-self").unwrap_or_default(); // without it, all silence counts
        let pulse = Arc::new(Pulse {
            keyspace,
            thread: Path::new("/proc").join(thread),
            began: 0.into(),
            is_working: false.into(),
            writes_until: Arc::clone(&self.writes_until),
            excused_until: 0.into(),
        });
        self.pulses.retain(|(known, _)| known.strong_count() > 0);
        self.pulses.push((Arc::downgrade(&pulse), None));
        pulse
    }

    /// The keyspaces whose loops are silent, but at work.
    pub fn working(&mut self, now: Instant) -> Vec<u32> {
        let mut keyspaces = Vec::new();
        for (pulse, last) in &mut self.pulses {
            let Some(pulse) = pulse.upgrade() else { continue };
            let began = Instant(pulse.began.load(Ordering::Relaxed));
            if began.0 == 0 || !(LONG_BATCH..WORK_MAX).contains(&(now - began)) {
                continue;
            }
            last.take_if(|last| last.at < began);
            if last.is_none_or(|last| now - last.at >= LOOK_EVERY) {
                let (seen, is_working) = look(&pulse.thread, *last, now).unzip();
                *last = seen;
                let is_writing = now.0 < self.writes_until.load(Ordering::Relaxed);
                pulse.is_working.store(is_writing || is_working == Some(true), Ordering::Relaxed);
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
        let mut loops = Loops::default();
        let pulse = loops.add(7);
        pulse.watch_from(BEGAN);
        let seen = [LONG_BATCH / 2, LONG_BATCH, WORK_MAX / 2, WORK_MAX].map(|age| loops.working(BEGAN + age));
        assert_eq!(seen, [vec![], vec![7], vec![], vec![]]);
        pulse.watch_from(BEGAN + WORK_MAX);
        assert!(loops.working(BEGAN + LONG_BATCH).is_empty(), "its next batch is not due");
    }

    #[test]
    fn a_thread_that_waits_is_at_work_only_after_a_large_write() {
        let (sender, receiver) = mpsc::channel();
        let (_alive, dropped) = mpsc::channel::<()>();
        std::thread::spawn(move || {
            let mut loops = Loops::default();
            (sender.send((loops.add(7), loops)).is_ok(), dropped.recv())
        });
        let (pulse, mut loops) = receiver.recv().expect("the thread runs");
        let mut is_idle = |round| {
            std::thread::yield_now(); // until the thread has begun to wait
            pulse.watch_from(BEGAN + LOOK_EVERY * round);
            loops.working(BEGAN + LONG_BATCH + LOOK_EVERY * round).is_empty()
        };
        let idle_at = (0..1_000_000).find(|round| is_idle(*round)).expect("the thread comes to wait");
        let began = BEGAN + LOOK_EVERY * idle_at;
        assert_eq!(pulse.excuse(LARGE_WRITE_BYTES), Duration::ZERO);
        let granted = pulse.excuse(4 * LARGE_WRITE_BYTES);
        assert_eq!([granted / 2, granted].map(|age| loops.working(began + age)), [vec![7], vec![]]);
    }

    #[test]
    fn a_large_write_excuses_the_other_loops_once() {
        let mut loops = Loops::default();
        let (writer, asleep) = (loops.add(1), loops.add(2));
        asleep.watch_from(BEGAN + WORK_MAX);
        writer.begin_batch(BEGAN);
        let granted = writer.excuse(4 * LARGE_WRITE_BYTES);
        for other in [asleep, loops.add(3)] {
            assert_eq!([other.begin_batch(BEGAN + granted / 2), other.excuse(0)], [granted / 2, Duration::ZERO]);
        }
    }
}
