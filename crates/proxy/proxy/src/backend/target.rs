//! A target, as requests, health checks and DNS know it.
//!
//! Its state is in the balancer, under a slot that goes to another target after its removal. So whatever is said about a removed target
//! is dropped, and that is decided under the same lock as the removal.

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::Context;
use std::time::Duration;

use quorate_balance::{Announcement, Announcer, Health, Slot, Status};
use quorate_service_catalog::Service;
use tokio::sync::Notify;

use super::{Backend, Endpoint, Member, State};

/// Tells a target from all others that this process has had, in any service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TargetId(u64);

/// One target of a service. A name is one for each of its machines.
pub struct LiveTarget {
    /// Stays the same while the target keeps its address and its group.
    pub id: TargetId,
    /// What the balancer calls it.
    pub slot: Slot,
    /// As the operator wrote it: `host:port` or `unix:/path`.
    pub address: String,
    /// If that is a name: the IP address of this machine.
    pub ip: Option<Box<str>>,
    /// A hash of those two, which every proxy of every release computes alike.
    pub key: u64,
    pub(crate) endpoint: Endpoint,
    /// The name of its group.
    pub group: Arc<str>,
    weight: AtomicU32,
    /// 0 for that of the service.
    health_port: AtomicU16,
    closes_on_down: AtomicBool,
    on_down: Arc<Notify>,
    is_removed: AtomicBool,
    backend: Weak<Backend>,
}

/// Tells a request or a connection that its target has been marked down, or has lost the lead. `None` once that has happened.
pub struct Downfall(pub(super) Option<Pin<Box<dyn Future<Output = ()> + Send>>>);

impl Downfall {
    /// If not, the task is woken when it happens.
    pub fn has_happened(&mut self, cx: &mut Context<'_>) -> bool {
        self.0.take_if(|notified| notified.as_mut().poll(cx).is_ready());
        self.0.is_none()
    }
}

impl LiveTarget {
    /// `predecessor` is the same target in another group. Its connections still end when this one is marked down.
    pub(super) fn new(member: &Member<'_>, slot: Slot, predecessor: Option<&Self>, backend: Weak<Backend>) -> Self {
        static SERIALS: AtomicU64 = AtomicU64::new(0);
        Self {
            id: TargetId(SERIALS.fetch_add(1, Ordering::Relaxed)),
            slot,
            address: member.listed.address.clone(),
            ip: member.endpoint.machine().map(|address| address.ip().to_string().into()),
            key: member.key,
            endpoint: member.endpoint.clone(),
            group: member.listed.group().into(),
            weight: AtomicU32::default(),
            health_port: AtomicU16::default(),
            closes_on_down: AtomicBool::default(),
            on_down: predecessor.map_or_else(Arc::default, |target| Arc::clone(&target.on_down)),
            is_removed: AtomicBool::new(false),
            backend,
        }
    }

    /// Whether clients should be sent to it: it passes its health checks, and neither the operator nor its agent drains it.
    pub fn is_healthy(&self) -> bool {
        self.status().is_some_and(|status| status.is_healthy)
    }

    /// What the health checks have said.
    pub fn health(&self) -> Health {
        self.status().map_or(Health::Unknown, |status| status.health)
    }

    /// Whether it has left its service, or the service is gone.
    pub fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed) || self.backend.strong_count() == 0
    }

    /// Its configured weight.
    pub fn weight(&self) -> u32 {
        self.weight.load(Ordering::Relaxed)
    }

    /// What `Host` says when nothing else gives one.
    pub fn host(&self) -> &str {
        if matches!(self.endpoint, Endpoint::Unix(_)) { "localhost" } else { &self.address }
    }

    /// The port of its health check, if it has one of its own.
    pub fn health_port(&self) -> Option<u16> {
        Some(self.health_port.load(Ordering::Relaxed)).filter(|&port| port > 0)
    }

    /// What ends a request or a connection to it, if its service has `close_on_down`.
    pub fn downfall(&self) -> Option<Downfall> {
        self.closes_on_down.load(Ordering::Relaxed).then(|| {
            // In this order, no verdict falls between the two.
            let notified: Pin<Box<dyn Future<Output = ()> + Send>> =
                Box::pin(Arc::clone(&self.on_down).notified_owned());
            Downfall((self.health() != Health::Down).then_some(notified))
        })
    }

    /// Takes the verdict of the health checks. Reports show `why` while the target is down.
    pub fn set_health(&self, health: Health, why: &str) {
        self.with_state(|state, now| {
            state.balancer.on_health(self.slot, health, now);
            state.ledger.on_health(self, why);
        });
        if health == Health::Down && self.closes_on_down.load(Ordering::Relaxed) {
            self.on_down.notify_waiters();
        }
        self.review_service();
    }

    /// Replaces what the target has announced in this way. Announce a header before calling [`super::Reservation::succeeded`].
    pub fn announce(&self, by: Announcer, announcement: Announcement) {
        self.with_state(|state, now| state.balancer.on_announcement(self.slot, by, announcement, now));
    }

    /// Looks whether its service still has a target that works, after this one has come or gone.
    pub(crate) fn review_service(&self) {
        if let Some(backend) = self.backend.upgrade() {
            backend.with_state(|state| state.review(&backend.name));
        }
    }

    pub(super) fn configure(&self, member: &Member<'_>, service: &Service) {
        self.weight.store(member.listed.weight, Ordering::Relaxed);
        self.health_port.store(member.listed.health_port.unwrap_or(0), Ordering::Relaxed);
        self.closes_on_down.store(service.close_on_down, Ordering::Relaxed);
    }

    pub(super) fn remove(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
    }

    fn status(&self) -> Option<Status> {
        self.with_state(|state, _| state.balancer.status(self.slot))
    }

    fn with_state<T>(&self, work: impl FnOnce(&mut State, Duration) -> T) -> Option<T> {
        let backend = self.backend.upgrade()?;
        let now = backend.now();
        backend.with_state(|state| (!self.is_removed()).then(|| work(state, now)))
    }
}

/// The form in logs and events: `10.0.0.5:80`, or `app:80 (10.0.0.5)`.
impl fmt::Display for LiveTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.ip {
            Some(ip) => write!(f, "{} ({ip})", self.address),
            None => f.write_str(&self.address),
        }
    }
}
