//! Any bytes decode to a message or an error, and no message, however false, makes a replica panic.

use crate::support::replicas::{Message, Replicas};
use bytes::Bytes;
use quorate_checker::simulate::Draw;
use quorate_model::{Event, Pid, Wire};

/// The messages that replicas exchange when one of them has entries that the others lack.
fn real_messages() -> Vec<Bytes> {
    let mut replicas = Replicas::new(2, 1_000, |options| options);
    for number in 0..20 {
        replicas.write(1, 1_000, &format!("key {number}"), Some("value"));
    }
    replicas.lose();
    replicas.compare(1);
    replicas.write(2, 1_000, "key 1", None);
    replicas.run();
    assert!(replicas.seen.messages.len() >= 6, "each kind is among them");
    std::mem::take(&mut replicas.seen.messages)
}

#[test]
fn any_bytes_are_a_message_or_an_error_and_any_message_is_survived() {
    let mut draw = Draw::seeded(1, 0);
    let real = real_messages();
    let mut replicas = Replicas::new(3, 1_000, |options| options);
    let mut decoded = 0;
    for _ in 0..100_000 {
        let mut bytes = draw.pick(&real).to_vec();
        for _ in 0..draw.below(4) {
            let at = draw.below(bytes.len() as u64) as usize;
            bytes[at] = draw.below(256) as u8;
        }
        if draw.per_mille(100) {
            bytes = (0..draw.below(60)).map(|_| draw.below(256) as u8).collect();
        }
        if let Ok(message) = Message::from_bytes(Bytes::from(bytes)) {
            decoded += 1;
            assert_eq!(Message::from_bytes(message.to_bytes()).as_ref(), Ok(&message), "what was decoded has bytes");
            replicas.step(1, Event::Message { from: Pid::storage(2, 0), message });
            replicas.lose();
        }
        if decoded % 100 == 0 {
            replicas.compare(1);
        }
    }
    assert!(decoded > 10_000, "{decoded} were messages");
}
