//! The client of a log: takes requests on a node, numbers them, and asks its member until they are answered.
//!
//! The number ensures that a command is applied once, however often the client retries. When a client dies, its open requests end: each was
//! applied once or not at all, and no other process proposes it again. The queue of requests is bounded, and the client refuses further
//! requests at once. The pause between retries grows while no answer comes.
//!
//! Where links or disks are slow, a retry would send every command several times. So a client that measures retries only what has waited
//! for twice as long as answers usually take, or what its member may have dropped.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::fmt::Debug;
use core::marker::PhantomData;
use core::time::Duration;

use quorate_model::time::Latency;
use quorate_model::{Context, Event, Instant, Machine, Pid, Process, Service};

use super::local::{Local, LocalMessage, Request};
use super::members::check_members;
use super::{Entry, OperationId};

/// After a change of configuration, the first pause is the usual one divided by this.
const AFTER_MOVE: u32 = 16;

/// How much may wait, and how long to wait before asking again.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClientBounds {
    /// Requests that may wait for their answers.
    pub waiting_len_max: usize,
    /// Approximate bytes of the commands that may wait.
    pub waiting_weight_max: usize,
    /// How long to wait before asking again: at least this, at most twice this.
    pub retry_after: Duration,
    /// While no answer comes, the pause doubles up to this.
    pub retry_after_max: Duration,
    /// Approximate bytes of the commands that are retried at once, oldest first. A single command may be larger.
    pub again_weight_max: usize,
}

impl Default for ClientBounds {
    fn default() -> Self {
        Self {
            waiting_len_max: 16_384,
            waiting_weight_max: 64 << 20,
            retry_after: Duration::from_millis(100),
            retry_after_max: Duration::from_millis(1_600),
            again_weight_max: 4 << 20,
        }
    }
}

/// The protocol that orders a log. It tells the client which process on its node is the member.
pub trait OrderedBy: Clone + Eq + Ord + core::hash::Hash + Debug {
    /// The service in the member's address.
    const MEMBER: Service;
}

/// The process that takes requests on a node, for a log over the machine `M` that `O` orders.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Client<M: Machine, O> {
    bounds: ClientBounds,
    /// Durable: which epoch this is, counted from 1.
    epoch: u64,
    /// The number of the next request.
    next: u64,
    waiting: BTreeMap<u64, Waiting<M::Command, M::Query>>,
    waiting_weight: usize,
    /// Requests below this number were asked before the last alarm, so it is time to ask them again.
    old_below: u64,
    /// The pause before the next retry.
    pause: Duration,
    /// `None` if requests are retried whatever their age.
    pace: Option<Box<Pace>>,
    ordered_by: PhantomData<O>,
}

/// How long answers take.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
struct Pace {
    queries: Latency,
    commands: Latency,
    /// Requests below this number were asked before the member's last new configuration or leader.
    moved_below: u64,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Waiting<C, Q> {
    user: Pid,
    token: u64,
    request: Request<C, Q>,
    /// When the user asked, if the client measures.
    asked: Option<Instant>,
}

/// The alarm of a client: it is time to ask again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct AskAgain;

/// The record of a client: this epoch began.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct EpochBegan(pub u64);

impl<M: Machine, O: OrderedBy> Client<M, O> {
    /// A client before its first start.
    #[must_use]
    pub fn new(bounds: ClientBounds) -> Self {
        Self {
            pause: bounds.retry_after,
            bounds,
            epoch: 0,
            next: 1,
            waiting: BTreeMap::new(),
            waiting_weight: 0,
            old_below: 0,
            pace: None,
            ordered_by: PhantomData,
        }
    }

    /// Lets the client measure how long answers take, and retry no request that is still in time.
    #[must_use]
    pub fn measuring(self) -> Self {
        Self { pace: Some(Box::default()), ..self }
    }

    /// How many requests wait for their answers.
    #[must_use]
    pub fn waiting_len(&self) -> usize {
        self.waiting.len()
    }

    fn on_ask(&mut self, user: Pid, token: u64, request: Request<M::Command, M::Query>, cx: &mut Context<'_, Self>) {
        if let Request::Members(next) = &request
            && let Err(error) = check_members(&next.nodes)
        {
            return cx.send(user, LocalMessage::Unfit { token, error });
        }
        let weight = weight_of::<M>(&request);
        let is_full = self.waiting.len() >= self.bounds.waiting_len_max
            || self.waiting_weight + weight > self.bounds.waiting_weight_max;
        // A peek waits for no other node, so it is answered also when many others wait.
        if is_full && !matches!(request, Request::Peek(_)) {
            return cx.send(user, LocalMessage::Busy { token });
        }
        let number = self.next;
        self.next += 1;
        if self.waiting.is_empty() {
            self.set_alarm(cx);
        }
        self.waiting_weight += weight;
        let asked = self.pace.is_some().then_some(cx.now);
        self.waiting.insert(number, Waiting { user, token, request, asked });
        self.tell_member(number, cx);
    }

    fn tell_member(&self, number: u64, cx: &mut Context<'_, Self>) {
        let Some(waiting) = self.waiting.get(&number) else { return };
        let operation = OperationId { owner: cx.me.node, epoch: self.epoch, number };
        let done_below = self.waiting.keys().next().copied().unwrap_or(number);
        let message = match &waiting.request {
            Request::Query(query) => LocalMessage::Read { operation, query: query.clone() },
            Request::Peek(query) => LocalMessage::Peek { operation, query: query.clone() },
            Request::Command(command) => LocalMessage::Order(Entry { operation, done_below, command: command.clone() }),
            Request::Members(next) => {
                LocalMessage::OrderMembers(Entry { operation, done_below, command: next.clone() })
            }
        };
        cx.send(Pid { service: O::MEMBER, ..cx.me }, message);
    }

