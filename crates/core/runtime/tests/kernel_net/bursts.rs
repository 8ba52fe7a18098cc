//! A link loses nothing when it frees the memory of a burst.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::codec::put_frame;
use quorate_model::time::HybridTime;
use quorate_model::{Pid, Wire};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

use super::{Links, config, hello_of, listen, receive, run, shake_hands};

const PING: u8 = 4;
const MESSAGE: u8 = 6;

#[test]
fn a_read_buffer_that_is_replaced_keeps_the_beginning_of_the_next_frame() {
    run(async {
        let (listener, address) = listen().await;
        let mut one = Links::start(config(1, &[address, address]), listener, Arc::new(Notify::new()));
        let (mut stream, _, _) = shake_hands(address, &hello_of(2)).await;
        let messages = [Bytes::from(vec![7; 1 << 20]), Bytes::from(vec![8; 100])];
        let [large, small] = messages.clone().map(|message| {
            let mut frame = Vec::new();
            put_frame(MESSAGE, &mut frame, |out| {
                HybridTime::default().encode(out);
                Pid::chain(2, 0).encode(out);
                Pid::chain(1, 0).encode(out);
                message.encode(out);
            });
            frame
        });
        stream.write_all(&large).await.expect("it takes bytes");
        assert_eq!(receive(&mut one, 1).await[0].message, messages[0]);
        let mut ping_and_half = Vec::new();
        put_frame(PING, &mut ping_and_half, |_| {});
        ping_and_half.extend_from_slice(&small[..50]);
        stream.write_all(&ping_and_half).await.expect("it takes bytes");
        stream.read_u8().await.expect("it answers the ping");
        stream.write_all(&small[50..]).await.expect("it takes bytes");
        assert_eq!(receive(&mut one, 1).await[0].message, messages[1]);
    });
}
