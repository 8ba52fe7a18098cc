//! The number of files that this process may have open. Each connection takes one, and the store, the log and the links to other nodes need
//! some, without which the node ends.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the process's limit as far as the system allows. systemd starts programs with 1,024, because some still use `select`, and allows
/// far more. A process that may not raise its limit keeps it.
pub fn raise() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
    {
        tracing::warn!("the process keeps its limit of {} open files: {error}", max());
    }
}

/// How many files the process may have open.
#[must_use]
pub fn max() -> usize {
    getrlimit(Resource::Nofile).current.map_or(usize::MAX, |max| usize::try_from(max).unwrap_or(usize::MAX))
}

/// How many files the process has open; `None` if the system does not say.
#[must_use]
pub fn open() -> Option<usize> {
    Some(std::fs::read_dir("/dev/fd").ok()?.count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_as_many_files_as_it_may_give_itself() {
        let limit = getrlimit(Resource::Nofile);
        let fewer = limit.current.map_or(1 << 20, |current| current - 1);
        setrlimit(Resource::Nofile, Rlimit { current: Some(fewer), ..limit }).expect("anybody may have fewer");
        assert_eq!(max() as u64, fewer);
        raise();
        assert_eq!(getrlimit(Resource::Nofile).current, limit.maximum);
        assert!(open().is_some_and(|open| open > 2 && open < max()));
    }
}
