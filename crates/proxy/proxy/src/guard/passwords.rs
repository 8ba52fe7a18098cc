//! Checks passwords on threads with low priority that do nothing else: one hash takes as long as thousands of requests.
//!
//! A request first waits for the turn of its client's address, and the job holds that turn until it is done. So the queue has at most one
//! job for each turn, a client that sends wrong passwords delays each other client by one hash, and the parallel requests of a
//! browser find the result of the first.
//!
//! After a success the process remembers a digest of the hash and the password, under a key that only it has. A new password has a new
//! hash, so nothing has to be invalidated, and a new configuration forgets nothing.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, RwLock};
use std::time::Duration;

use quorate_service_catalog::rules::PasswordHash;
use sha2::{Digest as _, Sha256};
use tokio::sync::oneshot;

use super::{crypt, subscriber_of};

const THREADS_MAX: usize = 4;
/// How many addresses have a job in the queue. Addresses with the same hash share a turn.
const TURNS: usize = 256;
/// How long a request waits for its check.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// Old passwords stay until there are so many, and then all are forgotten.
const REMEMBERED_MAX: usize = 65_536;
/// With this, a thread gets a tenth of a processor that it shares with a busy worker.
const NICENESS: i32 = 10;

type Job = Box<dyn FnOnce() + Send>;

/// Its threads start with the first request that has a password.
static CHECKER: LazyLock<Checker> = LazyLock::new(Checker::start);

struct Checker {
    jobs: SyncSender<Job>,
    turns: [tokio::sync::Mutex<()>; TURNS],
    hasher: RandomState,
    remembered: RwLock<HashSet<[u8; 32]>>,
}

/// What a user's password is checked against.
pub(super) struct Verifier {
    hash: PasswordHash,
    /// A digest of the hash and the process's key.
    salt: [u8; 16],
}

/// Too many passwords wait for their check.
pub(super) struct Busy;

impl Verifier {
    pub fn new(text: &str) -> Result<Self, String> {
        static KEY: LazyLock<[u8; 32]> = LazyLock::new(rand::random);
        let digest = Sha256::new().chain_update(*KEY).chain_update(text).finalize();
        Ok(Self { hash: text.parse()?, salt: std::array::from_fn(|at| digest[at]) })
    }

    pub fn has_hash_of(&self, other: &Self) -> bool {
        self.hash == other.hash
    }

    /// Whether the password has been right before.
    pub fn remembers(&self, password: &[u8]) -> bool {
        let digest = self.digest(password);
        CHECKER.remembered.read().unwrap_or_else(PoisonError::into_inner).contains(&digest)
    }

    /// Whether the password is right. Dropping the future gives the check up, unless it has begun.
    pub async fn verify(self: Arc<Self>, password: Vec<u8>, client: IpAddr) -> Result<bool, Busy> {
        let checking = async {
            let turn = CHECKER.turns[CHECKER.hasher.hash_one(subscriber_of(client)) as usize % TURNS].lock().await;
            if self.remembers(&password) {
                return Some(true);
            }
            let (answer, answered) = oneshot::channel();
            let job = move || {
                let _turn = turn;
                if !answer.is_closed() {
                    let _ = answer.send(self.verify_and_remember(&password)); // the client may leave meanwhile
                }
            };
            CHECKER.jobs.try_send(Box::new(job)).ok()?;
            answered.await.ok()
        };
        tokio::time::timeout(WAIT_MAX, checking).await.ok().flatten().ok_or(Busy)
    }

    fn verify_and_remember(&self, password: &[u8]) -> bool {
        if !crypt::verify(&self.hash, password) {
            return false;
        }
        let digest = self.digest(password);
        let mut remembered = CHECKER.remembered.write().unwrap_or_else(PoisonError::into_inner);
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(digest);
        true
    }

    /// Nobody outside can compute it, so the time of a look-up tells nothing.
    fn digest(&self, password: &[u8]) -> [u8; 32] {
        Sha256::new().chain_update(self.salt).chain_update(password).finalize().into()
    }
}

impl Checker {
    fn start() -> Self {
        let (jobs, queue) = sync_channel::<Job>(TURNS);
        let queue = Arc::new(Mutex::new(queue));
        for _ in 0..std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, THREADS_MAX)) {
            let queue = Arc::clone(&queue);
            let started = std::thread::Builder::new().name("passwords".to_owned()).spawn(move || {
                let _ = rustix::process::nice(NICENESS); // else the work has normal priority
                let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).recv().ok();
                std::iter::from_fn(next).for_each(|job| job());
            });
            if let Err(error) = started {
                tracing::error!("cannot start a thread for passwords: {error}");
            }
        }
        let turns = std::array::from_fn(|_| tokio::sync::Mutex::new(()));
        Self { jobs, turns, hasher: RandomState::new(), remembered: RwLock::default() }
    }
}
