//! A thread's open connections to targets.
//!
//! The connection that was used last is used next, so that those left over from a burst expire. One sweep a second
//! closes them; an idle connection has no task and no timer. A connection that began with a client's PROXY header has
//! that client as its owner, is found by nobody else, and closes with the client.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Instant;

use super::connection::{Connection, Need};
use super::keep_alive::{KeepAlive, Rest};
use super::{Failure, Reuse};
use crate::backend::LiveTarget;
use crate::http::timer::Timer;
use crate::transport::Stream;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// HTTP/2 announces its close, so its connections can stay.
const HTTP2_IDLE_SWEEPS_MAX: u32 = 60;
/// Idle HTTP/1 connections of one thread, to all targets together.
const IDLE_MAX: usize = 2048;

/// All of a thread's connections to targets.
#[derive(Default)]
pub(in crate::http) struct Pool {
    slots: RefCell<BTreeMap<Key, Rc<Slot>>>,
    idle_count: Rc<Cell<usize>>,
    is_swept: Cell<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// The address of the owning client's session, or 0 for all clients.
    owner: usize,
    /// The address of the target. The slot keeps it from being used again.
    target: usize,
    dialer: u64,
}

/// The connections that can stand in for one another.
pub(in crate::http) struct Slot {
    target: Arc<LiveTarget>,
    idle: RefCell<Vec<(Box<Link>, Rest)>>,
    keep_alive: Cell<KeepAlive>,
    idle_count: Rc<Cell<usize>>,
    shared: RefCell<Vec<Rc<Connection>>>,
    opening: tokio::sync::Mutex<()>,
}

/// An HTTP/1 connection.
pub(super) struct Link {
    pub stream: Stream,
    pub timer: Timer,
}

impl Pool {
    pub fn slot(self: &Rc<Self>, owner: usize, target: &Arc<LiveTarget>, dialer: u64) -> Rc<Slot> {
        if !self.is_swept.replace(true) {
            tokio::task::spawn_local(sweep(Rc::downgrade(self)));
        }
        let mut slots = self.slots.borrow_mut();
        let slot = slots.entry(Key { owner, target: Arc::as_ptr(target).addr(), dialer }).or_insert_with(|| {
            Rc::new(Slot {
                target: target.clone(),
                idle: RefCell::default(),
                keep_alive: Cell::default(),
                idle_count: self.idle_count.clone(),
                shared: RefCell::default(),
                opening: tokio::sync::Mutex::default(),
            })
        });
        slot.clone()
    }

    /// Closes the connections of a client that has gone.
    pub fn forget(&self, owner: usize) {
        let owned = Key { owner, target: 0, dialer: 0 }..=Key { owner, target: usize::MAX, dialer: u64::MAX };
        self.slots.borrow_mut().extract_if(owned, |_, _| true).for_each(drop);
    }
}

async fn sweep(pool: Weak<Pool>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(pool) = pool.upgrade() else { return };
        let mut slots = pool.slots.borrow_mut();
        slots.retain(|_, slot| slot.sweep() || Rc::strong_count(slot) > 1);
        if slots.is_empty() {
            return pool.is_swept.set(false);
        }
    }
}

impl Slot {
    /// An idle HTTP/1 connection that is not known to be closed.
    pub(super) fn take(&self, reuse: Reuse) -> Option<(Box<Link>, Rest)> {
        if matches!(reuse, Reuse::OnlyHttp2 | Reuse::Never) {
            return None;
        }
        let mut idle = self.idle.borrow_mut();
        loop {
            let (link, rest) = idle.last_mut()?;
            let is_open = link.is_silent();
            if is_open && reuse == Reuse::IfSure && !self.keep_alive.get().is_sure(*rest, Instant::now()) {
                return None;
            }
            let (mut link, rest) = idle.pop()?;
            self.idle_count.set(self.idle_count.get() - 1);
            if is_open {
                link.timer.restart();
                return Some((link, rest));
            }
            self.on_close(rest, Instant::now());
        }
    }

    /// `announced` is for how long the target has promised to keep the connection.
    pub(super) fn put(&self, link: Box<Link>, announced: Option<Duration>) {
        if self.idle_count.get() < IDLE_MAX {
            self.idle_count.set(self.idle_count.get() + 1);
            self.idle.borrow_mut().push((link, Rest { since: Instant::now(), announced }));
        }
    }

    /// The target has closed an idle HTTP/1 connection.
    pub(super) fn on_close(&self, rest: Rest, now: Instant) {
        let mut keep_alive = self.keep_alive.get();
        keep_alive.on_close(rest, now);
        self.keep_alive.set(keep_alive);
    }

    /// An HTTP/2 connection with room for one more stream.
    pub(super) fn share(&self, need: Need) -> Option<Rc<Connection>> {
        let mut shared = self.shared.borrow_mut();
        shared.retain(Connection::is_usable);
        let connection = shared.iter().find(|connection| connection.has_room(need))?;
        connection.idle_sweeps.set(0);
        Some(connection.clone())
    }

    /// Opens one connection at a time, so that a burst of requests shares it.
    pub(super) async fn share_or_open(
        &self,
        need: Need,
        reuse: Reuse,
        open: impl Future<Output = Result<Connection, Failure>>,
    ) -> Result<Rc<Connection>, Failure> {
        let turn = if need == Need::Solitude || reuse == Reuse::Never { None } else { Some(self.opening.lock().await) };
        if let Some(connection) = turn.as_ref().and_then(|_| self.share(need)) {
            return Ok(connection);
        }
        let connection = Rc::new(open.await?);
        self.shared.borrow_mut().push(connection.clone());
        Ok(connection)
    }

    /// Closes what has expired, and says whether anything is left.
    fn sweep(&self) -> bool {
        let (mut idle, mut shared) = (self.idle.borrow_mut(), self.shared.borrow_mut());
        let (before, is_wanted) = (idle.len(), !self.target.is_removed());
        let now = Instant::now();
        idle.retain_mut(|(link, rest)| {
            let is_open = link.is_silent();
            if !is_open {
                self.on_close(*rest, now);
            }
            is_wanted && is_open && !rest.has_expired(now)
        });
        self.idle_count.set(self.idle_count.get() - (before - idle.len()));
        shared.retain(|connection| {
            connection.on_sweep();
            is_wanted && connection.is_usable() && connection.idle_sweeps.get() < HTTP2_IDLE_SWEEPS_MAX
        });
        !idle.is_empty() || !shared.is_empty() || (is_wanted && self.keep_alive.get().has_lesson(now))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.idle_count.set(self.idle_count.get() - self.idle.get_mut().len());
    }
}

impl Link {
    pub fn new(stream: Stream) -> Box<Self> {
        Box::new(Self { stream, timer: Timer::default() })
    }

    /// Whether the target has neither closed nor sent anything. That costs no system call while it is true.
    fn is_silent(&mut self) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        Pin::new(&mut self.stream).poll_read(&mut cx, &mut ReadBuf::new(&mut [0])).is_pending()
    }
}
