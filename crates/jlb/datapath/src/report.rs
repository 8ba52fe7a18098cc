//! Answers the questions of [`quorate_fleet_catalog::report`] on the machine's TCP port, and names the reasons for drops.

use std::net::{Ipv4Addr, SocketAddr};

use quorate_fleet_catalog::report::{TIMEOUT, token};
use quorate_fleet_catalog::stored::StoredFleet;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::machine::Command;

const QUESTION_BYTES_MAX: u64 = 256;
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
        }
    }
}

/// What a machine is asked.
#[derive(Default)]
pub(crate) struct Question {
    /// `None` for a question of the process itself.
    token: Option<String>,
    pub client: Option<SocketAddr>,
}

impl Question {
    /// Whether it comes from a reader of the fleet's key.
    pub fn is_allowed(&self, fleet: &StoredFleet, me: Ipv4Addr) -> bool {
        let Some(given) = &self.token else { return true };
        fleet.secrets().map(|secret| token(secret, me)).any(|token| {
            let difference = given.bytes().zip(token.bytes()).fold(0, |difference, (a, b)| difference | (a ^ b));
            difference == 0 && given.len() == token.len()
        })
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
    let (given, client) = question.split_once(' ')?;
    let (reply, report) = oneshot::channel();
    let question = Question { token: Some(given.to_owned()), client: client.trim().parse().ok() };
    commands.send(Command::Report(question, reply)).await.ok()?;
    stream.write_all(&serde_json::to_vec(&report.await.ok()?).ok()?).await.ok()
}
