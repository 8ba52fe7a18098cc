//! What a machine tells `quorate jlb`: one line with a token and a question goes to its TCP port, and JSON comes back.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::PORT;
use crate::machine::Command;
use crate::stored::Secret;

const TIMEOUT: Duration = Duration::from_secs(2);
const QUESTION_BYTES_MAX: u64 = 256;
const REPORT_BYTES_MAX: u64 = 1 << 20;
const QUESTIONS_MAX: usize = 64;

/// The state of one machine. Counters of XDP go on over a restart, and the others begin at 0.
#[derive(Serialize, Deserialize, Default, Debug)]
#[serde(default)]
pub struct Report {
    /// See [`crate::Path::name`]. `None` for a machine that is only a tracker.
    pub path: Option<String>,
    /// Of its fleet.
    pub revision: u64,
    /// For each role with a table, how many flows it has.
    pub flows: BTreeMap<String, u64>,
    /// Of a host: the flows that count towards its limit.
    pub load: Option<u32>,
    /// Of a host that has one.
    pub limit: Option<u32>,
    /// Of a host: the offers that it has rejected.
    pub rejected: u64,
    /// Of a host that has restarted or was taken for dead: the flows that it has yet to ask the trackers for.
    pub claiming: u64,
    /// Of a tracker: the hosts whose flows it has not learned yet.
    pub recalling: Vec<Ipv4Addr>,
    /// The packets of clients and services that its programs have moved.
    pub xdp_packets: u64,
    /// Those that its process has moved.
    pub user_space_packets: u64,
    /// What clients have sent to each service.
    pub services: BTreeMap<String, Traffic>,
    /// Of an ingress: what it has sent to each host.
    pub hosts: BTreeMap<Ipv4Addr, Traffic>,
    /// Dropped packets, by the reason.
    pub dropped: BTreeMap<String, u64>,
    /// What it knows about the flows of the client that was asked about.
    pub sightings: Vec<Sighting>,
}

/// An amount of packets.
#[derive(Serialize, Deserialize, Clone, Copy, Default, Debug)]
pub struct Traffic {
    /// How many.
    pub packets: u64,
    /// Their length, from the IP header on.
    pub bytes: u64,
}

impl Traffic {
    /// Adds more.
    pub fn add(&mut self, packets: u64, bytes: u64) {
        (self.packets, self.bytes) = (self.packets.wrapping_add(packets), self.bytes.wrapping_add(bytes));
    }
}

/// One role's entry for a flow.
#[derive(Serialize, Deserialize, Debug)]
pub struct Sighting {
    /// `ingress`, `primary`, `secondary` or `host`.
    pub role: String,
    /// The service.
    pub service: String,
    /// Where the flow is.
    pub host: Ipv4Addr,
    /// Of a host: the tracker whose offer it has accepted. `None` for a flow from before the agent's start.
    pub decided_by: Option<Ipv4Addr>,
    /// The revision of the fleet in which that was.
    pub revision: Option<u64>,
    /// Of a host: when the flow opened, or was found at the start, in milliseconds since 1970.
    pub since_ms: Option<u64>,
}

/// Why a packet was dropped before a process saw it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    UnknownSender,
    Forged,
    Malformed,
    Fragment,
    OtherProtocol,
    TooBig,
    OverBudget,
    NotSent,
}

impl Refusal {
    pub fn name(self) -> &'static str {
        match self {
            Self::UnknownSender => "unknown_sender",
            Self::Forged => "forged",
            Self::Malformed => "malformed",
            Self::Fragment => "fragment",
            Self::OtherProtocol => "other_protocol",
            Self::TooBig => "too_big",
            Self::OverBudget => "over_budget",
            Self::NotSent => "not_sent",
        }
    }
}

/// Asks a machine for its report, with the flows of `client`.
///
/// # Errors
/// When it does not answer.
pub async fn ask(machine: Ipv4Addr, secret: &Secret, client: Option<SocketAddr>) -> anyhow::Result<Report> {
    let question = format!("{} {}\n", token(secret, machine), client.map(|it| it.to_string()).unwrap_or_default());
    let asked = async {
        let (mut stream, mut answer) = (TcpStream::connect((machine, PORT)).await?, Vec::new());
        stream.write_all(question.as_bytes()).await?;
        stream.take(REPORT_BYTES_MAX).read_to_end(&mut answer).await?;
        serde_json::from_slice(&answer).context("it belongs to another fleet")
    };
    timeout(TIMEOUT, asked).await.context("no answer")?
}

/// Answers questions for ever.
pub(crate) async fn serve(listener: TcpListener, token: String, commands: mpsc::Sender<Command>) {
    let mut answering = JoinSet::new();
    loop {
        while answering.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, _)) if answering.len() < QUESTIONS_MAX => {
                answering.spawn(timeout(TIMEOUT, answer(stream, token.clone(), commands.clone())));
            }
            Ok(_) => {}
            Err(_) => sleep(TIMEOUT / 10).await, // out of descriptors
        }
    }
}

async fn answer(mut stream: TcpStream, token: String, commands: mpsc::Sender<Command>) -> Option<()> {
    let mut question = String::new();
    BufReader::new((&mut stream).take(QUESTION_BYTES_MAX)).read_line(&mut question).await.ok()?;
    let (given, client) = question.split_once(' ')?;
    let difference = given.bytes().zip(token.bytes()).fold(0, |difference, (a, b)| difference | (a ^ b));
    (difference == 0 && given.len() == token.len()).then_some(())?;
    let (reply, report) = oneshot::channel();
    commands.send(Command::Report(client.trim().parse().ok(), reply)).await.ok()?;
    stream.write_all(&serde_json::to_vec(&report.await.ok()?).ok()?).await.ok()
}

pub(crate) fn token(secret: &Secret, machine: Ipv4Addr) -> String {
    format!("{:032x}", u128::from_le_bytes(secret.derive(&format!("report of {machine}"))))
}
