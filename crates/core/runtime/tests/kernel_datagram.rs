//! Datagrams on real sockets (on the loopback interface): which ones are accepted, which are refused and counted, and where answers go.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorate_model::NodeId;
use quorate_runtime::datagram::{DATAGRAM_BYTES_MAX, Datagrams, Key, KeyRing, PAYLOAD_BYTES_MAX, Refusal, Seal};
use tokio::net::UdpSocket;

type Socket = Datagrams<Bytes>;

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async { tokio::time::timeout(Duration::from_secs(120), test).await.expect("it ends in time") });
}

async fn socket(cluster: &str, node: u32, key: [u8; 32]) -> (Socket, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port is free");
    let address = socket.local_addr().expect("it is bound");
    let seal = Seal::new(NodeId(node), 1, KeyRing::new(cluster, &Key::new(key)), 64);
    (Datagrams::new(socket, seal).await.expect("the socket is fine"), address)
}

/// The next message that is accepted.
async fn receive(at: &mut Socket) -> (NodeId, Bytes) {
    let mut received = Vec::new();
    while received.is_empty() {
        at.receive_some(&mut received).await.expect("the socket is fine");
    }
    assert_eq!(received.len(), 1, "the test sends the next message only after this one has arrived");
    received.remove(0)
}

const KEY: [u8; 32] = [7; 32];

#[test]
fn an_answer_goes_to_the_address_that_the_message_came_from() {
    run(async {
        let (mut one, _) = socket("c", 1, KEY).await;
        let (mut two, at_two) = socket("c", 2, KEY).await;
        one.set_address(NodeId(2), at_two);
        one.send(NodeId(2), &Bytes::from_static(b"question"));
        assert_eq!(receive(&mut two).await, (NodeId(1), Bytes::from_static(b"question")));
        two.send(NodeId(1), &Bytes::from_static(b"answer")); // whose address was never set
        assert_eq!(receive(&mut one).await, (NodeId(2), Bytes::from_static(b"answer")));
        two.send(NodeId(3), &Bytes::new());
        assert_eq!(two.metrics().dropped_nowhere.load(Ordering::Relaxed), 1);
    });
}

#[test]
fn the_largest_message_arrives_and_a_larger_one_is_dropped_and_counted() {
    run(async {
        let (mut one, _) = socket("c", 1, KEY).await;
        let (mut two, at_two) = socket("c", 2, KEY).await;
        one.set_address(NodeId(2), at_two);
        // Two bytes of the payload encode its length.
        let largest = Bytes::from(vec![5; PAYLOAD_BYTES_MAX - 2]);
        one.send(NodeId(2), &Bytes::from(vec![5; PAYLOAD_BYTES_MAX - 1]));
        one.send(NodeId(2), &largest);
        assert_eq!(receive(&mut two).await.1, largest);
        assert_eq!(one.metrics().dropped_too_long.load(Ordering::Relaxed), 1);
        assert_eq!(one.metrics().sent_bytes.load(Ordering::Relaxed), DATAGRAM_BYTES_MAX as u64);
    });
}

/// An eavesdropper with a socket of its own replays a datagram and changes it. Other senders belong to another cluster, have another key,
/// or send a payload that is not a message.
#[test]
fn refused_datagrams_are_counted_by_reason() {
    run(async {
        let (mut one, _) = socket("c", 1, KEY).await;
        let (mut other_cluster, _) = socket("d", 3, KEY).await;
        let (mut other_key, _) = socket("c", 4, [8; 32]).await;
        let (mut two, at_two) = socket("c", 2, KEY).await;
        let eavesdropper = UdpSocket::bind("127.0.0.1:0").await.expect("a port is free");
        let at_eavesdropper = eavesdropper.local_addr().expect("it is bound");

        one.set_address(NodeId(2), at_eavesdropper);
        one.send(NodeId(2), &Bytes::from_static(b"once"));
        let mut overheard = [0; 2048];
        let (length, _) = eavesdropper.recv_from(&mut overheard).await.expect("it arrives");
        for _ in 0..3 {
            eavesdropper.send_to(&overheard[..length], at_two).await.expect("it is sent");
        }
        overheard[length - 1] ^= 1;
        eavesdropper.send_to(&overheard[..length], at_two).await.expect("it is sent");
        eavesdropper.send_to(&[0; 2000], at_two).await.expect("it is sent");
        for stranger in [&mut other_cluster, &mut other_key] {
            stranger.set_address(NodeId(2), at_two);
            stranger.send(NodeId(2), &Bytes::new());
        }
        // A payload that authenticates but is not a message: five bytes, of which the first one promises nine more.
        let mut seal = Seal::new(NodeId(5), 1, KeyRing::new("c", &Key::new(KEY)), 1);
        let mut datagram = Vec::new();
        seal.seal(NodeId(2), &[9, 1, 2, 3, 4], &mut datagram).expect("it fits");
        eavesdropper.send_to(&datagram, at_two).await.expect("it is sent");

        one.set_address(NodeId(2), at_two);
        one.send(NodeId(2), &Bytes::from_static(b"last"));
        let mut received = Vec::new();
        while received.last().is_none_or(|(_, last)| last != "last") {
            two.receive_some(&mut received).await.expect("the socket is fine");
        }
        let received: Vec<_> = received.into_iter().map(|(_, message)| message).collect();
        assert_eq!(received, ["once", "last"]);
        let metrics = two.metrics();
        let refused = |refusal| metrics.refused(&refusal);
        assert_eq!(refused(Refusal::Replayed), 2);
        assert_eq!(refused(Refusal::Forged), 1);
        assert_eq!(refused(Refusal::NotOurs), 1);
        assert_eq!(refused(Refusal::OtherCluster), 1);
        assert_eq!(refused(Refusal::UnknownKey), 1);
        assert_eq!(refused(Refusal::Malformed), 1);
        assert_eq!(metrics.received.load(Ordering::Relaxed), 2);
        assert_eq!(metrics.sent.load(Ordering::Relaxed), 0, "a refused datagram gets no answer");
    });
}
