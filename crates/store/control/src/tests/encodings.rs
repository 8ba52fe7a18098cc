//! Pins the bytes of messages and records. Nodes of the previous release read these bytes, and old folders contain them, so a change needs
//! a feature level (`quorate_model::level`).

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use core::num::NonZeroU32;
use core::time::Duration;

use bytes::Bytes;
use quorate_model::hash::Shard;
use quorate_model::{Instant, NodeId, Wire};

use crate::swami::{
    Addresses, Answer, Chain, Command, Founded, Keyspace, Move, NewKeyspace, Refusal, Registered, Replication,
    ReshardStep, Resharding, Stage, State, Step, System, Wanted,
};
use quorate_protocols::abd;
use quorate_protocols::chain::membership::{self, Asked};
use quorate_protocols::chain::{self, Change, ChangeError, Configuration, Stamp};
use quorate_protocols::operation::{Entry, NextMembers, OperationId, Sessions};
use quorate_protocols::paxos::Ballot;
use quorate_protocols::paxos::log::{self, Item, Members, Order, Outcome, Vote};

const ONE: NodeId = NodeId(1);
const FAR: NodeId = NodeId(300);

fn operation(number: u64) -> OperationId {
    OperationId { owner: FAR, epoch: 2, number }
}

fn entry<C>(command: C) -> Entry<C> {
    Entry { operation: operation(6), done_below: 5, command }
}

fn configuration() -> Configuration {
    Configuration::new(4, vec![ONE, FAR]).after(Change::Join(NodeId(7))).expect("nobody joins")
}

fn sessions<A: Clone>(answer: A) -> Sessions<A> {
    let mut sessions = Sessions::new(FAR);
    sessions.remember(operation(6), 5, Some(&answer));
    sessions.remember(OperationId { owner: ONE, ..operation(9) }, 8, None);
    sessions
}

fn addresses() -> Addresses {
    Addresses { peer: String::from("p"), client: String::from("cl") }
}

/// Asserts that each value encodes to these bytes, and decodes to itself.
fn assert_bytes<T: Wire + PartialEq + core::fmt::Debug>(values: Vec<T>, expected: &[&str]) {
    let digits: Vec<_> = values.iter().map(|value| format!("{:x}", value.to_bytes())).collect();
    assert_eq!(digits, expected);
    for value in values {
        assert_eq!(T::from_bytes(value.to_bytes()), Ok(value));
    }
}

