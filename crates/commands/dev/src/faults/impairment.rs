//! The slow disk and the broken network of one node, within its process.
//!
//! | what | on a route that is cut | on a slow route |
//! |------|------------------------|-----------------|
//! | a new connection | gets no answer, since its handshake needs both directions | takes a round trip |
//! | bytes of a connection | wait at the receiver until the cut ends, as TCP would send them again; so does the connection's end | are read late |
//! | a datagram | is dropped by the sender | is sent late |
//!
//! While there is no fault, each read, datagram and sync costs one atomic load.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use quorate_model::NodeId;
use quorate_runtime::interference::{Connecting, Interference};
use quorate_tls::{ReadFilter, Stream};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead as _, ReadBuf};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use crate::tunnel;

/// How often a connection looks whether its cut has ended.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// The most bytes of one connection that are on a slow route. The rest waits in the kernel.
const LATE_BYTES_MAX: usize = 4 << 20;
/// The most datagrams that are on slow routes. Further ones are lost.
const LATE_DATAGRAMS_MAX: usize = 256;
const READ_BYTES: usize = 16 << 10;

/// The impairment of this process.
pub static IMPAIRMENT: Impairment = Impairment {
    is_impaired: AtomicBool::new(false),
    conditions: Mutex::new(Conditions { sync_delay_ms: 0, routes: Vec::new() }),
    changed: Condvar::new(),
    gate: OnceLock::new(),
};
static LATE_DATAGRAMS: Semaphore = Semaphore::const_new(LATE_DATAGRAMS_MAX);

/// What the faults do to one node.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Conditions {
    pub sync_delay_ms: u64,
    /// Only those with a fault.
    pub routes: Vec<Route>,
}

/// The network between this node and another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Route {
    pub node: u32,
    /// Its port for nodes.
    pub address: SocketAddr,
    pub loses_incoming: bool,
    pub loses_outgoing: bool,
    /// Of each way.
    pub delay_ms: u64,
}

impl Route {
    pub fn is_cut(&self) -> bool {
        self.loses_incoming || self.loses_outgoing
    }

    fn delay(&self) -> Duration {
        Duration::from_millis(self.delay_ms)
    }
}

/// See the module.
pub struct Impairment {
    is_impaired: AtomicBool,
    conditions: Mutex<Conditions>,
    changed: Condvar,
    /// In the demo, where connections to the machines of JLB go.
    pub gate: OnceLock<SocketAddr>,
}

impl Impairment {
    pub fn set(&self, conditions: Conditions) {
        let mut present = self.conditions.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_impaired.store(conditions != Conditions::default(), Ordering::Release);
        *present = conditions;
        self.changed.notify_all();
    }

