//! Limits how many calls a node has under way to each service outside the cluster. Further calls wait here, where the engine knows that
//! they are not sent: that wait is no part of their timeouts, and a node that stops leaves them to the next one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use quorate_states_language::definition::Resource;
use tokio::sync::Semaphore;

use crate::lock;

/// How many calls to one service are under way at once. All HTTP tasks count as one service.
const CALLS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Places(Mutex<BTreeMap<String, Weak<Semaphore>>>);

impl Places {
    pub fn of(&self, resource: &Resource) -> Arc<Semaphore> {
        let service = match resource {
            Resource::Service { service, .. } => service.strip_prefix("aws-sdk:").unwrap_or(service),
            Resource::Lambda(_) | Resource::Activity(_) => "lambda",
        };
        self.named(service, CALLS_MAX)
    }

    /// Lets the tasks of an author who is over the rate ask in turn.
    pub fn of_author(&self, author: &str) -> Arc<Semaphore> {
        self.named(&format!(" {author}"), 1)
    }

    fn named(&self, name: &str, count: usize) -> Arc<Semaphore> {
        let mut all = lock(&self.0);
        all.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let places = Arc::new(Semaphore::new(count));
            all.retain(|_, places| places.strong_count() > 0);
            all.insert(name.to_owned(), Arc::downgrade(&places));
            places
        })
    }
}
