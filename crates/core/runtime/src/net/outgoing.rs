//! The sending side of a link: it dials, writes the queued messages, and pings.

use std::convert::Infallible;
use std::io::IoSlice;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use quorate_model::NodeId;
use quorate_model::codec::{DecodeError, Wire, Writer};
use quorate_protocols::mesh::Route;
use quorate_timing::Backoff;
use quorate_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior, timeout};

use super::hello::{self, GREETED, HELLO, Hello, HelloError, PING, PONG, REFUSED, WELCOME, frame_of, take_frame};
use super::routing::GREETING_BYTES_MAX;
use super::security::{ExpectedNode, Tls};
use super::{Common, Lane, LaneId, NetConfig, NetMetrics, PING_EVERY, SILENCE_MAX, relay, wrong_port};
use crate::buffer::Trim as _;

/// The pauses between two dials. With jitter, so that nodes which lost a peer at the same time do not all dial it at the same time.
const REDIAL: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1)).with_jitter();

/// When the TLS settings change, each connection is replaced at a random moment within this time, so that handshakes do not pile up.
const REPLACE_WITHIN: Duration = Duration::from_millis(500);
/// How often the new handshake may fail before the old connection is given up, since the new settings may distrust its peer.
const REPLACE_ATTEMPTS_MAX: u32 = 3;

/// After a longer interruption, the messages that waited for the connection are dropped when it comes up, because they are stale.
const STALE_AFTER: Duration = Duration::from_secs(1);

/// A peer is silent only if it has left this many pings unanswered. While a long transfer keeps the connection busy, none are sent.
const UNANSWERED_COUNT_MAX: u32 = 5;

/// A write has less than twice so many bytes. After each write, other tasks of the thread can run.
const WRITE_BYTES: usize = 512 << 10;

/// The encoded messages that wait for one lane of a link.
#[derive(Default)]
pub(super) struct SendQueue {
    waiting: Mutex<Writer>,
    /// The size of `waiting` and of the bytes that are being written.
    waiting_bytes: AtomicUsize,
    wake: Notify,
    pub(super) is_up: AtomicBool,
}

impl SendQueue {
    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes.load(Ordering::Relaxed)
    }

    /// Appends complete frames, and leaves `frames` empty.
    pub(super) fn push(&self, frames: &mut Writer) {
        self.waiting_bytes.fetch_add(frames.len(), Ordering::Relaxed);
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).append(frames);
        self.wake.notify_one();
    }

    pub(super) fn trim(&self) {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).trim();
    }

    /// Moves all waiting frames into the empty `into`, whose memory becomes the next queue. They stay, and count as waiting, while the result lives.
    fn take<'q>(&'q self, into: &'q mut Writer) -> Taken<'q> {
        std::mem::swap(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner), into);
        Taken { queue: self, frames: into }
    }
}

/// Frames that are being written.
struct Taken<'q> {
    queue: &'q SendQueue,
    frames: &'q mut Writer,
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        self.queue.waiting_bytes.fetch_sub(self.frames.len(), Ordering::Relaxed);
        self.frames.clear();
    }
}

/// Keeps one lane of the link to a node up, on the route that the mesh chooses, until the task is aborted.
pub(super) async fn dial<M: Wire + Send + 'static>(
    common: Arc<Common<M>>,
    to: LaneId,
    address: String,
    queue: Arc<SendQueue>,
) {
    let mut backoff = REDIAL;
    let mut down_since = Instant::now();
    let mut tries_advertised = false;
    let mut successor: Option<Opened> = None;
    let mut last_route = Route::Direct;
    loop {
        // The node may have moved: every other attempt goes to the address that the node gave in its own hello.
        let advertised = common.address_book.advertised(to.node).filter(|other| tries_advertised && *other != address);
        let target = Target { common: &common, to, address: advertised.as_deref().unwrap_or(&address) };
        let route = successor.as_ref().map_or_else(|| target.route(), |opened| opened.route);
        let connected = tokio::select! {
            connected = target.connect(route, successor.take()) => connected,
            _ = target.until_other(route) => continue,
        };
        match connected {
            Ok((opened, buffer)) => {
                if down_since.elapsed() > STALE_AFTER {
                    queue.take(&mut Writer::default());
                }
                if std::mem::replace(&mut last_route, route) != route {
                    common.report_reroute(to.shard);
                }
                let began = Instant::now();
                successor = target.carry(opened, buffer, &queue).await;
                down_since = Instant::now();
                backoff.reset_if_stable(began.elapsed());
            }
            Err(error) => {
                if to.lane != Lane::Mesh {
                    common.report_refusal(target.address, &error);
                }
                tries_advertised = !tries_advertised;
            }
        }
        if successor.is_none() {
            let _ = timeout(backoff.next_pause(), target.until_other(route)).await; // a new route is tried at once
        }
    }
}

