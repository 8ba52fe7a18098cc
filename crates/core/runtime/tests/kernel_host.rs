//! Hosts with real sockets (on the loopback interface) and a real disk (a temporary folder).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::label::{Label, Labelled};
use quorate_model::{Context, DecodeError, Event, LEVEL_MAX, NodeId, Pid, Process, Reader, Wire, Writer};
use quorate_runtime::host::{AdapterContext, Host, HostAdapter, HostConfig, HostError, StoreFailure};
use quorate_runtime::net::NetConfig;
use quorate_runtime::wal::{Folder, Options, inspect};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use crate::support::TemporaryFolder;

/// Counts requests and sends the count to its peer. The peer acknowledges when it has the count on disk, too. An alarm repeats lost
/// messages.
#[derive(Debug)]
struct Counter {
    peer: Pid,
    mine: u64,
    theirs: u64,
    acknowledged: u64,
    waiting: Vec<(Pid, u64)>,
    /// Whether the first event after the last `Added` came from its peer.
    heard_first: Option<bool>,
}

#[derive(Clone, Debug, PartialEq)]
enum Message {
    Add,
    Added(u64),
    Mine(u64),
    Have(u64),
    Break,
    FailStore,
}

#[derive(Clone, Debug)]
enum Record {
    Mine(u64),
    Theirs(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Repeat;

impl Labelled for Message {
    fn label(&self) -> Label {
        Label::new("Message")
    }
}

impl Labelled for Repeat {
    fn label(&self) -> Label {
        Label::new("Repeat")
    }
}

const REPEAT: std::ops::Range<Duration> = Duration::from_millis(20)..Duration::from_millis(40);

impl Process for Counter {
    type Message = Message;
    type Timer = Repeat;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        self.heard_first.get_or_insert(matches!(event, Event::Message { from, .. } if from == self.peer));
        match event {
            Event::Start => {
                cx.send(self.peer, Message::Mine(self.mine));
                cx.set(Repeat, REPEAT);
            }
            Event::Alarm(_) => {
                if self.acknowledged < self.mine {
                    cx.send(self.peer, Message::Mine(self.mine));
                }
                cx.set(Repeat, REPEAT);
            }
            Event::Message { from, message: Message::Add } => {
                let mine = self.mine + 1;
                cx.append(self, Record::Mine(mine));
                self.waiting.push((from, mine));
                cx.send(self.peer, Message::Mine(mine));
            }
            Event::Message { from, message: Message::Mine(count) } => {
                if count > self.theirs {
                    cx.append(self, Record::Theirs(count));
                }
                cx.send(from, Message::Have(self.theirs));
            }
            Event::Message { message: Message::Have(count), .. } => {
                self.acknowledged = self.acknowledged.max(count);
                for (asker, _) in self.waiting.extract_if(.., |(_, wanted)| *wanted <= count) {
                    cx.send(asker, Message::Added(count));
                }
            }
            Event::Message { message: Message::Break, .. } => panic!("an invariant that does not hold"),
            Event::Message { message: Message::FailStore, .. } => {
                std::panic::resume_unwind(Box::new(StoreFailure("the disk is full".into())))
            }
            Event::Message { message: Message::Added(_), .. } => self.heard_first = None,
        }
    }

    fn replay(&mut self, record: Record) {
        match record {
            Record::Mine(count) => self.mine = count,
            Record::Theirs(count) => self.theirs = count,
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        [Record::Mine(self.mine), Record::Theirs(self.theirs)].into_iter()
    }
}

impl Wire for Message {
    fn is_urgent(&self) -> bool {
        matches!(self, Self::Mine(_))
    }

    fn encode(&self, out: &mut Writer) {
        let (kind, count) = match self {
            Self::Add => (0, 0),
            Self::Added(count) => (1, *count),
            Self::Mine(count) => (2, *count),
            Self::Have(count) => (3, *count),
            Self::Break => (4, 0),
            Self::FailStore => (5, 0),
        };
        out.push(kind);
        count.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let kind = input.byte()?;
        let count = u64::decode(input)?;
        Ok(match kind {
            0 => Self::Add,
            1 => Self::Added(count),
            2 => Self::Mine(count),
            3 => Self::Have(count),
            4 => Self::Break,
            5 => Self::FailStore,
            other => return Err(DecodeError::Unknown { what: "message", value: other.into() }),
        })
    }
}

impl Wire for Record {
    fn encode(&self, out: &mut Writer) {
        let (kind, count) = match self {
            Self::Mine(count) => (0, count),
            Self::Theirs(count) => (1, count),
        };
        out.push(kind);
        count.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let kind = input.byte()?;
        let count = u64::decode(input)?;
        Ok(if kind == 0 { Self::Mine(count) } else { Self::Theirs(count) })
    }
}

enum Ask {
    Add(oneshot::Sender<u64>),
    Counts(oneshot::Sender<(u64, u64)>),
    Excused(oneshot::Sender<Duration>),
    Listen(oneshot::Sender<()>),
    HeardFirst(oneshot::Sender<Option<bool>>),
    Break,
    FailStore,
}

struct Asks {
    excused: Duration,
    node: u32,
    next: u32,
    waiting: BTreeMap<u32, oneshot::Sender<u64>>,
}

impl HostAdapter<Counter> for Asks {
    type Request = Ask;

    fn on_request(&mut self, ask: Ask, cx: &mut AdapterContext<'_, Counter>) {
        let node = self.node;
        let message = match ask {
            Ask::Add(answer) => {
                self.next += 1;
                self.waiting.insert(self.next, answer);
                Message::Add
            }
            Ask::Counts(answer) => {
                let counter = cx.process(Pid::chain(node, 0)).expect("it was configured");
                let _ = answer.send((counter.mine, counter.theirs));
                return;
            }
            Ask::Excused(answer) => return answer.send(self.excused).unwrap_or_default(),
            Ask::Listen(answer) => {
                let _ = answer.send(());
                Message::Added(0)
            }
            Ask::HeardFirst(answer) => {
                let counter = cx.process(Pid::chain(node, 0)).expect("it was configured");
                return answer.send(counter.heard_first).unwrap_or_default();
            }
            Ask::Break => Message::Break,
            Ask::FailStore => Message::FailStore,
        };
        cx.push(Pid::outside(node, self.next), Pid::chain(node, 0), message).expect("little waits");
    }

    fn on_excuse(&mut self, time: Duration, _: &mut AdapterContext<'_, Counter>) {
        self.excused += time;
    }

    fn on_message(&mut self, _: Pid, to: Pid, message: Message, _: &mut AdapterContext<'_, Counter>) {
        if let (Message::Added(count), Some(answer)) = (message, self.waiting.remove(&to.shard)) {
            let _ = answer.send(count);
        }
    }
}

struct Node {
    asks: mpsc::Sender<Ask>,
    stop: oneshot::Sender<()>,
    run: tokio::task::JoinHandle<Result<(), HostError>>,
}

fn start(folder: &TemporaryFolder, node: u32, listener: TcpListener, addresses: &[SocketAddr; 2]) -> Node {
    let peers = (0..2).map(|index| (NodeId(index), addresses[index as usize].to_string())).collect();
    let mut config = HostConfig::new(NetConfig::new("test", NodeId(node), peers));
    config.net.levels.set_cluster(LEVEL_MAX);
    config.wal = Options { segment_bytes: 16 << 10, ..Options::default() };
    config.compact_growth_bytes = 40 << 10;
    config.flight_path = Some(folder.0.join(format!("flight-{node}")));
    let disk = Folder::open(folder.0.join(node.to_string())).expect("a folder can be made");
    let counter = Counter {
        peer: Pid::chain(1 - node, 0),
        mine: 0,
        theirs: 0,
        acknowledged: 0,
        waiting: Vec::new(),
        heard_first: None,
    };
    let (asks, asked) = mpsc::channel(1024);
    let (stop, stopped) = oneshot::channel::<()>();
    let processes = vec![(Pid::chain(node, 0), counter)];
    let adapter = Asks { excused: Duration::ZERO, node, next: 0, waiting: BTreeMap::new() };
    let (host, _) = Host::open(config, Arc::new(disk), listener, processes, adapter, asked).expect("the log opens");
    let shutdown = async {
        let _ = stopped.await;
    };
    Node { asks, stop, run: tokio::task::spawn_local(host.run(shutdown)) }
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    (listener, address)
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let local = tokio::task::LocalSet::new();
    let bounded = async { tokio::time::timeout(Duration::from_secs(120), test).await };
    local.block_on(&runtime, bounded).expect("the test ends in time");
}

impl Node {
    async fn add(&self) -> u64 {
        let (answer, answered) = oneshot::channel();
        self.asks.send(Ask::Add(answer)).await.expect("the node runs");
        answered.await.expect("it is answered")
    }

    async fn counts(&self) -> (u64, u64) {
        let (answer, answered) = oneshot::channel();
        self.asks.send(Ask::Counts(answer)).await.expect("the node runs");
        answered.await.expect("it is answered")
    }
}

#[test]
fn two_nodes_keep_acknowledged_counts_through_restarts_and_compactions() {
    run(async {
        let folder = TemporaryFolder::new("host");
        let ((first, a), (second, b)) = (listen().await, listen().await);
        let addresses = [a, b];
        let mut nodes = [start(&folder, 0, first, &addresses), start(&folder, 1, second, &addresses)];
        let mut acknowledged = [0, 0];
        for round in 0..4 {
            for index in 0..2 {
                for _ in 0..100 {
                    acknowledged[index] = acknowledged[index].max(nodes[index].add().await);
                }
            }
            let index = round % 2;
            let [zero, one] = nodes;
            let (stopping, staying) = if index == 0 { (zero, one) } else { (one, zero) };
            stopping.stop.send(()).expect("it runs");
            stopping.run.await.expect("no panic").expect("the log closes");
            let listener = TcpListener::bind(addresses[index]).await.expect("the port is free again");
            let started = start(&folder, index as u32, listener, &addresses);
            nodes = if index == 0 { [started, staying] } else { [staying, started] };
            for (index, node) in nodes.iter().enumerate() {
                let (mine, _) = node.counts().await;
                assert_eq!(mine, acknowledged[index], "node {index} in round {round}");
            }
        }
        assert_eq!(acknowledged, [400, 400]);
        for node in nodes {
            node.stop.send(()).expect("it runs");
            node.run.await.expect("no panic").expect("the log closes");
        }
        let disk = Folder::open(folder.0.join("0")).expect("it is there");
        let verdict = inspect::verify(&disk).expect("it can be read");
        assert_eq!((verdict.damage, verdict.torn), (None, None));
        assert!(verdict.record_count < 600, "it was compacted: {}", verdict.record_count);
    });
}

/// As a task does that parses a large request.
fn hold_thread(time: Duration) {
    let began = std::time::Instant::now();
    while began.elapsed() < time {
        std::hint::spin_loop();
    }
}

#[test]
fn a_loop_whose_thread_works_for_another_task_is_excused() {
    run(async {
        let folder = TemporaryFolder::new("held");
        let (first, a) = listen().await;
        let (second, b) = listen().await;
        let nodes = [start(&folder, 0, first, &[a, b]), start(&folder, 1, second, &[a, b])];
        let held_for = Duration::from_millis(300);
        let mut excused = Duration::ZERO;
        // On a busy machine, the mesh's thread may not get to look in time.
        for _ in 0..20 {
            nodes[0].add().await;
            hold_thread(held_for);
            let (answer, answered) = oneshot::channel();
            nodes[0].asks.send(Ask::Excused(answer)).await.expect("the node runs");
            let before = std::mem::replace(&mut excused, answered.await.expect("it is answered"));
            if excused - before >= held_for - REPEAT.end {
                return;
            }
        }
        panic!("only {excused:?} were excused");
    });
}

#[test]
fn an_urgent_message_that_arrives_while_the_thread_is_held_comes_before_an_alarm() {
    run(async {
        let folder = Arc::new(TemporaryFolder::new("heard"));
        let (first, a) = listen().await;
        let (second, b) = listen().await;
        let second = second.into_std().expect("it is a socket");
        let peers_folder = Arc::clone(&folder);
        let (started, peer) = oneshot::channel();
        std::thread::spawn(move || {
            run(async {
                let peer = start(&peers_folder, 1, TcpListener::from_std(second).expect("as above"), &[a, b]);
                let _ = started.send((peer.asks, peer.stop));
                let _ = peer.run.await;
            });
        });
        let node = start(&folder, 0, first, &[a, b]);
        let (peer, _running) = peer.await.expect("it starts");
        // On a busy machine, the peer may need long.
        for held_ms in [300, 300, 1_000, 5_000] {
            node.add().await;
            let (answer, answered) = oneshot::channel();
            node.asks.send(Ask::Listen(answer)).await.expect("the node runs");
            answered.await.expect("it is answered");
            peer.try_send(Ask::Add(oneshot::channel().0)).expect("the peer runs");
            hold_thread(Duration::from_millis(held_ms));
            let (answer, answered) = oneshot::channel();
            node.asks.try_send(Ask::HeardFirst(answer)).expect("the node runs");
            if answered.await.expect("it is answered") == Some(true) {
                return;
            }
        }
        panic!("the alarm came first");
    });
}

/// The error with which a node ends after it was asked this.
async fn error_after(folder: &TemporaryFolder, ask: Ask) -> HostError {
    let (first, a) = listen().await;
    let (_second, b) = listen().await;
    let node = start(folder, 0, first, &[a, b]);
    node.asks.send(ask).await.expect("the node runs");
    node.run.await.expect("the panic was caught").expect_err("the node ends")
}

#[test]
fn a_broken_invariant_ends_the_node_and_leaves_the_flight_recorder() {
    run(async {
        let folder = TemporaryFolder::new("broken");
        let HostError::Broken(text) = error_after(&folder, Ask::Break).await else { panic!("it is another error") };
        assert_eq!(text, "an invariant that does not hold");
        let flight = std::fs::read_to_string(folder.0.join("flight-0")).expect("the recorder was written");
        assert!(flight.lines().any(|line| line.contains(" Step ")), "{flight}");
    });
}

#[test]
fn a_store_that_fails_is_no_broken_invariant() {
    run(async {
        let folder = TemporaryFolder::new("store-fails");
        assert_eq!(error_after(&folder, Ask::FailStore).await.to_string(), "the disk is full");
    });
}
