//! Runs the holder's process: sends its messages as requests, waits for its alarms, and tells the owner of the lock what it reports.
//!
//! Each message is a separate request. It may be lost, late or answered twice, as the process expects. If a node does not answer, the next
//! one is asked.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use quorate_model::{AlarmChange, Choose, Context, Event, Instant, Outbox, Pid, Process};
use quorate_protocols::alf::{Holder, Loss, Message, Terms, Timer};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use crate::api::{HeldRow, LockRow, NewLock, WhenCutOff, encoded, path_of};
use crate::client::{ANSWER_WITHIN, Client};
use crate::clock;
use crate::error::Error;
use crate::failover::{Miss, Policy, Rounds};
use crate::http::error_in;

/// The addresses of the process, the grantor and the owner of the lock. Here they are only names.
const ME: Pid = Pid::client(1, 0);
const GRANTOR: Pid = Pid::chain(1, 0);
const PERSON: Pid = Pid::outside(1, 0);

/// How long one request waits for the lock at a node. Shorter than most waits, so that a dead node is noticed.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// How long to try to release a lock that nobody else can get until then.
const BLOCKED_MS: u64 = 60_000;
/// A client that waits for a lock gives up after so many requests without any answer.
const UNANSWERED_MAX: u32 = 5;

/// The fence and the key of a lock that was granted.
type Grant = Result<(u64, String), Error>;

type Callback = Box<dyn FnOnce(Loss) + Send>;

#[derive(Default)]
enum Failure {
    #[default]
    None,
    /// The function to call.
    Callback(Callback),
    Happened(Loss),
}

/// What a lock and its driver share.
pub(crate) struct Shared {
    holder: Mutex<Holder>,
    failure: Mutex<Failure>,
}

impl Shared {
    pub fn new(terms: Terms) -> Self {
        Self { holder: Mutex::new(Holder::new(terms, GRANTOR, PERSON)), failure: Mutex::default() }
    }

    pub fn holder(&self) -> MutexGuard<'_, Holder> {
        self.holder.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn failure(&self) -> MutexGuard<'_, Failure> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn loss(&self) -> Option<Loss> {
        match *self.failure() {
            Failure::Happened(loss) => Some(loss),
            _ => None,
        }
    }

    pub fn on_failure(&self, callback: Callback) {
        let mut failure = self.failure();
        if let Failure::Happened(loss) = *failure {
            drop(failure);
            return callback(loss);
        }
        *failure = Failure::Callback(callback);
    }

    fn fail(&self, loss: Loss) {
        let before = std::mem::replace(&mut *self.failure(), Failure::Happened(loss));
        if let Failure::Callback(callback) = before {
            callback(loss);
        }
    }
}

/// A place in the queue of a lock, as the client requests it.
#[derive(Clone)]
pub(crate) struct Place {
    pub client: Client,
    pub name: String,
    pub lease: String,
    pub wish: NewLock,
}

/// The result of a request.
enum Reply {
    Message(Message),
    /// The lock is held.
    Held(Message, HeldRow),
    /// The client is in the queue, and others come first.
    Waits(Error),
    /// A node did nothing, for a rate or a quota, or because it has too much to do.
    Declined(StatusCode, Error),
    /// The client will never get the lock.
    Refused(Error),
    /// No node answered.
    NoAnswer(NoAnswer),
}

/// Why no node answered.
struct NoAnswer {
    why: String,
    /// Some node may have received the request, and may still grant the lock. Otherwise no node was reached.
    was_asked: bool,
}

impl NoAnswer {
    /// A node answered, but did not do what was asked.
    fn after(why: String) -> Self {
        Self { why, was_asked: true }
    }
}