    /// An operation was applied. It has no answer if it changed the members, or if no node kept the answer.
    fn on_applied(&mut self, operation: OperationId, answer: Option<M::Answer>, cx: &mut Context<'_, Self>) {
        let Some(Waiting { user, token, request, .. }) = self.finish(operation, cx) else { return };
        let message = match (answer, request) {
            (Some(answer), _) => LocalMessage::Answered { token, answer },
            (None, Request::Command(_)) => LocalMessage::Executed { token },
            (None, Request::Members(_)) => LocalMessage::MembersChanged { token },
            (None, Request::Query(_) | Request::Peek(_)) => LocalMessage::NotMember { token },
        };
        cx.send(user, message);
    }

    /// Our own node is not a member, so it cannot serve the request.
    fn on_refused(&mut self, operation: OperationId, cx: &mut Context<'_, Self>) {
        if let Some(Waiting { user, token, .. }) = self.finish(operation, cx) {
            cx.send(user, LocalMessage::NotMember { token });
        }
    }

    /// Removes the request from the queue. `None` if it belongs to an earlier epoch, or was answered before.
    fn finish(&mut self, operation: OperationId, cx: &mut Context<'_, Self>) -> Option<Waiting<M::Command, M::Query>> {
        let number = (operation.epoch == self.epoch).then_some(operation.number)?;
        let waiting = self.waiting.remove(&number)?;
        self.waiting_weight -= weight_of::<M>(&waiting.request);
        if let (Some(pace), Some(asked)) = (&mut self.pace, waiting.asked) {
            match waiting.request {
                _ if number < pace.moved_below => {} // it has waited for the move
                Request::Query(_) => pace.queries.note(cx.now - asked),
                Request::Command(_) => pace.commands.note(cx.now - asked),
                Request::Peek(_) | Request::Members(_) => {}
            }
        }
        let was_longer = self.pause > self.bounds.retry_after;
        self.pause = self.bounds.retry_after;
        if self.waiting.is_empty() {
            cx.stop(AskAgain);
        } else if was_longer {
            self.set_alarm(cx);
        }
        Some(waiting)
    }

    fn ask_again(&mut self, cx: &mut Context<'_, Self>) {
        let mut weight = 0;
        for (number, waiting) in self.waiting.range(..self.old_below) {
            if self.is_in_time(*number, waiting, cx.now) {
                continue;
            }
            let own_weight = weight_of::<M>(&waiting.request);
            weight += own_weight;
            if weight > self.bounds.again_weight_max && weight > own_weight {
                break; // asked again when those before it are answered
            }
            self.tell_member(*number, cx);
        }
        // Back off, so that retries do not burden a log that cannot accept them.
        self.pause = (self.pause * 2).min(self.bounds.retry_after_max);
        self.set_alarm(cx);
    }

    /// Whether the answer to a request may still be on its way.
    fn is_in_time(&self, number: u64, waiting: &Waiting<M::Command, M::Query>, now: Instant) -> bool {
        let (Some(pace), Some(asked)) = (&self.pace, waiting.asked) else { return false };
        let latency = if matches!(waiting.request, Request::Query(_)) { &pace.queries } else { &pace.commands };
        number >= pace.moved_below && now - asked < latency.overdue_after().min(self.bounds.retry_after_max * 2)
    }

    /// Our own node has a new configuration. Other nodes may get it later, so the next retry comes soon.
    fn on_moved(&mut self, cx: &mut Context<'_, Self>) {
        if !self.waiting.is_empty() {
            self.old_below = self.next;
            if let Some(pace) = &mut self.pace {
                pace.moved_below = self.next;
            }
            self.pause = self.bounds.retry_after / AFTER_MOVE;
            self.ask_again(cx);
        }
    }

    fn set_alarm(&mut self, cx: &mut Context<'_, Self>) {
        self.old_below = self.next;
        cx.set(AskAgain, self.pause..self.pause * 2);
    }
}

fn weight_of<M: Machine>(request: &Request<M::Command, M::Query>) -> usize {
    match request {
        Request::Command(command) => M::weight(command),
        Request::Query(_) | Request::Peek(_) | Request::Members(_) => 1,
    }
}

impl<M: Machine, O: OrderedBy> Process for Client<M, O> {
    type Message = Local<M>;
    type Timer = AskAgain;
    type Record = EpochBegan;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start => {
                let epoch = self.epoch + 1;
                cx.append(self, EpochBegan(epoch)); // no operation leaves before its epoch is on disk
            }
            Event::Alarm(AskAgain) => self.ask_again(cx),
            Event::Message { from, message } => match message {
                LocalMessage::Ask { token, request } => self.on_ask(from, token, request, cx),
                LocalMessage::Applied(answers) => {
                    for (operation, answer) in answers {
                        self.on_applied(operation, answer, cx);
                    }
                }
                LocalMessage::ReadDone { operation, answer } => self.on_applied(operation, Some(answer), cx),
                LocalMessage::Refused(operation) => self.on_refused(operation, cx),
                LocalMessage::Moved => self.on_moved(cx),
                _ => {} // for a member or a user
            },
        }
    }

    fn replay(&mut self, EpochBegan(epoch): EpochBegan) {
        self.epoch = self.epoch.max(epoch);
    }

    fn compact(&self) -> impl Iterator<Item = EpochBegan> {
        [EpochBegan(self.epoch)].into_iter()
    }
}
