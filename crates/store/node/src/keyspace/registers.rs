//! Registers on quorums. Gateways hold a handle ([`Registers`]) to the loop that runs this node's storage and client of the registers;
//! [`RegisterAdapter`] is the adapter of that loop.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_control::swami::{State, Step};
use quorate_model::{Instant, NodeId, Pid};
use quorate_protocols::Message::{Local, Peer};
use quorate_protocols::abd::{self, LocalMessage, PeerMessage};
use quorate_runtime::clock;
use quorate_runtime::host::{AdapterContext, HostAdapter};
use tokio::sync::mpsc;

use super::admission::Admission;
use super::disk_shortage::DiskShortage;
use super::metrics::put_wal_metrics;
use super::processes::{Message, Role};
use super::{LoopMetrics, MoveReporter, Refusal, ReplyTo, Usage};

/// How often the node's log repeats that registers refuse new values.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A request to registers.
pub type RegisterRequest = abd::Request<Bytes, Bytes>;
/// An answer of registers.
pub type RegisterAnswer = abd::Answer<Bytes, Bytes>;
type Caller = ReplyTo<Result<RegisterAnswer, Refusal>>;

/// A request to the loop.
#[derive(Debug)]
pub enum RegisterLoopRequest {
    /// A request to registers, and where the answer is sent.
    Request(RegisterRequest, Caller),
    /// The connection to this node broke.
    Unreached(NodeId),
    /// Do everything that is due.
    Tick,
}

/// A handle to the loop.
#[derive(Clone, Debug)]
pub struct Registers {
    requests: mpsc::Sender<RegisterLoopRequest>,
    admission: Admission,
    /// How long to wait for an answer before the outcome is reported as unknown.
    request_timeout: Duration,
    used: Usage,
}

impl Registers {
    /// A handle to the loop that receives `asks`.
    #[must_use]
    pub fn new(requests: mpsc::Sender<RegisterLoopRequest>, request_timeout: Duration) -> Self {
        Self { requests, admission: Admission::default(), request_timeout, used: Usage::default() }
    }

    /// How long ago a client last used the registers on this node.
    pub(crate) fn unused_for(&self) -> Duration {
        self.used.elapsed()
    }

    /// How clients use the registers on this node.
    pub(crate) fn usage(&self) -> &Usage {
        &self.used
    }

    /// Sends a request, and waits until a quorum has answered.
    ///
    /// # Errors
    /// See [`Refusal`]. A write may take effect although no answer came.
    pub async fn ask(&self, request: RegisterRequest) -> Result<RegisterAnswer, Refusal> {
        self.used.note();
        match request {
            RegisterRequest::Write(..) => self.used.count_write(),
            _ => self.used.count_read(),
        }
        let permit = self.admission.admit().ok_or(Refusal::Busy)?;
        let request = |answer| RegisterLoopRequest::Request(request, answer);
        let answer = super::ask(&self.requests, "Ask", request, self.request_timeout).await??;
        permit.answered();
        Ok(answer)
    }
}

/// Turns requests into messages to this node's client of the registers, and the client's messages into answers.
pub struct RegisterAdapter {
    me: NodeId,
    keyspace: u32,
    callers: HashMap<u64, Caller>,
    token_next: u64,
    /// The client was told to forget all requests with tokens below this one, because no caller waits for them.
    forgotten_below: u64,
    /// Reports the steps of a move of the registers.
    reporter: MoveReporter,
    /// The number of the configuration that the processes were last told.
    configured: u64,
    /// Whether the storage was last told that its log has no space.
    is_full: bool,
    disk_shortage: DiskShortage,
    /// How many bytes the registers may take, unless the cluster has decided that; 0 means no limit.
    quota_bytes: u64,
    /// When the next warning about refused values is due.
    warning_due: Instant,
    metrics: LoopMetrics,
}

