//! The processes below a process.

use rustix::process::{Pid, Signal, kill_process};

pub(crate) fn children(of: Pid) -> Vec<Pid> {
    let threads = std::fs::read_dir(format!("/proc/{}/task", of.as_raw_nonzero())).into_iter().flatten().flatten();
    let lists: Vec<_> =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok()).collect();
    lists.iter().flat_map(|list| list.split(' ')).filter_map(|id| Pid::from_raw(id.parse().ok()?)).collect()
}

/// Sends a signal to all descendants. A parent gets it before its children, so that a script does not go on with its next line.
pub(crate) fn signal_below(top: Pid, signal: Signal) {
    let (mut all, mut next) = (children(top), 0);
    while let Some(id) = all.get(next) {
        all.extend(children(*id));
        next += 1;
    }
    for id in all {
        let _ = kill_process(id, signal); // it may have ended a moment ago
    }
}
