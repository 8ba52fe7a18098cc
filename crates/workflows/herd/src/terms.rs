//! A *term* is one period in which a node is the head of a shard. A call that leaves the cluster belongs to the term that has begun it, also
//! after that term has ended. So a planned stop, or a head that moves, runs no function twice.
//!
//! 1. A node whose term has ended lets its calls finish, and commits their results. Meanwhile it keeps writing the term's key.
//! 2. A head that finds a call of another term watches that key. It takes the call over when the key has not changed for a while, or is gone.
//!
//! Only speed and the number of repetitions depend on that time. A call that is taken over counts as interrupted in any case.
//!
//! Rejected: asking gossip whether the node lives. It takes longer to notice a crash, and a live node may not reach the shard.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{OnceCell, Semaphore};

use crate::store::{Shard, delete, put};
use crate::time::{Instant, sleep};
use crate::{layout, lock};

/// How often a term that has ended writes its key. It first waits, since most terms have no calls to finish.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a head waits for that, which includes the time until the earlier head learns that its term has ended.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The name of a term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Term(pub u64);

impl Term {
    /// Stands for a term that makes no calls any more.
    pub const NONE: Self = Self(0);
}

/// A term of this node.
pub(crate) struct Tenure {
    pub term: Term,
    pub shard: Shard,
    /// Has no permits, and is closed at the end of the term.
    lasting: Semaphore,
    /// The terms whose calls this one has met. Each cell is set when its term has fallen silent.
    others: Mutex<BTreeMap<Term, Arc<OnceCell<()>>>>,
}

impl Tenure {
    pub fn begin(term: Term, shard: &Shard) -> Arc<Self> {
        shard.outages.add(Duration::ZERO);
        Arc::new(Self { term, shard: shard.clone(), lasting: Semaphore::new(0), others: Mutex::default() })
    }

    pub fn end(&self) {
        self.lasting.close();
    }

    pub fn has_ended(&self) -> bool {
        self.lasting.is_closed()
    }

    pub async fn until_ended(&self) {
        let _ = self.lasting.acquire().await; // it can only fail
    }

    /// Step 1, until `calls` is done.
    pub async fn linger(&self, calls: impl Future<Output = ()>) {
        assert!(self.has_ended(), "only a term that has ended writes its key");
        let key = layout::term(self.term.0);
        let mut has_written = false;
        let renew = async {
            loop {
                sleep(RENEWAL_INTERVAL).await;
                has_written = true;
                let _ = self.shard.write(Vec::new(), vec![put(key.clone(), "")]).await; // the next one follows
            }
        };
        tokio::select! {
            biased;
            () = calls => {}
            () = renew => {}
        }
        if has_written {
            let _ = self.shard.write(Vec::new(), vec![delete(key)]).await; // or else the term falls silent
        }
    }

    /// Whether the calls of another term may be taken over.
    pub fn has_outlived(&self, other: Term) -> bool {
        other == Term::NONE || lock(&self.others).get(&other).is_some_and(|cell| cell.initialized())
    }

    /// Step 2. All executions of the shard share one watch.
    pub async fn outlive(&self, other: Term) {
        let cell = Arc::clone(lock(&self.others).entry(other).or_default());
        cell.get_or_init(|| self.watch(other)).await;
    }

    async fn watch(&self, other: Term) {
        let (key, mut seen, mut since) = (layout::term(other.0), None, Instant::now());
        loop {
            let asked_after = since.elapsed();
            match self.shard.get(&key).await.map(|found| found.map(|kv| kv.mod_revision)) {
                Ok(None) if seen.is_some() => return,
                Ok(found) if found == seen && asked_after >= SILENCE_MAX => break,
                Ok(found) if found == seen => {}
                Ok(found) => (seen, since) = (found, Instant::now()),
                Err(_) => since = Instant::now(), // the other node cannot have written either
            }
            sleep(RENEWAL_INTERVAL / 2).await;
        }
        if seen.is_some() {
            let _ = self.shard.write(Vec::new(), vec![delete(key)]).await; // a key that stays does no harm
        }
    }
}
