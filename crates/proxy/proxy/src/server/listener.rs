//! Accepts the connections of one socket on one worker.
//!
//! Each connection is a task of its own, so a panic ends only that connection. At `clients_max`, or without a free descriptor, the
//! listener pauses and new connections wait in the kernel's queue. The service of a connection is looked up when it is accepted, so a
//! port passes from one service to another without being closed.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_service_catalog::Layer;
use socket2::Socket;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_local};

use super::clients::ClientSlot;
use super::port::{BACKLOG, Port};
use crate::{Client, Served, Worker, transport};

/// How long a listener waits before it tries again.
const PAUSE: Duration = Duration::from_millis(20);

pub(super) enum Listener {
    Tcp { stop: oneshot::Sender<()>, task: JoinHandle<()> },
    Udp { service: Arc<str>, task: JoinHandle<()> },
}

impl Listener {
    pub(super) fn start(port: Port, socket: Arc<Socket>, service: Arc<str>, worker: Rc<Worker>) -> Self {
        match port {
            Port::Tcp(_) => {
                let (stop, stopped) = oneshot::channel();
                let acceptor = Accepting { port, socket, service, worker };
                Self::Tcp { stop, task: spawn_local(acceptor.run(stopped)) }
            }
            Port::Udp(_) => Self::Udp { service: service.clone(), task: spawn_local(relay(socket, service, worker)) },
        }
    }

    /// Whether the listener can go on when its port belongs to this service.
    pub(super) fn can_serve(&self, served: &Served) -> bool {
        match self {
            Self::Tcp { .. } => true,
            Self::Udp { service, .. } => *service == served.name,
        }
    }

    pub(super) async fn close(self) {
        let task = match self {
            Self::Tcp { stop, task } => {
                drop(stop);
                task
            }
            Self::Udp { task, .. } => {
                task.abort();
                task
            }
        };
        let _ = task.await;
    }

    /// Like `close`, but a UDP socket stays open for the answers that are still to come.
    pub(super) async fn drain(self) {
        if matches!(self, Self::Tcp { .. }) {
            self.close().await;
        }
    }
}

struct Accepting {
    port: Port,
    socket: Arc<Socket>,
    /// The last service that had the port.
    service: Arc<str>,
    worker: Rc<Worker>,
}

impl Accepting {
    async fn run(mut self, stopped: oneshot::Receiver<()>) {
        tokio::select! {
            biased;
            _ = stopped => {}
            () = self.accept_for_ever() => {}
        }
        // The clients in the queue believe that they are connected, and closing the socket would reset them.
        for _ in 0..BACKLOG {
            let Ok((socket, peer)) = self.socket.accept() else { break };
            if let (Ok(()), Some(peer)) = (socket.set_nonblocking(true), peer.as_socket())
                && let Ok(socket) = TcpStream::from_std(socket.into())
            {
                self.serve(socket, peer, self.worker.counters.force_place());
            }
        }
    }

    async fn accept_for_ever(&mut self) {
        let counters = self.worker.counters.clone();
        let listener = register(&self.socket, &self.worker, |socket| TcpListener::from_std(socket.into())).await;
        loop {
            // A place is held only during the attempt, so listeners that wait use none.
            let attempt = poll_fn(|cx| match counters.take_place() {
                Some(place) => listener.poll_accept(cx).map(|accepted| Some((accepted, place))),
                None => Poll::Ready(None),
            });
            match attempt.await {
                Some((Ok((socket, peer)), place)) => {
                    self.serve(socket, peer, place);
                    continue;
                }
                Some((Err(error), _)) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
                Some((Err(_), _)) => _ = counters.accept_errors.fetch_add(1, Relaxed),
                None => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn serve(&mut self, socket: TcpStream, peer: SocketAddr, place: ClientSlot) {
        let (table, worker) = (self.worker.table(), self.worker.clone());
        let entrance = table.ports.get(&self.port);
        let served = entrance.map(|entrance| &entrance.default).or_else(|| table.services.get(&*self.service));
        let (Some(served), Ok(local)) = (served.cloned(), socket.local_addr()) else { return };
        worker.counters.accepted.fetch_add(1, Relaxed);
        self.service = served.name.clone();
        let ends = [peer, local].map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()));
        let mut client = Client::new(served.name.clone(), ends, place);
        let of_service = if served.acceptor.is_some() { Layer::Tls } else { Layer::Plain };
        (client.port, client.layer) = (Some(self.port), entrance.map_or(of_service, |entrance| entrance.layer));
        // The handshake and the connection are two tasks, so that an idle connection does not keep the memory of its handshake.
        spawn_local(async move {
            let stream = match transport::accept(socket, &mut client, &served, &worker).await {
                Ok(stream) => stream,
                Err(error) => return transport::log_refusal(&worker, &client, &error),
            };
            if served.service.protocol.is_http() {
                spawn_local(crate::http::serve(stream, client, worker));
            } else {
                spawn_local(transport::tcp::serve(stream, client, worker));
            }
        });
    }
}

/// Serves a UDP socket. One task serves many clients here, so it begins again after a panic.
async fn relay(socket: Arc<Socket>, service: Arc<str>, worker: Rc<Worker>) {
    while !worker.is_draining() {
        let socket = register(&socket, &worker, |socket| UdpSocket::from_std(socket.into())).await;
        let _ = AssertUnwindSafe(transport::udp::serve(socket, service.clone(), worker.clone())).catch_unwind().await;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Gives this thread's runtime a descriptor of its own for the socket, as soon as one is free.
async fn register<T>(socket: &Socket, worker: &Worker, wrap: fn(Socket) -> io::Result<T>) -> T {
    loop {
        if let Ok(registered) = socket.try_clone().and_then(wrap) {
            return registered;
        }
        worker.counters.accept_errors.fetch_add(1, Relaxed);
        tokio::time::sleep(PAUSE).await;
    }
}
