//! The child process. It reads requests from standard input and answers on standard output, one line of JSON each.
//!
//! | request                  | answer                                             |
//! |--------------------------|----------------------------------------------------|
//! | `[expression, bindings]` | `{"Ok": [value]}`, or `{"Ok": []}` for `undefined` |
//! | `[expression, null]`     | `{"Ok": []}` if the expression is valid            |
//! | either                   | `{"Err": reason}`                                  |
//!
//! Each answer comes in a list with the processor time that it took, in microseconds.
//!
//! The kernel enforces the limits, and ends the process that exceeds one. So a worker also ends when its parent has died: an idle
//! one reads the end of its input, and a busy one runs out of time.
//!
//! Rejected: `PR_SET_PDEATHSIG`, which fires when the *thread* ends that started the worker.

use std::collections::HashMap;
use std::io::{self, BufRead, Write};
use std::time::Duration;

use rustix::process::{DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Map, Value};

use crate::evaluation::{self, Parsed};

/// The processor time that a request may always use. The kernel counts whole seconds, so it may get up to one more.
pub(crate) const CPU_SECONDS_MAX: u64 = 1;
/// The memory that a worker may map, beyond what it has at its start.
pub(crate) const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// How much text the parsed expressions that a worker keeps may have together.
const CACHE_BYTES_MAX: usize = 64 << 10;
const REASON_BYTES_MAX: usize = 2000;

/// No value is `undefined`; that keeps it apart from `null`.
pub(crate) type Answer = Result<Vec<Value>, String>;

/// Limits this process, and answers requests until its input ends.
pub fn serve() -> io::Result<()> {
    confine()?;
    let (mut cache, mut output) = (Cache::default(), io::stdout().lock());
    for line in io::stdin().lock().lines() {
        let line = line?;
        let before = processor_time();
        limit(Resource::Cpu, before.as_secs() + 1 + CPU_SECONDS_MAX)?;
        let answer =
            cache.answer(&line).map_err(|reason| reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned());
        let micros = processor_time().saturating_sub(before).as_micros();
        output.write_all((serde_json::to_string(&(answer, micros))? + "\n").as_bytes())?;
        output.flush()?;
    }
    Ok(())
}

fn processor_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

fn confine() -> io::Result<()> {
    // If the machine runs out of memory, a worker is the cheapest process to lose. Some containers forbid saying so.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let status = std::fs::read_to_string("/proc/self/status")?;
    let mapped_kib =
        status.lines().find_map(|line| line.strip_prefix("VmSize:")?.trim_end_matches("kB").trim().parse::<u64>().ok());
    limit(
        Resource::As,
        mapped_kib.ok_or_else(|| io::Error::other("the kernel does not tell VmSize"))? * 1024 + MEMORY_BYTES_MAX,
    )?;
    // Exceeding a limit is no crash that anybody should look at.
    limit(Resource::Core, 0)?;
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

fn limit(resource: Resource, value: u64) -> io::Result<()> {
    let maximum = getrlimit(resource).maximum;
    Ok(setrlimit(resource, Rlimit { current: Some(value.min(maximum.unwrap_or(u64::MAX))), maximum })?)
}

#[derive(Default)]
struct Cache {
    trees: HashMap<String, Parsed>,
    text_bytes: usize,
}

impl Cache {
    fn answer(&mut self, request: &str) -> Answer {
        let (expression, bindings): (String, Option<Map<String, Value>>) = serde_json::from_str(request)
            .map_err(|error| format!("The data of the expression cannot be read: {error}"))?;
        let Some(bindings) = bindings else { return evaluation::check_here(&expression).map(|()| Vec::new()) };
        if self.text_bytes > CACHE_BYTES_MAX {
            *self = Self::default();
        }
        if !self.trees.contains_key(&expression) {
            self.trees.insert(expression.clone(), evaluation::parse(&expression)?);
            self.text_bytes += expression.len();
        }
        Ok(evaluation::evaluate(&expression, &self.trees[&expression], &bindings)?.into_iter().collect())
    }
}
