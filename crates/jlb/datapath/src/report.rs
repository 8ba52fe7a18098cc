//! Answers the questions of [`quorate_fleet_catalog::report`] on the machine's TCP port, and names the reasons for drops.

use std::net::{IpAddr, SocketAddr};

use quorate_fleet_catalog::report::{FLEET, ORDER, Order, TIMEOUT, signature, token};
use quorate_fleet_catalog::stored::{Secret, StoredFleet};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::machine::Command;

const QUESTION_BYTES_MAX: u64 = 8 << 10;
const QUESTIONS_MAX: usize = 64;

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
    Behind,
    NotAllowed,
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
            Self::Behind => "behind",
            Self::NotAllowed => "not_allowed",
        }
    }
}

/// A line that has come to the machine's TCP port: a proof, and what is asked.
pub(crate) struct Question(String);

/// What a machine is asked.
pub(crate) enum Asked {
    /// With the flows of this client.
    Report(Option<SocketAddr>),
    Fleet,
    Order(Order),
}

impl Question {
    /// `None` unless it comes from a reader of the fleet's key or file.
    pub fn read(&self, fleet: &StoredFleet, me: IpAddr) -> Option<Asked> {
        let (given, rest) = self.0.split_once(' ')?;
        let order = rest.trim().split_once(' ').filter(|(word, _)| *word == ORDER).map(|(_, text)| text);
        let expected = |secret: &Secret| order.map_or_else(|| token(secret, me), |text| signature(secret, me, text));
        let is_proven = fleet.secrets().map(expected).any(|proof| {
            let difference = given.bytes().zip(proof.bytes()).fold(0, |difference, (a, b)| difference | (a ^ b));
            difference == 0 && given.len() == proof.len()
        });
        match (is_proven, order, rest.trim()) {
            (false, ..) => None,
            (_, Some(text), _) => serde_json::from_str(text).ok().map(Asked::Order),
            (_, None, FLEET) => Some(Asked::Fleet),
            (_, None, client) => Some(Asked::Report(client.parse().ok())),
        }
    }
}

/// Answers questions for ever.
pub(crate) async fn serve(listener: TcpListener, commands: mpsc::Sender<Command>) {
    let mut answering = JoinSet::new();
    loop {
        while answering.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, _)) if answering.len() < QUESTIONS_MAX => {
                answering.spawn(timeout(TIMEOUT, answer(stream, commands.clone())));
            }
            Ok(_) => {}
            Err(_) => sleep(TIMEOUT / 10).await, // out of descriptors
        }
    }
}

async fn answer(mut stream: TcpStream, commands: mpsc::Sender<Command>) -> Option<()> {
    let mut question = String::new();
    BufReader::new((&mut stream).take(QUESTION_BYTES_MAX)).read_line(&mut question).await.ok()?;
    let (reply, answer) = oneshot::channel();
    commands.send(Command::Question(Question(question), reply)).await.ok()?;
    stream.write_all(&answer.await.ok()?).await.ok()
}
