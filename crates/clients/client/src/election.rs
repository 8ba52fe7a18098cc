//! Observes an election: reads the leader, then waits until the leader's key changes.
//!
//! Rejected: etcd's Observe stream. It does not say that nobody leads, and a node that stands still looks like a leader that stays.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use crate::api::path_of_key;
use crate::client::{ANSWER_WITHIN, Client, OUTAGE_MAX, read_answer};
use crate::entry::{Entry, base64, etcd_number};
use crate::error::Error;
use crate::http::{Call, error_in};

/// etcd's Election service has no status for an election without candidates, only this text.
const NO_LEADER: &str = "election: no leader";
/// How long one request waits for a change.
const WAIT: Duration = Duration::from_secs(5);
/// How often to ask while nobody leads, or no node answers.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The leader of an election. A candidate is a lock with a [`value`](crate::LockOptions::value).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Leader {
    /// What it proclaims, such as its address.
    pub value: Vec<u8>,
    /// A number that grows with each new leader.
    pub fence: u64,
    /// The key that exists as long as it leads.
    pub key: Vec<u8>,
}

/// Follows the leaders of one election.
#[derive(Debug)]
pub struct Observer {
    client: Client,
    name: String,
    /// What [`Observer::changed`] returned last.
    reported: Option<Option<Leader>>,
}

impl Observer {
    /// The first call returns the present leader. Each further call waits for another leader or another value. `None` means that nobody
    /// leads. Leaders that follow each other quickly may be skipped, but never the newest. Dropping the future loses nothing.
    ///
    /// # Errors
    /// [`Error::Unreachable`] when no node has answered for 10 s; see [`Error`]. The observer can be used again after an error.
    pub async fn changed(&mut self) -> Result<Option<Leader>, Error> {
        let mut wait_from = Instant::now();
        loop {
            let (leader, revision) = self.read().await?.unzip();
            if self.reported.as_ref() != Some(&leader) {
                self.reported = Some(leader.clone());
                return Ok(leader);
            }
            sleep_until(wait_from).await;
            wait_from = Instant::now() + POLL_INTERVAL;
            if let Some((leader, revision)) = leader.zip(revision) {
                let path = format!("{}?after={revision}&wait={}", path_of_key(&leader.key), WAIT.as_secs());
                // However the wait ends, the next read says what is true.
                let _ = self.client.first_answer(&Call::new(Method::GET, &path, Bytes::new()), 2 * WAIT).await;
            }
        }
    }

    async fn read(&self) -> Result<Option<(Leader, u64)>, Error> {
        let until = Instant::now() + OUTAGE_MAX;
        loop {
            match self.client.leader_and_revision(&self.name).await {
                Err(Error::Unreachable(_)) if Instant::now() < until => sleep(POLL_INTERVAL).await,
                outcome => return outcome,
            }
        }
    }
}

impl Client {
    /// The leader of an election, or `None` if nobody leads.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn leader(&self, name: &str) -> Result<Option<Leader>, Error> {
        Ok(self.leader_and_revision(name).await?.map(|(leader, _)| leader))
    }

    /// Follows the leaders of an election, without taking part in it.
    #[must_use]
    pub fn observe(&self, name: impl Into<String>) -> Observer {
        Observer { client: self.clone(), name: name.into(), reported: None }
    }

    async fn leader_and_revision(&self, name: &str) -> Result<Option<(Leader, u64)>, Error> {
        let call = Call::etcd("election/leader", &json!({ "name": base64(name.as_bytes()) }));
        let answer = self.first_answer(&call, ANSWER_WITHIN).await?;
        if !answer.status().is_success() && error_in(answer.body()) == NO_LEADER {
            return Ok(None);
        }
        read_answer(&answer, leader_in).map(Some)
    }
}

fn leader_in(answer: &Value) -> Option<(Leader, u64)> {
    let Entry { key, value, created, .. } = Entry::from_etcd(answer.get("kv")?)?;
    Some((Leader { value, fence: created, key }, etcd_number(&answer["header"]["revision"])?))
}
