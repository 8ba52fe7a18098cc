//! A service of protocol `udp`: the datagrams between one client address and one of ours form a flow, which stays with one target.
//!
//! Each flow has a connected socket of its own, so the kernel tells which client a reply is for and drops datagrams of strangers. The
//! listener sends a client's datagrams on directly; a task for each flow finds the target and relays the replies.
//!
//! | event                                    | what happens to the flow                                        |
//! |------------------------------------------|-----------------------------------------------------------------|
//! | no datagram for `timeouts.idle`          | it ends                                                         |
//! | the target's port is closed (ICMP)       | it ends, and the failure counts against the target              |
//! | the target is removed or turns unhealthy | it ends at the client's next datagram, which begins a new flow  |
//! | the table is full                        | the flows that were silent longest end                          |
//! | the proxy drains                         | it gets no more datagrams, and ends when replies have stopped   |
//!
//! Rejected: refusing new flows when the table is full. Clients that take a new port for each question, as resolvers do, fill it with
//! flows that are over.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashMap;
use std::io::{self, Read as _};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::choice::choose;
use super::{DATAGRAM_BYTES_MAX, DatagramListener, Path};
use crate::access_log::Line;
use crate::backend::{Health, LiveTarget, Outcome, Reservation, Term};
use crate::failures::Failed;
use crate::{Client, Served, Worker};

/// The most flows of one listener on one thread.
const FLOWS_MAX: usize = 4096;
/// When there is no room for a flow, one in so many ends.
const EVICTED_ONE_IN: usize = 16;
/// The memory of one listener on one thread for datagrams whose flows have no target yet.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// What keeping a datagram costs beyond its length.
const WAITING_OVERHEAD_BYTES: usize = 128;
/// The most datagrams that one flow keeps while it has no target.
const WAITING_DATAGRAMS_MAX: usize = 256;
/// How often a flow reads its target's health, which takes a lock.
const HEALTH_INTERVAL: Duration = Duration::from_millis(100);
/// How long a flow waits for replies during a drain.
const DRAIN_IDLE: Duration = Duration::from_secs(2);

const EVICTED: &str = "the flow made room for a new one";
const UNREACHABLE: &str = "the target cannot be reached";

/// Serves one socket. When the proxy drains, it stops reading, and returns once its flows have ended.
pub async fn serve(socket: UdpSocket, service: Arc<str>, worker: Rc<Worker>) {
    let socket = match DatagramListener::new(socket) {
        Ok(socket) => socket,
        Err(error) => return warn!("service {service} cannot use its UDP socket: {error}"),
    };
    let listener = Rc::new(Listener {
        socket,
        service,
        worker,
        flows: RefCell::default(),
        waiting_bytes: Arc::new(Semaphore::new(WAITING_BYTES_MAX)),
        reply_buffer: RefCell::new(vec![0; DATAGRAM_BYTES_MAX]),
    });
    let mut tasks = JoinSet::new();
    tokio::select! {
        biased;
        () = listener.worker.draining() => {}
        () = listener.receive(&mut tasks) => {}
    }
    while tasks.join_next().await.is_some() {}
}

struct Listener {
    socket: DatagramListener,
    service: Arc<str>,
    worker: Rc<Worker>,
    flows: RefCell<HashMap<Path, Rc<Flow>>>,
    waiting_bytes: Arc<Semaphore>,
    reply_buffer: RefCell<Vec<u8>>,
}

struct Flow {
    path: Path,
    link: OnceCell<Link>,
    /// Datagrams that came before the link.
    waiting: RefCell<Vec<(Vec<u8>, OwnedSemaphorePermit)>>,
    active_at: Cell<Instant>,
    bytes_in: Cell<u64>,
    bytes_out: Cell<u64>,
    /// Why the listener has ended the flow.
    end: Cell<Option<End>>,
    ended: Notify,
}

/// A flow's way to its target.
struct Link {
    socket: UdpSocket,
    target: Arc<LiveTarget>,
    term: Option<Arc<Term>>,
    health_read_at: Cell<Instant>,
}

#[derive(Clone, Copy)]
enum End {
    Idle,
    Evicted,
    TargetGone,
    Unreachable,
}

