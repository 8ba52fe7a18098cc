//! This proxy's copy of all records. One follower writes it, and each keeper reads its own record.
//!
//! Rejected: a follower for each service. With a thousand sites, each proxy would hold a thousand watches and renew as many leases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::Challenges;
use crate::record::Record;

/// See the module.
#[derive(Default)]
pub struct Records {
    state: Mutex<State>,
    /// Those of the records. A challenge is answered as soon as the call that brings its record returns.
    pub challenges: Arc<Challenges>,
}

#[derive(Default)]
struct State {
    by_service: BTreeMap<String, watch::Sender<Known>>,
    /// What is known of a record that is not in `by_service`.
    others: Known,
}

/// What a proxy knows of one record.
#[derive(Clone, PartialEq, Default)]
pub(crate) enum Known {
    #[default]
    Unread,
    Unreadable(String),
    /// A record that does not exist is empty.
    Read(Arc<Record>),
}

impl Records {
    /// Takes the bytes of a service's record, which are `None` while there is no record, or the reason why they cannot be read. `place` is
    /// the name of its file or key.
    pub fn on_record(&self, service: &str, place: &str, read: Result<Option<&[u8]>, String>) {
        let known = match read.and_then(|bytes| Record::parse(bytes, place)) {
            Ok(record) => Known::Read(Arc::new(record)),
            Err(why) => Known::Unreadable(why),
        };
        self.set(service, self.state().by_service.entry(service.to_owned()).or_default(), &known);
    }

    /// Notes that only these services have records.
    pub fn on_listed(&self, services: &BTreeSet<String>) {
        self.set_all(Known::Read(Arc::default()), services);
    }

    /// Notes that no record can be read.
    pub fn on_unreadable(&self, why: String) {
        self.set_all(Known::Unreadable(why), &BTreeSet::new());
    }

    /// Forgets the services that have neither a record nor a keeper.
    pub fn forget_unused(&self) {
        let State { by_service, others } = &mut *self.state();
        by_service.retain(|_, known| known.receiver_count() > 0 || *known.borrow() != *others);
    }

    pub(crate) fn subscribe(&self, service: &str) -> watch::Receiver<Known> {
        let State { by_service, others } = &mut *self.state();
        by_service.entry(service.to_owned()).or_insert_with(|| watch::Sender::new(others.clone())).subscribe()
    }

    fn set_all(&self, known: Known, except: &BTreeSet<String>) {
        let mut state = self.state();
        for (service, sender) in state.by_service.iter().filter(|(service, _)| !except.contains(*service)) {
            self.set(service, sender, &known);
        }
        state.others = known;
    }

    fn set(&self, service: &str, sender: &watch::Sender<Known>, known: &Known) {
        if *sender.borrow() == *known {
            return;
        }
        if let Known::Read(record) = known {
            self.challenges.set(service, record.order.as_ref());
        }
        sender.send_replace(known.clone());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