/// The other end of one lane.
pub(super) struct Target<'a, M> {
    pub common: &'a Common<M>,
    pub to: LaneId,
    pub address: &'a str,
}

impl<M> Target<'_, M> {
    pub fn route(&self) -> Route {
        if self.to.lane == Lane::Mesh { Route::Direct } else { self.common.routing.route(self.to.node) }
    }

    async fn until_other(&self, route: Route) -> Route {
        if self.to.lane == Lane::Mesh {
            return std::future::pending().await;
        }
        self.common.routing.until_other(self.to.node, route).await
    }

    async fn open(&self, route: Route) -> Result<Opened, HelloError> {
        match route {
            Route::Direct => open(self.common, self.to.node, self.address).await,
            Route::Via(relay) => {
                let opened = Box::pin(relay::open_through(self.common, relay, self.to.node)).await?;
                Ok(Opened { route, ..opened })
            }
        }
    }

    /// Greets the node on the connection that is `opened` already, or on a new one. Returns it with the bytes that followed the answer.
    pub async fn connect(&self, route: Route, opened: Option<Opened>) -> Result<(Opened, BytesMut), HelloError> {
        let mut opened = match opened {
            Some(opened) => opened,
            None => self.open(route).await?,
        };
        if let Some(buffer) = opened.welcomed.take() {
            return Ok((opened, buffer));
        }
        let (stream, buffer) = greet(self.common, self.to, opened.stream).await?;
        Ok((Opened { stream, ..opened }, buffer))
    }

    /// Writes the queue to a connection until that breaks, or until a successor is ready.
    async fn carry(&self, opened: Opened, received: BytesMut, queue: &SendQueue) -> Option<Opened> {
        let Opened { stream, mut settings, route, .. } = opened;
        let LaneId { node, shard, lane } = self.to;
        if route == Route::Direct {
            self.common.address_book.set_connected(node, self.address.to_owned());
        }
        self.common.report_link_change(self.to, queue, true);
        // Other keyspaces than the default one have links only while they are used, so their links come and go all the time.
        let is_noteworthy = shard == 0 && lane != Lane::Mesh;
        match (is_noteworthy, route) {
            (true, Route::Direct) => tracing::info!(node = node.0, carries = ?lane, "link up"),
            (true, Route::Via(relay)) => tracing::info!(node = node.0, carries = ?lane, through = relay.0, "link up"),
            (false, _) => tracing::debug!(node = node.0, shard, carries = ?lane, ?route, "link up"),
        }
        let (mut renewed, mut rerouted) = (None, None);
        let replaced = async {
            let _ = settings.changed().await; // `common` keeps the sender
            renewed = self.open_with_new_settings().await;
        };
        // A write on a broken route never ends, so a new route does not wait for it.
        let ended = tokio::select! {
            Err(ended) = self.send_queued(stream, route, received, queue, replaced) => ended,
            opened = self.open_on_other_route(route) => {
                rerouted = Some(opened);
                Ended::Rerouted
            }
        };
        self.common.report_link_change(self.to, queue, false);
        if is_noteworthy {
            tracing::info!(node = node.0, carries = ?lane, reason = %ended, "link down");
        } else {
            tracing::debug!(node = node.0, shard, carries = ?lane, reason = %ended, "link down");
        }
        rerouted.or(renewed)
    }

    async fn open_with_new_settings(&self) -> Option<Opened> {
        let security = &self.common.config.security;
        let _is_outdated = security.outdated.subscribe();
        for _ in 0..REPLACE_ATTEMPTS_MAX {
            tokio::time::sleep(REPLACE_WITHIN.mul_f64(rand::random())).await;
            let _turn = security.replacements.acquire().await;
            if let Ok(opened) = self.open_successor().await {
                return Some(opened);
            }
        }
        None
    }

    /// A hello waits for the peer's busiest thread, which has all the handshakes. So the old connection serves until the new one is welcome.
    async fn open_successor(&self) -> Result<Opened, HelloError> {
        let (opened, buffer) = self.connect(self.route(), None).await?;
        Ok(Opened { welcomed: Some(buffer), ..opened })
    }

    /// Waits until the mesh has chosen another route than `present`, and a connection on that route is open.
    async fn open_on_other_route(&self, present: Route) -> Opened {
        let mut backoff = REDIAL;
        loop {
            let route = self.until_other(present).await;
            let opening = async {
                // The `_system` log and the default keyspace do not queue behind a thousand other keyspaces.
                let turns = &self.common.config.security.replacements;
                let _turn = if self.to.shard == 0 { None } else { Some(turns.acquire().await) };
                self.open(route).await
            };
            tokio::select! {
                biased;
                _ = self.until_other(route) => {}
                opened = opening => match opened {
                    Ok(opened) => return opened,
                    Err(_) => drop(timeout(backoff.next_pause(), self.until_other(route)).await),
                },
            }
        }
    }

    /// Writes all messages that enter `queue` to the connection, until it breaks. `received` holds the bytes that were read and not decoded.
    async fn send_queued(
        &self,
        mut stream: Stream,
        route: Route,
        mut received: BytesMut,
        queue: &SendQueue,
        replaced: impl Future<Output = ()>,
    ) -> Result<Infallible, Ended> {
        let metrics = self.common.metrics_of(self.to.lane);
        let mut replaced = std::pin::pin!(replaced);
        let mut sending = Writer::default();
        let ping = frame_of(PING, &());
        let mut tick = tokio::time::interval(PING_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut answered_at, mut unanswered_count) = (Instant::now(), 0);
        loop {
            tokio::select! {
                biased;
                () = &mut replaced => return Err(Ended::Replaced),
                () = queue.wake.notified() => {
                    let taken = queue.take(&mut sending);
                    if self.to.lane != Lane::Mesh {
                        self.common.routing.note_use(self.to.node, route, taken.frames.len());
                    }
                    write_all(&mut stream, &mut slices(taken.frames), metrics).await?;
                }
                count = stream.read_buf(&mut received) => {
                    if count? == 0 {
                        return Err(Ended::Closed);
                    }
                    while self.take_answer(&mut received).inspect_err(|_| count_malformed(&self.common.metrics))? {
                        (answered_at, unanswered_count) = (Instant::now(), 0);
                    }
                }
                _ = tick.tick() => {
                    if answered_at.elapsed() > SILENCE_MAX && unanswered_count >= UNANSWERED_COUNT_MAX {
                        return Err(Ended::Silent);
                    }
                    unanswered_count += 1;
                    sending.trim();
                    write_all(&mut stream, &mut [IoSlice::new(&ping)], metrics).await?;
                }
            }
        }
    }

    /// Takes the next answer to a ping or a greeting, which is all that a listener sends. Returns whether there was one.
    fn take_answer(&self, received: &mut BytesMut) -> Result<bool, DecodeError> {
        let is_mesh = self.to.lane == Lane::Mesh;
        match take_frame(received, if is_mesh { GREETING_BYTES_MAX } else { 0 })? {
            None => return Ok(false),
            Some((PONG, _)) => {}
            Some((GREETED, payload)) if is_mesh => self.common.routing.on_answer(self.to.node, payload)?,
            Some((kind, _)) => return Err(DecodeError::Unknown { what: "frame", value: kind.into() }),
        }
        Ok(true)
    }
}

