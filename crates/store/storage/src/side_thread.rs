//! A thread for work that a checkpoint makes due, and that must not delay the next one.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

/// Runs one piece of work at a time.
#[derive(Default)]
pub(super) struct SideThread(Mutex<Option<JoinHandle<()>>>);

impl SideThread {
    fn thread(&self) -> MutexGuard<'_, Option<JoinHandle<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_busy(&self) -> bool {
        self.thread().as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Starts `work`, unless the last one still runs or no thread can start. Then the next checkpoint tries again.
    pub fn start(&self, name: &str, work: impl FnOnce() + Send + 'static) {
        if !self.is_busy() {
            *self.thread() = std::thread::Builder::new().name(name.to_owned()).spawn(work).ok();
        }
    }

    pub fn join(&self) {
        let thread = self.thread().take();
        let _ = thread.map(JoinHandle::join); // a panic of the thread was logged, and no one is left to return an error to
    }
}
