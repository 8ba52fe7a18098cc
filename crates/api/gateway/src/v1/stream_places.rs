//! The places of `/v1/stream` at a node. A user gets another one only while more are free than that user holds, so one user never takes
//! more than half of what the others have left. Root has some more, which nobody else can take.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_frontend::auth::Identity;

use crate::refusal::{Code, Refused};

/// How many streams a node serves at once, and how many more for root.
const STREAMS_MAX: usize = 256;
const ROOT_STREAMS_MAX: usize = 32;

/// How many streams each user has. Without authentication they belong to no user.
static HELD: Mutex<BTreeMap<Option<String>, usize>> = Mutex::new(BTreeMap::new());

/// The place of one stream, until it is dropped.
pub(super) struct Place(Option<String>);

impl Place {
    pub fn take(identity: Option<Identity>) -> Result<Self, Refused> {
        let (user, is_root) = match identity {
            Some(Identity::User { name, is_root, .. }) => (Some(name), is_root),
            _ => (None, false),
        };
        let mut held = held();
        let (total, own) = (held.values().sum::<usize>(), held.get(&user).copied().unwrap_or(0));
        let free = (STREAMS_MAX + if is_root { ROOT_STREAMS_MAX } else { 0 }).saturating_sub(total);
        let why = match free {
            0 => format!("this node serves {total} streams already"),
            _ if user.is_some() && !is_root && own >= free => format!("your user has its share of {own} streams here"),
            _ => {
                *held.entry(user.clone()).or_default() += 1;
                return Ok(Self(user));
            }
        };
        Err(Refused(Code::TooManyRequests, format!("{why}: close one, or ask another node")))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut held = held();
        held.entry(self.0.clone()).and_modify(|count| *count -= 1);
        held.retain(|_, count| *count > 0);
    }
}

fn held() -> MutexGuard<'static, BTreeMap<Option<String>, usize>> {
    HELD.lock().unwrap_or_else(PoisonError::into_inner)
}
