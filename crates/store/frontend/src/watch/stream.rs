//! One client's watch stream: passes the client's requests to the hubs, and the hubs' answers to the client.
//!
//! Both directions are one stream that the connection polls, without a task of its own. While a client does not read
//! its events, its requests are not read either. This bounds the memory that a client can occupy.
//!
//! A watcher that cannot be created at present waits, and is not refused: Go's client gives up a refused watcher for good.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use futures_util::future::BoxFuture;
use quorate_kv::Revision;
use tokio::time::{Instant, Sleep};

use super::remote::{RETRY_INTERVAL, Remote, SourceRequest, WAKE_WITHIN};
use super::{WatchRequests, Watches};
use crate::auth::WatchGuard;
use crate::cluster::{LEADERLESS_MAX, Leaderless};
use crate::declined::Declined;
use crate::error::Error;
use crate::hub::Subscription;
use crate::request::{Call, Listener, WatchAnswer, WatchEnd, WatchRequest, WatchSpec};
use crate::stores::Store;

/// How many requests are read before queued answers get a turn.
const REQUESTS_PER_POLL_MAX: usize = 64;

/// Where the ids begin that this stream gives to watchers outside the default keyspace. The ids that the default
/// keyspace's hub chooses stay below.
const FIRST_OWN_ID: i64 = 1 << 40;

/// Where a stream receives the events of a keyspace from.
enum Source {
    /// The hub at this node.
    Here(Subscription),
    /// A relay: from a member that is another node, or from a keyspace that sleeps at times.
    Remote(Remote),
}

impl Source {
    fn send(&mut self, request: SourceRequest) {
        match (self, request) {
            (Self::Here(subscription), SourceRequest::Create(spec)) => subscription.create(spec),
            (Self::Here(subscription), SourceRequest::Cancel(watch_id)) => subscription.cancel(watch_id),
            (Self::Here(subscription), SourceRequest::Progress { is_shared }) => subscription.progress(is_shared),
            (Self::Here(subscription), SourceRequest::Notify) => subscription.notify_progress(),
            (Self::Remote(remote), request) => remote.send(request),
        }
    }

    fn is_full(&mut self, cx: &mut Context<'_>) -> bool {
        match self {
            Self::Here(subscription) => subscription.is_full(),
            Self::Remote(remote) => remote.is_full(cx),
        }
    }

    fn is_watched(&self) -> bool {
        match self {
            Self::Here(subscription) => subscription.is_watched(),
            Self::Remote(remote) => !remote.has_ended(),
        }
    }