impl RegisterAdapter {
    /// Creates the adapter of the registers of `keyspace` on the node `me`.
    #[must_use]
    pub fn new(me: NodeId, keyspace: u32, reporter: MoveReporter, metrics: LoopMetrics, quota_bytes: u64) -> Self {
        // Requests of an earlier epoch may still be answered, so no token is ever used twice.
        let token_next = clock::wall_ms() << 20;
        Self {
            me,
            keyspace,
            callers: HashMap::new(),
            token_next,
            forgotten_below: token_next,
            reporter,
            configured: 0,
            is_full: false,
            disk_shortage: DiskShortage::default(),
            quota_bytes,
            warning_due: Instant::default(),
            metrics,
        }
    }

    fn pass_on(&mut self, request: RegisterRequest, caller: Caller, cx: &mut AdapterContext<'_, Role>) {
        if matches!(request, RegisterRequest::Write(_, Some(_)))
            && let Some(refusal) = self.lacks_room(cx)
        {
            return drop(caller.send(Err(refusal))); // the caller may have given up
        }
        let token = self.token_next;
        self.token_next += 1;
        self.callers.insert(token, caller);
        if !self.send(Pid::client, Local(LocalMessage::Ask { token, request }), cx) {
            self.answer(token, Err(Refusal::Busy));
        }
    }

    /// Forgets requests whose callers have given up.
    fn forget_requests(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let callers_len = self.callers.len();
        self.callers.retain(|_, caller| !caller.is_closed());
        if self.callers.len() == callers_len {
            return;
        }
        let below = self.callers.keys().copied().min().unwrap_or(self.token_next);
        if below > self.forgotten_below && self.send(Pid::client, Local(LocalMessage::Forget { below }), cx) {
            self.forgotten_below = below;
        }
    }

    /// Tells the processes which disks hold the registers, if that has changed.
    fn update_configuration(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let state = self.reporter.state();
        let Some(configuration) = self.decided(&state).filter(|it| it.number > self.configured) else { return };
        let configured = || Peer(PeerMessage::Configured(configuration.clone()));
        if self.send(Pid::storage, configured(), cx) && self.send(Pid::client, configured(), cx) {
            self.configured = configuration.number;
        } // else the next tick tries again
    }

    /// The disks that hold the registers, once the cluster has decided on them.
    fn decided<'s>(&self, state: &'s State) -> Option<&'s abd::Configuration> {
        state.keyspaces.get(&self.keyspace)?.registers.as_ref()
    }

    /// The decisions, if the registers are moving to this node.
    fn state_if_arriving(&self) -> Option<Arc<State>> {
        self.reporter.state_if_moving().filter(|state| state.lacks(self.keyspace, self.me))
    }

    /// If the registers are moving to this node, sends its storage a query. The storage answers when it has copied everything to its disk.
    fn advance_move(&self, cx: &mut AdapterContext<'_, Role>) {
        let Some(state) = self.state_if_arriving() else { return };
        let Some(configuration) = self.decided(&state).map(|it| it.number) else { return };
        let query = PeerMessage::Query { configuration, round: abd::Round { epoch: 0, number: 0 }, key: Bytes::new() };
        self.send(Pid::storage, Peer(query), cx); // if this fails, the next tick tries again
    }

    /// The storage has answered that query.
    fn on_copied(&mut self, cx: &AdapterContext<'_, Role>) {
        if let Some(state) = self.state_if_arriving() {
            self.reporter.report(&state, Step::Holds(self.me), cx.now);
        }
    }

    fn storage<'c>(&self, cx: &'c AdapterContext<'_, Role>) -> Option<&'c abd::Storage<Bytes, Bytes>> {
        cx.process(Pid::storage(self.me.0, self.keyspace))?.registers()?.storage()
    }

    /// Why the registers refuse new values, if they do.
    fn lacks_room(&mut self, cx: &AdapterContext<'_, Role>) -> Option<Refusal> {
        let (weight, deleted_len) =
            self.storage(cx).map_or((0, 0), |storage| (storage.weight(), storage.deleted_len()));
        let decided = self.reporter.directory().state.quota_bytes(self.keyspace);
        let refusal = match decided.unwrap_or(self.quota_bytes) {
            quota_bytes if quota_bytes > 0 && weight as u64 >= quota_bytes => Refusal::OverQuota,
            _ if cx.is_overloaded() => Refusal::LogFull,
            _ => return None,
        };
        if cx.now >= self.warning_due {
            self.warning_due = cx.now + WARNING_INTERVAL;
            let directory = self.reporter.directory();
            let keyspace = directory.state.keyspaces.get(&self.keyspace).map_or("", |keyspace| &keyspace.name);
            let log_bytes = cx.wal().bytes();
            tracing::warn!(%keyspace, weight, deleted_len, log_bytes, "registers take nothing new: {refusal}");
        }
        Some(refusal)
    }

    /// Sends a message to this node's client or storage. Returns whether it was accepted.
    fn send(
        &self,
        to: fn(u32, u32) -> Pid,
        message: abd::Message<Bytes, Bytes>,
        cx: &mut AdapterContext<'_, Role>,
    ) -> bool {
        cx.push(Pid::outside(self.me.0, self.keyspace), to(self.me.0, self.keyspace), message).is_ok()
    }

    fn answer(&mut self, token: u64, answer: Result<RegisterAnswer, Refusal>) {
        if let Some(caller) = self.callers.remove(&token) {
            let _ = caller.send(answer); // the caller may have given up
        }
    }
}