/// Runs the holder's process for one lock.
pub(crate) struct Driver {
    place: Place,
    shared: Arc<Shared>,
    unlock_requests: mpsc::Receiver<oneshot::Sender<()>>,
    granted: Option<oneshot::Sender<Grant>>,
    outbox: Outbox<Holder>,
    alarms: Vec<(Instant, Timer)>,
    replies: mpsc::UnboundedReceiver<Reply>,
    reply_sender: mpsc::UnboundedSender<Reply>,
    /// Whether a request for the lock is in flight.
    is_claiming: bool,
    unanswered: u32,
    /// Whether a node may have a place in the queue for this client, which must be given up in the end.
    was_asked: bool,
    /// Whether a node let this client wait. Then there is a cluster, and a place in the queue that is worth asking for again.
    has_waited: bool,
    key: String,
    /// When to stop waiting for the lock.
    wait_until: Option<Instant>,
    /// The lock was lost, or not granted.
    is_over: bool,
}

impl Driver {
    pub fn new(
        place: Place,
        shared: Arc<Shared>,
        unlock_requests: mpsc::Receiver<oneshot::Sender<()>>,
        granted: oneshot::Sender<Grant>,
    ) -> Self {
        let (reply_sender, replies) = mpsc::unbounded_channel(); // it has no more replies than requests in flight
        let wait_until = place.wish.wait_ms.map(|wait_ms| clock::now() + Duration::from_millis(wait_ms));
        Self {
            place,
            shared,
            unlock_requests,
            granted: Some(granted),
            outbox: Outbox::new(),
            alarms: Vec::new(),
            replies,
            reply_sender,
            is_claiming: false,
            unanswered: 0,
            was_asked: false,
            has_waited: false,
            key: String::new(),
            wait_until,
            is_over: false,
        }
    }

    pub async fn run(mut self) {
        self.step(Event::Message { from: PERSON, message: Message::Lock });
        while !self.is_over {
            let next = self.alarms.iter().min().copied();
            let wait = next.map_or(WAIT_MAX, |(at, _)| at.since(clock::now()));
            tokio::select! {
                order = self.unlock_requests.recv() => {
                    self.step(Event::Message { from: PERSON, message: Message::Unlock });
                    self.replies.close();
                    self.place.release().await;
                    if let Some(done) = order {
                        let _ = done.send(()); // nobody may be waiting any more
                    }
                    return;
                }
                Some(reply) = self.replies.recv() => self.on_reply(reply),
                () = sleep(wait) => {
                    if let Some((_, timer)) = next.filter(|(at, _)| *at <= clock::now()) {
                        self.alarms.retain(|(_, its)| *its != timer);
                        self.step(Event::Alarm(timer));
                    }
                }
            }
        }
    }

    fn step(&mut self, event: Event<Holder>) {
        let now = clock::now();
        self.shared.holder().on(event, &mut Context::new(ME, now, &mut self.outbox, &mut First));
        while let Some(change) = self.outbox.alarm_change() {
            let (AlarmChange::Set(timer, _) | AlarmChange::Stop(timer)) = change;
            self.alarms.retain(|(_, its)| *its != timer);
            if let AlarmChange::Set(timer, after) = change {
                self.alarms.push((now + after.start, timer));
            }
        }
        while let Some((_, message)) = self.outbox.release() {
            self.carry_out(message);
        }
    }

    fn carry_out(&mut self, message: Message) {
        let place = self.place.clone();
        match message {
            Message::Claim { claim, asked } if !self.is_claiming => {
                self.is_claiming = true;
                let wait = self.wait_until.map_or(WAIT_MAX, |until| until.since(asked).min(WAIT_MAX));
                self.request(async move { place.claim(claim, asked, wait).await });
            }
            Message::Renew { claim, fence, asked } => {
                self.request(async move { place.renew(claim, fence, asked).await });
            }
            Message::Granted { fence } => {
                if let Some(granted) = self.granted.take() {
                    // If nobody waits for it any more, the lock is dropped, and so released at once.
                    let _ = granted.send(Ok((fence, self.key.clone())));
                }
            }
            Message::Lost(loss) => {
                self.is_over = true;
                self.shared.fail(loss);
            }
            _ => {} // a claim is in flight, this function's caller releases the lock, or the message is for the process
        }
    }

