//! Who leads the election that a service follows, from the keys of its queue (`quorate_kv::lock`).
//!
//! A candidate is a key `NAME/LEASE`, whose value is the address of a target. The oldest one leads, and the revision that created it is the
//! fence. That is what `quorate elect`, our clients and etcd's Election service write, so all of them can campaign.

use std::collections::BTreeMap;

use quorate_kv::lock::{Mode, Place};
use quorate_kv::{KeyValue, LeaseId, Revision};

use crate::{Policy, Service, check_target_address};

/// The longest name of an election.
const NAME_BYTES_MAX: usize = 256;
/// How many of the oldest candidates are kept.
const CANDIDATES_MAX: usize = 256;
/// A longer value is no address.
const VALUE_BYTES_MAX: usize = 512;

/// The leader of an election.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leader {
    /// The address that it proclaims.
    pub address: String,
    /// A number that grows with each leader.
    pub fence: u64,
    /// The key that exists as long as it leads.
    pub key: String,
}

/// The candidates of one election.
#[derive(Debug)]
pub struct Candidates {
    name: String,
    /// By fence and key: the address, or why the candidate cannot get requests.
    queue: BTreeMap<(u64, String), Result<String, &'static str>>,
    /// The lowest fence of a candidate for which there was no room.
    left_out_from: Option<u64>,
}

impl Candidates {
    /// An election without candidates.
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), queue: BTreeMap::new(), left_out_from: None }
    }

    /// Notes that a key was written. Keys that are no place in this queue are ignored, as the queue itself ignores them.
    pub fn put(&mut self, key: &[u8], value: &[u8], created: u64, lease: i64) {
        let kv = KeyValue {
            key: key.to_vec().into(),
            create_revision: Revision(created),
            mod_revision: Revision(created),
            version: 1,
            value: Vec::new().into(),
            lease: LeaseId(lease),
        };
        let Some(place) = Place::of(&kv).filter(|place| place.name() == self.name.as_bytes()) else {
            return self.delete(key); // it may have been a place before it lost its lease
        };
        if self.left_out_from.is_some_and(|from| created >= from) {
            return;
        }
        let address = str::from_utf8(value).ok().map(str::trim);
        let address =
            address.filter(|address| address.len() <= VALUE_BYTES_MAX && check_target_address(address).is_ok());
        let address = match place.mode() {
            Mode::Shared => Err("is held as a shared lock"),
            Mode::Exclusive => address.map(str::to_owned).ok_or("has a leader whose value is not a target's address"),
        };
        self.queue.insert((created, String::from_utf8_lossy(key).into_owned()), address);
        if self.queue.len() > CANDIDATES_MAX {
            self.left_out_from = self.queue.pop_last().map(|((fence, _), _)| fence);
        }
    }

    /// Notes that a key was deleted.
    pub fn delete(&mut self, key: &[u8]) {
        self.queue.retain(|(_, known), _| known.as_bytes() != key);
    }

    /// Whether the keys have to be read again, because all candidates that were kept are gone and others were left out.
    pub fn is_exhausted(&self) -> bool {
        self.queue.is_empty() && self.left_out_from.is_some()
    }

    /// The leader.
    ///
    /// # Errors
    /// Why no target leads.
    pub fn leader(&self) -> Result<Leader, String> {
        let name = &self.name;
        match self.queue.first_key_value() {
            Some(((fence, key), Ok(address))) => {
                Ok(Leader { address: address.clone(), fence: *fence, key: key.clone() })
            }
            Some((_, Err(why))) => Err(format!("the election {name} {why}")),
            None => Err(format!("nobody leads the election {name}")),
        }
    }
}

/// How the keys of an election's candidates begin.
pub fn prefix(name: &str) -> String {
    format!("{name}/")
}

/// The key of the candidate with this lease.
pub fn candidate_key(name: &str, lease: i64) -> String {
    format!("{name}/{lease:x}")
}

/// Checks the setting `election`.
pub(crate) fn check(service: &Service) -> Result<(), String> {
    let Some(name) = &service.election else { return Ok(()) };
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
        return Err(format!("write the name that `quorate elect` takes, of 1 to {NAME_BYTES_MAX} bytes"));
    }
    if !service.groups.is_empty() {
        return Err("the leader gets all requests, so groups cannot share them: remove `groups`".to_owned());
    }
    if service.policy != Policy::default() || service.affinity.is_some() {
        return Err("the election chooses the target: remove `policy` and `affinity`".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn join(candidates: &mut Candidates, lease: i64, value: &str, created: u64) {
        candidates.put(candidate_key("db", lease).as_bytes(), value.as_bytes(), created, lease);
    }

    fn fence(candidates: &Candidates) -> Option<u64> {
        candidates.leader().ok().map(|leader| leader.fence)
    }

    #[test]
    fn the_oldest_place_leads_and_other_keys_do_not_count() {
        let mut candidates = Candidates::new("db");
        for (key, lease) in [("db/version", 0), ("db/1", 2), ("db/inner/3", 3)] {
            candidates.put(key.as_bytes(), b"x:1", 1, lease);
        }
        assert_eq!(fence(&candidates), None);
        join(&mut candidates, 0xa, "a:1", 9);
        join(&mut candidates, 0xb, "b:1", 7);
        join(&mut candidates, 0xb, "c:1", 7);
        assert_eq!(candidates.leader(), Ok(Leader { address: "c:1".to_owned(), fence: 7, key: "db/b".to_owned() }));
        candidates.delete(b"db/b");
        assert_eq!(fence(&candidates), Some(9));
    }

    #[test]
    fn a_holder_that_is_no_target_keeps_the_next_candidate_waiting() {
        for (key, value) in [("db/1", r#"{"owner":"backup"}"#), ("db/1", ""), ("db/1-shared", "a:1")] {
            let mut candidates = Candidates::new("db");
            candidates.put(key.as_bytes(), value.as_bytes(), 1, 1);
            join(&mut candidates, 2, "b:1", 2);
            assert_eq!(fence(&candidates), None, "{key} {value}");
        }
    }

    #[test]
    fn no_candidate_overtakes_one_that_was_left_out() {
        let mut candidates = Candidates::new("db");
        (1..=300_u16).rev().for_each(|number| join(&mut candidates, number.into(), "a:1", number.into()));
        for number in 1..=CANDIDATES_MAX as u16 {
            assert_eq!(fence(&candidates), Some(number.into()));
            candidates.delete(candidate_key("db", number.into()).as_bytes());
        }
        join(&mut candidates, 301, "a:1", 301);
        assert!(fence(&candidates).is_none() && candidates.is_exhausted());
    }
}
