//! The pool of workers. A worker starts when a request finds none idle, and is replaced when it has died.
//!
//! A worker inherits no environment, no directory and, since this program opens every file with `O_CLOEXEC`, none of the node's
//! sockets and locks. The limit that counts is processor time, so a busy machine makes an expression slow but does not fail it.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_states_language::Host;
use rustix::process::Signal;
use serde_json::{Map, Value};

use crate::evaluation::RESULT_BYTES_MAX;
use crate::worker::{Answer, CPU_SECONDS_MAX, MEMORY_BYTES_MAX};

const WORKERS_MAX: usize = 4;
/// How long a worker may be silent. Only a worker that was stopped, or a machine that has stalled, takes that long, so the expression
/// is not blamed.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A worker that has taken this long is replaced, because it may have grown, and would keep that memory while it is idle.
const RETIREMENT_AFTER: Duration = Duration::from_millis(100);
/// How many workers are tried if they die through no fault of the expression.
const ATTEMPTS_MAX: usize = WORKERS_MAX + 1;
/// A result's size is counted without escapes, and with two bytes for a number.
const ANSWER_BYTES_MAX: u64 = 16 * RESULT_BYTES_MAX as u64;

/// Evaluates JSONata in child processes. Clones share them, and they end with the last clone. Its methods block.
#[derive(Clone)]
pub struct Sandbox(Arc<Shared>);

struct Shared {
    program: PathBuf,
    arguments: Vec<String>,
    pool: Mutex<Pool>,
    released: Condvar,
}

#[derive(Default)]
struct Pool {
    idle: Vec<Worker>,
    /// How many requests have arrived, and how many have left. They get their places in the order of their arrival.
    arrived: usize,
    left: usize,
}

/// What some requests have taken together.
#[derive(Default)]
pub struct Usage {
    /// The processor time of the workers.
    pub time: Duration,
    /// Why a request failed through no fault of its expression.
    pub accident: Option<String>,
}

impl Sandbox {
    /// With these arguments, the program must call [`serve`](crate::serve). Nothing is started yet.
    pub fn new(program: PathBuf, arguments: Vec<String>) -> Self {
        Self(Arc::new(Shared { program, arguments, pool: Mutex::default(), released: Condvar::new() }))
    }

    /// Evaluates an expression with these variables. `Ok(None)` is `undefined`. The error is the reason.
    pub fn evaluate(
        &self,
        expression: &str,
        bindings: &Map<String, Value>,
        usage: &mut Usage,
    ) -> Result<Option<Value>, String> {
        self.ask(expression, Some(bindings), usage).map(|mut values| values.pop())
    }

    /// Checks that an expression parses, and uses nothing that workflows forbid. The error is the reason.
    pub fn check(&self, expression: &str, usage: &mut Usage) -> Result<(), String> {
        self.ask(expression, None, usage).map(drop)
    }

