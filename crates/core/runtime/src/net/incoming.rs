//! The receiving side of a link: it accepts connections, checks the hello of each, and decodes messages into the mailbox of a host.
//!
//! A process that dials again replaces its older connection for the same lane. A second process that claims to be the same node is refused
//! while the first one is alive, that is, while its pings arrive.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_model::NodeId;
use quorate_model::codec::{DecodeError, FRAME_BYTES_MAX, HEADER_BYTES, Header, Wire};
use quorate_tls::{Certificate, Stream};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};

use super::hello::{GREETING, QUESTION, frame_of, read_first_frame, send_frame, take_frame};
use super::hello::{HELLO, HELLO_TIMEOUT, Hello, HelloError, MESSAGE, PING, PONG, WELCOME};
use super::lane::Lane;
use super::question::on_question;
use super::requests::move_here;
use super::routing::GREETING_BYTES_MAX;
use super::security::chain_of;
use super::{Common, Inbound, LaneId, PING_EVERY, SILENCE_MAX, count_link_change, decode_message, relay, wrong_port};
use crate::buffer::Trim as _;

/// The most connections that may be open before their hello was accepted.
const UNIDENTIFIED_COUNT_MAX: usize = 64;
/// While more than half as many are open, those that have not sent their first frame within this time make room for others.
const CROWDED_HELLO_TIMEOUT: Duration = Duration::from_millis(250);
/// The same for a connection that has begun a TLS handshake, whose first frame comes a round trip later.
const CROWDED_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// The capacity of the buffer for reads.
const READ_BYTES: usize = 64 << 10;
/// Small frames grow a read buffer to this size, when one of them lies across its end. A larger buffer is replaced at a ping.
const KEPT_READ_BYTES_MAX: usize = 2 * READ_BYTES;

/// Failure detector: a process whose last ping is older than this is taken for dead, so that another process may run as its node. Three
/// pings, so that a node that restarts is not refused for long.
const ALIVE_TIMEOUT: Duration = Duration::from_millis(3 * PING_EVERY.as_millis() as u64);

/// The connections that are up, the oldest of a lane first.
type Connections = Mutex<BTreeMap<LaneId, Vec<Arc<Connection>>>>;

struct Connection {
    /// The epoch of the process at the other end.
    epoch: u64,
    pinged_at: Mutex<Instant>,
    /// Notified when two newer connections of the same lane are up.
    replaced: Notify,
}

