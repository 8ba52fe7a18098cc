//! A worker: one thread with its own runtime, sockets and connection pools. A connection stays on the thread that accepted it, so a
//! request crosses no thread and wakes no other core.
//!
//! Rejected: one runtime that steals work. It evens out the load better, but every request pays for it with atomics and wake-ups.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use socket2::Socket;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::listener::Listener;
use super::port::{Port, Sockets};
use crate::access_log::AccessLog;
use crate::{Client, Counters, Table};

/// What the connections of one thread share.
pub struct Worker {
    /// The pools of connections to targets.
    pub http: crate::http::Shared,
    /// The access log.
    pub log: AccessLog,
    pub(crate) counters: Arc<Counters>,
    tables: RefCell<watch::Receiver<Arc<Table>>>,
    /// In an `Rc`, so that requests do not count references on a cache line that all threads share.
    #[expect(clippy::redundant_allocation, reason = "the `Rc` is local to the thread")]
    table: RefCell<Rc<Arc<Table>>>,
    is_draining: Cell<bool>,
    drain: Notify,
}

impl Worker {
    /// The newest table. It costs one atomic load unless there is a new one.
    pub fn table(&self) -> Rc<Arc<Table>> {
        let mut tables = self.tables.borrow_mut();
        if tables.has_changed().unwrap_or(false) {
            self.table.replace(Rc::new(tables.borrow_and_update().clone()));
        }
        self.table.borrow().clone()
    }

    /// Whether the process is ending, so that connections should close as soon as that loses nothing.
    pub fn is_draining(&self) -> bool {
        self.is_draining.get()
    }

    /// Waits until the process is ending.
    pub async fn draining(&self) {
        if !self.is_draining() {
            self.drain.notified().await;
        }
    }

    /// Counts a UDP flow or a mirrored request as a client, unless `clients_max` is reached.
    pub fn admit(&self, service: Arc<str>, peer: SocketAddr, local: SocketAddr) -> Option<Client> {
        Some(Client::new(service, [peer, local], self.counters.take_place()?))
    }

    async fn obey(self: Rc<Self>, mut orders: mpsc::Receiver<(Order, oneshot::Sender<()>)>) {
        let mut listeners = BTreeMap::<(Port, usize), Listener>::new();
        while let Some((order, _done)) = orders.recv().await {
            let table = self.table();
            match order {
                Order::Listen(sockets) => {
                    let is_kept = |key: &(Port, usize), listener: &Listener| {
                        sockets.contains_key(key)
                            && table.ports.get(&key.0).is_some_and(|entrance| listener.can_serve(&entrance.default))
                    };
                    let closing: Vec<_> = listeners.extract_if(.., |key, listener| !is_kept(key, listener)).collect();
                    for (_, listener) in closing {
                        listener.close().await;
                    }
                    for (key @ (port, _), socket) in sockets {
                        if let Some(entrance) = table.ports.get(&port) {
                            let start = || Listener::start(port, socket, entrance.default.name.clone(), self.clone());
                            listeners.entry(key).or_insert_with(start);
                        }
                    }
                }
                Order::Drain => {
                    self.is_draining.set(true);
                    self.drain.notify_waiters();
                    for listener in std::mem::take(&mut listeners).into_values() {
                        listener.drain().await;
                    }
                }
            }
        }
    }
}

enum Order {
    /// Serve exactly these sockets, each with its port and its number there.
    Listen(BTreeMap<(Port, usize), Arc<Socket>>),
    Drain,
}

/// All worker threads. They end, and close their connections, when this is dropped.
pub(super) struct Workers {
    orders: Vec<mpsc::Sender<(Order, oneshot::Sender<()>)>>,
    ended: Vec<oneshot::Receiver<()>>,
}

impl Workers {
    pub(super) fn start(
        logs: impl Iterator<Item = AccessLog>,
        tables: &watch::Sender<Arc<Table>>,
        counters: &Arc<Counters>,
    ) -> io::Result<Self> {
        let mut workers = Self { orders: Vec::new(), ended: Vec::new() };
        for (number, log) in logs.enumerate() {
            let ((orders, inbox), (alive, ended)) = (mpsc::channel(1), oneshot::channel());
            let (tables, counters) = (tables.subscribe(), counters.clone());
            let (started, has_started) = std::sync::mpsc::channel();
            std::thread::Builder::new().name(format!("proxy-{number}")).spawn(move || {
                let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                    Ok(runtime) => runtime,
                    Err(error) => return drop(started.send(error)),
                };
                drop(started);
                tokio::task::LocalSet::new().block_on(&runtime, async {
                    let table = RefCell::new(Rc::new(tables.borrow().clone()));
                    let (http, tables) = (crate::http::Shared::default(), RefCell::new(tables));
                    let (is_draining, drain) = (Cell::new(false), Notify::new());
                    Rc::new(Worker { http, log, counters, tables, table, is_draining, drain }).obey(inbox).await;
                });
                runtime.shutdown_background();
                let _ = alive.send(());
            })?;
            if let Ok(error) = has_started.recv() {
                return Err(error);
            }
            workers.orders.push(orders);
            workers.ended.push(ended);
        }
        Ok(workers)
    }

    pub(super) fn count(&self) -> usize {
        self.orders.len()
    }

    /// Deals these sockets out. Returns when the workers have closed all others.
    pub(super) async fn listen(&self, sockets: &Sockets) {
        let share = |worker| {
            let numbered = sockets.iter().flat_map(|(port, sockets)| {
                sockets.iter().enumerate().map(|(number, socket)| ((*port, number), socket.clone()))
            });
            Order::Listen(numbered.filter(|((_, number), _)| number % self.count() == worker).collect())
        };
        self.tell(share).await;
    }

    /// Returns when the workers accept nothing more.
    pub(super) async fn drain(&self) {
        self.tell(|_| Order::Drain).await;
    }

    /// Cuts off the connections that are left, which lets HTTP requests write their lines of the access log.
    pub(super) async fn stop(&mut self) {
        self.orders.clear();
        futures_util::future::join_all(self.ended.drain(..)).await;
    }

    async fn tell(&self, order_for: impl Fn(usize) -> Order) {
        let mut answers = Vec::new();
        for (worker, orders) in self.orders.iter().enumerate() {
            let (done, is_done) = oneshot::channel();
            assert!(orders.send((order_for(worker), done)).await.is_ok(), "a worker runs until it is stopped");
            answers.push(is_done);
        }
        futures_util::future::join_all(answers).await;
    }
}