#[test]
fn messages_and_records_of_chains() {
    type Message = chain::PeerMessage<System>;
    let stamp = Stamp { configuration: 300, epoch: 2, peer_epoch: 3 };
    let entries: chain::Batch<_> = [entry(Command::Level(1)), entry(Command::TakeOver)].into();
    let (at, page) = (Bytes::from_static(b"at"), Bytes::from_static(b"page"));
    let next = chain::Next::End(sessions(Answer::Unchanged));
    let stop = chain::Next::Page(Bytes::from_static(b"b"));
    assert_bytes(
        vec![
            Message::Propose { configuration: 9, entry: entry(Command::Level(1)), needs_answer: true },
            Message::Nudge { stamp },
            Message::Hello { last: 8, committed: 7, stamp },
            Message::Welcome { last: 8, first: 7, entries: entries.clone(), stamp },
            Message::Forward { first: 7, entries: entries.clone(), stamp },
            Message::Durable { index: 300, stamp },
            Message::Committed { index: 300, stamp },
            Message::ReadIndex { nonce: 5, stamp },
            Message::ReadIndexReply { nonce: 5, index: 6, stamp },
            Message::Relay(page.clone()),
            Message::Membership(membership::Message::Retire { revision: 9 }),
            Message::Holds { index: 300, stamp },
            Message::Page { index: 4, at: at.clone(), page: page.clone(), next, stamp },
            Message::Page { index: 4, at: at.clone(), page, next: stop, stamp },
            Message::Fetch { index: 4, at, stamp },
            Message::Applied(vec![(operation(6), Answer::Unchanged)]),
            Message::Refused { operation: operation(6), executed: true },
            Message::Identify { index: 4, stamp },
            Message::Identified { index: 4, operation: Some(operation(6)), stamp },
            Message::Probe { sent: chain::Cursor::Log(4), stamp },
            Message::Lacks { from: chain::Cursor::Snapshot { index: 4, at: Bytes::from_static(b"at") }, stamp },
        ],
        &[
            "0109ac02020605140101",
            "02ac020203",
            "03ac0202030807",
            "04ac020203080702ac020206051401ac0202060508",
            "05ac0202030702ac020206051401ac0202060508",
            "06ac020203ac02",
            "07ac020203ac02",
            "08ac02020305",
            "09ac0202030506",
            "0a0470616765",
            "0b0509",
            "0cac020203ac02",
            "0dac02020304026174047061676502ac02020102080109ac0202050106010605",
            "0dac020203040261740470616765010162",
            "0eac02020304026174",
            "0f01ac02020605",
            "10ac02020601",
            "11ac02020304",
            "12ac0202030401ac020206",
            "13ac0202030104",
            "14ac0202030204026174",
        ],
    );
    type Record = chain::Record<System>;
    assert_bytes(
        vec![
            Record::Epoch(300),
            Record::Entries { first: 7, entries },
            Record::Base { index: 9, state: None },
            Record::Base { index: 9, state: Some((sessions(Answer::Unchanged), State::default())) },
            Record::Configured(configuration()),
            Record::CaughtUp(300),
            Record::Committed(chain::Mark { index: 9, operation: operation(6) }),
            Record::Resumed,
            Record::Discarded,
        ],
        &[
            "01ac02",
            "020702ac020206051401ac0202060508",
            "030900",
            "030901ac02020102080109ac02020501060106050000000000000000",
            "04050201ac02010705",
            "05ac02",
            "0609ac020206",
            "07",
            "08",
        ],
    );
    let asked = Asked { epoch: 300, at: Instant(301) };
    assert_bytes(
        vec![
            membership::Message::Configure(configuration()),
            membership::Message::ActsOn { prefix_len: 4, heard_len: 5, caught_up: true },
            membership::Message::Renew { asked, prefix_len: 4, is_answered: true },
            membership::Message::Granted { asked, term: Duration::from_millis(150) },
            membership::Message::Retire { revision: 9 },
            membership::Message::Retired { revision: 9 },
            membership::Message::Offer { configuration: configuration(), epoch: Some(300) },
        ],
        &[
            "01050201ac02010705",
            "02040501",
            "03ac02ad020401",
            "04ac02ad0280a3c347",
            "0509",
            "0609",
            "0a050201ac0201070501ac02",
        ],
    );
}

