//! The line between `dev` and each of its nodes: a pair of sockets, one of which is the node's standard input. It has no name and no port,
//! so no other process can reach it. Each message is a line of JSON.
//!
//! | the node sends | `dev` sends |
//! |----------------|-------------|
//! | `Hello`, before it opens its folder | `Conditions`, and again after each change |
//! | `Applied`, when conditions are in force | |
//! | `Ask`, for a request below `/v1/dev/` | `Answer` |
//! | `Relayed`, when it passes on the answer to a `POST` | |
//!
//! The line ends when `dev` does, however that happens, and the node then stops. Rejected: SIGTERM as the signal for the parent's death,
//! since a paused node would not see it, and would keep its ports for good.

use std::collections::BTreeMap;
use std::io::{BufRead as _, Write as _};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use http::{Method, StatusCode};
use quorate_gateway::v1::dev::Controls;
use rustix::process::{Signal, getpid, kill_process, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::control::{Control, Request};
use super::faults::impairment::{Conditions, IMPAIRMENT};

/// How long a node waits for an answer of `dev`.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The most requests of one node that wait for `dev`.
const ASKED_LEN_MAX: usize = 32;

#[derive(Serialize, Deserialize)]
enum FromNode {
    Hello,
    Applied(Conditions),
    Ask { id: u64, request: Request },
    Relayed,
}

#[derive(Serialize, Deserialize)]
enum ToNode {
    Conditions(Conditions),
    Answer { id: u64, status: u16, body: String },
}

fn line_of(message: &impl Serialize) -> Vec<u8> {
    format!("{}\n", json!(message)).into_bytes()
}

/// The end of `dev`, for all processes of one node.
#[derive(Clone)]
pub struct DevEnd {
    pub node: u32,
    pub control: Control,
    pub wanted: watch::Sender<Conditions>,
    pub applied: watch::Sender<Conditions>,
    /// Changes each time that the node passes on the answer to a `POST`.
    pub relayed: watch::Sender<()>,
}

impl DevEnd {
    /// Serves one process of the node, until that process ends.
    pub async fn serve(self, socket: UnixStream) -> anyhow::Result<()> {
        socket.set_nonblocking(true)?;
        let (incoming, mut outgoing) = tokio::net::UnixStream::from_std(socket)?.into_split();
        let mut lines = BufReader::new(incoming).lines();
        let mut wanted = self.wanted.subscribe();
        let mut asked = FuturesUnordered::new();
        loop {
            let message = tokio::select! {
                line = lines.next_line() => {
                    let Some(line) = line? else { return Ok(()) };
                    match serde_json::from_str(&line) {
                        Ok(FromNode::Hello) => wanted.mark_changed(),
                        Ok(FromNode::Applied(conditions)) => drop(self.applied.send_replace(conditions)),
                        Ok(FromNode::Ask { id, request }) => asked.push(self.answer(id, request)),
                        Ok(FromNode::Relayed) => self.relayed.send_replace(()),
                        Err(_) => {} // a node that executes itself again may leave half a line
                    }
                    continue;
                }
                Ok(()) = wanted.changed() => ToNode::Conditions(wanted.borrow_and_update().clone()),
                Some(answer) = asked.next() => answer,
            };
            outgoing.write_all(&line_of(&message)).await?;
        }
    }

    async fn answer(&self, id: u64, request: Request) -> ToNode {
        let (status, body) = self.control.answer(&request, self.node).await;
        ToNode::Answer { id, status: status.as_u16(), body: body.to_string() }
    }
}

/// The flags that a node has beside those of `quorate serve`, if `dev` starts it.
#[derive(clap::Args, Debug)]
pub struct LineArgs {
    /// In the demo, the way to the machines of JLB.
    #[arg(long)]
    demo_gate: Option<SocketAddr>,
}

/// Puts this process, which is about to run a node, under the conditions that `dev` sets.
///
/// # Errors
/// When `dev` has not started this process.
pub fn attach_node(args: &LineArgs) -> anyhow::Result<()> {
    set_parent_process_death_signal(Some(Signal::CONT)).context("cannot ask to be woken when `dev` dies")?;
    let end = NodeEnd::open(args).context("only `quorate dev` starts this command: use `quorate serve`")?;
    if let Some(gate) = args.demo_gate {
        IMPAIRMENT.gate.get_or_init(|| gate);
    }
    quorate_runtime::interference::install(&IMPAIRMENT);
    quorate_gateway::v1::dev::install(end);
    Ok(())
}

/// The end of a node.
struct NodeEnd {
    mode: &'static str,
    socket: Mutex<UnixStream>,
    /// By random numbers, so that no answer to an earlier process of this node fits.
    asked: Mutex<BTreeMap<u64, oneshot::Sender<(StatusCode, String)>>>,
}

impl NodeEnd {
    /// Returns once the conditions are in force, so that a node that starts during a cut is cut off from its first moment.
    fn open(args: &LineArgs) -> anyhow::Result<&'static Self> {
        let socket = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
        socket.peer_addr()?;
        let lines = std::io::BufReader::new(socket.try_clone()?).lines().map_while(Result::ok);
        let mut messages = lines.filter_map(|line| serde_json::from_str(&line).ok());
        let mode = if args.demo_gate.is_some() { "demo" } else { "plain" };
        let end: &Self = Box::leak(Box::new(Self { mode, socket: Mutex::new(socket), asked: Mutex::default() }));
        end.send(&FromNode::Hello);
        let first = messages.find(|message| matches!(message, ToNode::Conditions(_)));
        end.on_message(first.context("its line has ended")?);
        let listen = move || {
            messages.for_each(|message| end.on_message(message));
            kill_process(getpid(), Signal::TERM)
        };
        std::thread::Builder::new().name("dev-line".to_owned()).spawn(listen)?;
        Ok(end)
    }

    fn on_message(&self, message: ToNode) {
        match message {
            ToNode::Conditions(conditions) => {
                IMPAIRMENT.set(conditions.clone());
                self.send(&FromNode::Applied(conditions));
            }
            ToNode::Answer { id, status, body } => {
                let Some(waiting) = self.asked.lock().unwrap_or_else(PoisonError::into_inner).remove(&id) else {
                    return;
                };
                let _ = waiting.send((StatusCode::from_u16(status).unwrap_or_default(), body)); // the client may have left
            }
        }
    }

    fn send(&self, message: &FromNode) {
        // If `dev` has ended, the thread that listens stops this process.
        let _ = self.socket.lock().unwrap_or_else(PoisonError::into_inner).write_all(&line_of(message));
    }

    /// Sends a request, unless too many wait.
    fn ask(&self, request: Request) -> Option<oneshot::Receiver<(StatusCode, String)>> {
        let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        if asked.len() >= ASKED_LEN_MAX {
            return None;
        }
        let (id, (answer, answered)) = (rand::random(), oneshot::channel());
        asked.insert(id, answer);
        drop(asked);
        self.send(&FromNode::Ask { id, request });
        Some(answered)
    }
}

impl Controls for NodeEnd {
    fn mode(&self) -> &'static str {
        self.mode
    }

    fn answer<'a>(&'a self, method: &'a Method, path: &'a str, body: Bytes) -> BoxFuture<'a, (StatusCode, String)> {
        Box::pin(async move {
            let refusal = |status, why: &str| (status, json!({ "error": why }).to_string());
            let body = String::from_utf8_lossy(&body).into_owned();
            let Some(answered) = self.ask(Request { method: method.to_string(), path: path.to_owned(), body }) else {
                return refusal(StatusCode::SERVICE_UNAVAILABLE, "too many requests wait for `quorate dev`");
            };
            match timeout(ANSWER_WITHIN, answered).await {
                Ok(Ok(answer)) => {
                    if method == Method::POST {
                        self.send(&FromNode::Relayed);
                    }
                    answer
                }
                _ => refusal(StatusCode::GATEWAY_TIMEOUT, "`quorate dev` does not answer: is it suspended?"),
            }
        })
    }
}
