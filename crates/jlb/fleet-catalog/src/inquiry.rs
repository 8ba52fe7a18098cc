//! Asks all machines of a fleet for their reports.
//!
//! A node does this for its clients, and every user that may write the fleet's key chooses the addresses. So an address is no more
//! trusted than what answers there:
//!
//! | danger | rule |
//! |--------|------|
//! | the node is made to talk to another program | only to port 6080, and only the one line of [`report::question`] |
//! | or to itself, or to its cloud's metadata | [`StoredFleet::read`] refuses loopback, link-local and multicast addresses |
//! | an impostor learns the secret | the line has a token that holds only for that address |
//! | an answer is endless, or never comes | limits in bytes and time, for each machine and for all together |
//! | a foreign answer reaches the client | it is read as a [`Report`], and no error quotes it |

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use quorate_runtime::interference;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};

use crate::PORT;
use crate::report::{self, Order, Report, TIMEOUT};
use crate::stored::{Secret, StoredFleet};

/// How long all machines together may take.
pub const INQUIRY_TIMEOUT: Duration = Duration::from_secs(4);
/// How many machines are asked at a time.
const ASKED_MAX: usize = 128;
/// The longest report, and the most that all reports together may have.
const REPORT_BYTES_MAX: usize = 1 << 20;
const REPORTS_BYTES_MAX: usize = 32 << 20;

/// Why a machine has no report.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Silence {
    #[error("{0}")]
    Unreachable(#[from] std::io::Error),
    #[error("no answer")]
    Late,
    #[error("too many machines before it were silent")]
    Unasked,
    #[error("its answer is longer than 1 MiB")]
    TooLong,
    #[error("the answers of all machines together are longer than 32 MiB")]
    NoRoom,
    #[error("it belongs to another fleet, or has another secret")]
    Foreign,
    #[error("its answer is no report")]
    Malformed,
}

/// What each machine has sent. It is still unread, since reading a large fleet's reports is work for a thread that may block.
pub struct Answers(BTreeMap<IpAddr, Result<Vec<u8>, Silence>>);

impl Answers {
    /// Whether any machine has taken the question, and so has the fleet's secret.
    #[must_use]
    pub fn has_any(self) -> bool {
        self.reports().any(|(_, report)| report.is_ok())
    }

    /// The reports, by the address of their machines.
    pub(crate) fn reports(self) -> impl Iterator<Item = (IpAddr, Result<Report, Silence>)> {
        let read = |bytes: Vec<u8>| match bytes.as_slice() {
            [] => Err(Silence::Foreign), // a machine hangs up on a wrong token
            bytes => Report::read(bytes).ok_or(Silence::Malformed),
        };
        self.0.into_iter().map(move |(address, answer)| (address, answer.and_then(read)))
    }
}

/// Asks all machines for their reports, with the flows of `client`. Ends within [`INQUIRY_TIMEOUT`].
pub async fn ask_all(fleet: &StoredFleet, client: Option<SocketAddr>) -> Answers {
    let deadline = Instant::now() + INQUIRY_TIMEOUT;
    let received_bytes = AtomicUsize::new(0);
    let ask = |address| {
        let question = report::question(&fleet.secret, address, client);
        ask_until(deadline, address, question, &received_bytes)
    };
    let asked: Vec<_> = fleet.machines.keys().copied().map(ask).collect();
    Answers(stream::iter(asked).buffer_unordered(ASKED_MAX).collect().await)
}

/// Asks a machine for its fleet. `None` if it runs with a cluster.
///
/// # Errors
/// When it does not answer, or has another secret.
pub async fn ask_for_fleet(secret: &Secret, machine: IpAddr) -> anyhow::Result<Option<StoredFleet>> {
    let answer = ask_one(machine, format!("{} {}\n", report::token(secret, machine), report::FLEET)).await?;
    Ok(StoredFleet::read(&answer).ok())
}

/// Has a machine without a cluster carry out an order.
///
/// # Errors
/// When it does not answer, or refuses.
pub async fn give_order(secret: &Secret, machine: IpAddr, order: &Order) -> anyhow::Result<()> {
    let text = serde_json::to_string(order)?;
    let signature = report::signature(secret, machine, &text);
    let answer = ask_one(machine, format!("{signature} {} {text}\n", report::ORDER)).await?;
    let refusal: Option<String> = serde_json::from_slice(&answer).map_err(|_| Silence::Malformed)?;
    refusal.map_or(Ok(()), |why| Err(anyhow::Error::msg(report::sentence(&why))))
}

async fn ask_one(machine: IpAddr, question: String) -> Result<Vec<u8>, Silence> {
    let (_, answer) = ask_until(Instant::now() + TIMEOUT, machine, question, &AtomicUsize::new(0)).await;
    Some(answer?).filter(|answer| !answer.is_empty()).ok_or(Silence::Foreign)
}

async fn ask_until(
    deadline: Instant,
    address: IpAddr,
    question: String,
    received_bytes: &AtomicUsize,
) -> (IpAddr, Result<Vec<u8>, Silence>) {
    let now = Instant::now();
    if now >= deadline {
        return (address, Err(Silence::Unasked));
    }
    let answer = timeout_at(deadline.min(now + TIMEOUT), ask(address, &question, received_bytes)).await;
    (address, answer.unwrap_or(Err(Silence::Late)))
}

async fn ask(address: IpAddr, question: &str, received_bytes: &AtomicUsize) -> Result<Vec<u8>, Silence> {
    let mut stream = interference::connect(&SocketAddr::from((address, PORT)).to_string()).await?;
    stream.write_all(question.as_bytes()).await?;
    let mut stream = stream.take(REPORT_BYTES_MAX as u64 + 1);
    let mut answer = Vec::with_capacity(1 << 10);
    loop {
        let length = stream.read_buf(&mut answer).await?;
        if length == 0 {
            return Ok(answer);
        }
        if answer.len() > REPORT_BYTES_MAX {
            return Err(Silence::TooLong);
        }
        if received_bytes.fetch_add(length, Ordering::Relaxed) + length > REPORTS_BYTES_MAX {
            return Err(Silence::NoRoom);
        }
    }
}
