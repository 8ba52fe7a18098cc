//! The host: it runs the processes of one node with real messages, a real log and real time.
//!
//! ```text
//!  requests ---> adapter ---+                     +---> adapter ---> answers
//!  links ---> mailbox ------+---> processes ------+---> links
//!  chip clock ---> alarms --+      |    ^
//!                           records|    |durable: the outbox releases
//!                                  v    |the messages that depend on them
//!                                  the log
//! ```
//!
//! The host handles all waiting events as one *batch*: it steps the processes, hands their records to the log, and sends their messages.
//! While the disk syncs, events for the next batch collect. So the more load there is, the fewer syncs, writes and wake-ups each event
//! needs, and there is nothing to tune. Each part of a batch is limited. The rest waits for the next batch, after the tasks of the links
//! have run.
//!
//! A broken invariant (a panic within a step) ends the node: the host writes the flight recorder to a file, and [`Host::run`] returns an
//! error. The program then exits and is started again from its log (fail fast and restart).

mod adapter;
mod alarms;
mod driver;
mod random;

use std::any::Any;
use std::collections::VecDeque;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::label::Labelled;
use quorate_model::{Instant, Pid, Process, Wire};
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};

pub use adapter::{AdapterContext, Busy, HostAdapter};
pub use alarms::Alarms;
use driver::Envelope;
pub use driver::{BACKLOG_BYTES_MAX, Driver, LOCAL_LEN_MAX, StartError, pid_of, stream_of};
pub(crate) use random::RandomSource;

use crate::buffer::Trim as _;
use crate::clock;
use crate::flight::Kind;
use crate::net::{Exchange, Inbound, Lane, Net, NetConfig};
use crate::recorder;
use crate::wal::{Disk, Identity, Options, Recovered, WalError};
use crate::work::Pulse;

/// The most messages of each lane, requests, alarms, and local messages that one batch handles.
pub const BATCH_LEN_MAX: usize = 4096;

/// The longest sleep. The timers of the system stop while the machine is suspended, but the chip clock, by which alarms are due, goes on.
pub(crate) const SLEEP_MAX: Duration = Duration::from_secs(1);

/// How often a loop trims its buffers. Under a steady load each has to grow again afterwards, which costs little at this rate.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);

/// How long a batch handles bulk messages and requests. The rest waits for the next batch, which handles urgent messages and alarms first:
/// an overloaded node must still renew its leases.
const BULK_TIME_MAX: Duration = Duration::from_millis(5);
/// How many messages and requests are handled between two checks of that time.
const BULK_CHUNK_LEN: usize = 16;

/// A loop that has taken no messages for this long first lets its links read. None of its processes suspects a node sooner.
const UNHEARD_MAX: Duration = Duration::from_millis(100);

/// A batch that takes longer is logged, because a lease has run out meanwhile.
const SLOW_BATCH: Duration = Duration::from_millis(150);

/// The shortest pause between two compactions of a log that is full.
const COMPACTION_PAUSE: Duration = Duration::from_secs(1);

/// The configuration of a host.
#[derive(Clone, Debug)]
pub struct HostConfig {
    /// The links to other nodes.
    pub net: NetConfig,
    /// The log.
    pub wal: Options,
    /// How much the log grows from one compaction to the next, in bytes.
    pub compact_growth_bytes: u64,
    /// The file for the flight recorder, which is written when the host ends with an error.
    pub flight_path: Option<PathBuf>,
}

impl HostConfig {
    /// A configuration with the default sizes.
    #[must_use]
    pub fn new(net: NetConfig) -> Self {
        let wal = Options::default();
        Self { net, compact_growth_bytes: wal.bytes_max / 4, wal, flight_path: None }
    }
}

/// Why a host ended. It must be started again from its log, which has everything that it promised.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The log failed.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// A process broke an invariant.
    #[error("a process broke an invariant: {0}")]
    Broken(String),
    /// The store of a process failed.
    #[error(transparent)]
    Store(StoreFailure),
}

/// What a store unwinds with when it has failed, since a process takes no errors from it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StoreFailure(pub String);

impl HostError {
    fn of_panic(panic: Box<dyn Any + Send>) -> Self {
        match panic.downcast() {
            Ok(failure) => Self::Store(*failure),
            Err(panic) => Self::Broken(panic_text(&*panic).to_owned()),
        }
    }
}