    /// Sends a request in the background. Its result comes as a reply.
    fn request(&self, request: impl Future<Output = Reply> + Send + 'static) {
        let (replies, place) = (self.reply_sender.clone(), self.place.clone());
        self.place.client.in_background(async move {
            let reply = tokio::select! {
                reply = request => reply,
                () = replies.closed() => return, // closes the connection, so that the node stops waiting
            };
            // The node may have granted the lock after it was released.
            if let Err(mpsc::error::SendError(Reply::Held(..))) = replies.send(reply) {
                place.release().await;
            }
        });
    }

    fn on_reply(&mut self, reply: Reply) {
        self.was_asked |= !matches!(reply, Reply::NoAnswer(NoAnswer { was_asked: false, .. }));
        match reply {
            Reply::Held(message, held) => {
                (self.is_claiming, self.unanswered, self.key) = (false, 0, held.key);
                self.step(Event::Message { from: GRANTOR, message });
            }
            Reply::Message(message) => self.step(Event::Message { from: GRANTOR, message }),
            Reply::Waits(held) => {
                (self.is_claiming, self.unanswered, self.has_waited) = (false, 0, true);
                if self.wait_until.is_some_and(|until| until <= clock::now()) {
                    return self.give_up(held);
                }
                self.alarms.retain(|(_, timer)| *timer != Timer::Ask);
                self.alarms.push((clock::now(), Timer::Ask));
            }
            Reply::Refused(refused) => self.give_up(refused),
            Reply::Declined(StatusCode::TOO_MANY_REQUESTS, why) => self.on_miss(0, why),
            Reply::Declined(_, why) => self.on_miss(self.unanswered + 1, why),
            Reply::NoAnswer(NoAnswer { why, .. }) if self.granted.is_some() => {
                self.on_miss(self.unanswered + 1, Error::Unreachable(why));
            }
            Reply::NoAnswer(_) => {} // the holder's own alarm rings when this lasts too long
        }
    }

    /// The holder's alarm asks again, unless it is time to give up.
    fn on_miss(&mut self, unanswered: u32, why: Error) {
        (self.is_claiming, self.unanswered) = (false, unanswered);
        let is_late = self.wait_until.is_some_and(|until| until <= clock::now());
        if is_late || (unanswered >= UNANSWERED_MAX && !self.has_waited) {
            self.give_up(why);
        }
    }

    fn give_up(&mut self, why: Error) {
        self.is_over = true;
        if self.was_asked {
            let place = self.place.clone();
            self.place.client.in_background(async move { place.release().await });
        }
        if let Some(granted) = self.granted.take() {
            let _ = granted.send(Err(why)); // nobody may be waiting any more
        }
    }
}