impl Listener {
    async fn receive(self: &Rc<Self>, tasks: &mut JoinSet<()>) {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            // An error belongs to one datagram.
            let Ok((path, datagrams)) = self.socket.receive(&mut buffer).await else { continue };
            let (known, now) = (self.flows.borrow().get(&path).cloned(), Instant::now());
            let flow = match known {
                Some(flow) if flow.link.get().is_some_and(|link| link.is_gone(now)) => {
                    self.end(&flow, End::TargetGone);
                    self.begin(path, tasks).await
                }
                Some(flow) => Some(flow),
                None => self.begin(path, tasks).await,
            };
            let Some(flow) = flow else { continue };
            flow.active_at.set(now);
            datagrams.for_each(|datagram| self.forward(&flow, datagram));
        }
    }

    async fn begin(self: &Rc<Self>, path: Path, tasks: &mut JoinSet<()>) -> Option<Rc<Flow>> {
        while tasks.try_join_next().is_some() {}
        let served = self.worker.table().services.get(&*self.service).cloned()?;
        let plain = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
        if let Err(denial) = served.admit(path.peer.ip(), None, None) {
            if self.worker.log.is_sampled() {
                let why = denial.to_string();
                let line = Line { service: &self.service, protocol: "udp", error: Some(&why), ..Line::default() };
                self.worker.log.write(plain(path.peer), line);
            }
            return None;
        }
        let admit = || self.worker.admit(Arc::clone(&self.service), plain(path.peer), plain(path.local));
        let has_room = self.flows.borrow().len() < FLOWS_MAX;
        let client = match has_room.then(admit).flatten() {
            Some(client) => client,
            None => {
                self.evict();
                tasks.join_next().await; // that flow has given its place back
                let Some(client) = admit() else {
                    Failed::connection(&self.service, path.peer).in_proxy(&"clients_max is reached");
                    return None;
                };
                client
            }
        };
        let flow = Rc::new(Flow {
            path,
            link: OnceCell::new(),
            waiting: RefCell::default(),
            active_at: Cell::new(Instant::now()),
            bytes_in: Cell::new(0),
            bytes_out: Cell::new(0),
            end: Cell::new(None),
            ended: Notify::new(),
        });
        self.flows.borrow_mut().insert(path, Rc::clone(&flow));
        tasks.spawn_local(Rc::clone(self).run(Rc::clone(&flow), client, served));
        Some(flow)
    }

    fn evict(&self) {
        let mut flows: Vec<_> = self.flows.borrow().values().cloned().collect();
        flows.sort_unstable_by_key(|flow| flow.active_at.get());
        flows[..flows.len().div_ceil(EVICTED_ONE_IN)].iter().for_each(|flow| self.end(flow, End::Evicted));
    }

    /// Takes the flow out of the table, once, and tells its task.
    fn end(&self, flow: &Flow, end: End) {
        if flow.end.get().is_none() {
            flow.end.set(Some(end));
            self.flows.borrow_mut().remove(&flow.path);
            flow.ended.notify_one();
        }
    }

    fn forward(&self, flow: &Flow, datagram: &[u8]) {
        let Some(link) = flow.link.get() else {
            let (mut waiting, cost) = (flow.waiting.borrow_mut(), datagram.len() + WAITING_OVERHEAD_BYTES);
            if waiting.len() < WAITING_DATAGRAMS_MAX
                && let Ok(permit) = Arc::clone(&self.waiting_bytes).try_acquire_many_owned(cost as u32)
            {
                waiting.push((datagram.to_vec(), permit));
            }
            return;
        };
        match SockRef::from(&link.socket).send(datagram) {
            Ok(len) => flow.bytes_in.update(|bytes| bytes + len as u64),
            Err(error) if is_unreachable(&error) => self.end(flow, End::Unreachable),
            Err(_) => {} // the buffer is full or the datagram too long, so it is lost
        }
    }

    /// The task of one flow.
    async fn run(self: Rc<Self>, flow: Rc<Flow>, client: Client, served: Arc<Served>) {
        let (began, idle) = (Instant::now(), served.service.timeouts.idle);
        let (mut reservation, mut is_answered) = (None, false);
        let relaying = async {
            let link = Box::pin(link(served, client.peer, &mut reservation)).await?;
            let link = flow.link.get_or_init(|| link);
            flow.waiting.take().iter().for_each(|(datagram, _)| self.forward(&flow, datagram));
            while self.relay_reply(&flow, link).await {
                if let Some(reservation) = reservation.as_mut().filter(|_| !is_answered) {
                    reservation.succeeded();
                    is_answered = true;
                }
            }
            Ok(End::Unreachable)
        };
        let ended: Result<End, String> = tokio::select! {
            ended = relaying => ended,
            () = flow.ended.notified() => Ok(flow.end.get().expect("the reason is set before the notice")),
            () = flow.silent_for(idle) => Ok(End::Idle),
            () = async { self.worker.draining().await; flow.silent_for(DRAIN_IDLE).await } => Ok(End::Idle),
        };
        self.end(&flow, End::Idle);
        let failed = Failed::connection(&self.service, client.peer);
        match (&ended, &mut reservation) {
            (Ok(End::Unreachable), Some(reservation)) => on_unreachable(failed, reservation, UNREACHABLE),
            (Ok(End::Evicted), _) => failed.in_proxy(&EVICTED),
            _ => {} // no failure, or `link` has logged it
        }
        if self.worker.log.is_sampled() {
            let target = reservation.as_ref().map(Reservation::target);
            let line = Line {
                service: &self.service,
                protocol: "udp",
                target: target.map(|target| &*target.address),
                target_ip: target.and_then(|target| target.ip.as_deref()),
                group: target.map(|target| &*target.group),
                error: ended.as_ref().map_or_else(|why| Some(why.as_str()), |end| end.error()),
                bytes_in: flow.bytes_in.get(),
                bytes_out: flow.bytes_out.get(),
                duration: began.elapsed(),
                ..Line::default()
            };
            self.worker.log.write(client.peer, line);
        }
    }

    /// Passes on the target's next datagram. False if the target cannot be reached.
    async fn relay_reply(&self, flow: &Flow, link: &Link) -> bool {
        let relay = || {
            let mut buffer = self.reply_buffer.borrow_mut();
            let len = (&*SockRef::from(&link.socket)).read(&mut buffer)?;
            flow.active_at.set(Instant::now());
            if self.socket.reply(flow.path, &buffer[..len]).is_ok() {
                flow.bytes_out.update(|bytes| bytes + len as u64);
            }
            Ok(())
        };
        loop {
            match link.socket.async_io(Interest::READABLE | Interest::ERROR, relay).await {
                Ok(()) => return true,
                Err(error) if error.raw_os_error() == Some(rustix::io::Errno::MSGSIZE.raw_os_error()) => {} // about one datagram
                Err(_) => return false,
            }
        }
    }
}