    fn ask(&self, expression: &str, bindings: Option<&Map<String, Value>>, usage: &mut Usage) -> Answer {
        let request = serde_json::to_string(&(expression, bindings)).expect("values are JSON") + "\n";
        let mut reason = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let mut worker = self.acquire();
            let (is_new, begun) = (worker.is_none(), Instant::now());
            let outcome = self.exchange(&mut worker, &request);
            // On a busy machine a start alone takes long, and another start would not help.
            let time_max = if is_new { 5 * RETIREMENT_AFTER } else { RETIREMENT_AFTER };
            self.release(worker.filter(|_| outcome.is_ok() && begun.elapsed() < time_max));
            match outcome {
                Ok((answer, micros)) => {
                    usage.time += Duration::from_micros(micros);
                    return answer;
                }
                Err(Death::Deserved(reason)) => {
                    // It cannot say what it has used, but that is no more than either of these.
                    usage.time += begun.elapsed().min(Duration::from_secs(CPU_SECONDS_MAX + 1));
                    return Err(reason);
                }
                Err(Death::Accidental(error)) => {
                    reason = format!("The process that evaluates JSONata is not available: {error}")
                }
            }
        }
        usage.accident = Some(reason.clone());
        Err(reason)
    }

    fn exchange(&self, slot: &mut Option<Worker>, request: &str) -> Result<(Answer, u64), Death> {
        let worker = match slot {
            Some(worker) => worker,
            None => slot.insert(Worker::start(&self.0).map_err(Death::Accidental)?),
        };
        worker.exchange(request).map_err(|error| worker.explain(error))
    }

    /// Waits for a place in the pool, and returns an idle worker if there is one.
    fn acquire(&self) -> Option<Worker> {
        let mut pool = self.pool();
        let ticket = pool.arrived;
        pool.arrived += 1;
        let waited = self.0.released.wait_while(pool, |pool| ticket >= pool.left + WORKERS_MAX);
        waited.unwrap_or_else(PoisonError::into_inner).idle.pop()
    }

    fn release(&self, worker: Option<Worker>) {
        let mut pool = self.pool();
        pool.left += 1;
        pool.idle.extend(worker);
        self.0.released.notify_all();
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.0.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Host for Sandbox {
    fn random(&mut self) -> u64 {
        crate::functions::random()
    }

    fn jsonata(&mut self, expression: &str, bindings: &Map<String, Value>) -> Result<Option<Value>, String> {
        self.evaluate(expression, bindings, &mut Usage::default())
    }

    fn check_jsonata(&mut self, expression: &str) -> Result<(), String> {
        self.check(expression, &mut Usage::default())
    }
}

/// Why a worker did not answer.
enum Death {
    /// The expression exceeded a limit, and would do so again.
    Deserved(String),
    /// Another worker may succeed.
    Accidental(io::Error),
}

struct Worker {
    process: Child,
    socket: BufReader<UnixStream>,
}

impl Worker {
    fn start(shared: &Shared) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(SILENCE_MAX))?;
        ours.set_write_timeout(Some(SILENCE_MAX))?;
        let process = Command::new(&shared.program)
            .args(&shared.arguments)
            .env_clear()
            // By default mimalloc maps 1 GiB before `main`, and could use all of it in spite of the limit.
            .env("MIMALLOC_ARENA_RESERVE", "32MiB")
            .current_dir("/")
            .process_group(0) // Ctrl-C is for the parent
            .stdin(OwnedFd::from(theirs.try_clone()?))
            .stdout(OwnedFd::from(theirs))
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { process, socket: BufReader::new(ours) })
    }

    fn exchange(&mut self, request: &str) -> io::Result<(Answer, u64)> {
        self.socket.get_mut().write_all(request.as_bytes())?;
        let mut line = String::new();
        if self.socket.by_ref().take(ANSWER_BYTES_MAX).read_line(&mut line)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(serde_json::from_str(&line)?)
    }

    fn explain(&mut self, error: io::Error) -> Death {
        /// The exit code of a panic.
        const PANIC: i32 = 101;
        if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) {
            return Death::Accidental(error);
        }
        // A process that has closed its socket has its status already, and this signal does not change it.
        let _ = self.process.kill();
        let Ok(status) = self.process.wait() else { return Death::Accidental(error) };
        let died_of = |signal: Signal| status.signal() == Some(signal.as_raw());
        if died_of(Signal::XCPU) {
            Death::Deserved(format!("The expression used more than {CPU_SECONDS_MAX} second of processor time."))
        } else if status.code() == Some(PANIC) {
            Death::Deserved(
                "The expression cannot be evaluated. A function may have an argument that is out of range.".into(),
            )
        } else if died_of(Signal::ABORT) || died_of(Signal::SEGV) {
            let mebibytes = MEMORY_BYTES_MAX >> 20;
            Death::Deserved(format!(
                "The expression needs more than {mebibytes} MiB of memory, or is nested too deeply."
            ))
        } else {
            Death::Accidental(io::Error::other(format!("{error} ({status})")))
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.process.kill(); // it may have ended
        let _ = self.process.wait();
    }
}
