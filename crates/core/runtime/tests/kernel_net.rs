//! Links on real sockets (on the loopback interface): which messages are delivered, refused and dropped.

mod bursts;
mod outages;
mod relays;
mod successors;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_model::codec::put_frame;
use quorate_model::level::LEVEL_OF_PREVIOUS_RELEASE;
use quorate_model::{DecodeError, LEVEL_MAX, NodeId, Pid, Reader, Wire, Writer};
use quorate_runtime::net::{
    Hello, Inbound, Lane, Levels, Net, NetConfig, Release, Supported, decode_message, take_frame,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

type Links = Net<Bytes>;

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async { tokio::time::timeout(Duration::from_secs(120), test).await.expect("it ends in time") });
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    (listener, address)
}

fn config(node: u32, addresses: &[SocketAddr]) -> NetConfig {
    let peers = addresses.iter().zip(1..).map(|(address, node)| (NodeId(node), address.to_string())).collect();
    NetConfig::new("test", NodeId(node), peers)
}

/// Waits until `condition` holds, and lets other tasks run in between.
async fn until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn count(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

async fn receive(net: &mut Links, wanted: usize) -> Vec<Inbound<Bytes>> {
    let mut inbox = VecDeque::new();
    until(|| {
        net.take(Lane::Bulk, &mut inbox, 1024);
        inbox.len() >= wanted
    })
    .await;
    inbox.into()
}

/// Two nodes, 1 and 2, with links up both ways.
async fn pair(change: impl Fn(&mut NetConfig)) -> (Links, Links, [SocketAddr; 2]) {
    let ((first, a), (second, b)) = (listen().await, listen().await);
    let start = |node, listener| {
        let mut config = config(node, &[a, b]);
        change(&mut config);
        Links::start(config, listener, Arc::new(Notify::new()))
    };
    let (one, two) = (start(1, first), start(2, second));
    until(|| one.is_up(NodeId(2)) && two.is_up(NodeId(1))).await;
    (one, two, [a, b])
}

const FROM: Pid = Pid::chain(1, 0);
const TO: Pid = Pid::chain(2, 0);

#[test]
fn messages_arrive_complete_in_order_and_with_timestamps() {
    run(async {
        let (mut one, mut two, _) = pair(|_| {}).await;
        one.set_wall_ms(1_000_000);
        two.set_wall_ms(999_000);
        let large = Bytes::from(vec![7; 3 << 20]);
        for number in 0..1_000_u32 {
            one.send(FROM, TO, &Bytes::copy_from_slice(&number.to_be_bytes()));
        }
        one.send(FROM, TO, &large);
        one.flush();
        let inbox = receive(&mut two, 1_001).await;
        for (number, inbound) in inbox[..1_000].iter().enumerate() {
            assert_eq!((inbound.from, inbound.to), (FROM, TO));
            assert_eq!(inbound.message, Bytes::copy_from_slice(&(number as u32).to_be_bytes()));
        }
        assert_eq!(inbox[1_000].message, large);
        assert!(inbox.is_sorted_by(|early, late| early.sent < late.sent));
        two.send(TO, FROM, &Bytes::new());
        two.flush();
        let answer = receive(&mut one, 1).await.remove(0);
        assert!(answer.sent > inbox[1_000].sent, "the message must move the receiver's hybrid clock forward");
        assert!(count(&one.metrics().writes) < 200, "all waiting messages must leave with few writes");
    });
}

/// Each of two nodes has a secondary host, for shard 7.
#[test]
fn a_message_goes_to_the_host_that_runs_its_receiver() {
    run(async {
        let (mut one, mut two, _) = pair(|_| {}).await;
        let mut secondary = [&one, &two].map(|net| net.exchange().join(7, Arc::new(Notify::new())));
        let [secondary_one, secondary_two] = &mut secondary;
        secondary_one.set_wall_ms(1_000);
        let text = |text: &'static str| Bytes::from_static(text.as_bytes());
        secondary_one.send(Pid::chain(1, 7), Pid::chain(2, 7), &text("to the secondary host there"));
        secondary_one.send(Pid::chain(1, 7), TO, &text("to the primary host there"));
        secondary_one.send(Pid::chain(1, 7), FROM, &text("to the primary host here"));
        secondary_one.flush();
        one.send(FROM, Pid::chain(2, 7), &text("from the primary host"));
        one.flush();
        let texts = |inbox: Vec<Inbound<Bytes>>| {
            let mut texts: Vec<_> = inbox.into_iter().map(|inbound| inbound.message).collect();
            texts.sort();
            texts
        };
        let to_secondary = texts(receive(secondary_two, 2).await);
        assert_eq!(to_secondary, [text("from the primary host"), text("to the secondary host there")]);
        assert_eq!(texts(receive(&mut two, 1).await), [text("to the primary host there")]);
        assert_eq!(texts(receive(&mut one, 1).await), [text("to the primary host here")]);
    });
}

#[test]
fn a_timestamp_far_ahead_does_not_move_the_clock() {
    run(async {
        let (mut one, mut two, _) = pair(|_| {}).await;
        one.set_wall_ms(u64::MAX / 2);
        two.set_wall_ms(1_000);
        one.send(FROM, TO, &Bytes::new());
        one.flush();
        receive(&mut two, 1).await;
        two.send(TO, FROM, &Bytes::new());
        two.flush();
        assert_eq!(receive(&mut one, 1).await[0].sent.wall_ms, 1_000);
        assert_eq!(count(&two.metrics().ahead), 1);
    });
}

#[test]
fn peers_come_and_go_while_the_links_of_others_stay() {
    run(async {
        let (mut one, mut two, [a, b]) = pair(|_| {}).await;
        let (third, c) = listen().await;
        let three = Links::start(config(3, &[a, b, c]), third, Arc::new(Notify::new()));
        until(|| three.is_up(NodeId(2)) || count(&three.metrics().refused) > 1).await;
        assert!(!three.is_up(NodeId(1)), "node 1 does not know node 3");

        let all: BTreeMap<_, _> = [(NodeId(2), b.to_string()), (NodeId(3), c.to_string())].into();
        one.set_peers(&all);
        until(|| three.is_up(NodeId(1)) && one.is_up(NodeId(3))).await;
        assert!(one.is_up(NodeId(2)), "the link with node 2 must stay up");

        one.set_peers(&[(NodeId(3), c.to_string())].into());
        until(|| !two.is_up(NodeId(1))).await;
        assert!(!one.is_up(NodeId(2)) && one.is_up(NodeId(3)));
        one.send(FROM, TO, &Bytes::new());
        assert_eq!(count(&one.metrics().dropped_misrouted), 1);

        one.set_peers(&all);
        until(|| two.is_up(NodeId(1)) && one.is_up(NodeId(2))).await;
        one.send(FROM, TO, &Bytes::from_static(b"again"));
        one.flush();
        assert_eq!(receive(&mut two, 1).await[0].message, "again");
    });
}

#[test]
fn messages_beyond_a_limit_are_dropped_and_counted() {
    run(async {
        let (mut one, mut two, _) = pair(|config| {
            config.mailbox_len_max = 10;
            config.outgoing_bytes_max = 4_000;
        })
        .await;
        for _ in 0..100 {
            one.send(FROM, TO, &Bytes::from(vec![1; 100]));
        }
        one.flush();
        let sent = count(&one.metrics().sent);
        assert_eq!(sent + count(&one.metrics().dropped_outgoing), 100);
        assert!((20..40).contains(&sent), "{sent}");
        let metrics = two.metrics();
        until(|| count(&metrics.received) + count(&metrics.dropped_mailbox) == sent).await;
        assert_eq!(receive(&mut two, 10).await.len(), 10);
        one.send(FROM, Pid::chain(9, 0), &Bytes::new());
        assert_eq!(count(&one.metrics().dropped_misrouted), 1);
    });
}

/// The hello of node `node`, with this release, to node 1.
fn hello_of(node: u32) -> Hello {
    let (cluster, lane) = ("test".to_owned(), Lane::Bulk);
    Hello {
        release: Release::OWN,
        cluster,
        node: NodeId(node),
        epoch: 5,
        to: NodeId(1),
        lane,
        shard: 0,
        levels: Supported { built: LEVEL_MAX, agreed: LEVEL_MAX },
        founding: None,
        address: String::new(),
    }
}

/// Connects and sends `hello`. Returns the kind and payload of the answer.
async fn shake_hands(address: SocketAddr, hello: &Hello) -> (TcpStream, u8, Bytes) {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let mut bytes = Vec::new();
    put_frame(1, &mut bytes, |out| hello.encode(out));
    stream.write_all(&bytes).await.expect("it takes a hello");
    let mut buffer = bytes::BytesMut::new();
    loop {
        if let Some((kind, payload)) = take_frame(&mut buffer, 4096).expect("it answers in frames") {
            return (stream, kind, payload);
        }
        assert!(stream.read_buf(&mut buffer).await.expect("it answers") > 0, "it closed without an answer");
    }
}

async fn refusal(address: SocketAddr, hello: &Hello) -> String {
    let (_, kind, payload) = shake_hands(address, hello).await;
    assert_eq!(kind, 3);
    String::from_bytes(payload).expect("a reason")
}

#[test]
fn unknown_and_duplicate_nodes_are_refused_with_the_reason() {
    run(async {
        let (one, two, [a, _]) = pair(|_| {}).await;
        let hello = hello_of(2);
        let far = Release { minor: Release::OWN.minor + 2, ..Release::OWN };
        let why = refusal(a, &Hello { release: far, ..hello.clone() }).await;
        assert!(why.contains(&format!("the other side is release {far}, this one {}", Release::OWN)), "{why}");
        let other = Hello { cluster: "other".to_owned(), ..hello.clone() };
        assert!(refusal(a, &other).await.contains("belongs to cluster \"other\", this one to \"test\""));
        let unknown = Hello { node: NodeId(7), ..hello.clone() };
        assert!(refusal(a, &unknown).await.contains("node 7 is not known to this one"));
        let wrong_address = Hello { to: NodeId(2), ..hello.clone() };
        assert!(refusal(a, &wrong_address).await.contains("node 2 was dialed, but node 1 listens"));
        let duplicate = Hello { node: NodeId(1), ..hello.clone() };
        assert!(refusal(a, &duplicate).await.contains("two processes run as node 1"));
        assert!(refusal(a, &hello).await.contains("two processes run as node 2"), "node 2 is alive");
        let metrics = one.metrics();
        until(|| count(&metrics.refused) >= 6).await;
        assert!(two.is_up(NodeId(1)), "the link with the real node 2 must stay up");
    });
}

#[test]
fn a_node_without_the_clusters_feature_level_is_refused() {
    run(async {
        let levels = Arc::new(Levels::default());
        let (listener, address) = listen().await;
        let two = SocketAddr::from(([127, 0, 0, 1], 1)); // no process listens there
        let config = NetConfig { levels: Arc::clone(&levels), ..config(1, &[address, two]) };
        let _one = Links::start(config, listener, Arc::new(Notify::new()));
        let of_level = |level| Hello { levels: Supported { built: level, agreed: level }, ..hello_of(2) };
        let too_old = of_level(LEVEL_OF_PREVIOUS_RELEASE - 1);
        assert!(refusal(address, &too_old).await.contains("start a newer release there"));
        let old = of_level(LEVEL_OF_PREVIOUS_RELEASE);
        let (_, kind, _) = shake_hands(address, &old).await;
        assert_eq!(
            (kind, levels.common([NodeId(2)])),
            (2, LEVEL_OF_PREVIOUS_RELEASE),
            "it is accepted, and keeps the cluster from a higher level"
        );
        levels.set_cluster(LEVEL_MAX);
        assert!(refusal(address, &old).await.contains("start a newer release there"));
        let (_, kind, _) = shake_hands(address, &of_level(LEVEL_MAX)).await;
        assert_eq!((kind, levels.common([NodeId(2)])), (2, LEVEL_MAX));
    });
}

#[test]
fn malformed_bytes_close_only_the_connection_that_they_came_on() {
    run(async {
        let (mut one, mut two, [a, b]) = pair(|_| {}).await;
        for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0; 64], b"Qr\x01\x01\xff\xff\xff\xff\0\0\0\0", b"Qr\x09\x01"]
        {
            for address in [a, b] {
                let mut stream = TcpStream::connect(address).await.expect("it listens");
                stream.write_all(garbage).await.expect("it takes bytes");
                stream.shutdown().await.expect("it is open");
                let mut answer = Vec::new();
                // The node closes the connection, with or without a refusal. The kernel may reset it if the node has not read all bytes.
                let _ = stream.read_to_end(&mut answer).await;
                let is_client = garbage.starts_with(b"GET") && answer.starts_with(b"HTTP/1.1 421");
                assert!(answer.is_empty() || answer.starts_with(b"Qr") || is_client, "{answer:?}");
            }
        }
        let hello = hello_of(3);
        assert!(refusal(a, &hello).await.contains("node 3"));
        one.send(FROM, TO, &Bytes::from_static(b"still up"));
        one.flush();
        assert_eq!(receive(&mut two, 1).await[0].message, "still up");
        assert!(one.is_up(NodeId(2)) && two.is_up(NodeId(1)));
    });
}