    fn look<T>(&self, at: impl FnOnce(&Conditions) -> Option<T>) -> Option<T> {
        if !self.is_impaired.load(Ordering::Acquire) {
            return None;
        }
        at(&self.conditions.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn route(&self, is_it: impl Fn(&Route) -> bool) -> Option<Route> {
        self.look(|conditions| conditions.routes.iter().copied().find(is_it))
    }
}

impl Interference for Impairment {
    fn connect<'a>(&'a self, address: &'a str) -> Connecting<'a> {
        Box::pin(async move {
            let to = address.parse::<SocketAddr>().ok();
            if let Some((&gate, machine)) = self.gate.get().zip(to.and_then(tunnel::machine)) {
                return tunnel::connect(gate, machine).await;
            }
            // The caller limits the time, as it must for a SYN that gets no answer.
            while let Some(route) = self.route(|route| Some(route.address) == to) {
                if !route.is_cut() {
                    sleep(2 * route.delay()).await;
                    break;
                }
                sleep(LOOK_INTERVAL).await;
            }
            TcpStream::connect(address).await
        })
    }

    fn on_link(&self, node: NodeId, stream: Stream) -> Stream {
        let arrivals = Arrivals { from: node.0, late: VecDeque::new(), late_bytes: 0, alarm: None };
        Stream::Filtered(Box::new((stream, Box::new(arrivals))))
    }

    fn takes_datagram(&self, socket: &UdpSocket, to: SocketAddr, bytes: &[u8]) -> bool {
        match self.route(|route| route.address == to) {
            Some(route) if route.loses_outgoing => true,
            Some(route) if route.delay_ms > 0 => {
                send_late(socket, route, bytes.to_vec());
                true
            }
            _ => false,
        }
    }

    fn before_sync(&self) {
        if let Some(delay_ms) = self.look(|conditions| Some(conditions.sync_delay_ms)) {
            // A disk that is healed ends its slow sync at once.
            let conditions = self.conditions.lock().unwrap_or_else(PoisonError::into_inner);
            let is_slow = |conditions: &mut Conditions| conditions.sync_delay_ms > 0;
            drop(self.changed.wait_timeout_while(conditions, Duration::from_millis(delay_ms), is_slow));
        }
    }
}

/// A datagram that cannot be sent is lost, as any datagram may be.
fn send_late(socket: &UdpSocket, route: Route, bytes: Vec<u8>) {
    let Ok(place) = LATE_DATAGRAMS.try_acquire() else { return };
    let Ok(socket) = socket.as_fd().try_clone_to_owned() else { return };
    tokio::spawn(async move {
        sleep(route.delay()).await;
        let _ = std::net::UdpSocket::from(socket).send_to(&bytes, route.address);
        drop(place);
    });
}

/// The bytes that another node sends on one connection.
#[derive(Debug)]
struct Arrivals {
    from: u32,
    /// What was read and is not due yet, each with its time. An empty piece is the end of the stream.
    late: VecDeque<(Instant, Bytes)>,
    late_bytes: usize,
    alarm: Option<Pin<Box<Sleep>>>,
}

impl Arrivals {
    /// Reads all that the kernel has, so that the delay of each piece counts from its arrival.
    fn take_in(&mut self, below: &mut Stream, cx: &mut Context<'_>, delay: Duration) -> io::Result<()> {
        let mut space = vec![0; READ_BYTES];
        while self.late_bytes < LATE_BYTES_MAX && self.late.back().is_none_or(|(_, piece)| !piece.is_empty()) {
            let mut piece = ReadBuf::new(&mut space);
            if Pin::new(&mut *below).poll_read(cx, &mut piece)?.is_pending() {
                break;
            }
            self.late_bytes += piece.filled().len();
            self.late.push_back((Instant::now() + delay, Bytes::copy_from_slice(piece.filled())));
        }
        Ok(())
    }

    fn wake_at<T>(&mut self, time: Instant, cx: &mut Context<'_>) -> Poll<T> {
        let alarm = self.alarm.insert(Box::pin(sleep_until(time)));
        ready!(alarm.as_mut().poll(cx));
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl ReadFilter for Arrivals {
    fn poll_read(
        &mut self,
        below: &mut Stream,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match IMPAIRMENT.route(|route| route.node == self.from) {
            Some(route) if route.loses_incoming => return self.wake_at(Instant::now() + LOOK_INTERVAL, cx),
            Some(route) if route.delay_ms > 0 => self.take_in(below, cx, route.delay())?,
            _ if self.late.is_empty() => return Pin::new(below).poll_read(cx, buffer),
            _ => {} // the route has healed, and the late bytes come first
        }
        let Some((due, piece)) = self.late.front_mut() else { return Poll::Pending }; // `below` wakes the task
        if Instant::now() < *due {
            let due = *due;
            return self.wake_at(due, cx);
        }
        let given = piece.split_to(piece.len().min(buffer.remaining()));
        buffer.put_slice(&given);
        self.late_bytes -= given.len();
        if piece.is_empty() {
            self.late.pop_front();
        }
        Poll::Ready(Ok(()))
    }
}
