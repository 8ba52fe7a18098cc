use quorate_model::{AlarmChange, Choose, Instant, Outbox};

use super::*;

struct First;

impl Choose for First {
    fn choose(&mut self, _: usize) -> usize {
        0
    }
}

/// How often each storage gets one question within these seconds if no storage answers.
fn asked(options: ClientOptions, seconds: u64) -> usize {
    let configuration = Configuration::new((1..4).map(|node| (NodeId(node), 0)));
    let mut client = Client::<u32, u32>::new(configuration, options);
    let (mut outbox, mut now, mut rings_at, mut asked_count) = (Outbox::new(), Instant::default(), None, 0);
    let me = Pid::client(1, 0);
    let question = Message::Local(LocalMessage::Ask { token: 1, request: Request::Read(7) });
    let mut next = vec![Event::Message { from: Pid::outside(1, 0), message: question }, Event::Start];
    while now < Instant::default() + Duration::from_secs(seconds) {
        let event = next.pop().unwrap_or_else(|| {
            now = rings_at.take().expect("an open request has an alarm");
            Event::Alarm(Timer::Retry)
        });
        client.on(event, &mut Context::new(me, now, &mut outbox, &mut First));
        while outbox.take_record().is_some() {
            outbox.synced(1);
        }
        while let Some((_, message)) = outbox.release() {
            asked_count += usize::from(matches!(message, Message::Peer(PeerMessage::Query { .. })));
        }
        while let Some(AlarmChange::Set(_, after)) = outbox.alarm_change() {
            rings_at = Some(now + after.start);
        }
    }
    asked_count / 3
}

#[test]
fn a_client_that_waits_for_a_disconnected_or_silent_storage_asks_another() {
    let said = |from, message| Event::Message { from, message };
    let gone = || said(Pid::outside(1, 0), Message::Local(LocalMessage::Disconnected(NodeId(2))));
    let rings = || Event::Alarm(Timer::Retry); // a round is repeated at the second alarm
    for (events, then_asked) in [(vec![gone()], [3].as_slice()), (vec![rings(), rings()], &[2, 3])] {
        let configuration = Configuration::new((1..4).map(|node| (NodeId(node), 0)));
        let mut client = Client::<u32, u32>::new(configuration, ClientOptions::default());
        let (mut outbox, me) = (Outbox::new(), Pid::client(1, 0));
        let mut asked_by = |event| {
            client.on(event, &mut Context::new(me, Instant::default(), &mut outbox, &mut First));
            core::iter::from_fn(|| outbox.release()).map(|(to, _)| to.node.0).collect::<Vec<_>>()
        };
        let read =
            |token| said(Pid::outside(1, 0), Message::Local(LocalMessage::Ask { token, request: Request::Read(7) }));
        assert_eq!(asked_by(read(1)), [1, 2], "a quorum is asked");
        let held = Message::Peer(PeerMessage::QueryReply {
            round: Round { epoch: 0, number: 1 },
            held: Versioned::default(),
            is_confirmed: false,
        });
        assert!(asked_by(said(Pid::storage(1, 0), held)).is_empty(), "one storage is no quorum");
        assert_eq!(events.into_iter().flat_map(&mut asked_by).collect::<Vec<_>>(), then_asked);
        assert!(asked_by(gone()).is_empty(), "all were asked");
        assert_eq!(asked_by(read(2)), [1, 3], "and others are asked first from now on");
    }
}

#[test]
fn storages_that_cannot_keep_up_are_not_asked_ever_more() {
    // Storages that get as many requests as they can handle answer within a second.
    assert!(asked(ClientOptions::default(), 1) <= 10);
    let hasty = ClientOptions { retry_after_max: ClientOptions::default().retry_after, ..ClientOptions::default() };
    assert!(asked(hasty, 1) > 100, "the test does not notice a client that asks too often");
}

/// Makes `count` writes one after the other, while each storage takes its time for each answer. Returns how long the last write took, and
/// how many messages it cost.
fn last_write(client: Client<u32, u32>, millis: [u64; 3], count: u64) -> (Duration, usize) {
    let (mut client, mut outbox, me) = (client, Outbox::new(), Pid::client(1, 0));
    let (mut now, mut rings_at, mut last) = (Instant(0), None, (Duration::ZERO, 0));
    let mut answers: Vec<(Instant, Pid, PeerMessage<u32, u32>)> = Vec::new();
    for token in 0..count {
        let ask = Message::Local(LocalMessage::Ask { token, request: Request::Write(7, Some(1)) });
        let (began, mut sent_count, mut event) =
            (now, 0, Some(Event::Message { from: Pid::outside(1, 0), message: ask }));
        while let Some(next) = event.take() {
            client.on(next, &mut Context::new(me, now, &mut outbox, &mut First));
            while let Some((to, message)) = outbox.release() {
                let answer = match message {
                    Message::Peer(PeerMessage::Query { round, .. }) => {
                        PeerMessage::QueryReply { round, held: Versioned::default(), is_confirmed: false }
                    }
                    Message::Peer(PeerMessage::Store { round, .. }) => {
                        PeerMessage::Stored { round, is_confirmed: false }
                    }
                    _ => continue,
                };
                sent_count += 1;
                answers.push((now + Duration::from_millis(millis[to.node.0 as usize - 1]), to, answer));
            }
            while let Some(change) = outbox.alarm_change() {
                rings_at = if let AlarmChange::Set(_, after) = change { Some(now + after.start) } else { None };
            }
            answers.sort_by_key(|(at, ..)| *at);
            let Some(rings) = rings_at else { break }; // the write is answered
            (now, event) = if answers[0].0 <= rings {
                let (at, from, answer) = answers.remove(0);
                (at, Some(Event::Message { from, message: Message::Peer(answer) }))
            } else {
                (rings, Some(Event::Alarm(Timer::Retry)))
            };
        }
        last = (now - began, sent_count);
    }
    last
}

#[test]
fn a_client_that_measures_avoids_a_slow_storage_and_repeats_nothing_that_is_in_time() {
    let client = Client::new(Configuration::new((1..4).map(|node| (NodeId(node), 0))), ClientOptions::default());
    let millis = Duration::from_millis;
    assert_eq!(last_write(client.clone().measuring(), [1, 20, 1], 100), (millis(2), 5));
    assert_eq!(last_write(client.clone().measuring(), [1, 300, 300], 10), (millis(600), 6));
    assert!(last_write(client, [1, 300, 300], 10).1 > 12, "the test does not notice a client that repeats");
}
