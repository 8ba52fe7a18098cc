//! Follows a client's request through gateways and loops.
//!
//! While the future of a request runs, a variable of the thread names the request ([`Served::enter`]). So the code that passes the request on
//! finds it there ([`Call::send`]), and no function between the two needs a further parameter.
//!
//! A call that belongs to no recorded request carries news all the same: for a workflow, a stream, or a request that arrived before the
//! recording began. So it is recorded too, as a heartbeat. Else a trace would call steps concurrent of which one has caused the other.

use std::cell::Cell;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_model::NodeId;
use quorate_model::label::Label;

use super::{Line, MessageId, NodeLine, Serial, Text, What, is_on, lock, own_loop, record_at};
use crate::clock;

const REPLY: Label = Label::new("Reply");

/// It begins with the time, so that a node that starts again repeats no number.
static NEXT_NUMBER: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(clock::wall_ms() << 20));

thread_local! {
    static CURRENT: Cell<Option<Serial>> = const { Cell::new(None) };
}

/// A request whose arrival was recorded.
#[derive(Clone, Copy, Debug)]
pub struct Served(Serial);

impl Served {
    /// Records that a request has arrived, if steps are recorded. `call` names its method or route, and never its keys.
    #[inline]
    #[must_use]
    pub fn arrive(call: &dyn fmt::Display) -> Option<Self> {
        if !is_on() {
            return None;
        }
        let request = next_serial()?;
        record_at(Line::Gateway, Some(request), What::Arrive, Text::Written(call.to_string().into()));
        Some(Self(request))
    }

    /// Says that the request runs on this thread, for one poll of its future.
    pub fn enter(self) -> Current {
        Current { outer: CURRENT.replace(Some(self.0)) }
    }

    /// Records how the request has ended: with [`What::Answer`] or [`What::Abandon`].
    pub fn end(self, what: What) {
        record_at(Line::Gateway, Some(self.0), what, REPLY.into());
    }
}

/// Runs the future of a request. If the request is recorded, so are the calls that the future makes.
pub fn within<F: Future>(served: Option<Served>, mut request: Pin<&mut F>) -> impl Future<Output = F::Output> {
    poll_fn(move |cx| {
        let _current = served.map(Served::enter);
        request.as_mut().poll(cx)
    })
}

/// A request runs on this thread. Dropping this puts the variable of the thread back, also after a panic.
#[must_use = "the request stops running when this is dropped"]
pub struct Current {
    outer: Option<Serial>,
}

impl Drop for Current {
    fn drop(&mut self) {
        CURRENT.set(self.outer);
    }
}

/// A message from a gateway to a loop or to another gateway. Its text, `NODE.CALL` or `NODE.CALL.REQUEST`, travels in a header.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    request: Option<Serial>,
    id: Serial,
    label: Label,
    /// The node whose gateway is called; `None` for a loop.
    gateway: Option<NodeId>,
}

impl Call {
    /// Records that the running task calls the gateway of another node, or with `None` a loop of this node.
    #[inline]
    #[must_use]
    pub fn send(name: &'static str, gateway: Option<NodeId>) -> Option<Self> {
        if !is_on() {
            return None;
        }
        let request = CURRENT.get();
        let call = Self { request, id: next_serial()?, label: Label::new(name), gateway };
        call.record(Line::Gateway, What::Send(MessageId::Call(call.id), call.callee()), call.label);
        Some(call)
    }

    /// The call that a header names, at the gateway of node `me`.
    #[must_use]
    pub fn from_header(text: &str, name: &'static str, me: NodeId) -> Option<Self> {
        let (node, numbers) = text.split_once('.')?;
        let node = node.parse().ok()?;
        let mut serials = numbers.split('.').map_while(|number| number.parse().ok().map(|number| Serial(node, number)));
        let id = serials.next()?;
        let request = serials.next();
        Some(Self { request, id, label: Label::new(name), gateway: Some(me) })
    }

    /// Records that the callee has taken the call, and returns the recorded request on whose behalf it works.
    pub fn on_taken(&self) -> Option<Served> {
        self.record(self.callee_line(), What::Receive(MessageId::Call(self.id), self.caller()), self.label);
        self.request.map(Served)
    }

    /// Records that the callee replies.
    pub fn on_replied(&self) {
        self.record(self.callee_line(), What::Send(MessageId::Reply(self.id), self.caller()), REPLY);
    }

    /// Records that the caller has the reply.
    pub fn on_reply_taken(&self) {
        self.record(Line::Gateway, What::Receive(MessageId::Reply(self.id), self.callee()), REPLY);
    }

    fn caller(&self) -> Option<NodeLine> {
        Some(NodeLine { node: self.id.0, line: Line::Gateway })
    }

    fn callee(&self) -> Option<NodeLine> {
        self.gateway.map(|NodeId(node)| NodeLine { node, line: Line::Gateway })
    }

    fn callee_line(&self) -> Line {
        self.gateway.map_or_else(own_loop, |_| Line::Gateway)
    }

    fn record(&self, line: Line, what: What, label: Label) {
        let label = if self.request.is_some() { label } else { label.heartbeat() };
        record_at(line, self.request, what, label.into());
    }
}

impl fmt::Display for Call {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.id.0, self.id.1)?;
        self.request.map_or(Ok(()), |Serial(_, request)| write!(out, ".{request}"))
    }
}

/// A step of a call that was not recorded when it was sent, and so has no number. News enters or leaves the trace there.
#[derive(Clone, Copy, Debug)]
pub enum LooseEnd {
    /// The gateway takes the call of another node.
    GatewayTakesCall,
    /// The gateway replies to it.
    GatewayReplies,
    /// The loop of this thread replies.
    LoopReplies,
    /// The gateway takes a reply.
    GatewayTakesReply,
}

impl LooseEnd {
    /// Records the step, if steps are recorded.
    #[inline]
    pub fn record(self) {
        if is_on() {
            self.record_with_unique_id();
        }
    }

    #[cold]
    fn record_with_unique_id(self) {
        let Some(id) = next_serial() else { return };
        let (line, what, label) = match self {
            Self::GatewayTakesCall => (Line::Gateway, What::Receive(MessageId::Call(id), None), Label::new("Request")),
            Self::GatewayReplies => (Line::Gateway, What::Send(MessageId::Reply(id), None), REPLY),
            Self::LoopReplies => (own_loop(), What::Send(MessageId::Reply(id), None), REPLY),
            Self::GatewayTakesReply => (Line::Gateway, What::Receive(MessageId::Reply(id), None), REPLY),
        };
        record_at(line, None, what, label.heartbeat().into());
    }
}

#[cold]
fn next_serial() -> Option<Serial> {
    let NodeId(node) = lock().as_ref()?.node;
    Some(Serial(node, NEXT_NUMBER.fetch_add(1, Ordering::Relaxed)))
}
