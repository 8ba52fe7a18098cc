//! Watchers of a keyspace that this node is not a member of, or has stopped being a member of. Their events are relayed
//! from a member. When that member goes away or leaves the keyspace, the watchers continue at the next member, and at
//! this node as soon as it is a member again.
//!
//! No event is lost, and none is reported twice. (1) The member does not split answers, so this node has received
//! either all events of a revision or none. (2) The start revision of a watcher advances with each answer, and the next
//! member is asked to begin there. (3) A watch id that was used at a member is never used again, so no watcher receives
//! an event that was meant for a cancelled one.
//!
//! The client notices nothing: it keeps its own watch ids, and is told only once that a watcher was created.
//!
//! The watchers of a chain that sleeps wait here, too. The relay answers for it until it wakes, or until a watcher needs its history.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use quorate_control::swami::Replication;
use quorate_kv::Revision;
use quorate_model::NodeId;
use tokio::sync::mpsc;
use tokio::time::{Instant, interval_at, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::Watches;
use crate::cluster::LEADERLESS_MAX;
use crate::error::Error;
use crate::hub::WATCHERS_MAX;
use crate::limits::{AnswerSender, Answers};
use crate::peers::{AnswerStream, Traffic};
use crate::request::{Call, Listener, NO_WATCH_ID, WatchAnswer, WatchEnd, WatchRequest, WatchSpec};

/// The pause before the next member is tried.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long a member may take to open a stream.
const OPEN_WITHIN: Duration = Duration::from_secs(2);
/// How long a client that requires a leader waits for a keyspace that wakes. Many may open their files at once.
pub(super) const WAKE_WITHIN: Duration = Duration::from_secs(30);
/// How often to ask the member for its progress, and to check whether it is still the right node to relay from. Knowing
/// the progress keeps a watcher that receives no events from asking the next member for revisions that are compacted by
/// then.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How many requests may wait to be sent.
const REQUESTS_MAX: usize = 64;

/// What a client's stream asks of a source of its events.
pub(super) enum SourceRequest {
    Create(WatchSpec),
    Cancel(i64),
    /// Asks for the progress of all watchers. Each watcher gets an answer of its own if the client also watches other
    /// keyspaces (`is_shared`).
    Progress {
        is_shared: bool,
    },
    /// Sends a progress notice to each watcher that asked for notices and has received nothing since the last one.
    Notify,
}

/// The client's side of a relayed watch stream.
pub(super) struct Remote {
    requests: mpsc::Sender<SourceRequest>,
    answers: Answers<WatchAnswer, Error>,
    watcher_count: usize,
    /// Completes when there is room for a request again.
    room: Option<BoxFuture<'static, ()>>,
}

impl Remote {
    /// Relays the events of a keyspace. `watchers` continue at the revisions that they have reached. A client that requires a leader
    /// waits `patience` for the first answer.
    pub fn of(watches: Watches, number: u32, listener: Listener, watchers: Vec<WatchSpec>, patience: Duration) -> Self {
        let (requests, incoming) = mpsc::channel(REQUESTS_MAX);
        let watcher_count = watchers.len();
        let answers = Answers::of(|sender| async move {
            let mut relay = Relay {
                watches,
                number,
                listener,
                watchers: BTreeMap::new(),
                ids: BTreeMap::new(),
                next_id: 1,
                unanswered_creates: VecDeque::new(),
                reached: Revision(0),
                progress: Progress::NotRequested,
                progress_request_count: 0,
                sender,
            };
            for spec in watchers {
                relay.add(Watcher { spec, is_created: true, exists_upstream: false, had_events: false });
            }
            relay.run(incoming, patience).await
        });
        Self { requests, answers, watcher_count, room: None }
    }

    pub fn send(&mut self, request: SourceRequest) {
        self.watcher_count += usize::from(matches!(request, SourceRequest::Create(_)));
        // Requests are read only while this channel has capacity, so only a progress notice can be dropped here. If the
        // relay has ended, the answers report that.
        let _ = self.requests.try_send(request);
    }

    /// If it is, this wakes the task when there is room: the relay may take requests without answering any.
    pub fn is_full(&mut self, cx: &mut Context<'_>) -> bool {
        if self.room.is_none() && self.requests.capacity() == 0 {
            self.room = Some(self.requests.clone().reserve_owned().map(drop).boxed());
        }
        self.room.take_if(|room| room.poll_unpin(cx).is_ready());
        self.room.is_some()
    }

    /// Whether it has no watchers left.
    pub fn has_ended(&self) -> bool {
        self.watcher_count == 0
    }

    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<WatchAnswer, Error>> {
        let answer = ready!(self.answers.poll_next_unpin(cx));
        let answer = answer.unwrap_or_else(|| Err(Error::Stopped));
        if let Ok(answer) = &answer {
            self.watcher_count -= usize::from(answer.end.is_some());
        }
        Poll::Ready(answer)
    }
}

struct Watcher {
    /// The client's parameters. The start revision advances with each received event.
    spec: WatchSpec,
    /// Whether the client was told that the watcher was created.
    is_created: bool,
    /// Whether the member has created it.
    exists_upstream: bool,
    /// Whether it received events since the last progress notice.
    had_events: bool,
}

impl Watcher {
    /// Records that the client has received everything up to `revision`.
    fn advance_past(&mut self, revision: Revision) {
        let next = Revision(revision.0 + 1);
        self.spec.start = Some(self.spec.start.map_or(next, |start| start.max(next)));
    }

    fn create(&self, id: i64) -> WatchRequest {
        WatchRequest::Create(WatchSpec { watch_id: id, progress_notify: false, splits: false, ..self.spec.clone() })
    }
}

/// Whether the client waits for the answer to a progress request, and of which form.
#[derive(Clone, Copy)]
enum Progress {
    NotRequested,
    OfAll,
    OfEach,
}

/// The watch stream at a member, from which events are relayed.
struct Upstream {
    /// The member's id; `None` if it is this node.
    node: Option<NodeId>,
    requests: mpsc::Sender<WatchRequest>,
    answers: AnswerStream<WatchAnswer>,
}

struct Relay {
    watches: Watches,
    number: u32,
    listener: Listener,
    /// The watchers by their ids at the member.
    watchers: BTreeMap<i64, Watcher>,
    /// The ids at the member, by the ids that the client knows.
    ids: BTreeMap<i64, i64>,
    next_id: i64,
    /// The watchers that the member was asked to create and has not answered for, in the order of the requests.
    unanswered_creates: VecDeque<i64>,
    /// The newest revision that the member has reported.
    reached: Revision,
    progress: Progress,
    /// How many progress requests the member has yet to answer: those of the client, and this node's own.
    progress_request_count: usize,
    sender: AnswerSender<WatchAnswer, Error>,
}

impl Relay {
    async fn run(mut self, mut incoming: mpsc::Receiver<SourceRequest>, patience: Duration) -> Result<(), Error> {
        let mut deadline = Instant::now() + patience;
        for attempt in 0.. {
            while let Ok(request) = incoming.try_recv() {
                self.on_request(request).await?; // these requests are sent when the next stream opens
            }
            if self.watches.topology.asleep_at(self.number).is_some() {
                self.answer_while_asleep(&mut incoming).await?;
                self.watches.topology.awake(self.number).await;
                deadline = Instant::now() + WAKE_WITHIN;
            }
            self.end_moved().await?;
            if let Some(upstream) = self.open_upstream(attempt).await
                && self.relay_answers(upstream, &mut incoming).await?
            {
                deadline = deadline.max(Instant::now() + LEADERLESS_MAX);
            }
            // Any other client waits: Go's client would give up a refused watcher for good.
            if self.listener.requires_leader && Instant::now() >= deadline {
                return Err(Error::NoLeader);
            }
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Answers the client as the keyspace would, for as long as it sleeps and has no events for any watcher.
    async fn answer_while_asleep(&mut self, incoming: &mut mpsc::Receiver<SourceRequest>) -> Result<(), Error> {
        let (mut mounts, mut directory) =
            (self.watches.topology.mounts.changes(), self.watches.topology.mounts.directory());
        self.unanswered_creates = self.watchers.keys().copied().collect();
        while let Some(revision) = self.watches.topology.asleep_at(self.number) {
            while let Some(id) = self.unanswered_creates.front() {
                if self.watchers.get(id).and_then(|watcher| watcher.spec.start).is_some_and(|start| start <= revision) {
                    return Ok(());
                }
                self.on_answer(WatchAnswer { created: true, ..WatchAnswer::at(revision) }).await?;
            }
            // A client would take an earlier revision than its watcher's start for the place at which to resume.
            let has_begun = |watcher: &Watcher| watcher.spec.start <= Some(Revision(revision.0 + 1));
            if !matches!(self.progress, Progress::NotRequested) && self.watchers.values().all(has_begun) {
                self.progress_request_count = 0;
                self.on_progress(revision).await?;
            }
            tokio::select! {
                Some(request) = incoming.recv() => drop(self.on_request(request).await?),
                changed = mounts.changed() => changed.map_err(|_| Error::Stopped)?,
                changed = directory.changed() => changed.map_err(|_| Error::Stopped)?,
            }
        }
        Ok(())
    }

    /// Ends the watchers that cannot continue at another member: their keys were moved to another keyspace, or the
    /// keyspace gossips, so that their revisions mean something only to the replica that counted them.
    async fn end_moved(&mut self) -> Result<(), Error> {
        let gossips = self.gossips();
        let is_held = |watcher: &Watcher| {
            self.watches.topology.number_of(&watcher.spec.routed_span()).is_ok_and(|at| at == self.number)
        };
        let moved = self.watchers.iter().filter(|(_, watcher)| (gossips && watcher.is_created) || !is_held(watcher));
        for id in moved.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.end(id, self.refusal(Error::WatchMoved)).await?;
        }
        Ok(())
    }

    fn gossips(&self) -> bool {
        let mounts = self.watches.topology.mounts.all();
        mounts.iter().any(|mount| mount.number == self.number && mount.replication == Replication::Gossip)
    }

    /// Opens a stream at this node, if it is a member of the keyspace, or else at one of the other members, in turn.
    async fn open_upstream(&mut self, attempt: usize) -> Option<Upstream> {
        let (requests, outgoing) = mpsc::channel(REQUESTS_MAX);
        self.watchers.values_mut().for_each(|watcher| watcher.exists_upstream = false);
        self.unanswered_creates = self.watchers.keys().copied().collect();
        let mut resent: Vec<_> = self.watchers.iter().map(|(id, watcher)| watcher.create(*id)).collect();
        self.progress_request_count = 0;
        if !matches!(self.progress, Progress::NotRequested) {
            resent.push(self.progress_request());
        }
        let outgoing = stream::iter(resent).chain(ReceiverStream::new(outgoing));
        if self.is_member_here() {
            if self.listener.requires_leader && !self.watches.leader.has_leader() {
                return None;
            }
            let listener = Listener { forwarded_for: Some(self.number), ..self.listener };
            let mut answers = self.watches.open(&Call::of_node(), outgoing.map(Ok).boxed(), listener).await.ok()?;
            answers.allows_sleep = true;
            return Some(Upstream { node: None, requests, answers: Box::pin(answers) });
        }
        let mut others = self.watches.topology.others_with(self.number);
        let is_heard = |node| !self.watches.topology.is_silent(node) && !self.watches.topology.hangs(self.number, node);
        if others.iter().any(|peer| is_heard(peer.node)) {
            others.retain(|peer| is_heard(peer.node));
        }
        let peer = others.swap_remove(attempt.checked_rem(others.len())?);
        let listener = Listener { forwarded_for: Some(self.number), ..self.listener };
        let traffic = if self.gossips() { Traffic::Unrepeatable } else { Traffic::Repeatable };
        let opening = self.watches.peers.watch_at(&peer, traffic, listener, outgoing.boxed());
        let answers = tokio::select! {
            opened = timeout(OPEN_WITHIN, opening) => opened.ok()?.ok()?,
            () = self.watches.topology.until_left(self.number, peer.node) => return None,
        };
        Some(Upstream { node: Some(peer.node), requests, answers })
    }

    /// Whether this node is a member of the keyspace.
    fn is_member_here(&self) -> bool {
        let watched =
            self.watchers.values().next().map(|watcher| self.watches.stores.watched(&watcher.spec.routed_span()));
        matches!(watched, Some(Ok((_, Some(_)))))
    }

    /// Whether `node` is still the right one to relay from: this node while it is a member, and otherwise another one.
    fn is_still_upstream(&self, node: Option<NodeId>) -> bool {
        self.watches.topology.asleep_at(self.number).is_none() && node.is_none() == self.is_member_here()
    }

    /// Relays the member's answers to the client until the member's stream ends. Returns whether there were any.
    async fn relay_answers(
        &mut self,
        mut upstream: Upstream,
        incoming: &mut mpsc::Receiver<SourceRequest>,
    ) -> Result<bool, Error> {
        let mut checks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
        let mut has_answers = false;
        // A member that is paused, cut off or slow does not end its stream. On a log, any other member has the same revisions.
        let (topology, number) = (Arc::clone(&self.watches.topology), self.number);
        let until_gone = async |node| {
            tokio::select! {
                () = topology.until_left(number, node) => {}
                () = topology.until_hanging(number, node), if topology.mounts.is_on_log(number) => {}
            }
        };
        let mut left = pin!(OptionFuture::from(upstream.node.map(until_gone)));
        loop {
            tokio::select! {
                answer = upstream.answers.next() => {
                    let Some(Ok(answer)) = answer else { return Ok(has_answers) };
                    has_answers = true;
                    self.on_answer(answer).await?;
                }
                Some(request) = incoming.recv(), if upstream.requests.capacity() > 0 => {
                    if let Some(request) = self.on_request(request).await? {
                        // If this stream has ended, the next one begins with the same request.
                        let _ = upstream.requests.try_send(request);
                    }
                }
                _ = &mut left, if upstream.node.is_some() => return Ok(has_answers),
                _ = checks.tick() => {
                    if !self.is_still_upstream(upstream.node) {
                        return Ok(has_answers);
                    }
                    let _ = upstream.requests.try_send(self.progress_request()); // as above
                }
            }
        }
    }

    /// Handles a request of the client. Returns the request to send to the member, if any.
    async fn on_request(&mut self, request: SourceRequest) -> Result<Option<WatchRequest>, Error> {
        match request {
            SourceRequest::Create(spec) if self.ids.contains_key(&spec.watch_id) => {
                let refused = WatchAnswer { created: true, ..self.refusal(Error::DuplicateWatchId) };
                self.sender.send(refused).await?;
                Ok(None)
            }
            SourceRequest::Create(_) if self.watchers.len() >= WATCHERS_MAX => {
                self.sender.send(WatchAnswer { created: true, ..self.refusal(Error::TooManyRequests) }).await?;
                Ok(None)
            }
            SourceRequest::Create(spec) => {
                let id = self.add(Watcher { spec, is_created: false, exists_upstream: false, had_events: false });
                self.unanswered_creates.push_back(id);
                Ok(Some(self.watchers[&id].create(id)))
            }
            SourceRequest::Cancel(watch_id) => {
                let Some(id) = self.ids.get(&watch_id).copied() else { return Ok(None) };
                let end = Some(WatchEnd::Cancelled);
                self.end(id, WatchAnswer { end, ..WatchAnswer::at(self.reached) }).await?;
                Ok(Some(WatchRequest::Cancel(id)))
            }
            SourceRequest::Progress { is_shared } => {
                self.progress = if is_shared { Progress::OfEach } else { Progress::OfAll };
                Ok(Some(self.progress_request()))
            }
            SourceRequest::Notify => {
                self.notify_progress().await?;
                Ok(None)
            }
        }
    }

    /// Handles an answer of the member.
    async fn on_answer(&mut self, mut answer: WatchAnswer) -> Result<(), Error> {
        let is_position = !answer.created && answer.end.is_none() && answer.events.is_empty();
        if is_position && answer.watch_id != NO_WATCH_ID {
            if let Some(watcher) = self.watchers.get_mut(&answer.watch_id) {
                watcher.advance_past(answer.revision);
            }
            return Ok(());
        }
        self.reached = self.reached.max(answer.revision);
        let id = if answer.created { self.unanswered_creates.pop_front() } else { Some(answer.watch_id) };
        if id == Some(NO_WATCH_ID) {
            return self.on_progress(answer.revision).await;
        }
        let Some((id, watcher)) = id.and_then(|id| Some((id, self.watchers.get_mut(&id)?))) else {
            return Ok(()); // the client has cancelled this watcher
        };
        if answer.end.is_some() {
            return self.end(id, answer).await;
        }
        if answer.created {
            watcher.exists_upstream = true;
            watcher.spec.start.get_or_insert(Revision(answer.revision.0 + 1));
            if std::mem::replace(&mut watcher.is_created, true) {
                return Ok(());
            }
        }
        if let Some(event) = answer.events.last() {
            watcher.advance_past(event.kv.mod_revision);
            watcher.had_events = true;
        }
        (answer.watch_id, answer.splits) = (watcher.spec.watch_id, watcher.spec.splits);
        self.sender.send(answer).await
    }

    /// Handles the member's answer to a progress request: all of its watchers have received everything up to
    /// `revision`.
    async fn on_progress(&mut self, revision: Revision) -> Result<(), Error> {
        let created = self.watchers.values_mut().filter(|watcher| watcher.exists_upstream);
        let each: Vec<_> = created.map(|watcher| (watcher.advance_past(revision), watcher.spec.watch_id).1).collect();
        self.progress_request_count = self.progress_request_count.saturating_sub(1);
        // This may be the answer to an earlier request of this node itself. The client gets it nevertheless, and also
        // the next one: a second answer is better than none.
        let next = if self.progress_request_count == 0 { Progress::NotRequested } else { self.progress };
        let recipients = match std::mem::replace(&mut self.progress, next) {
            Progress::NotRequested => Vec::new(),
            Progress::OfAll => vec![NO_WATCH_ID],
            Progress::OfEach => each,
        };
        for watch_id in recipients {
            self.sender.send(WatchAnswer { watch_id, ..WatchAnswer::at(revision) }).await?;
        }
        Ok(())
    }

    async fn notify_progress(&mut self) -> Result<(), Error> {
        let mut quiet = Vec::new();
        for watcher in self.watchers.values_mut().filter(|watcher| watcher.spec.progress_notify) {
            let had_events = std::mem::take(&mut watcher.had_events);
            let reported = Revision(watcher.spec.start.map_or(0, |start| start.0.saturating_sub(1)));
            if !had_events && watcher.exists_upstream && reported <= self.reached {
                quiet.push(WatchAnswer { watch_id: watcher.spec.watch_id, ..WatchAnswer::at(reported) });
            }
        }
        for answer in quiet {
            self.sender.send(answer).await?;
        }
        Ok(())
    }

    /// A request for the progress of all watchers at the member.
    fn progress_request(&mut self) -> WatchRequest {
        self.progress_request_count += 1;
        WatchRequest::Progress
    }

    fn add(&mut self, watcher: Watcher) -> i64 {
        let id = self.next_id;
        self.next_id += 1;
        self.ids.insert(watcher.spec.watch_id, id);
        self.watchers.insert(id, watcher);
        id
    }

    /// Removes a watcher, and sends `answer` with the reason. If the client was never told that the watcher was
    /// created, the answer has no watch id.
    async fn end(&mut self, id: i64, answer: WatchAnswer) -> Result<(), Error> {
        let Some(Watcher { spec, is_created, .. }) = self.watchers.remove(&id) else { return Ok(()) };
        self.ids.remove(&spec.watch_id);
        let watch_id = if is_created { spec.watch_id } else { NO_WATCH_ID };
        self.sender.send(WatchAnswer { watch_id, created: !is_created, ..answer }).await
    }

    fn refusal(&self, error: Error) -> WatchAnswer {
        WatchAnswer { end: Some(WatchEnd::Refused(error)), ..WatchAnswer::at(self.reached) }
    }
}
