//! A proxy process: its workers, its ports, and the changes of its configuration.
//!
//! Workers serve clients and nothing else. Changes, health checks, DNS and the admin port run on the runtime of whoever starts the proxy.
//!
//! | phase    | begins with                   | what happens                                                   |
//! |----------|-------------------------------|----------------------------------------------------------------|
//! | starting | [`Proxy::start`]              | it has its predecessor's sockets, but accepts nothing          |
//! | serving  | the first catalog             | it accepts, and its predecessor drains                         |
//! | draining | SIGTERM, SIGINT, or successor | it accepts nothing, and ends with its last client or a timeout |

mod change;
mod clients;
mod lifecycle;
mod listener;
pub(crate) mod port;
pub(crate) mod sockets;
mod stand_in;
mod takeover;
mod worker;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_acme::Store;
use quorate_service_catalog::{Catalog, Problem, ProxySettings, Service};
use socket2::Socket;
use tokio::net::{TcpListener, UdpSocket, UnixListener};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use self::change::Change;
pub use self::clients::{Client, Counters};
use self::lifecycle::Signals;
use self::port::{Port, Sockets};
use self::takeover::{Inheritance, Predecessor};
pub use self::worker::Worker;
use self::worker::Workers;
use crate::access_log::LogWriter;
use crate::backend::{Health, LiveTarget};
use crate::certificates::{self, Keepers};
use crate::{Admin, Error, Table};

/// How long a successor waits for the first health check of each target.
const FIRST_CHECKS_MAX: Duration = Duration::from_secs(5);
/// How long a starting proxy waits for the first lookup of each name. A client that came before could be tied to the wrong target.
const FIRST_LOOKUPS_MAX: Duration = Duration::from_secs(2);

/// A running proxy. Clones are handles to the same one.
#[derive(Clone)]
pub struct Proxy(Arc<Process>);

struct Process {
    settings: ProxySettings,
    tables: watch::Sender<Arc<Table>>,
    phase: watch::Sender<Phase>,
    counters: Arc<Counters>,
    log: Option<LogWriter>,
    admin_address: Option<SocketAddr>,
    admin: Admin,
    /// Held during a change, so that changes and takeovers happen one after the other.
    state: Mutex<State>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Starting,
    Serving,
    Draining,
}

struct State {
    workers: Workers,
    keepers: Keepers,
    /// The sockets of services; while starting, those of the predecessor.
    sockets: Sockets,
    /// The sockets of admin and DNS.
    reserved: Sockets,
    predecessor: Option<Predecessor>,
    /// Admin and DNS: first their sockets, then their tasks.
    admin: Option<TcpListener>,
    dns: Option<(UdpSocket, TcpListener)>,
    admin_task: Option<JoinHandle<()>>,
    dns_task: Option<JoinHandle<()>>,
    /// Until `until_drained` takes them.
    signals_and_door: Option<(Signals, Option<UnixListener>)>,
}