fn count_malformed(metrics: &NetMetrics) {
    metrics.malformed.fetch_add(1, Ordering::Relaxed);
}

/// A connection on which no message was sent yet.
pub(super) struct Opened {
    pub stream: Stream,
    /// Reports when the TLS settings with which it was opened are replaced.
    pub settings: watch::Receiver<Option<Arc<Tls>>>,
    pub route: Route,
    /// The bytes that followed the answer to the hello, if that was sent ahead.
    pub welcomed: Option<BytesMut>,
}

pub(super) async fn open<M>(common: &Common<M>, node: NodeId, address: &str) -> Result<Opened, HelloError> {
    let NetConfig { cluster, security, .. } = &common.config;
    let settings = security.changes();
    let stream = security.connect(ExpectedNode { cluster, node, address }).await?;
    Ok(Opened { stream, settings, route: Route::Direct, welcomed: None })
}

/// Sends the hello, and checks the answer. Returns the stream, and a buffer with the bytes that followed the answer.
pub(super) async fn greet<M>(
    common: &Common<M>,
    to: LaneId,
    mut stream: Stream,
) -> Result<(Stream, BytesMut), HelloError> {
    let node = to.node;
    hello::send_frame(&mut stream, &common.config.hello(common.epoch, to).frame(HELLO)).await?;
    let mut buffer = BytesMut::with_capacity(4096);
    let answer = hello::read_first_frame(&mut stream, &mut buffer).await;
    let (kind, payload) = answer.map_err(|error| wrong_port::is_for_clients(&buffer).unwrap_or(error))?;
    match kind {
        WELCOME => {
            let answer = Hello::read(payload)?;
            common.config.check_cluster(answer.node, &answer.cluster)?;
            if answer.node != node {
                return Err(HelloError::OtherNode { found: answer.node, wanted: node });
            }
            common.config.introduction.check_founders(&answer)?;
            common.check_levels(&answer)?;
            Ok((stream, buffer))
        }
        REFUSED => Err(HelloError::from_refusal(payload, common.config.node)),
        other => Err(DecodeError::Unknown { what: "answer to a hello", value: other.into() }.into()),
    }
}