/// The running processes of a node.
pub struct Host<P: Process, T: HostAdapter<P>> {
    driver: Driver<P>,
    net: Net<P::Message>,
    adapter: T,
    requests: mpsc::Receiver<T::Request>,
    doorbell: Arc<Notify>,
    compaction: Compaction,
    flight_path: Option<PathBuf>,
}

/// When the log is compacted next.
struct Compaction {
    growth_bytes: u64,
    /// When the log has grown to this size.
    at_bytes: u64,
    /// But not before this time. Otherwise a log that is still full after a compaction would be compacted all the time.
    not_before: Instant,
    is_under_way: bool,
}

/// How a host gets its links.
pub enum Entrance<M> {
    /// It listens here, for all hosts of the node.
    Listener(TcpListener),
    /// Another host of the node listens. All processes of this host belong to one shard, which no other host runs.
    Secondary(Exchange<M>),
}

impl<M> From<TcpListener> for Entrance<M> {
    fn from(listener: TcpListener) -> Self {
        Self::Listener(listener)
    }
}

/// Events that arrived and that no process has handled.
struct Waiting<M, R> {
    urgent: VecDeque<Inbound<M>>,
    bulk: VecDeque<Inbound<M>>,
    requests: VecDeque<R>,
}

impl<P, T> Host<P, T>
where
    P: Process,
    P::Message: Wire + Labelled + Send + 'static,
    P::Timer: Labelled,
    P::Record: Wire + Send + 'static,
    T: HostAdapter<P>,
{
    /// Opens the log in `disk`, lets `processes` replay it, and starts the links. No process handles an event before [`Host::run`].
    ///
    /// # Errors
    /// See [`StartError`].
    ///
    /// # Panics
    /// Outside a tokio runtime, or if there are no processes.
    pub fn open(
        config: HostConfig,
        disk: Arc<dyn Disk>,
        entrance: impl Into<Entrance<P::Message>>,
        processes: Vec<(Pid, P)>,
        adapter: T,
        requests: mpsc::Receiver<T::Request>,
    ) -> Result<(Self, Recovered), StartError> {
        let doorbell = Arc::new(Notify::new());
        let identity = Identity { cluster: config.net.cluster.clone(), node: config.net.node };
        let ring = Arc::clone(&doorbell);
        let notify = move || ring.notify_one();
        let shard = processes.first().expect("a host must have at least one process").0.shard;
        let (driver, recovered) = Driver::open(disk, &identity, config.wal, processes, notify)?;
        let net = match entrance.into() {
            Entrance::Listener(listener) => Net::start(config.net, listener, Arc::clone(&doorbell)),
            Entrance::Secondary(exchange) => exchange.join(shard, Arc::clone(&doorbell)),
        };
        let growth_bytes = config.compact_growth_bytes;
        let not_before = Instant::default();
        let compaction = Compaction { growth_bytes, at_bytes: growth_bytes, not_before, is_under_way: false };
        let flight_path = config.flight_path;
        if let Some(path) = &flight_path {
            driver.flight.publish(path.clone());
        }
        Ok((Self { driver, net, adapter, requests, doorbell, compaction, flight_path }, recovered))
    }

    /// The links.
    #[must_use]
    pub fn net(&self) -> &Net<P::Message> {
        &self.net
    }

    /// The driver, which has the processes.
    #[must_use]
    pub fn driver(&self) -> &Driver<P> {
        &self.driver
    }

    /// Runs until `shutdown` is ready, then writes and syncs the records that wait for the disk.
    ///
    /// # Errors
    /// If the log or a store fails, or a process breaks an invariant. The host must be started again then.
    pub async fn run(mut self, shutdown: impl Future<Output = ()>) -> Result<(), HostError> {
        tokio::pin!(shutdown);
        recorder::set_own_loop(self.net.shard());
        let pulse = self.net.show_pulse();
        let mut waiting = Waiting { urgent: VecDeque::new(), bulk: VecDeque::new(), requests: VecDeque::new() };
        let mut received: Vec<T::Request> = Vec::new();
        let mut is_open = true;
        let mut is_first = true;
        let mut trim_at = tokio::time::Instant::now();
        let mut wake_up = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            waiting.requests.extend(received.drain(..));
            let began = clock::now();
            let batch = catch_unwind(AssertUnwindSafe(|| self.batch(&mut waiting, &pulse, is_first, began)));
            is_first = false;
            let more = match batch {
                Ok(Ok(more)) => more,
                Ok(Err(error)) => return Err(self.end(HostError::Wal(error))),
                Err(panic) => return Err(self.end(HostError::of_panic(panic))),
            };
            let mut now = tokio::time::Instant::now();
            if now >= trim_at {
                self.trim(&mut waiting);
                received.trim();
                now = tokio::time::Instant::now();
                trim_at = now + TRIM_INTERVAL;
            }
            let takes_requests = is_open && waiting.requests.is_empty() && !self.driver.is_stalled();
            // The timer of tokio has a resolution of a millisecond. An alarm that is due must not wait for it.
            let ended = clock::now();
            let pause = if more { Duration::ZERO } else { self.pause(ended) };
            pulse.watch_from(ended + pause);
            let more = more || pause.is_zero();
            // Waking up too early costs one empty batch, but resetting the timer costs a system call. So only a later deadline is moved.
            let wake_up_at = now + pause;
            if !more && (wake_up.is_elapsed() || wake_up.deadline() > wake_up_at) {
                wake_up.as_mut().reset(wake_up_at);
            }
            let next = async {
                tokio::select! {
                    biased;
                    () = &mut shutdown => return true,
                    count = self.requests.recv_many(&mut received, BATCH_LEN_MAX), if takes_requests => is_open = count > 0,
                    () = self.doorbell.notified() => {}
                    () = std::future::ready(()), if more => {}
                    () = &mut wake_up => {}
                }
                false
            };
            let (ends, has_waited) = waited(next).await;
            if ends {
                return Ok(self.driver.close()?);
            }
            // Lets the tasks of the links write the messages of this batch and read new ones. After a long time, an alarm must not overtake
            // a heartbeat that waits in a socket: one turn finds the socket, and the next one reads it.
            let turns = if clock::now() - began >= UNHEARD_MAX { 2 } else { u8::from(!has_waited) };
            for _ in 0..turns {
                tokio::task::yield_now().await;
            }
            if takes_requests {
                while received.len() < BATCH_LEN_MAX
                    && let Ok(request) = self.requests.try_recv()
                {
                    received.push(request);
                }
            }
        }
    }

    /// Frees what the buffers of this loop, its log and its links took for a burst.
    fn trim(&mut self, waiting: &mut Waiting<P::Message, T::Request>) {
        waiting.urgent.trim();
        waiting.bulk.trim();
        waiting.requests.trim();
        self.driver.trim();
        self.net.trim();
    }

    /// How long to sleep if no event arrives.
    fn pause(&mut self, now: Instant) -> Duration {
        self.driver.next_alarm().map_or(SLEEP_MAX, |at| at.since(now).min(SLEEP_MAX))
    }

    /// Handles waiting events, as many as there is time for. Returns whether more are waiting.
    fn batch(
        &mut self,
        waiting: &mut Waiting<P::Message, T::Request>,
        pulse: &Pulse,
        is_first: bool,
        now: Instant,
    ) -> Result<bool, WalError> {
        self.net.set_wall_ms(clock::wall_ms());
        let Self { driver, net, adapter, .. } = self;
        driver.begin_batch(now);
        if is_first {
            driver.start(net);
        }
        let mut more = false;
        let delay = pulse.begin_batch(now);
        if !delay.is_zero() {
            adapter.on_excuse(delay, &mut AdapterContext { now, driver, links: net });
            more |= driver.deliver_local(BATCH_LEN_MAX, net);
        }
        driver.release_durable(net)?;
        let Waiting { urgent, bulk, requests } = waiting;
        more |= net.take(Lane::Urgent, urgent, BATCH_LEN_MAX);
        // While the log is behind, bulk messages stay in the mailbox, which drops those that exceed its limits. The log notifies the
        // doorbell when it has caught up.
        if !driver.is_stalled() {
            more |= net.take(Lane::Bulk, bulk, BATCH_LEN_MAX.saturating_sub(bulk.len()));
        }
        let (mut message_count, mut request_count) = (urgent.len(), 0);
        for inbound in urgent.drain(..) {
            driver.receive(inbound, net);
        }
        // After the messages, or a loop that was late would miss a heartbeat that has arrived in time.
        more |= driver.deliver_alarms(BATCH_LEN_MAX, net);
        while !(bulk.is_empty() && requests.is_empty()) {
            if clock::now() - now >= BULK_TIME_MAX {
                more = true;
                break;
            }
            let (messages_len, requests_len) = (bulk.len().min(BULK_CHUNK_LEN), requests.len().min(BULK_CHUNK_LEN));
            for inbound in bulk.drain(..messages_len) {
                driver.receive(inbound, net);
            }
            for request in requests.drain(..requests_len) {
                adapter.on_request(request, &mut AdapterContext { now, driver, links: net });
            }
            (message_count, request_count) = (message_count + messages_len, request_count + requests_len);
        }
        driver.flight.record(now, Kind::Batch, message_count as u64, request_count as u64);
        more |= driver.deliver_local(BATCH_LEN_MAX, net);
        while let Some(Envelope { from, to, message }) = driver.outputs.pop_front() {
            adapter.on_message(from, to, message, &mut AdapterContext { now, driver, links: net });
        }
        adapter.after_batch(&mut AdapterContext { now, driver, links: net });
        let delay = pulse.excuse(driver.largest_record_bytes);
        if !delay.is_zero() {
            adapter.on_excuse(delay, &mut AdapterContext { now, driver, links: net });
        }
        more |= driver.deliver_local(BATCH_LEN_MAX, net);
        driver.submit()?;
        net.flush();
        self.compact_if_due(now)?;
        let took = clock::now() - now;
        if took >= SLOW_BATCH {
            let (took_ms, keyspace_number) = (took.as_millis(), self.net.shard());
            tracing::warn!(
                keyspace_number,
                "a batch of {message_count} messages and {request_count} requests took {took_ms} ms"
            );
        }
        Ok(more)
    }

    /// Starts a compaction of the log if the log has grown enough and the adapter allows it, or if the adapter wants it.
    fn compact_if_due(&mut self, now: Instant) -> Result<(), WalError> {
        let Self { driver, net, adapter, compaction, .. } = self;
        let wal = driver.wal();
        if wal.is_compacting() {
            return Ok(());
        }
        if std::mem::take(&mut compaction.is_under_way) {
            compaction.at_bytes = wal.bytes() + compaction.growth_bytes;
            compaction.not_before = now + COMPACTION_PAUSE;
        }
        compaction.at_bytes = compaction.at_bytes.min(wal.bytes() + compaction.growth_bytes);
        let has_grown = wal.bytes() >= compaction.at_bytes || (wal.is_full() && now >= compaction.not_before);
        let cx = &mut AdapterContext { now, driver, links: net };
        let is_due = (has_grown && adapter.may_compact(cx)) || adapter.wants_compaction(cx);
        if is_due && driver.compact()? {
            compaction.is_under_way = true;
            adapter.compaction_began(&mut AdapterContext { now, driver, links: net });
        }
        if driver.is_ahead && adapter.may_cut(&mut AdapterContext { now, driver, links: net }) {
            driver.cut_if_stored();
        }
        Ok(())
    }

    /// Logs the error with which the loop ends, and writes the flight recorder.
    fn end(&self, error: HostError) -> HostError {
        tracing::error!(%error, "a loop ends");
        if let Some(path) = &self.flight_path {
            match std::fs::write(path, self.driver.flight.dump()) {
                Ok(()) => tracing::error!(path = %path.display(), "what happened before is in the flight recorder"),
                Err(error) => tracing::error!(%error, "cannot write the flight recorder"),
            }
        }
        error
    }
}

/// The output of `future`, and whether it had to wait, so that other tasks could run.
async fn waited<F: Future>(future: F) -> (F::Output, bool) {
    let (mut future, mut polls) = (std::pin::pin!(future), 0_u64);
    let output = std::future::poll_fn(|cx| {
        polls += 1;
        future.as_mut().poll(cx)
    });
    (output.await, polls > 1)
}

/// The message of a panic that was caught.
#[must_use]
pub fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<StoreFailure>().map(|failure| failure.0.as_str()));
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}