#[test]
fn messages_and_records_of_logs_that_are_decided_by_consensus() {
    type Message = log::PeerMessage<System>;
    let (ballot, higher) = (Ballot { counter: 300, node: ONE }, Ballot { counter: 301, node: FAR });
    let members = NextMembers { nodes: vec![ONE, FAR], instead_of: Some(3) };
    let items: log::Batch<_> = [
        Item::Nothing,
        Item::Entry(entry(Order::Command(Command::Level(1)))),
        Item::Entry(entry(Order::Members(members))),
    ]
    .into();
    let votes = || vec![(4, Vote { ballot, item: items[1].clone() }), (5, Vote { ballot, item: Item::Nothing })];
    let outcomes = || {
        let mut sessions = sessions(Outcome::Answer(Answer::Unchanged));
        sessions.remember(operation(7), 5, Some(&Outcome::Changed));
        sessions
    };
    let members = Members::first(vec![ONE, FAR]).expect("two");
    let beside = log::ReplicaMeta { members: members.clone(), ballot, sessions: outcomes() };
    let (at, page) = (Bytes::from_static(b"at"), Bytes::from_static(b"page"));
    assert_bytes(
        vec![
            Message::Propose { entry: entry(Order::Command(Command::Level(1))) },
            Message::Prepare { ballot, applied: 7 },
            Message::Promise { ballot, applied: 7, votes: votes() },
            Message::Refused { ballot, higher },
            Message::Accept { ballot, first: 7, items: items.clone() },
            Message::Voted { ballot, index: 8, applied: 7 },
            Message::Chosen { ballot, index: 8 },
            Message::Confirm { ballot, round: 6 },
            Message::Confirmed { ballot, round: 6 },
            Message::ReadIndex { operation: operation(6) },
            Message::ReadIndexReply { operation: operation(6), index: 7 },
            Message::Nudge { applied: 7 },
            Message::Held { ballot, index: 8, applied: 7 },
            Message::Recall { nonce: 300, applied: 7 },
            Message::Recalled { nonce: 300, promised: ballot, votes: votes() },
            Message::Offer { index: 7 },
            Message::Fetch { index: 7, at: at.clone() },
            Message::Page { index: 7, at, page: page.clone(), next: log::Next::End(Box::new(beside)) },
            Message::Relay(page),
            Message::Renew { ballot, round: 6, term: Duration::from_nanos(300) },
            Message::Renewed { ballot, round: 6, term: Duration::from_nanos(300) },
        ],
        &[
            "01ac02020605011401",
            "02ac020107",
            "03ac0201070204ac020101ac0202060501140105ac020100",
            "04ac0201ad02ac02",
            "05ac020107030001ac0202060501140101ac02020605020201ac020103",
            "06ac02010807",
            "07ac020108",
            "09ac020106",
            "0aac020106",
            "0bac020206",
            "0cac02020607",
            "0d07",
            "0eac02010807",
            "0fac0207",
            "10ac0201ac020204ac020101ac0202060501140105ac020100",
            "1107",
            "1207026174",
            "1307026174047061676502000201ac02ac0201ac02020102080109ac020205020607020601050700",
            "140470616765",
            "15ac020106ac02",
            "16ac020106ac02",
        ],
    );
    type Record = log::Record<System>;
    let base = |state| Record::Base(Box::new(log::Base { index: 7, members: members.clone(), ballot, state }));
    assert_bytes(
        vec![
            Record::Epoch(300),
            Record::Term(Duration::from_nanos(300)),
            Record::Promised(ballot),
            Record::Voted { ballot, first: 7, items: items.clone() },
            Record::Recalled { promised: ballot, votes: votes() },
            base(None),
            base(Some((outcomes(), State::default()))),
        ],
        &[
            "01ac02",
            "07ac02",
            "02ac0201",
            "03ac020107030001ac0202060501140101ac02020605020201ac020103",
            "05ac02010204ac020101ac0202060501140105ac020100",
            "0607000201ac02ac020100",
            "0607000201ac02ac020101ac02020102080109ac0202050206070206010507000000000000000000",
        ],
    );
}

/// A request for a hashed keyspace of registers.
fn wish() -> NewKeyspace {
    let wish = NewKeyspace::new("name", "/p/", Replication::Quorum, 3);
    let quorums = Some(abd::Quorums::majorities(3));
    NewKeyspace { nodes: vec![ONE, FAR], shard_count: NonZeroU32::new(8), quorums, ..wish }
}