#[test]
fn a_message_that_names_another_sender_closes_the_connection() {
    run(async {
        let (listener, address) = listen().await;
        let mut peers = BTreeMap::from([(NodeId(1), address.to_string())]);
        peers.insert(NodeId(2), address.to_string());
        let one = Links::start(NetConfig::new("test", NodeId(1), peers), listener, Arc::new(Notify::new()));
        let hello = hello_of(2);
        let (mut stream, _, _) = shake_hands(address, &hello).await;
        let mut frame = Vec::new();
        put_frame(6, &mut frame, |out| {
            0_u64.encode(out);
            0_u32.encode(out);
            Pid::chain(3, 0).encode(out);
            Pid::chain(1, 0).encode(out);
            Bytes::new().encode(out);
        });
        stream.write_all(&frame).await.expect("it takes bytes");
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        let metrics = one.metrics();
        until(|| count(&metrics.malformed) == 1).await;
        assert_eq!(count(&metrics.received), 0);
    });
}

/// The messages of a chain: log entries, and requests to renew a lease.
#[derive(Clone, Debug, PartialEq)]
enum ChainMessage {
    Entries(Bytes),
    Renew,
}

impl Wire for ChainMessage {
    fn encode(&self, out: &mut Writer) {
        match self {
            Self::Entries(bytes) => bytes.encode(out),
            Self::Renew => Bytes::new().encode(out),
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let bytes = Bytes::decode(input)?;
        Ok(if bytes.is_empty() { Self::Renew } else { Self::Entries(bytes) })
    }

    fn is_urgent(&self) -> bool {
        *self == Self::Renew
    }
}

/// Accepts a connection as node 2. Returns its lane, the stream, and the bytes that were read and not decoded.
async fn welcome(listener: &TcpListener) -> (Lane, TcpStream, bytes::BytesMut) {
    let (mut stream, _) = listener.accept().await.expect("it dials");
    let mut buffer = bytes::BytesMut::new();
    let payload = loop {
        if let Some((_, payload)) = take_frame(&mut buffer, 4096).expect("it says hello") {
            break payload;
        }
        assert!(stream.read_buf(&mut buffer).await.expect("it says hello") > 0, "it closed");
    };
    let lane = Hello::read(payload).expect("a hello").lane;
    let mut answer = Vec::new();
    put_frame(2, &mut answer, |out| Hello { lane, ..hello_of(2) }.encode(out));
    stream.write_all(&answer).await.expect("it takes an answer");
    (lane, stream, buffer)
}

#[test]
fn a_transfer_that_holds_pings_back_is_not_taken_for_silence() {
    run(async {
        let ((first, a), (second, b)) = (listen().await, listen().await);
        let mut one = Links::start(config(1, &[a, b]), first, Arc::new(Notify::new()));
        let mut lanes = [welcome(&second).await, welcome(&second).await];
        let (_, bulk, received) = lanes.iter_mut().find(|(lane, ..)| *lane == Lane::Bulk).expect("one of each");
        until(|| one.is_up(NodeId(2))).await;
        one.send(FROM, TO, &Bytes::from(vec![1; 30 << 20]));
        one.flush();

        let (began, mut piece, mut has_message) = (tokio::time::Instant::now(), vec![0; 64 << 10], false);
        loop {
            match take_frame(received, 32 << 20).expect("frames") {
                Some((6, _)) => has_message = true,
                Some(_) if has_message => break, // a ping
                Some(_) => {}
                None => {
                    let len = bulk.read(&mut piece).await.expect("it is open");
                    assert!(len > 0, "it closed");
                    received.extend_from_slice(&piece[..len]);
                    if began.elapsed() < quorate_runtime::net::SILENCE_MAX {
                        tokio::time::sleep(Duration::from_millis(15)).await; // a narrow link
                    }
                }
            }
        }
    });
}

#[test]
fn in_a_crowd_a_tls_handshake_has_time_for_a_long_round_trip() {
    run(async {
        let (listener, address) = listen().await;
        let _one = Links::start(config(1, &[address]), listener, Arc::new(Notify::new()));
        let began = tokio::time::Instant::now();
        let mut streams = Vec::new();
        for _ in 0..50 {
            streams.push(TcpStream::connect(address).await.expect("it listens"));
        }
        streams[0].write_all(&[0x16]).await.expect("it takes the first byte of a handshake");
        assert!(matches!(streams[1].read(&mut [0]).await, Ok(0) | Err(_)), "a silent connection makes room");
        let is_open = tokio::time::timeout(Duration::from_millis(50), streams[0].read(&mut [0])).await.is_err();
        assert!(is_open || began.elapsed() >= Duration::from_secs(1));
    });
}

#[test]
fn a_renewal_passes_a_link_that_is_full_of_entries() {
    run(async {
        let ((first, a), (second, b)) = (listen().await, listen().await);
        let config = NetConfig { outgoing_bytes_max: 8 << 20, ..config(1, &[a, b]) };
        let mut one = Net::<ChainMessage>::start(config, first, Arc::new(Notify::new()));
        let mut lanes = [welcome(&second).await, welcome(&second).await];
        lanes.sort_by_key(|(lane, ..)| *lane);
        let [(Lane::Urgent, urgent, received), (Lane::Bulk, _unread, _)] = &mut lanes else { panic!("one of each") };
        until(|| one.is_up(NodeId(2))).await;

        // No one reads the entries, so they fill the buffers of the kernels, and then the send queue.
        let metrics = one.metrics();
        let entries = ChainMessage::Entries(Bytes::from(vec![1; 1 << 20]));
        until(|| {
            one.send(FROM, TO, &entries);
            one.flush();
            count(&metrics.dropped_outgoing) > 0
        })
        .await;

        one.send(FROM, TO, &ChainMessage::Renew);
        one.flush();
        let renewal = loop {
            match take_frame(received, 4096).expect("frames") {
                Some((6, payload)) => break decode_message::<ChainMessage>(payload).expect("a message"),
                Some(_) => {} // a ping
                None => assert!(urgent.read_buf(received).await.expect("it is open") > 0, "it closed"),
            }
        };
        assert_eq!(renewal.message, ChainMessage::Renew);
    });
}