/// Chooses the target, whose place it leaves in `reservation`, and connects a socket to it.
async fn link(served: Arc<Served>, peer: SocketAddr, reservation: &mut Option<Reservation>) -> Result<Link, String> {
    let reservation = reservation.insert(choose(&served, peer, &[]).await?);
    let target = Arc::clone(reservation.target());
    let failed = Failed::connection(&served.name, peer);
    let addresses = served.dialer.resolve(&target).await.map_err(|error| error.to_string());
    let addresses = addresses.inspect_err(|why| on_unreachable(failed, reservation, why))?;
    let address = addresses[0];
    let any: SocketAddr =
        if address.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(any).await.map_err(|error| format!("cannot open a socket: {error}"));
    let socket = socket.inspect_err(|why| failed.in_proxy(why))?;
    let connected = socket.connect(address).await.map_err(|error| format!("cannot reach the target: {error}"));
    connected.inspect_err(|why| on_unreachable(failed, reservation, why))?;
    Ok(Link { socket, target, term: reservation.term().cloned(), health_read_at: Cell::new(Instant::now()) })
}

fn on_unreachable(failed: Failed<'_>, reservation: &mut Reservation, cause: &str) {
    failed.at_target(&reservation.target().address, &cause);
    reservation.failed(Outcome::Unreachable, cause);
}

fn is_unreachable(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable)
}

impl Flow {
    async fn silent_for(&self, time: Duration) {
        while self.active_at.get().elapsed() < time {
            sleep_until(self.active_at.get() + time).await;
        }
    }
}

impl Link {
    /// A target that only drains keeps its flows.
    fn is_gone(&self, now: Instant) -> bool {
        if self.term.as_ref().is_some_and(|term| term.is_over()) {
            return true;
        }
        if now < self.health_read_at.get() + HEALTH_INTERVAL {
            return self.target.is_removed();
        }
        self.health_read_at.set(now);
        self.target.is_removed() || self.target.health() == Health::Down
    }
}

impl End {
    fn error(self) -> Option<&'static str> {
        match self {
            Self::Idle => None,
            Self::Evicted => Some(EVICTED),
            Self::TargetGone => Some("the target was removed or is unhealthy"),
            Self::Unreachable => Some(UNREACHABLE),
        }
    }
}