    fn has_ended(&self) -> bool {
        match self {
            Self::Here(subscription) => subscription.has_ended(),
            Self::Remote(remote) => remote.has_ended(),
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<WatchAnswer, Error>> {
        match self {
            Self::Here(subscription) => subscription.poll(cx).map(Ok),
            Self::Remote(remote) => remote.poll(cx),
        }
    }
}

/// A request for the first watcher of a keyspace on this stream, while the stream registers at that keyspace's hub.
/// Without a subscription, the request has waited for the keyspace, and is tried again.
type Opening = BoxFuture<'static, Opened>;
type Opened = Result<(Option<(u32, Subscription)>, WatchSpec), Error>;

/// One client's watch stream.
pub struct WatchStream {
    /// The watched keyspaces by number. The first entry is always the default keyspace's hub at this node, whether or
    /// not this node is a member.
    sources: Vec<(u32, Source)>,
    opening: Option<Opening>,
    /// Whether the current request has already waited for its keyspace to wake.
    has_waited_for_keyspace: bool,
    /// The source that has to answer the last request. Until it has, no other request is read, because answers must
    /// come in the order of the requests.
    answering: Option<usize>,
    /// The id of the next watcher outside the default keyspace, or at another node.
    next_id: i64,
    requests: Option<WatchRequests>,
    watches: Watches,
    listener: Listener,
    /// When the next progress notice is due; set once a watcher asks for notices.
    notice: Option<Pin<Box<Sleep>>>,
    /// Completes when the stream has to end because there is no leader.
    leaderless: Option<Leaderless>,
    guard: Option<WatchGuard>,
    /// Whether the stream has returned an error, which is its last item.
    has_failed: bool,
    /// Whether the watchers belong to a client of this node. Another node might not hear that a keyspace wakes.
    pub(super) allows_sleep: bool,
    /// For a relay on this node, once the loop has ended: how far each watcher has come. The stream ends after these.
    last_answers: Option<Vec<WatchAnswer>>,
}

impl WatchStream {
    pub(super) async fn open(
        watches: Watches,
        call: &Call,
        requests: WatchRequests,
        listener: Listener,
    ) -> Result<Self, Error> {
        let subscription = loop {
            match watches.stores.default_store().hub.open().await {
                // Go's client does not open its stream again after this error.
                Err(Declined::Refused(Error::TooManyRequests)) => tokio::time::sleep(RETRY_INTERVAL).await,
                opened => break opened?,
            }
        };
        let leaderless = listener.requires_leader.then(|| watches.leader.leaderless());
        Ok(Self {
            sources: vec![(0, Source::Here(subscription))],
            opening: None,
            has_waited_for_keyspace: false,
            answering: None,
            next_id: FIRST_OWN_ID,
            requests: Some(requests),
            guard: WatchGuard::new(&watches.auth, &call.caller),
            watches,
            listener,
            notice: None,
            leaderless,
            has_failed: false,
            last_answers: None,
            allows_sleep: listener.forwarded_for.is_none(),
        })
    }

    fn on_request(&mut self, request: WatchRequest) {
        match request {
            WatchRequest::Create(spec) => {
                if let Some(Err(error)) = self.guard.as_mut().map(|guard| guard.on_create(&spec.span)) {
                    return self.refuse(error);
                }
                if spec.progress_notify && self.notice.is_none() {
                    self.notice = Some(Box::pin(tokio::time::sleep(self.notice_interval())));
                }
                self.create(spec);
            }
            WatchRequest::Cancel(watch_id) => {
                self.sources.iter_mut().for_each(|(_, source)| source.send(SourceRequest::Cancel(watch_id)));
            }
            WatchRequest::Progress => {
                let is_shared = self.sources.iter().filter(|(_, source)| source.is_watched()).count() > 1;
                self.sources.iter_mut().for_each(|(_, source)| source.send(SourceRequest::Progress { is_shared }));
            }
            WatchRequest::Refuse(error) => self.refuse(error),
        }
    }

    /// Creates a watcher at the keyspace that has its keys.
    fn create(&mut self, mut spec: WatchSpec) {
        let relayed = self.relayed(&spec);
        let watched =
            relayed.map_or_else(|| self.watches.stores.watched(&spec.routed_span()), |number| Ok((number, None)));
        let (number, here) = match watched {
            Ok(watched) => watched,
            Err(Declined::NotHere) if self.listener.forwarded_for.is_some() => return self.end_forwarded(),
            Err(Declined::NotHere) => {
                self.opening = Some(Box::pin(later(spec))); // this node does not know yet which keyspaces exist
                return;
            }
            Err(Declined::Refused(error)) => return self.refuse(error),
        };
        if spec.watch_id == 0 && (number > 0 || here.is_none()) {
            spec.watch_id = self.next_id;
            self.next_id += 1;
        }
        let has_waited_for_keyspace = std::mem::take(&mut self.has_waited_for_keyspace);
        match (here, self.listener.forwarded_for) {
            (_, Some(expected_number)) if expected_number != number => self.end_forwarded(),
            _ if relayed.is_some() => self.watch_remotely(number, spec, WAKE_WITHIN),
            (None, _) if !has_waited_for_keyspace && self.watches.topology.may_wake(number) => {
                let topology = Arc::clone(&self.watches.topology);
                self.has_waited_for_keyspace = true;
                self.opening = Some(Box::pin(async move {
                    topology.awake(number).await;
                    Ok((None, spec))
                }));
            }
            (Some(store), _) => self.watch_locally(store, spec),
            (None, Some(_)) => self.end_forwarded(),
            (None, None) if has_waited_for_keyspace => self.watch_remotely(number, spec, WAKE_WITHIN),
            (None, None) => self.watch_remotely(number, spec, LEADERLESS_MAX),
        }
    }

    /// The keyspace of a new watcher, if the stream has a relay for it, or if it sleeps and the watcher would not keep it awake.
    fn relayed(&self, spec: &WatchSpec) -> Option<u32> {
        let topology = &self.watches.topology;
        let number = topology.number_of(&spec.routed_span()).ok().filter(|_| self.listener.forwarded_for.is_none())?;
        let is_relay = |(of, source): &(u32, Source)| *of == number && matches!(source, Source::Remote(_));
        let stays_asleep = topology.asleep_at(number).is_some() && topology.mounts.has_many_watched();
        (number > 0 && (stays_asleep || self.sources.iter().any(is_relay))).then_some(number)
    }

    fn watch_locally(&mut self, store: Arc<Store>, spec: WatchSpec) {
        let is_of = |source: &Source| matches!(source, Source::Here(subscription) if subscription.is_of(&store.hub));
        if let Some(at) = self.sources.iter().position(|(_, source)| is_of(source)) {
            self.sources[at].1.send(SourceRequest::Create(spec));
            self.answering = Some(at);
        } else {
            self.opening = Some(Box::pin(async move {
                match store.hub.open().await {
                    Ok(subscription) => Ok((Some((store.number, subscription)), spec)),
                    Err(
                        Declined::NotHere
                        | Declined::Refused(Error::TimedOut | Error::TooManyRequests | Error::Stopped),
                    ) => later(spec).await,
                    Err(Declined::Refused(error)) => Err(error),
                }
            }));
        }
    }

    fn watch_remotely(&mut self, number: u32, spec: WatchSpec, patience: Duration) {
        let is_of = |(of, source): &(u32, Source)| *of == number && matches!(source, Source::Remote(_));
        let at = self.sources.iter().position(is_of).unwrap_or_else(|| {
            let remote = Remote::of(self.watches.clone(), number, self.listener, Vec::new(), patience);
            self.sources.push((number, Source::Remote(remote)));
            self.sources.len() - 1
        });
        self.sources[at].1.send(SourceRequest::Create(spec));
        self.answering = Some(at);
    }

    /// Ends a stream that another node forwarded. That node either knows that the keys were moved, or finds another
    /// member.
    fn end_forwarded(&mut self) {
        self.leaderless = Some(Box::pin(std::future::ready(())));
    }

    fn refuse(&mut self, error: Error) {
        if let Source::Here(subscription) = &self.sources[0].1 {
            subscription.refuse(error); // the first source always is a hub at this node
        }
        self.answering = Some(0);
    }

    /// Whether the keys are still in the same keyspace after the stream has registered there.
    fn still_holds(&self, number: u32, spec: &WatchSpec) -> bool {
        self.watches.topology.number_of(&spec.routed_span()).is_ok_and(|holder| holder == number)
    }

    /// Whether the next request has to wait: for a keyspace, for the answer to the previous request, or for the client
    /// to read.
    fn must_wait(&mut self, cx: &mut Context<'_>) -> bool {
        while let Some(opening) = &mut self.opening {
            let Poll::Ready(opened) = opening.as_mut().poll(cx) else { return true };
            self.opening = None;
            match opened {
                Ok((None, spec)) => self.create(spec),
                Ok((Some((number, mut subscription)), spec)) if self.still_holds(number, &spec) => {
                    if self.allows_sleep {
                        subscription.allow_sleep();
                    }
                    self.sources.push((number, Source::Here(subscription)));
                    self.create(spec); // finds the new source, unless this node has left the keyspace meanwhile
                }
                Ok(_) if self.listener.forwarded_for.is_some() => self.end_forwarded(),
                Ok(_) => self.refuse(Error::WatchMoved),
                Err(error) => self.refuse(error),
            }
        }
        self.answering.is_some() || self.sources.iter_mut().any(|(_, source)| source.is_full(cx))
    }

    /// The next answer from any keyspace.
    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<WatchAnswer, Error>> {
        loop {
            if let Some(answers) = &mut self.last_answers {
                return Poll::Ready(answers.pop().ok_or(Error::NoLeader));
            }
            if let Poll::Ready(answer) = self.poll_sources(cx) {
                return Poll::Ready(answer);
            }
            if !self.move_watchers() {
                return Poll::Pending;
            }
        }
    }

    fn poll_sources(&mut self, cx: &mut Context<'_>) -> Poll<Result<WatchAnswer, Error>> {
        if self.answering.is_none() && self.sources.len() > 1 {
            let mut is_first = true;
            self.sources.retain(|(_, source)| std::mem::take(&mut is_first) || !source.has_ended());
        }
        let first = self.answering.unwrap_or(0);
        let order = std::iter::once(first).chain((0..self.sources.len()).filter(|at| *at != first));
        for at in order {
            while let Poll::Ready(answer) = self.sources[at].1.poll(cx) {
                let is_answer = answer.as_ref().is_ok_and(|answer| answer.created);
                self.answering = self.answering.filter(|answering| *answering != at || !is_answer);
                if let (Some(guard), Ok(answer)) = (&mut self.guard, &answer)
                    && !guard.on_answer(self.sources[at].0, answer)
                {
                    continue;
                }
                return Poll::Ready(answer);
            }
        }
        Poll::Pending
    }

    /// Ends a watcher that has lost its permission, if there is one.
    fn poll_revoked(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<WatchAnswer>, Error>> {
        let Some(guard) = &mut self.guard else { return Poll::Ready(Ok(None)) };
        let revoked = ready!(guard.poll_revoked(cx))?;
        Poll::Ready(Ok(revoked.map(|((number, watch_id), error)| {
            for (_, source) in self.sources.iter_mut().filter(|(of, _)| *of == number) {
                source.send(SourceRequest::Cancel(watch_id));
            }
            // No revision: events that were queued for the watcher are dropped.
            WatchAnswer { watch_id, end: Some(WatchEnd::Refused(error)), ..WatchAnswer::at(Revision(0)) }
        })))
    }

    /// Continues the watchers of keyspaces that this node has left at other members. Returns whether there were any.
    fn move_watchers(&mut self) -> bool {
        let left = self.sources.iter().filter_map(|(number, source)| match source {
            Source::Here(subscription) => {
                Some((*number, subscription.watchers_to_move())).filter(|(_, watchers)| !watchers.is_empty())
            }
            Source::Remote(_) => None,
        });
        let left: Vec<_> = left.collect();
        let has_left = !left.is_empty();
        if has_left && self.listener.forwarded_for.is_some() {
            // The node that forwarded the stream finds another member.
            let watchers = left.into_iter().flat_map(|(_, watchers)| watchers).filter(|_| self.allows_sleep);
            let reached = |spec: WatchSpec| {
                Some(WatchAnswer {
                    watch_id: spec.watch_id,
                    ..WatchAnswer::at(Revision(spec.start?.0.checked_sub(1)?))
                })
            };
            self.last_answers = Some(watchers.filter_map(reached).collect());
            return true;
        }
        for (number, watchers) in left {
            let remote = Remote::of(self.watches.clone(), number, self.listener, watchers, LEADERLESS_MAX);
            self.sources.push((number, Source::Remote(remote)));
        }
        has_left
    }

    /// The configured interval and up to a tenth more, so that not all streams send their notices at once.
    fn notice_interval(&self) -> Duration {
        let interval = self.watches.progress_interval;
        // Without randomness they do send at once, which is inefficient but correct.
        let chance = getrandom::u32().unwrap_or(0);
        interval + interval.mul_f64(f64::from(chance) / f64::from(u32::MAX) / 10.0)
    }
}

/// Lets a request for a watcher be tried again after a pause.
async fn later(spec: WatchSpec) -> Opened {
    tokio::time::sleep(RETRY_INTERVAL).await;
    Ok((None, spec))
}

impl Stream for WatchStream {
    type Item = Result<WatchAnswer, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_failed {
            return Poll::Ready(None);
        }
        let item = ready!(self.poll_item(cx));
        self.has_failed = matches!(item, Some(Err(_)));
        Poll::Ready(item)
    }
}

impl WatchStream {
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<WatchAnswer, Error>>> {
        if let Some(ended) = ready!(self.poll_revoked(cx)).transpose() {
            return Poll::Ready(Some(ended));
        }
        if self.requests.is_none() && self.guard.as_ref().is_some_and(WatchGuard::has_revoked_all) {
            return Poll::Ready(None); // Patroni 3 ignores a cancelled watcher, and would trust its cache for ever
        }
        for turn in 0.. {
            if self.must_wait(cx) {
                break; // whatever it waits for wakes the stream
            }
            if turn == REQUESTS_PER_POLL_MAX {
                cx.waker().wake_by_ref(); // queued answers first, then more requests
                break;
            }
            let Some(requests) = &mut self.requests else { break };
            match Pin::new(requests).poll_next(cx) {
                Poll::Ready(Some(Ok(request))) => self.on_request(request),
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error))),
                Poll::Ready(None) => self.requests = None, // the client sends no more requests, but still receives events
                Poll::Pending => break,
            }
        }
        if let Some(leaderless) = &mut self.leaderless
            && leaderless.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Some(Err(Error::NoLeader)));
        }
        while let Some(notice) = &mut self.notice
            && notice.as_mut().poll(cx).is_ready()
        {
            self.sources.iter_mut().for_each(|(_, source)| source.send(SourceRequest::Notify));
            let next = Instant::now() + self.notice_interval();
            if let Some(notice) = &mut self.notice {
                notice.as_mut().reset(next);
            }
        }
        self.poll_answer(cx).map(Some)
    }
}
