//! The sending side of a link: it dials, writes the queued messages, and pings.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use quorate_model::NodeId;
use quorate_model::codec::{DecodeError, Wire};
use quorate_timing::Backoff;
use quorate_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior, timeout};

use super::hello::{self, HELLO, Hello, HelloError, PING, PONG, REFUSED, WELCOME, frame_of, take_frame};
use super::security::{ExpectedNode, Tls};
use super::{Common, LaneId, NetConfig, NetMetrics, PING_EVERY, SILENCE_MAX, wrong_port};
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

/// The most bytes of one write. After each write, other tasks of the thread can run.
const WRITE_BYTES_MAX: usize = 1 << 20;

/// The encoded messages that wait for one lane of a link.
#[derive(Default)]
pub(super) struct SendQueue {
    waiting: Mutex<Vec<u8>>,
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
    pub(super) fn push(&self, frames: &mut Vec<u8>) {
        self.waiting_bytes.fetch_add(frames.len(), Ordering::Relaxed);
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if waiting.is_empty() {
            std::mem::swap(&mut *waiting, frames);
        } else {
            waiting.extend_from_slice(frames);
        }
        drop(waiting);
        frames.clear();
        self.wake.notify_one();
    }

    pub(super) fn trim(&self) {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).trim();
    }

    /// Moves all waiting frames into `into`, whose old buffer becomes the next queue. Their bytes count as waiting until
    /// [`SendQueue::on_written`].
    fn take(&self, into: &mut Vec<u8>) {
        into.clear();
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::swap(&mut *waiting, into);
    }

    /// Ends the accounting of bytes that [`SendQueue::take`] returned: they were written or dropped.
    fn on_written(&self, bytes: usize) {
        self.waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// Keeps one lane of the link to a node up, until the task is aborted.
pub(super) async fn dial<M: Wire + Send + 'static>(
    common: Arc<Common<M>>,
    to: LaneId,
    address: String,
    queue: Arc<SendQueue>,
) {
    let LaneId { node, shard, lane } = to;
    let mut backoff = REDIAL;
    let mut down_since = Instant::now();
    let mut tries_advertised = false;
    let mut successor = None;
    loop {
        // The node may have moved: every other attempt goes to the address that the node gave in its own hello.
        let advertised = common.address_book.advertised(node).filter(|other| tries_advertised && *other != address);
        let address = advertised.as_deref().unwrap_or(&address);
        let connecting = async {
            let Opened { stream, settings } = match successor.take() {
                Some(opened) => opened,
                None => open(&common, node, address).await?,
            };
            Ok::<_, HelloError>((greet(&common, to, stream).await?, settings))
        };
        let dialed_at = Instant::now();
        match connecting.await {
            Ok(((stream, buffer), mut settings)) => {
                if down_since.elapsed() > STALE_AFTER {
                    let mut stale = Vec::new();
                    queue.take(&mut stale);
                    queue.on_written(stale.len());
                }
                common.address_book.set_connected(node, address.to_owned());
                common.report_silence(to, false);
                common.report_link_change(node, &queue, true);
                // Other keyspaces than the default one have links only while they are used, so their links come and go all the time.
                match shard {
                    0 => tracing::info!(node = node.0, ?lane, "link up"),
                    _ => tracing::debug!(node = node.0, shard, ?lane, "link up"),
                }
                let began = Instant::now();
                // The old connection carries messages during the new handshake, so they wait only for the answer to the hello.
                let replaced = async {
                    let _ = settings.changed().await; // `common` keeps the sender
                    successor = open_successor(&common, node, address).await;
                };
                let Err(ended) = send_queued(stream, buffer, &queue, &common.metrics, replaced).await;
                common.report_silence(to, matches!(ended, Ended::Silent | Ended::Stuck));
                common.report_link_change(node, &queue, false);
                match shard {
                    0 => tracing::info!(node = node.0, ?lane, reason = %ended, "link down"),
                    _ => tracing::debug!(node = node.0, shard, ?lane, reason = %ended, "link down"),
                }
                down_since = Instant::now();
                backoff.reset_if_stable(began.elapsed());
            }
            Err(error) => {
                // A crashed node refuses at once. It is not silent: requests must learn of the crash from their own connections.
                if dialed_at.elapsed() >= hello::HELLO_TIMEOUT {
                    common.report_silence(to, true);
                }
                common.report_refusal(address, &error);
                tries_advertised = !tries_advertised;
            }
        }
        if successor.is_some() {
            continue;
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}

/// A connection on which nothing was sent yet.
pub(super) struct Opened {
    pub stream: Stream,
    /// Reports when the TLS settings with which it was opened are replaced.
    settings: watch::Receiver<Option<Arc<Tls>>>,
}

pub(super) async fn open<M>(common: &Common<M>, node: NodeId, address: &str) -> Result<Opened, HelloError> {
    let NetConfig { cluster, security, .. } = &common.config;
    let settings = security.changes();
    Ok(Opened { stream: security.connect(ExpectedNode { cluster, node, address }).await?, settings })
}

async fn open_successor<M>(common: &Common<M>, node: NodeId, address: &str) -> Option<Opened> {
    let _is_outdated = common.config.security.outdated.subscribe();
    for _ in 0..REPLACE_ATTEMPTS_MAX {
        tokio::time::sleep(REPLACE_WITHIN.mul_f64(rand::random())).await;
        let _turn = common.config.security.replacements.acquire().await;
        if let Ok(opened) = open(common, node, address).await {
            return Some(opened);
        }
    }
    None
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
    #[error("{0}")]
    Malformed(#[from] DecodeError),
}

/// Writes all messages that enter `queue` to the connection, until it breaks. `received` holds the bytes that were read and not decoded.
async fn send_queued(
    mut stream: Stream,
    mut received: BytesMut,
    queue: &SendQueue,
    metrics: &NetMetrics,
    replaced: impl Future<Output = ()>,
) -> Result<Infallible, Ended> {
    let mut replaced = std::pin::pin!(replaced);
    let mut sending = Vec::new();
    let ping = frame_of(PING, &());
    let mut tick = tokio::time::interval(PING_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut answered_at, mut unanswered_count) = (Instant::now(), 0);
    loop {
        tokio::select! {
            biased;
            () = &mut replaced => return Err(Ended::Replaced),
            () = queue.wake.notified() => {
                queue.take(&mut sending);
                let written = write_all(&mut stream, &sending, metrics).await;
                queue.on_written(sending.len());
                written?;
            }
            count = stream.read_buf(&mut received) => {
                if count? == 0 {
                    return Err(Ended::Closed);
                }
                while take_pong(&mut received, metrics)? {
                    (answered_at, unanswered_count) = (Instant::now(), 0);
                }
            }
            _ = tick.tick() => {
                if answered_at.elapsed() > SILENCE_MAX && unanswered_count >= UNANSWERED_COUNT_MAX {
                    return Err(Ended::Silent);
                }
                unanswered_count += 1;
                sending.clear();
                sending.trim();
                write_all(&mut stream, &ping, metrics).await?;
            }
        }
    }
}

/// Takes the next answer to a ping, which is all that a listener sends. Returns whether there was one.
fn take_pong(received: &mut BytesMut, metrics: &NetMetrics) -> Result<bool, DecodeError> {
    let error = match take_frame(received, 0) {
        Ok(Some((kind, _))) if kind != PONG => DecodeError::Unknown { what: "frame", value: kind.into() },
        Ok(frame) => return Ok(frame.is_some()),
        Err(error) => error,
    };
    metrics.malformed.fetch_add(1, Ordering::Relaxed);
    Err(error)
}

/// Writes all of `bytes`. Fails if the peer takes nothing for [`SILENCE_MAX`]. Other tasks of the thread run in between.
async fn write_all(stream: &mut Stream, bytes: &[u8], metrics: &NetMetrics) -> Result<(), Ended> {
    let mut at = 0;
    while at < bytes.len() {
        let end = bytes.len().min(at + WRITE_BYTES_MAX);
        let count = timeout(SILENCE_MAX, stream.write(&bytes[at..end])).await.map_err(|_| Ended::Stuck)??;
        if count == 0 {
            return Err(Ended::Closed);
        }
        metrics.writes.fetch_add(1, Ordering::Relaxed);
        metrics.sent_bytes.fetch_add(count as u64, Ordering::Relaxed);
        at += count;
        if at < bytes.len() {
            tokio::task::yield_now().await;
        }
    }
    if stream.is_tls() {
        timeout(SILENCE_MAX, stream.flush()).await.map_err(|_| Ended::Stuck)??;
    }
    Ok(())
}