#[test]
fn commands_of_the_system() {
    let name = || String::from("name");
    let chains = [(7, Founded { wanted_len: 3, members: vec![ONE, FAR] })];
    let moved = |step| Command::Moved { keyspace: 7, at: 300, step };
    assert_bytes(
        vec![
            Command::Found { nodes: [(ONE, addresses())].into(), chains: chains.into() },
            Command::Register(addresses()),
            Command::Update(FAR, addresses()),
            Command::Restore(FAR),
            Command::Drain(FAR),
            Command::Remove(FAR),
            Command::SetLength { chain: 7, len: 3 },
            Command::TakeOver,
            Command::Change { chain: 7, change: Change::Join(FAR), expected: 300 },
            Command::Change { chain: 7, change: Change::Admit(FAR), expected: 300 },
            Command::Change { chain: 7, change: Change::Leave(FAR), expected: 300 },
            Command::Change { chain: 7, change: Change::Lead(FAR), expected: 300 },
            Command::Lead { chain: 7, node: FAR },
            Command::Create(wish()),
            Command::Delete(name()),
            Command::Begin { keyspace: 7, node: FAR, nonce: 301 },
            Command::Open(7),
            Command::Replace { keyspace: 7, node: FAR, nonce: 301 },
            Command::Reshard(name(), ReshardStep::Wish(NonZeroU32::new(300).expect("many"))),
            Command::Reshard(name(), ReshardStep::Claim),
            Command::Reshard(name(), ReshardStep::Decide { claim: 300 }),
            Command::Reshard(name(), ReshardStep::Finish { claim: 300 }),
            Command::Move { name: name(), to: vec![ONE, FAR] },
            moved(Step::Took { node: FAR, nonce: 301 }),
            moved(Step::Holds(FAR)),
            moved(Step::Votes(vec![ONE, FAR])),
            moved(Step::Line(configuration())),
            moved(Step::Left(FAR)),
            moved(Step::Yields(FAR)),
            Command::Lose(FAR),
            Command::Level(300),
            Command::Rest { node: FAR, keyspaces: vec![7, 300] },
            Command::Wake(vec![7, 300]),
        ],
        &[
            "010101017002636c0107030201ac02",
            "02017002636c",
            "03ac02017002636c",
            "04ac02",
            "05ac02",
            "06ac02",
            "070703",
            "08",
            "090701ac02ac02",
            "090702ac02ac02",
            "090703ac02ac02",
            "090704ac02ac02",
            "0a07ac02",
            "0b046e616d65032f702f04030201ac020108010202",
            "0c046e616d65",
            "0d07ac02ad02",
            "0e07",
            "0f07ac02ad02",
            "10046e616d6501ac02",
            "10046e616d650200",
            "10046e616d6503ac02",
            "10046e616d6504ac02",
            "11046e616d650201ac02",
            "1207ac0201ac02ad02",
            "1207ac0202ac02",
            "1207ac02030201ac02",
            "1207ac0204050201ac02010705",
            "1207ac0205ac02",
            "1207ac0206ac02",
            "13ac02",
            "14ac02",
            "15ac020207ac02",
            "160207ac02",
        ],
    );
}

