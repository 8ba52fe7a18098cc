//! A connection that takes the place of another one, as after each change of the TLS settings.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::NodeId;
use quorate_model::codec::put_frame;
use quorate_runtime::net::{Lane, take_frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::{FROM, Links, TO, config, hello_of, listen, run, shake_hands, until, welcome};

#[test]
fn a_lane_keeps_one_earlier_connection_and_no_more() {
    run(async {
        let (listener, address) = listen().await;
        let config = config(1, &[address, address]);
        let _one = Links::start(config, listener, Arc::new(Notify::new()));
        let hello = hello_of(2);
        let (mut old, kind, _) = shake_hands(address, &hello).await;
        assert_eq!(kind, 2);
        let (mut new, kind, _) = shake_hands(address, &hello).await;
        assert_eq!(kind, 2);
        assert!(answers_a_ping(&mut new).await && answers_a_ping(&mut old).await);
        let (mut newest, ..) = shake_hands(address, &hello).await;
        assert!(answers_a_ping(&mut newest).await && answers_a_ping(&mut new).await);
        assert!(!answers_a_ping(&mut old).await);
    });
}

async fn answers_a_ping(stream: &mut TcpStream) -> bool {
    let mut ping = Vec::new();
    put_frame(4, &mut ping, |_| {});
    stream.write_all(&ping).await.is_ok() && stream.read(&mut [0; 16]).await.is_ok_and(|count| count > 0)
}

#[test]
fn messages_do_not_wait_for_the_welcome_of_a_connection_with_new_settings() {
    run(async {
        let (first, a) = listen().await;
        let (second, b) = listen().await;
        let config = config(1, &[a, b]);
        let security = config.security.clone();
        let mut one = Links::start(config, first, Arc::new(Notify::new()));
        let mut lanes = [welcome(&second).await, welcome(&second).await];
        let (_, bulk, received) = lanes.iter_mut().find(|(lane, ..)| *lane == Lane::Bulk).expect("one of each");
        until(|| one.is_up(NodeId(2))).await;

        security.set(None);
        let mut unanswered = Vec::new();
        for _ in 0..2 {
            let (mut stream, _) = second.accept().await.expect("it dials");
            stream.read_u8().await.expect("it says hello");
            unanswered.push(stream);
        }
        one.send(FROM, TO, &Bytes::from_static(b"meanwhile"));
        one.flush();
        loop {
            match take_frame(received, 4096).expect("frames") {
                Some((6, _)) => break,
                Some(_) => {} // a ping
                None => assert!(bulk.read_buf(received).await.expect("it is open") > 0, "it closed"),
            }
        }
    });
}