/// Why a connection that was up went down.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("the peer closed it")]
    Closed,
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("the peer was silent for {SILENCE_MAX:?}")]
    Silent,
    #[error("the peer takes nothing")]
    Stuck,
    #[error("the TLS settings have changed")]
    Replaced,
    #[error("it takes another route")]
    Rerouted,
    #[error("{0}")]
    Malformed(#[from] DecodeError),
}

fn slices(frames: &Writer) -> Vec<IoSlice<'_>> {
    frames.parts().flat_map(|part| part.chunks(WRITE_BYTES)).map(IoSlice::new).collect()
}

/// Writes all of `slices`. Fails if the peer takes nothing for [`SILENCE_MAX`]. Other tasks of the thread run in between.
async fn write_all(stream: &mut Stream, mut slices: &mut [IoSlice<'_>], metrics: &NetMetrics) -> Result<(), Ended> {
    while !slices.is_empty() {
        let mut bytes = 0;
        let is_within = |slice: &&IoSlice<'_>| {
            bytes += slice.len();
            bytes - slice.len() < WRITE_BYTES
        };
        let written = stream.write_vectored(&slices[..slices.iter().take_while(is_within).count()]);
        let count = timeout(SILENCE_MAX, written).await.map_err(|_| Ended::Stuck)??;
        if count == 0 {
            return Err(Ended::Closed);
        }
        metrics.writes.fetch_add(1, Ordering::Relaxed);
        metrics.sent_bytes.fetch_add(count as u64, Ordering::Relaxed);
        IoSlice::advance_slices(&mut slices, count);
        if !slices.is_empty() {
            tokio::task::yield_now().await;
        }
    }
    if stream.is_tls() {
        timeout(SILENCE_MAX, stream.flush()).await.map_err(|_| Ended::Stuck)??;
    }
    Ok(())
}
