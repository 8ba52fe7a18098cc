//! Links that go around a broken path.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use quorate_model::{LEVEL_MAX, NodeId};
use quorate_protocols::mesh::Route;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

use super::{FROM, Links, TO, config, listen, receive, run, until};

/// Three nodes. Node 1 takes `hole`, a port that accepts connections and answers nothing, for the address of node 2.
async fn with_hole(hole: SocketAddr) -> [Links; 3] {
    let listeners = [listen().await, listen().await, listen().await];
    let addresses = listeners.each_ref().map(|(_, address)| *address);
    let mut numbers = 1..;
    listeners.map(|(listener, _)| {
        let node = numbers.next().expect("there are numbers enough");
        let config = config(node, &[addresses[0], if node == 1 { hole } else { addresses[1] }, addresses[2]]);
        config.levels.set_cluster(LEVEL_MAX);
        Links::start(config, listener, Arc::new(Notify::new()))
    })
}

#[test]
fn messages_and_requests_reach_a_node_through_a_third_one() {
    run(async {
        let (_hole, address) = listen().await;
        let [mut one, mut two, _three] = with_hole(address).await;
        until(|| one.is_up(NodeId(2))).await;
        assert_eq!(one.exchange().use_route(NodeId(2)), Route::Via(NodeId(3)));
        assert!(one.take_rerouted() && one.exchange().silent_links().borrow().is_empty());

        let large = Bytes::from(vec![7; 3 << 20]);
        one.send(FROM, TO, &large);
        one.flush();
        let inbound = receive(&mut two, 1).await.remove(0);
        assert_eq!((inbound.from, inbound.message), (FROM, large));

        let mut asking = one.exchange().dial(NodeId(2)).await.expect("node 3 relays");
        asking.write_all(b"?").await.expect("it is open");
        let (_, mut asked) = two.exchange().request_connections().next().await.expect("node 2 runs");
        assert_eq!(asked.read_u8().await.expect("it is open"), b'?');
    });
}

#[test]
fn a_node_is_silent_and_unreached_when_its_relay_is_gone() {
    run(async {
        let (_hole, address) = listen().await;
        let [mut one, _two, three] = with_hole(address).await;
        until(|| one.is_up(NodeId(2))).await;
        drop(three);
        until(|| one.exchange().silent_links().borrow().contains(&NodeId(2))).await;
        until(|| one.take_condition().is_some_and(|it| it.reach.unreached == [NodeId(2), NodeId(3)])).await;
    });
}

#[test]
fn a_busy_node_stays_reached_while_new_settings_replace_the_connections_to_it() {
    run(async {
        let (first, a) = listen().await;
        let (second, b) = listen().await;
        let configs = [1, 2].map(|node| config(node, &[a, b]));
        configs.iter().for_each(|config| config.levels.set_cluster(LEVEL_MAX));
        let [of_one, of_two] = configs;
        let second = second.into_std().expect("it is open");
        let security = of_one.security.clone();
        let (begin, begun) = tokio::sync::oneshot::channel();
        let (end, ended) = mpsc::channel::<()>();
        let busy = std::thread::spawn(move || {
            run(async {
                let listener = tokio::net::TcpListener::from_std(second).expect("it does not block");
                let _two = Links::start(of_two, listener, Arc::new(Notify::new()));
                begun.await.expect("the test runs");
                ended.recv().expect_err("this thread stands still until the sender is dropped");
            });
        });
        let one = Links::start(of_one, first, Arc::new(Notify::new()));
        let is_reached = || one.exchange().silent_links().borrow().is_empty();
        tokio::time::sleep(Duration::from_secs(4)).await; // a node that was never heard is silent by now
        until(is_reached).await;

        begin.send(()).expect("node 2 runs");
        tokio::time::sleep(Duration::from_millis(100)).await;
        security.set(None);
        tokio::time::sleep(Duration::from_secs(2)).await;
        until(is_reached).await;
        drop(end);
        busy.join().expect("node 2 has ended well");
    });
}