impl Place {
    /// The status and the body of the first proper answer of a node.
    async fn ask(
        &self,
        method: Method,
        query: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<(StatusCode, Bytes), NoAnswer> {
        let path = format!("{}{query}", path_of(&self.name));
        let mut failover = self.client.nodes.failover(Policy::harmless(Rounds::One));
        while let Some(endpoint) = failover.next().await {
            match self.client.connections.ask(endpoint, &method, &path, body.clone(), timeout).await {
                Ok(answer) if answer.status() != StatusCode::SERVICE_UNAVAILABLE => {
                    failover.on_answer();
                    return Ok((answer.status(), answer.into_body()));
                }
                Ok(declined) => failover.on_miss(Miss::Declined, &error_in(declined.body())),
                Err(error) => failover.on_miss(error.miss(), &error),
            }
        }
        Err(NoAnswer { why: failover.reasons(), was_asked: failover.was_declined() || failover.may_be_done() })
    }

    async fn claim(&self, claim: u64, asked: Instant, wait: Duration) -> Reply {
        let wait_ms = Some(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX));
        let wish = NewLock { wait_ms, ..self.wish.clone() };
        let wish = serde_json::to_vec(&wish).expect("plain fields can be written");
        let refused = |status, body: &[u8]| Reply::Refused(Error::of(status, body));
        match self.ask(Method::POST, "", wish.into(), wait + ANSWER_WITHIN).await {
            Ok((StatusCode::OK, body)) => match serde_json::from_slice::<HeldRow>(&body) {
                Ok(held) => Reply::Held(Message::Held { claim, fence: held.fence, asked }, held),
                Err(_) => refused(StatusCode::OK, &body),
            },
            Ok((StatusCode::CONFLICT, body)) => match serde_json::from_slice::<LockRow>(&body) {
                Ok(lock) => Reply::Waits(Error::Held { why: error_in(&body), by: lock.holders }),
                Err(_) => refused(StatusCode::CONFLICT, &body),
            },
            Ok((status @ (StatusCode::TOO_MANY_REQUESTS | StatusCode::INSUFFICIENT_STORAGE), body)) => {
                Reply::Declined(status, Error::of(status, &body))
            }
            // The node does not know the outcome.
            Ok((status, body)) if status.is_server_error() => Reply::NoAnswer(NoAnswer::after(error_in(&body))),
            Ok((status, body)) => refused(status, &body),
            Err(no_answer) => Reply::NoAnswer(no_answer),
        }
    }

    /// Whether the cluster says that the lock is held with this fence. `None` if no node answers.
    pub async fn is_held(&self, fence: u64) -> Option<bool> {
        match self.renew(0, fence, clock::now()).await {
            Reply::Message(Message::Held { .. }) => Some(true),
            Reply::Message(Message::Gone { .. }) => Some(false),
            _ => None,
        }
    }

    async fn renew(&self, claim: u64, fence: u64, asked: Instant) -> Reply {
        let query = format!("?lease={}&fence={fence}", encoded(&self.lease));
        match self.ask(Method::PUT, &query, Bytes::new(), self.renewal_timeout()).await {
            Ok((StatusCode::OK, _)) => Reply::Message(Message::Held { claim, fence, asked }),
            Ok((StatusCode::NOT_FOUND, _)) => Reply::Message(Message::Gone { claim }),
            Ok((_, body)) => Reply::NoAnswer(NoAnswer::after(error_in(&body))),
            Err(no_answer) => Reply::NoAnswer(no_answer),
        }
    }

    /// How long a node may take to renew the lock before the next one is asked.
    fn renewal_timeout(&self) -> Duration {
        let duration_ms = self.wish.duration_ms.unwrap_or_default().unsigned_abs();
        Duration::from_millis((duration_ms / 5).min(2_000))
    }

    /// Releases the lock, or leaves the queue. Tries until a node confirms it, or the lock has run out by itself. A lock that blocks never
    /// does.
    async fn release(&self) {
        let query = format!("?lease={}", encoded(&self.lease));
        let duration_ms = match self.wish.when_cut_off {
            WhenCutOff::Release => self.wish.duration_ms.unwrap_or_default().unsigned_abs(),
            WhenCutOff::Block => BLOCKED_MS,
        };
        let until = clock::now() + Duration::from_millis(duration_ms);
        loop {
            match self.ask(Method::DELETE, &query, Bytes::new(), self.renewal_timeout()).await {
                Ok((status, _)) if status.is_success() => return,
                // Such a lock was never granted, and this request would be refused for ever.
                Ok((status, _)) if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS => return,
                _ if clock::now() >= until => return,
                _ => sleep(self.renewal_timeout() / 4).await,
            }
        }
    }
}

/// The holder makes no random choices.
struct First;

impl Choose for First {
    fn choose(&mut self, _: usize) -> usize {
        0
    }
}