#[test]
fn answers_of_the_system() {
    let name = || String::from("name");
    let changes = VecDeque::from([(6, Change::Leave(FAR)), (7, Change::Lead(ONE))]);
    let chain = || Chain { revision: 300, wanted_len: 3, configuration: configuration(), changes: changes.clone() };
    let wish = wish();
    let keyspace = Keyspace {
        name: wish.name,
        prefix: wish.prefix,
        replication: Replication::Consensus,
        founders: wish.nodes,
        begun: [(ONE, 300)].into(),
        is_open: true,
        registers: Some(abd::Configuration::new(BTreeMap::from([(ONE, 300), (FAR, 7)]))),
        shard: Some(Shard { index: 2, count: NonZeroU32::new(8).expect("eight") }),
        quorums: wish.quorums,
    };
    let (from, to) = (NonZeroU32::new(2).expect("two"), NonZeroU32::new(8).expect("eight"));
    let stages = [
        Stage::Joining,
        Stage::Copying([ONE, FAR].into()),
        Stage::Electing(Some(FAR)),
        Stage::Passing(None),
        Stage::Given(configuration()),
        Stage::Yielded(configuration()),
    ];
    let moves = (1..).zip(stages).map(|(number, stage)| (number, Move { to: vec![FAR], at: 300, stage }));
    let mut state = State::default();
    (state.revision, state.moves) = (300, moves.collect());
    state.nodes.insert(FAR, Registered { addresses: addresses(), added: 300, wanted: Wanted::Draining });
    state.nodes.insert(ONE, Registered { addresses: addresses(), added: 300, wanted: Wanted::Leaving });
    state.chains.insert(7, chain());
    state.keyspaces.insert(7, keyspace);
    state.resharding.insert(name(), Resharding { from, to, claim: 300, is_decided: true });
    let mut levelled = state.clone();
    levelled.level = 1;
    let refused = [
        Refusal::Founded,
        Refusal::Unfounded,
        Refusal::UnknownNode(FAR),
        Refusal::UnknownChain(300),
        Refusal::Leaving(FAR),
        Refusal::Taken(FAR),
        Refusal::Address,
        Refusal::Full,
        Refusal::Length,
        Refusal::Moved(Box::new(chain())),
        Refusal::Unfit(ChangeError::Present(FAR)),
        Refusal::Unfit(ChangeError::Joining(FAR)),
        Refusal::Unfit(ChangeError::Absent(FAR)),
        Refusal::Unfit(ChangeError::OnlyMember(FAR)),
        Refusal::Unfit(ChangeError::Leads(FAR)),
        Refusal::Name,
        Refusal::Mounted(name()),
        Refusal::UnknownKeyspace(name()),
        Refusal::Begun,
        Refusal::OutOfService(FAR),
        Refusal::Within(name()),
        Refusal::Unhashed(name()),
        Refusal::Resharding(name()),
        Refusal::Superseded,
        Refusal::Irreplaceable(FAR, vec![name()]),
        Refusal::Unready(name()),
        Refusal::Places(300),
        Refusal::Late,
        Refusal::Quorums,
        Refusal::Single(name()),
    ];
    let answers = vec![
        Answer::Registered(FAR),
        Answer::Done { revision: 300 },
        Answer::Changed(Box::new(chain())),
        Answer::Everything(Box::new(state)),
        Answer::Everything(Box::new(levelled)),
        Answer::Unchanged,
        Answer::Created { keyspace: 300 },
    ];
    let refusals = refused.into_iter().map(Answer::Refused);
    assert_bytes(
        answers.into_iter().chain(refusals).collect(),
        &[
            "01ac02",
            "02ac02",
            "03ac0203050201ac02010705020603ac02070401",
            "04ac02000201017002636cac0203ac02017002636cac02020107ac0203050201ac02010705020603ac02070401000107046e616d65032f702f030201ac020101ac020101010201ac0201ac020701020201020801020201046e616d650208ac0201060101ac02ac02010201ac02ac02020201ac020301ac02ac020301ac020401ac02ac0204000501ac02ac0205050201ac020107050601ac02ac0206050201ac02010705",
            "04ffffffffffffffffff0101ac02000201017002636cac0203ac02017002636cac02020107ac0203050201ac02010705020603ac02070401000107046e616d65032f702f030201ac020101ac020101010201ac0201ac020701020201020801020201046e616d650208ac0201060101ac02ac02010201ac02ac02020201ac020301ac02ac020301ac020401ac02ac0204000501ac02ac0205050201ac020107050601ac02ac0206050201ac0201070500",
            "05",
            "07ac02",
            "0601",
            "0602",
            "0603ac02",
            "0604ac02",
            "0605ac02",
            "0606ac02",
            "0607",
            "0608",
            "0609",
            "060aac0203050201ac02010705020603ac02070401",
            "060b01ac02",
            "060b02ac02",
            "060b03ac02",
            "060b04ac02",
            "060b05ac02",
            "060c",
            "060d046e616d65",
            "060e046e616d65",
            "060f",
            "0610ac02",
            "0611046e616d65",
            "0612046e616d65",
            "0613046e616d65",
            "0614",
            "0615ac0201046e616d65",
            "0616046e616d65",
            "0617ac02",
            "0618",
            "0619",
            "061a046e616d65",
        ],
    );
}
