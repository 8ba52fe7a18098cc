//! A cache of programs by the id of their source, so that a start neither reads nor hashes a definition.
//!
//! A source never changes, so an entry is never wrong. There are two generations: a hit moves an entry to the young one, and when that is
//! full the old one is dropped. Rejected: exact LRU, which needs a list for no gain here.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_herd::Program;

/// The size of one generation.
const GENERATION_BYTES_MAX: usize = 16 << 20;

/// What an entry costs beside its texts, roughly.
const ENTRY_BYTES: usize = 512;

/// What a start needs of a source.
pub struct Runnable {
    pub program: Arc<Program>,
    pub role_arn: String,
    /// The ARNs of the activities that the definition names.
    pub activities: Vec<String>,
    /// When all of these activities were last seen to exist.
    pub activities_seen: AtomicU64,
}

/// The cache.
#[derive(Default)]
pub struct Programs(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    young: HashMap<String, Arc<Runnable>>,
    young_bytes: usize,
    old: HashMap<String, Arc<Runnable>>,
}

impl Programs {
    pub fn get(&self, source: &str) -> Option<Arc<Runnable>> {
        let mut generations = self.lock();
        if let Some(runnable) = generations.young.get(source) {
            return Some(runnable.clone());
        }
        let runnable = generations.old.remove(source)?;
        generations.insert(source, runnable.clone());
        Some(runnable)
    }

    pub fn insert(&self, source: &str, runnable: Arc<Runnable>) {
        self.lock().insert(source, runnable);
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generations {
    fn insert(&mut self, source: &str, runnable: Arc<Runnable>) {
        let activity_bytes: usize = runnable.activities.iter().map(String::len).sum();
        let bytes = ENTRY_BYTES + runnable.program.definition.len() + runnable.program.about.len() + activity_bytes;
        if self.young_bytes + bytes > GENERATION_BYTES_MAX {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += bytes;
        self.young.insert(source.to_owned(), runnable);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_stays_as_long_as_it_is_used() {
        let program = Program::new(" ".repeat(1 << 20), false, None, String::new());
        let runnable =
            Arc::new(Runnable { program, role_arn: String::new(), activities: Vec::new(), activities_seen: 0.into() });
        let programs = Programs::default();
        programs.insert("used", runnable.clone());
        for number in 0..100 {
            programs.insert(&number.to_string(), runnable.clone());
            assert!(programs.get("used").is_some());
        }
        assert!(programs.get("0").is_none());
    }
}
