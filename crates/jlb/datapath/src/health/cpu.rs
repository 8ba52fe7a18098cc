//! Whether a server has CPU left. It has none if, for the last 0.4 s, one of these holds for its process or for the agent's:
//!
//! | it is out of CPU when | from |
//! |-----------------------|------|
//! | the cores that it may use are busy, apart from work with a positive `nice` | `/proc/stat` |
//! | its control group reaches its quota in nearly every period | `cpu.stat` |
//! | its control group wants to run for half of the time, and cannot at all | `cpu.pressure`, the line `full` |
//!
//! Rejected: the pressure of the whole machine, which is high as soon as one core has a queue, or one container meets its quota.
//! Source: the kernel's `Documentation/accounting/psi.rst` and `admin-guide/cgroup-v2.rst`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{read_dir, read_link, read_to_string};
use std::time::Duration;

use rustix::process::{Pid, getpid};
use rustix::thread::{CpuSet, sched_getaffinity};
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_millis(400);
/// By how many percent a share has to fall again, before the server counts as having CPU.
const HYSTERESIS: u64 = 10;
const STALLED_PERCENT: u64 = 50;
/// How many servers are watched, and how many descriptors of a process are searched for a listener.
const SERVERS_MAX: usize = 16;
const DESCRIPTORS_MAX: usize = 256;

/// The processes that are watched. `None` is the agent.
pub(super) struct Cpu {
    percent_max: u64,
    /// The process of each listener, by its inode. It may be out of sight.
    owners: BTreeMap<u32, Option<i32>>,
    /// The listeners that are new. They are judged first, and their processes are looked for in the next sample.
    sought: BTreeSet<u32>,
    gauges: BTreeMap<Option<i32>, Gauge>,
}

#[derive(Default)]
struct Gauge {
    /// The cores and control groups that the readings are of.
    place: (Vec<usize>, String),
    readings: VecDeque<(Instant, Reading)>,
    is_out: bool,
}

/// Counters that only grow: ticks of the cores, periods of the quota, and microseconds.
#[derive(Clone, Copy, Default)]
struct Reading {
    busy: u64,
    ticks: u64,
    throttled: u64,
    periods: u64,
    stalled_us: u64,
}

impl Cpu {
    pub fn new(percent_max: u32) -> Self {
        Self {
            percent_max: percent_max.into(),
            owners: BTreeMap::new(),
            sought: BTreeSet::new(),
            gauges: BTreeMap::new(),
        }
    }

    pub fn sample(&mut self, listeners: BTreeSet<u32>) {
        self.owners.extend(owners_of(&self.sought));
        self.owners.retain(|inode, _| listeners.contains(inode));
        self.sought = listeners.into_iter().filter(|inode| !self.owners.contains_key(inode)).collect();
        let servers: BTreeSet<_> = self.owners.values().copied().filter(Option::is_some).collect();
        let watched: BTreeSet<_> = servers.into_iter().take(SERVERS_MAX).chain([None]).collect();
        self.gauges.retain(|process, _| watched.contains(process));
        let cores = read_to_string("/proc/stat").unwrap_or_default();
        for process in watched {
            self.gauges.entry(process).or_default().sample(process, &cores, self.percent_max);
        }
    }

    /// Of the process that has this listener, or of the agent.
    pub fn is_out(&self, listener: Option<u32>) -> bool {
        let process = listener.and_then(|inode| *self.owners.get(&inode)?);
        self.gauges.get(&process).is_some_and(|gauge| gauge.is_out)
    }
}

impl Gauge {
    fn sample(&mut self, process: Option<i32>, stat: &str, percent_max: u64) {
        // Without a number, the kernel would answer for this thread.
        let allowed = sched_getaffinity(process.and_then(Pid::from_raw).or(Some(getpid()))).unwrap_or_default();
        let name = process.map_or("self".to_owned(), |process| process.to_string());
        let groups = read_to_string(format!("/proc/{name}/cgroup")).unwrap_or_default();
        let place = ((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).collect(), groups);
        if place != self.place {
            (self.place, self.readings) = (place, VecDeque::new());
        }
        let mut reading = of_groups(&self.place.1);
        (reading.busy, reading.ticks) = of_cores(stat, &self.place.0);
        self.add(Instant::now(), reading, percent_max);
    }