impl HostAdapter<Role> for RegisterAdapter {
    type Request = RegisterLoopRequest;

    fn on_request(&mut self, request: RegisterLoopRequest, cx: &mut AdapterContext<'_, Role>) {
        match request {
            RegisterLoopRequest::Request(request, caller) => {
                caller.on_taken();
                self.pass_on(request, caller, cx);
            }
            RegisterLoopRequest::Unreached(node) => {
                // If this fails, the client finds out by its timeout.
                self.send(Pid::client, Local(LocalMessage::Disconnected(node)), cx);
            }
            RegisterLoopRequest::Tick => {
                self.forget_requests(cx);
                self.advance_move(cx);
                self.update_configuration(cx);
            }
        }
    }

    fn after_batch(&mut self, cx: &mut AdapterContext<'_, Role>) {
        self.disk_shortage.set(cx.wal().is_short_of_space());
        let is_full = cx.wal().is_full();
        if is_full != self.is_full && self.send(Pid::storage, Local(LocalMessage::HasSpace(!is_full)), cx) {
            self.is_full = is_full;
        }
        let storage = self.storage(cx);
        self.metrics.update(
            cx.now,
            || cx.wal().sync_time(),
            |page| {
                put_wal_metrics(cx.wal(), page);
                page.gauge("quorate_registers_waiting", "Requests that wait for a quorum.", self.callers.len());
                let is_complete = storage.is_some_and(abd::Storage::is_complete);
                page.gauge(
                    "quorate_registers_whole",
                    "`quorum`: 1 when this node's storage counts towards quorums.",
                    is_complete,
                );
                let help = "About how many bytes the registers take, those that were deleted included.";
                page.gauge("quorate_registers_bytes", help, storage.map_or(0, abd::Storage::weight));
                let help = "Keys that were deleted: each keeps its name and its version.";
                page.gauge("quorate_registers_deleted", help, storage.map_or(0, abd::Storage::deleted_len));
            },
        );
    }

    fn on_message(&mut self, _: Pid, _: Pid, message: Message, cx: &mut AdapterContext<'_, Role>) {
        match message {
            Message::Registers(Local(LocalMessage::Answered { token, answer })) => self.answer(token, Ok(answer)),
            Message::Registers(Local(LocalMessage::Busy { token })) => self.answer(token, Err(Refusal::Busy)),
            Message::Registers(Peer(PeerMessage::QueryReply { .. })) => self.on_copied(cx),
            _ => {} // a message for a process
        }
    }
}