impl Proxy {
    /// Starts the workers, and gets the sockets of the process at `settings.takeover`, if there is one. Nothing is served before the
    /// first catalog is applied.
    ///
    /// # Errors
    /// When a setting is wrong, or its port or file cannot be had.
    pub fn start(settings: ProxySettings) -> LocalBoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::set_up(settings))
    }

    async fn set_up(settings: ProxySettings) -> Result<Self, Error> {
        let wrong = |key: &str, why: String| Error::configuration(format!("proxy.{key}: {why}"));
        settings.check().map_err(|(key, why)| wrong(key, why))?;
        // Huge pages double the resident memory of a small proxy. A kernel may refuse.
        let _ = rustix::thread::disable_transparent_huge_pages(true);
        let counters = Arc::new(Counters::new(settings.clients_max));
        let log = settings.access_log.as_ref().map(|path| {
            LogWriter::start(path, settings.access_log_sample, counters.clone()).map_err(|error| {
                wrong(
                    "access_log",
                    format!("cannot open {}: {error}. Name a file that this user may write", path.display()),
                )
            })
        });
        let log = log.transpose()?;
        std::sync::LazyLock::force(&crate::spans::SPANS); // a wrong variable is reported now
        let signals = Signals::new()?;
        let tables = watch::Sender::<Arc<Table>>::default();
        let threads = settings.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
        let logs = (0..threads).map(|_| log.as_ref().map(LogWriter::for_worker).unwrap_or_default());
        let workers = Workers::start(logs, &tables, &counters)?;

        let (door, sockets, predecessor) = match &settings.takeover {
            Some(path) => {
                let Inheritance { door, sockets, predecessor } =
                    takeover::inherit(path).await.map_err(|why| Error::Takeover { path: path.clone(), why })?;
                (Some(door), sockets, predecessor)
            }
            None => (None, Sockets::new(), None),
        };
        let mut reserved = Sockets::new();
        let mut reserve = |key: &str, port: Port| -> Result<Socket, Error> {
            // A port that was a service's has several sockets. Only one is read here, so the others have to close.
            let socket = port.open(&sockets).map_err(|why| wrong(key, why))?.swap_remove(0);
            let copy = socket.try_clone()?;
            // A successor lets the kernel choose a port of its own.
            if !matches!(port, Port::Tcp(address) if address.port == 0) {
                reserved.insert(port, vec![socket]);
            }
            Ok(copy)
        };
        let (mut admin, mut dns, mut admin_address) = (None, None, None);
        if let Some(address) = settings.admin {
            let listener = TcpListener::from_std(reserve("admin", Port::Tcp(address))?.into())?;
            admin_address = Some(listener.local_addr()?);
            admin = Some(listener);
        }
        if let Some(address) = settings.dns {
            let udp = UdpSocket::from_std(reserve("dns", Port::Udp(address))?.into())?;
            dns = Some((udp, TcpListener::from_std(reserve("dns", Port::Tcp(address))?.into())?));
        }
        let signals_and_door = Some((signals, door));
        let state = State {
            workers,
            keepers: Keepers::new(&settings),
            sockets,
            reserved,
            predecessor,
            admin,
            dns,
            admin_task: None,
            dns_task: None,
            signals_and_door,
        };
        let (phase, state) = (watch::Sender::new(Phase::Starting), Mutex::new(state));
        Ok(Self(Arc::new(Process {
            settings,
            tables,
            phase,
            counters,
            log,
            admin_address,
            admin: Admin::new(),
            state,
        })))
    }

    /// Makes the proxy keep automatic certificates where other proxies have them too. Call it before the first catalog.
    pub async fn share_certificates(&self, store: Arc<dyn Store>) {
        self.0.state.lock().await.keepers.use_store(store);
    }

    /// Puts a catalog into force. A service with a problem stays as it was, and the others change.
    ///
    /// A successor does not know how a service was. So if a service with a problem has a port of the predecessor, nothing changes, the
    /// predecessor goes on, and [`Self::is_serving`] stays false.
    pub fn apply(&self, mut catalog: Catalog) -> LocalBoxFuture<'_, Vec<Problem>> {
        catalog.complete(&self.0.settings);
        let forbidden = sockets::confine(&mut catalog, &self.0.settings);
        Box::pin(async {
            let mut state = self.0.state.lock().await;
            if self.is_draining() {
                return Vec::new();
            }
            let is_inherited = |port: Port| state.sockets.keys().any(|held| held.overlaps(port));
            let inheriting = catalog
                .services
                .iter()
                .filter(|(_, service)| !self.is_serving() && Port::of(service).any(is_inherited));
            let inheriting: BTreeSet<String> = inheriting.map(|(name, _)| name.clone()).collect();
            let mut change = Change::prepare(catalog, &self.table(), &state.sockets, &state.reserved);
            change.problems.extend(forbidden);
            let problems = change.problems.clone();
            if !problems.iter().any(|problem| inheriting.contains(&problem.service)) {
                self.commit(&mut state, change).await;
            }
            problems
        })
    }

    /// Puts a catalog into force, unless any of its services has a problem. A site whose files cannot be used does not hold up the
    /// others: it stays as it was, and its problem is returned. A successor takes over only if it can serve all.
    ///
    /// # Errors
    /// The problems. Nothing has changed.
    pub async fn apply_whole(&self, mut catalog: Catalog) -> Result<Vec<Problem>, Vec<Problem>> {
        let mut state = self.0.state.lock().await;
        if self.is_draining() {
            return Ok(Vec::new());
        }
        catalog.complete(&self.0.settings);
        let unorderable = certificates::unorderable(&catalog, &self.0.settings);
        let forbidden = sockets::confine(&mut catalog, &self.0.settings);
        let sites = catalog.services.iter().filter(|(_, service)| service.is_site());
        let sites = BTreeSet::from_iter(sites.map(|(name, _)| name.clone()));
        let mut change = Change::prepare(catalog, &self.table(), &state.sockets, &state.reserved);
        let is_of_one_site = |problem: &Problem| sites.contains(&problem.service) && problem.key != "listen";
        let may_go_on = unorderable.is_empty() && state.predecessor.is_none() && change.has_service();
        change.problems.extend(forbidden);
        change.problems.extend(unorderable);
        let problems = change.problems.clone();
        if !problems.iter().all(|problem| may_go_on && is_of_one_site(problem)) {
            return Err(problems);
        }
        self.commit(&mut state, change).await;
        Ok(problems)
    }

    async fn commit(&self, state: &mut State, change: Change) {
        let (table, mut sockets) = change.commit(&self.table(), state.keepers.challenges());
        let table = Arc::new(table);
        self.0.tables.send_replace(table.clone());
        state.keepers.follow(&table);
        if self.is_starting() {
            tokio::spawn(crate::health::run(self.0.tables.subscribe()));
            let _ =
                timeout(FIRST_LOOKUPS_MAX, until_no_target(&table, |_, target| target.endpoint.is_provisional())).await;
            state.keepers.until_loaded().await;
        }
        if state.predecessor.is_some() {
            // The predecessor knows which targets are down, so it serves until this process knows that too.
            let is_unchecked =
                |service: &Service, target: &LiveTarget| service.health.is_some() && target.health() == Health::Unknown;
            let _ = timeout(FIRST_CHECKS_MAX, until_no_target(&table, is_unchecked)).await;
            // Taking over and then draining would leave nobody to serve.
            if state.signals_and_door.as_mut().is_some_and(|(signals, _)| signals.take_stop()) {
                tracing::info!("stopped before the takeover. The running proxy goes on");
                self.0.phase.send_replace(Phase::Draining);
                return;
            }
        }
        for (port, sockets) in &mut sockets {
            port.widen(sockets, state.workers.count());
            if self.is_starting() || !state.sockets.contains_key(port) {
                tracing::info!("{} listens on {port}", table.ports[port].owner());
            }
        }
        state.sockets = sockets;
        state.workers.listen(&state.sockets).await;
        self.0.counters.configurations.fetch_add(1, Relaxed);
        if self.is_starting() {
            self.begin(state).await;
        }
    }

    async fn begin(&self, state: &mut State) {
        self.0.phase.send_replace(Phase::Serving);
        state.admin_task = state.admin.take().map(|listener| tokio::spawn(crate::admin::run(listener, self.clone())));
        state.dns_task = state.dns.take().map(|(udp, tcp)| {
            tokio::spawn(crate::dns::run(udp, tcp, self.0.settings.dns_domain.clone(), self.0.tables.subscribe()))
        });
        state.keepers.on_listening();
        lifecycle::notify_ready().await;
        if let Some(predecessor) = state.predecessor.take() {
            predecessor.relieve().await;
            tracing::info!("took over from the running proxy, which now drains");
        }
        tracing::info!(
            "serving with {} threads, for up to {} clients",
            state.workers.count(),
            self.0.counters.clients_max
        );
    }

    /// The services in force.
    pub fn table(&self) -> Arc<Table> {
        self.0.tables.borrow().clone()
    }

    /// Tells of each change of the services in force.
    pub fn tables(&self) -> watch::Receiver<Arc<Table>> {
        self.0.tables.subscribe()
    }

    /// The settings with which it has started.
    pub fn settings(&self) -> &ProxySettings {
        &self.0.settings
    }

    fn is_starting(&self) -> bool {
        *self.0.phase.borrow() == Phase::Starting
    }

    /// Whether a catalog is in force and the drain has not begun.
    pub fn is_serving(&self) -> bool {
        *self.0.phase.borrow() == Phase::Serving
    }

    /// Whether a running proxy waits for this one to take over.
    pub async fn is_successor(&self) -> bool {
        self.0.state.lock().await.predecessor.is_some()
    }

    /// Whether the process is ending.
    pub fn is_draining(&self) -> bool {
        *self.0.phase.borrow() == Phase::Draining
    }

    /// Where the admin port is bound.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.0.admin_address
    }

    /// What the admin port knows besides the services.
    pub fn admin(&self) -> &Admin {
        &self.0.admin
    }

    /// What the process has counted.
    pub fn counters(&self) -> &Counters {
        &self.0.counters
    }
}

async fn until_no_target(table: &Table, is_awaited: impl Fn(&Service, &LiveTarget) -> bool) {
    for served in table.services.values() {
        while served.backend.targets().iter().any(|target| is_awaited(&served.service, target)) {
            sleep(Duration::from_millis(10)).await;
        }
    }
}