    fn add(&mut self, now: Instant, last: Reading, percent_max: u64) {
        self.readings.push_back((now, last));
        while self.readings.get(1).is_some_and(|(at, _)| now - *at >= WINDOW) {
            self.readings.pop_front();
        }
        let Some(&(at, first)) = self.readings.front().filter(|(at, _)| now - *at >= WINDOW) else { return };
        let slack = if self.is_out { HYSTERESIS } else { 0 };
        let reaches = |part: u64, whole: u64, percent: u64| {
            whole > 1 && part * 100 >= whole * percent.saturating_sub(slack).max(1)
        };
        let grown = |counter: fn(&Reading) -> u64| counter(&last).saturating_sub(counter(&first));
        self.is_out = reaches(grown(|it| it.busy), grown(|it| it.ticks), percent_max)
            || reaches(grown(|it| it.throttled), grown(|it| it.periods), percent_max)
            || reaches(grown(|it| it.stalled_us), (now - at).as_micros() as u64, STALLED_PERCENT);
    }
}

/// The busy ticks of these cores, and all their ticks. What a hypervisor has taken counts as busy.
fn of_cores(stat: &str, cores: &[usize]) -> (u64, u64) {
    let (mut busy, mut ticks) = (0, 0);
    for (core, numbers) in stat.lines().filter_map(|line| line.strip_prefix("cpu")?.split_once(' ')) {
        let numbers: Vec<u64> = numbers.split_whitespace().flat_map(str::parse).collect();
        let [user, nice, system, idle, disk, hard, soft, stolen, ..] = numbers[..] else { continue };
        if core.parse().is_ok_and(|core| cores.binary_search(&core).is_ok()) {
            busy += user + system + hard + soft + stolen;
            ticks += user + system + hard + soft + stolen + nice + idle + disk;
        }
    }
    (busy, ticks)
}

/// `groups` is a process's `/proc/PID/cgroup`, of either version.
fn of_groups(groups: &str) -> Reading {
    let mut reading = Reading::default();
    for (controllers, path) in groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')) {
        let roots: &[&str] = match controllers {
            "" => &["", "/unified"],
            _ if controllers.split(',').any(|name| name == "cpu") => &["/cpu"],
            _ => continue,
        };
        let number = |file: &str, line_start: &str| {
            let text =
                roots.iter().find_map(|root| read_to_string(format!("/sys/fs/cgroup{root}{path}/{file}")).ok())?;
            text.lines().find(|line| line.starts_with(line_start))?.rsplit([' ', '=']).next()?.parse::<u64>().ok()
        };
        reading.throttled += number("cpu.stat", "nr_throttled").unwrap_or(0);
        reading.periods += number("cpu.stat", "nr_periods").unwrap_or(0);
        reading.stalled_us += number("cpu.pressure", "full").unwrap_or(0);
    }
    reading
}

/// For each of these sockets, the first process that has it open.
fn owners_of(inodes: &BTreeSet<u32>) -> BTreeMap<u32, Option<i32>> {
    let mut owners = BTreeMap::from_iter(inodes.iter().map(|inode| (*inode, None)));
    let entries = if inodes.is_empty() { None } else { read_dir("/proc").ok() };
    let processes =
        entries.into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    // With socket activation, the first process of the machine has the socket too.
    for process in processes {
        for descriptor in read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten().take(DESCRIPTORS_MAX)
        {
            let target = read_link(descriptor.path()).unwrap_or_default();
            let inode = target.to_str().and_then(|it| it.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok());
            if let Some(owner) = inode.and_then(|inode| owners.get_mut(&inode)).filter(|owner| **owner <= Some(1)) {
                *owner = Some(process);
            }
        }
    }
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_allowed_cores_count_and_nice_work_leaves_room() {
        let stat = "cpu  9 9 9 9 9 9 9 9 0 0\ncpu0 50 30 10 10 0 0 0 0 0 0\ncpu1 0 0 0 100 0 0 0 0 0 0\nintr 1\n";
        assert_eq!([of_cores(stat, &[0]), of_cores(stat, &[0, 1])], [(60, 100), (60, 200)]);
    }

    #[test]
    fn a_server_is_out_of_cpu_after_one_window_and_stays_so_near_the_limit() {
        let (mut gauge, mut reading, began) = (Gauge::default(), Reading::default(), Instant::now());
        let mut step = 0;
        let seen = [0, 100, 100, 100, 100, 85, 85, 85, 85, 50, 50].map(|percent| {
            (reading.busy, reading.ticks, step) = (reading.busy + percent, reading.ticks + 100, step + 1);
            gauge.add(began + WINDOW / 4 * step, reading, 90);
            u8::from(gauge.is_out)
        });
        assert_eq!(seen, [0, 0, 0, 0, 1, 1, 1, 1, 1, 0, 0]);
    }
}
