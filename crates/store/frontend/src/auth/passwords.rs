//! bcrypt, on threads with low priority that do nothing else: a hash takes longer than a gateway may stand still.
//!
//! Go's client logs in again for each stream. So after a success the node remembers an HMAC of the password, under a key that only this
//! process has, beside the hash that it matched. A new password has a new hash, so nothing has to be invalidated.

use std::collections::HashMap;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_control::auth::{HASH_COSTS, Secret};
use quorate_runtime::background::{Priority, lower_priority};
use ring::hmac;
use tokio::sync::{OwnedMutexGuard, oneshot};

use super::random;
use crate::error::Error;
use crate::lock;

/// etcd's default cost, and the costs that a node accepts. Each step doubles the time.
const COST: u32 = 10;
/// bcrypt ignores the rest of a password.
const PASSWORD_BYTES_MAX: usize = 72;
const THREADS_MAX: usize = 2;
const QUEUE_LEN_MAX: usize = 128;
/// More than there can be users. Old hashes stay until the cache is full, and then all are forgotten.
const REMEMBERED_MAX: usize = 16_384;

type Job = Box<dyn FnOnce() + Send>;

/// The queue of the threads, which start with the first hash.
static JOBS: LazyLock<SyncSender<Job>> = LazyLock::new(|| {
    let (jobs, queue) = sync_channel::<Job>(QUEUE_LEN_MAX);
    let queue = Arc::new(Mutex::new(queue));
    for _ in 0..std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, THREADS_MAX)) {
        let queue = Arc::clone(&queue);
        let started = std::thread::Builder::new().name("passwords".to_owned()).spawn(move || {
            lower_priority(Priority::Low);
            std::iter::from_fn(|| lock(&queue).recv().ok()).for_each(|job| job());
        });
        if let Err(error) = started {
            tracing::error!("cannot start a thread for passwords: {error}");
        }
    }
    jobs
});

#[derive(Default)]
pub(crate) struct Passwords {
    cost: Option<u32>,
    remembered: Mutex<HashMap<Secret, (hmac::Key, hmac::Tag)>>,
}

impl Passwords {
    pub fn new(cost: Option<u32>) -> anyhow::Result<Self> {
        let (least, most) = HASH_COSTS.into_inner();
        anyhow::ensure!(HASH_COSTS.contains(&cost.unwrap_or(COST)), "`bcrypt_cost` is a number from {least} to {most}");
        Ok(Self { cost, ..Self::default() })
    }

    pub async fn hash(&self, password: &[u8]) -> Result<Secret, Error> {
        let (password, cost) = (significant(password).to_vec(), self.cost.unwrap_or(COST));
        let hash = run(move || bcrypt::hash(password, cost)).await?;
        Ok(Secret(hash.map_err(|_| Error::TooManyRequests)?.into())) // the machine has no randomness at present
    }

    pub fn is_remembered(&self, hash: &Secret, password: &[u8]) -> bool {
        let remembered = lock(&self.remembered);
        remembered.get(hash).is_some_and(|(key, tag)| hmac::verify(key, significant(password), tag.as_ref()).is_ok())
    }

    /// Whether the password has this hash. Without a hash it takes as long, so the time does not tell which users exist. The thread
    /// holds `turn`, so a client cannot fill the queue by disconnecting.
    pub async fn verify(
        &self,
        hash: Option<&Secret>,
        password: &[u8],
        turn: OwnedMutexGuard<()>,
    ) -> Result<bool, Error> {
        let text = hash.map(|hash| String::from_utf8_lossy(&hash.0).into_owned()).filter(|text| is_hash(text));
        let (copy, cost) = (significant(password).to_vec(), self.cost.unwrap_or(COST));
        let verifying = run(move || {
            let _turn = turn;
            let Some(text) = text else {
                drop(std::hint::black_box(bcrypt::hash(copy, cost)));
                return false;
            };
            bcrypt::verify(copy, &text).unwrap_or(false)
        });
        let (true, Some(hash)) = (verifying.await?, hash) else { return Ok(false) };
        let key = hmac::Key::new(hmac::HMAC_SHA256, &random::<32>()?);
        let (tag, mut remembered) = (hmac::sign(&key, significant(password)), lock(&self.remembered));
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(Secret(hash.0.to_vec().into()), (key, tag));
        Ok(true)
    }
}

/// Reads a bcrypt hash, as it is or in base64, which is how etcd takes it.
pub(crate) fn parse_hash(text: &str) -> Option<Secret> {
    let text = String::from_utf8(STANDARD.decode(text).unwrap_or_else(|_| text.into())).ok()?;
    is_hash(&text).then(|| Secret(text.into()))
}

fn is_hash(text: &str) -> bool {
    text.is_ascii() && text.parse::<bcrypt::HashParts>().is_ok_and(|parts| HASH_COSTS.contains(&parts.get_cost()))
}

fn significant(password: &[u8]) -> &[u8] {
    password.get(..PASSWORD_BYTES_MAX).unwrap_or(password)
}

async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let (answer, answered) = oneshot::channel();
    let job = move || {
        if !answer.is_closed() {
            let _ = answer.send(work()); // the client may leave meanwhile
        }
    };
    JOBS.try_send(Box::new(job)).map_err(|_| Error::TooManyLogins)?;
    answered.await.map_err(|_| Error::Stopped)
}
