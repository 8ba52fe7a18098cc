//! Priorities of background work, such as copying and merging tables, or preparing segments of the log. Threads with a lower priority leave
//! the processors to the host's thread, which must renew leases and answer clients.
//!
//! Rejected: the lowest priority for all background work. The log can only be truncated when a checkpoint is on disk, so this work must
//! make progress under full load, too. And readers sometimes wait for a lock that a merging thread holds.

const NICENESS_MAX: i32 = 19;

/// The priority of background work: by how much its niceness is above that of the program.
#[derive(Clone, Copy, Debug)]
pub enum Priority {
    /// Gets a quarter of a processor that it shares with one busy thread of normal priority.
    Low = 5,
    /// Gets a tenth of it.
    Lowest = 10,
}

/// Lowers the priority of the calling thread, and of all threads that it starts from now on.
pub fn lower_priority(priority: Priority) {
    let own = rustix::process::getpriority_process(None).unwrap_or(0);
    // If the system does not allow it, the work is done with normal priority.
    let _ = rustix::process::setpriority_process(None, (own + priority as i32).min(NICENESS_MAX));
}

/// Runs `work` on a thread with low priority, which all threads that it starts inherit. Returns `None` if `work` panics.
pub fn run<T: Send>(work: impl FnOnce() -> T + Send) -> Option<T> {
    std::thread::scope(|scope| {
        let work = || {
            lower_priority(Priority::Low);
            work()
        };
        scope.spawn(work).join().ok()
    })
}