impl Connection {
    fn on_ping(&self) {
        *self.pinged_at.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    fn is_alive(&self) -> bool {
        self.pinged_at.lock().unwrap_or_else(PoisonError::into_inner).elapsed() < ALIVE_TIMEOUT
    }
}

/// Accepts connections until the task is aborted.
pub(super) async fn listen<M: Wire + Send + 'static>(common: Arc<Common<M>>, listener: TcpListener) {
    let connections = Arc::new(Connections::default());
    let unidentified = Arc::new(Semaphore::new(UNIDENTIFIED_COUNT_MAX));
    // Aborting this task drops the set, which closes all connections.
    let mut tasks = tokio::task::JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        let Ok(permit) = Arc::clone(&unidentified).acquire_owned().await else {
            return; // the semaphore is never closed
        };
        match listener.accept().await {
            Ok((stream, address)) => {
                let (common, connections) = (Arc::clone(&common), Arc::clone(&connections));
                tasks.spawn(async move {
                    if let Err(error) = serve(&common, &connections, stream, permit).await {
                        common.report_refusal(&address.to_string(), &error);
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a link");
                tokio::time::sleep(PING_EVERY).await; // most likely, the process has no file descriptors left; others will be closed
            }
        }
    }
}

/// Answers the hello, then receives messages until the connection breaks.
async fn serve<M: Wire + Send + 'static>(
    common: &Arc<Common<M>>,
    connections: &Connections,
    socket: TcpStream,
    permit: tokio::sync::OwnedSemaphorePermit,
) -> Result<(), HelloError> {
    // If this fails, the connection works as well, only slower.
    let _ = socket.set_nodelay(true);
    let mut buffer = BytesMut::with_capacity(READ_BYTES);
    let shakes_hands = AtomicBool::new(false);
    let opening = async {
        shakes_hands.store(matches!(quorate_tls::starts_with_tls(&socket).await, Ok(true)), Ordering::Relaxed);
        let mut stream = common.config.security.accept(socket).await?;
        let first = read_first_frame(&mut stream, &mut buffer).await;
        Ok::<_, HelloError>((stream, first))
    };
    let (mut stream, first) = tokio::select! {
        biased;
        opened = opening => opened?,
        _ = timeout(HELLO_TIMEOUT, until_crowded(permit.semaphore(), &shakes_hands)) => return Err(HelloError::Silent),
    };
    let chain = chain_of(&stream);
    let accepted = match first {
        Ok((HELLO, payload)) => on_hello(common, connections, chain.as_deref(), payload),
        Ok((QUESTION, payload)) => return on_question(common, stream, payload).await,
        Ok((other, _)) => Err(DecodeError::Unknown { what: "hello", value: other.into() }.into()),
        Err(HelloError::NoHello(_)) if wrong_port::is_client(&buffer) => {
            wrong_port::explain(stream, buffer).await;
            return Err(HelloError::Client);
        }
        Err(error) => Err(error),
    };
    let (mut from, mut connection) = refuse_if_failed(accepted, &mut stream).await?;
    // The node at the other end of the socket, which may be a relay.
    let dialer = from.node;
    let mut stream = crate::interference::on_link(dialer, stream);
    let welcome_to = |to| common.config.hello(common.epoch, to).frame(WELCOME);
    if from.lane == Lane::Relayed {
        send_frame(&mut stream, &welcome_to(from)).await?;
        let sender = relay::read_other_end(&mut stream, &mut buffer).await?;
        let accepted = match read_first_frame(&mut stream, &mut buffer).await? {
            (HELLO, payload) => on_relayed_hello(common, connections, sender, payload),
            (other, _) => Err(DecodeError::Unknown { what: "hello", value: other.into() }.into()),
        };
        (from, connection) = refuse_if_failed(accepted, &mut stream).await?;
    }
    let welcome = welcome_to(from);
    if from.lane == Lane::Onward {
        send_frame(&mut stream, &welcome).await?;
        drop((permit, buffer));
        let mut passing = tokio::task::JoinSet::new(); // dropping it aborts the task
        passing.spawn_on(relay::pass_on(Arc::clone(common), dialer, stream), &common.routing.runtime());
        return tokio::select! {
            passed = passing.join_next() => passed.and_then(Result::ok).unwrap_or(Ok(())),
            () = common.until_distrusted(chain.as_deref(), dialer) => Ok(()),
        };
    }
    if from.lane == Lane::Requests {
        if !common.accepted.is_closed() && send_frame(&mut stream, &welcome).await.is_ok() && buffer.is_empty() {
            common.accepted.put(dialer, stream);
        }
        return Ok(());
    }
    let is_up = AtomicBool::new(false);
    if send_frame(&mut stream, &welcome).await.is_ok() {
        drop(permit);
        count_link_change(common.metrics_of(from.lane), &is_up, true);
        // Dropping the set aborts the task.
        let mut receiving = tokio::task::JoinSet::new();
        let received = receive(Arc::clone(common), from, Arc::clone(&connection), stream, buffer);
        match common.wait_for_host(from.shard).await {
            _ if from.lane == Lane::Mesh => receiving.spawn_on(received, &common.routing.runtime()),
            Some(host) => receiving.spawn_on(received, &host.runtime),
            None => receiving.spawn(received),
        };
        tokio::select! {
            _ = receiving.join_next() => {}
            () = connection.replaced.notified() => {}
            () = common.until_distrusted(chain.as_deref(), dialer) => {}
        }
        count_link_change(common.metrics_of(from.lane), &is_up, false);
    }
    let mut connections = connections.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(of_lane) = connections.get_mut(&from) {
        of_lane.retain(|other| !Arc::ptr_eq(other, &connection));
        if of_lane.is_empty() {
            connections.remove(&from);
        }
    }
    Ok(())
}

/// Tells the other side why it is refused, if it is.
async fn refuse_if_failed<T>(accepted: Result<T, HelloError>, stream: &mut Stream) -> Result<T, HelloError> {
    if let Err(error) = &accepted {
        // If the reason does not arrive, the other side still sees that the connection is closed.
        let _ = send_frame(stream, &error.frame()).await;
    }
    accepted
}

/// Waits for the time that a connection has in a crowd, and then until most places for unidentified connections are taken.
async fn until_crowded(unidentified: &Semaphore, shakes_hands: &AtomicBool) {
    let began = tokio::time::Instant::now();
    loop {
        tokio::time::sleep(CROWDED_HELLO_TIMEOUT).await;
        let is_in_time = shakes_hands.load(Ordering::Relaxed) && began.elapsed() < CROWDED_HANDSHAKE_TIMEOUT;
        if !is_in_time && unidentified.available_permits() < UNIDENTIFIED_COUNT_MAX / 2 {
            return;
        }
    }
}

/// Decides whether to accept a connection, and registers it.
fn on_hello<M>(
    common: &Common<M>,
    connections: &Connections,
    chain: Option<&[Certificate]>,
    payload: Bytes,
) -> Result<(LaneId, Arc<Connection>), HelloError> {
    let hello = Hello::read(payload)?;
    let config = &common.config;
    // This comes first, so that the other refusals tell a stranger nothing about the cluster.
    match chain {
        None if config.security.requires_tls() => return Err(HelloError::TlsRequired),
        None if hello.lane == Lane::Onward && config.security.dials_tls() => return Err(HelloError::TlsRequired),
        Some([]) => return Err(HelloError::NoCertificate),
        _ => {}
    }
    admit(common, connections, hello, |node| common.check_dialer(chain, node))
}

/// The same for the hello that a relay passes on. The relay has checked the certificate of `sender`.
fn on_relayed_hello<M>(
    common: &Common<M>,
    connections: &Connections,
    sender: NodeId,
    payload: Bytes,
) -> Result<(LaneId, Arc<Connection>), HelloError> {
    let hello = Hello::read(payload)?;
    if !matches!(hello.lane, Lane::Urgent | Lane::Bulk | Lane::Requests) {
        return Err(DecodeError::Malformed("lane: it takes no relay").into());
    }
    let check_known = |node| {
        (node == sender && common.address_book.contains(node)).then_some(()).ok_or(HelloError::UnknownPeer(node))
    };
    admit(common, connections, hello, check_known)
}

/// Checks a hello, and registers its connection. The one before it serves until its dialer closes it, or falls silent.
fn admit<M>(
    common: &Common<M>,
    connections: &Connections,
    hello: Hello,
    check_sender: impl Fn(NodeId) -> Result<(), HelloError>,
) -> Result<(LaneId, Arc<Connection>), HelloError> {
    let config = &common.config;
    config.check_cluster(hello.node, &hello.cluster)?;
    if hello.to != config.node {
        return Err(HelloError::OtherNode { found: config.node, wanted: hello.to });
    }
    if hello.node == config.node {
        return Err(HelloError::DuplicateNode(hello.node));
    }
    config.introduction.check_founders(&hello)?;
    check_sender(hello.node)?;
    common.check_levels(&hello)?;
    config.introduction.admit(&hello)?;
    if hello.founding.as_ref().is_some_and(|founding| founding.number == 0) {
        return Err(HelloError::Silent); // it only asked whether it is accepted as new, and closing the connection says yes
    }
    let from = LaneId { node: hello.node, shard: hello.shard, lane: hello.lane };
    let connection =
        Arc::new(Connection { epoch: hello.epoch, pinged_at: Mutex::new(Instant::now()), replaced: Notify::new() });
    if matches!(from.lane, Lane::Requests | Lane::Onward | Lane::Relayed) {
        return Ok((from, connection)); // the other node may have many, and nothing is decided by them
    }
    let mut connections = connections.lock().unwrap_or_else(PoisonError::into_inner);
    let is_duplicate = |(id, others): (&LaneId, &Vec<Arc<Connection>>)| {
        id.node == hello.node && others.iter().any(|other| other.epoch != hello.epoch && other.is_alive())
    };
    if connections.iter().any(is_duplicate) {
        return Err(HelloError::DuplicateNode(hello.node));
    }
    common.address_book.set_advertised(hello.node, hello.address);
    let of_lane = connections.entry(from).or_default();
    if of_lane.len() > 1 {
        of_lane.remove(0).replaced.notify_one();
    }
    of_lane.push(Arc::clone(&connection));
    Ok((from, connection))
}

/// Makes room for the next read. A long frame gets all of its room at once and little more, so neither it nor the next one is moved later.
fn make_room(buffer: &mut BytesMut) {
    let frame_bytes = Header::read(buffer).map_or(0, |header| HEADER_BYTES + header.payload_bytes);
    if frame_bytes <= READ_BYTES {
        if buffer.capacity() - buffer.len() < READ_BYTES / 4 {
            buffer.reserve(READ_BYTES);
        }
    } else if buffer.capacity() < frame_bytes {
        let begun = std::mem::replace(buffer, BytesMut::with_capacity(frame_bytes + HEADER_BYTES));
        buffer.extend_from_slice(&begun);
    }
}

/// Reads messages into the mailboxes until the connection breaks.
async fn receive<M: Wire + Send + 'static>(
    common: Arc<Common<M>>,
    LaneId { node, lane, .. }: LaneId,
    connection: Arc<Connection>,
    mut stream: Stream,
    mut buffer: BytesMut,
) {
    let (metrics, is_mesh) = (&common.metrics, lane == Lane::Mesh);
    if is_mesh {
        let Ok(moved) = move_here(stream) else { return };
        stream = moved;
    }
    let frame_bytes_max = if is_mesh { GREETING_BYTES_MAX } else { FRAME_BYTES_MAX };
    let pong = frame_of(PONG, &());
    let mut messages: Vec<Inbound<M>> = Vec::new();
    // Whether the buffer has grown for a large frame. Its capacity does not tell that once the frame is split off.
    let mut has_grown = false;
    loop {
        let (mut is_pinged, mut greeted) = (false, None);
        let decoded = loop {
            match take_frame(&mut buffer, frame_bytes_max) {
                Ok(None) => break Ok(()),
                Ok(Some((PING, _))) => is_pinged = true,
                // Of a greeting and its repetitions, the newest is answered.
                Ok(Some((GREETING, payload))) if is_mesh => match common.routing.on_greeting(node, payload) {
                    Ok(answer) => greeted = Some(answer),
                    Err(error) => break Err(error),
                },
                Ok(Some((MESSAGE, payload))) if !is_mesh => match decode_message::<M>(payload) {
                    Ok(inbound) if inbound.from.node != node => break Err(DecodeError::Malformed("sender")),
                    Ok(inbound) if inbound.to.node != common.config.node => {
                        metrics.dropped_misrouted.fetch_add(1, Ordering::Relaxed);
                    }
                    Ok(inbound) => messages.push(inbound),
                    Err(error) => break Err(error),
                },
                Ok(Some((kind, _))) => break Err(DecodeError::Unknown { what: "frame", value: kind.into() }),
                Err(error) => break Err(error),
            }
        };
        if !common.address_book.contains(node) {
            metrics.refused.fetch_add(1, Ordering::Relaxed);
            return; // the cluster has removed this node
        }
        common.put_all(lane, &mut messages);
        if let Err(error) = decoded {
            metrics.malformed.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(node = node.0, %error, "link closed: malformed bytes");
            return;
        }
        if let Some(answer) = greeted
            && send_frame(&mut stream, &answer).await.is_err()
        {
            return;
        }
        if is_pinged {
            connection.on_ping();
            messages.trim();
            if has_grown && buffer.len() < READ_BYTES {
                (buffer, has_grown) = (BytesMut::from(&buffer[..]), false);
            }
            if send_frame(&mut stream, &pong).await.is_err() {
                return;
            }
        }
        make_room(&mut buffer);
        has_grown |= buffer.capacity() > KEPT_READ_BYTES_MAX;
        match timeout(SILENCE_MAX, stream.read_buf(&mut buffer)).await {
            Ok(Ok(count)) if count > 0 => {
                common.metrics_of(lane).received_bytes.fetch_add(count as u64, Ordering::Relaxed);
            }
            _ => return, // the connection is closed, broken or silent; the sender dials again
        }
    }
}
