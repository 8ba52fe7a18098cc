//! Measures how late events arrive: from the moment a write is sent to the moment each watcher has the event.
//!
//! Each watcher has its own stream, on connections that are spread over the endpoints. A single writer writes keys under one prefix, which
//! all watchers watch. A value contains the time at which it was sent, on the clock of this process, so an event needs nothing else to be
//! measured. Events that never arrive count as errors.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::watch_request::RequestUnion;
use quorate_node::parse::prefix_end;
use tokio::time::{sleep, timeout};

use super::connection::{CallError, Incoming, Link, Outgoing};
use super::load::{links, on_threads};
use super::plan::{PUT, Plan, WATCH, put};
use super::report::{Kind, Report, Tally};
use super::{BenchArgs, BenchError, Stop};

/// Writes per second without `--rate`: so few that no server is saturated, and the delay is that of the watch alone.
const RATE_DEFAULT: f64 = 200.0;
/// How long after the last write an event may arrive.
const LAST_EVENT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server may take to confirm a watch.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);
/// The time at the beginning of a value takes so many bytes.
const STAMP_BYTES: usize = 8;
/// What the watched keys begin with, after the prefix of the run. The keys of the other workloads begin with digits.
const PREFIX: &str = "watched/";
/// Stands for the number of writes until the writer is done.
const UNKNOWN: u64 = u64::MAX;

pub(super) fn run(args: &BenchArgs, stop: &Stop) -> Result<Report, BenchError> {
    let epoch = Instant::now();
    let written = AtomicU64::new(UNKNOWN);
    on_threads(args, async |thread, ready| {
        let started = start(args, thread).await;
        ready.wait(); // also after an error, because the other threads would wait for ever
        if started.is_err() && thread == 0 {
            written.store(0, Ordering::Release);
        }
        let (links, watchers) = started?;
        let received = Rc::new(Received { tally: RefCell::new(Tally::new()), events: Cell::new(0), epoch });
        let watcher_count = watchers.len() as u64;
        let listening: Vec<_> =
            watchers.into_iter().map(|watcher| tokio::task::spawn_local(listen(watcher, received.clone()))).collect();
        if thread == 0 {
            written.store(write(args, &links[0], &received, stop).await, Ordering::Release);
        }
        let missing = wait_for_events(&written, watcher_count, &received).await;
        for task in listening {
            task.abort();
        }
        let mut tally = received.tally.replace(Tally::new());
        if missing > 0 {
            tally.add_errors("an event did not come".into(), missing);
        }
        Ok(tally)
    })
}

/// The two halves of a watcher's stream.
type Watcher = (Outgoing, Incoming);

/// Connects, and starts this thread's watchers. The server has confirmed each of them.
async fn start(args: &BenchArgs, thread: u32) -> Result<(Vec<Rc<Link>>, Vec<Watcher>), BenchError> {
    let links = links(args, thread).await?;
    let prefix = format!("{}{PREFIX}", args.prefix);
    let create = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            range_end: prefix_end(prefix.as_bytes()),
            key: prefix.into(),
            ..Default::default()
        })),
    };
    let mut watchers = Vec::new();
    for number in (thread..args.clients).step_by(args.thread_count() as usize) {
        let link = &links[number as usize / args.thread_count() as usize % links.len()];
        let confirmed = async {
            let (outgoing, mut incoming) = link.connection().await?.stream(WATCH, &create).await?;
            match incoming.next::<pb::WatchResponse>().await? {
                Some(answer) if answer.created && !answer.canceled => Ok((outgoing, incoming)),
                _ => Err(CallError::Malformed("a watch was not confirmed")),
            }
        };
        let watcher = timeout(CONFIRM_TIMEOUT, confirmed).await.unwrap_or(Err(CallError::Late));
        watchers.push(watcher.map_err(BenchError::Start)?);
    }
    Ok((links, watchers))
}

/// The events that this thread's watchers received.
struct Received {
    tally: RefCell<Tally>,
    events: Cell<u64>,
    epoch: Instant,
}

async fn listen((_outgoing, mut incoming): Watcher, received: Rc<Received>) {
    loop {
        match incoming.next::<pb::WatchResponse>().await {
            Ok(Some(answer)) => {
                let now = received.epoch.elapsed();
                let mut tally = received.tally.borrow_mut();
                for event in answer.events {
                    let stamp = event.kv.as_ref().and_then(|kv| kv.value.first_chunk::<STAMP_BYTES>().copied());
                    let Some(stamp) = stamp else {
                        tally.add_errors("an event without its value".into(), 1);
                        continue;
                    };
                    tally.add_latency(Kind::Event, now.saturating_sub(Duration::from_nanos(u64::from_be_bytes(stamp))));
                    received.events.set(received.events.get() + 1);
                }
            }
            Ok(None) => return received.tally.borrow_mut().add_errors("a watch ended".into(), 1),
            Err(error) => return received.tally.borrow_mut().add_errors(error.kind(), 1),
        }
    }
}

/// Writes at the requested rate, and returns how many writes were acknowledged.
async fn write(args: &BenchArgs, link: &Link, received: &Received, stop: &Stop) -> u64 {
    let mut plan = Plan::new(args, 0);
    let interval = Duration::from_secs_f64(1.0 / args.rate.unwrap_or(RATE_DEFAULT));
    let (began, mut sent, mut acknowledged) = (Instant::now(), 0_u64, 0);
    let until = began + Duration::from_secs_f64(args.duration_s);
    while args.count.map_or_else(|| Instant::now() < until, |count| sent < count) {
        stop.sleep_until(began + interval.mul_f64(sent as f64)).await;
        if stop.is_requested() {
            break;
        }
        sent += 1;
        let key = format!("{}{PREFIX}{}", args.prefix, plan.some_number()).into();
        let filler = plan.some_value();
        let mut value = BytesMut::with_capacity(filler.len());
        value.put_u64(u64::try_from(received.epoch.elapsed().as_nanos()).expect("a run ends within 500 years"));
        value.put_slice(&filler[STAMP_BYTES..]);
        match link.unary::<pb::PutResponse>(PUT, &put(key, value.freeze()), args.request_timeout()).await {
            Ok(_) => acknowledged += 1,
            Err(error) => received.tally.borrow_mut().add_errors(error.kind(), 1),
        }
    }
    acknowledged
}

/// Waits until all events have arrived, and returns how many are missing.
async fn wait_for_events(written: &AtomicU64, watchers: u64, received: &Received) -> u64 {
    while written.load(Ordering::Acquire) == UNKNOWN {
        sleep(Duration::from_millis(1)).await;
    }
    let expected = written.load(Ordering::Acquire) * watchers;
    let all = async {
        while received.events.get() < expected {
            sleep(Duration::from_millis(1)).await;
        }
    };
    match timeout(LAST_EVENT_TIMEOUT, all).await {
        Ok(()) => 0,
        Err(_) => expected - received.events.get(),
    }
}
