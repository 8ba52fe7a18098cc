//! Instances of atomic registers: storages, clients on nodes of their own or beside a storage, and askers that read and write.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_model::{NodeId, Pid, Process, Service};
use quorate_protocols::abd::{
    Answer, Client, ClientOptions, Configuration, LocalMessage, Message, PeerMessage, Quorums, Record, Request, Role,
    Storage, Version,
};

use super::EPOCHS_PER_DISK_MAX;
use super::requests::drawn_people;
use crate::cast::{Call, Cast, Status, View};
use crate::linearizable::{RegisterMap, RegisterOp, RegisterRet};
use crate::simulate::{Bounds, Draw, Severity};

/// A process of the register protocol, with numbers as keys and values.
pub type AbdRole = Role<u32, u64>;
type CastMessage = Message<u32, u64>;

/// Registers have numbers below this one.
const KEYS: u32 = 3;

/// An instance. Storages live on the nodes from 1 on.
#[derive(Clone, Debug)]
pub struct Shape {
    /// How many storages.
    pub storage_count: u32,
    /// The askers: the node of each, and its requests in order.
    pub people: Vec<(u32, Vec<Request<u32, u64>>)>,
    /// How many storages a read and a write need.
    pub quorums: Quorums,
    /// Whether nodes may lose their disks.
    pub losing: bool,
    /// Whether a storage on one more node takes the place of the first one, at any time.
    pub moving: bool,
    /// Whether clients measure the storages and back off, as in production.
    pub measures: bool,
    /// Changes each process before it starts. Tests use it to break a rule.
    pub alter: fn(AbdRole) -> AbdRole,
}

impl Shape {
    /// Processes as in production, with majorities.
    #[must_use]
    pub fn new(storage_count: u32, people: Vec<(u32, Vec<Request<u32, u64>>)>) -> Self {
        let quorums = Quorums::majorities(storage_count as usize);
        Self { storage_count, people, quorums, losing: false, moving: false, measures: false, alter: |role| role }
    }

    /// The same, with every process altered.
    #[must_use]
    pub fn altered(self, alter: fn(AbdRole) -> AbdRole) -> Self {
        Self { alter, ..self }
    }

    /// The same, with nodes that may lose their disks.
    #[must_use]
    pub fn losing(self) -> Self {
        Self { losing: true, ..self }
    }

    /// The same, with a storage on one more node that takes the place of the first one.
    #[must_use]
    pub fn moving(self) -> Self {
        Self { moving: true, ..self }
    }

    /// The first configuration.
    fn configuration(&self) -> Configuration {
        let disks = (1..=self.storage_count).map(|node| (NodeId(node), FIRST_DISK));
        Configuration { quorums: self.quorums, ..Configuration::new(disks) }
    }

    /// The same, with these quorums.
    #[must_use]
    pub fn with(self, quorums: Quorums) -> Self {
        Self { quorums, ..self }
    }
}

/// The name of a node's first disk. Later disks are named by the number of the preceding loss.
const FIRST_DISK: u64 = 0;

/// The number of the outside pid that announces configurations.
const DECIDER: u32 = 1_000;

/// A random instance: one to five storages, quorums of any sizes that meet, up to five askers.
#[must_use]
pub fn drawn(draw: &mut Draw) -> Shape {
    let storage_count = draw.up_to(5);
    let count = storage_count as usize;
    let write = count / 2 + 1 + draw.below((count - count / 2) as u64) as usize;
    let quorums = Quorums::new(count + 1 - write, write, count).expect("they are one more than there are storages");
    let people = drawn_people(storage_count + 1, 12, draw, |draw, value| {
        let key = draw.below(KEYS.into()) as u32;
        match draw.below(12) {
            0..4 => Request::Write(key, Some(value.into())),
            4 => Request::Write(key, None),
            5..10 => Request::Read(key),
            _ => {
                let until = draw.per_mille(300).then(|| draw.below(u64::from(KEYS) + 1) as u32);
                Request::List { from: key, until, count_max: draw.below(4) }
            }
        }
    });
    let shape = Shape::new(storage_count, people);
    if draw.per_mille(500) { shape.with(quorums) } else { shape }
}

/// Like [`drawn`], with disk losses and enough nodes to survive them.
#[must_use]
pub fn drawn_losing(draw: &mut Draw) -> Shape {
    let shape = drawn(draw).losing();
    let storage_count = shape.storage_count.max(2);
    let count = storage_count as usize;
    let quorums = if count >= 4 && draw.per_mille(500) {
        Quorums::new(2, count - 1, count).expect("they meet") // reads rest on what storages know of each other
    } else {
        Quorums::majorities(count)
    };
    Shape { storage_count, quorums, ..shape }
}

/// The severity of runs with disk losses.
#[must_use]
pub fn losing_severity() -> Severity {
    Severity { disk_losses_max: 8, ..Severity::default() }
}

/// The limits of runs with disk losses. A storage that copies waits for the disks of other storages, and a slow disk stays slow for a while
/// after the faults end.
#[must_use]
pub fn losing_bounds() -> Bounds {
    Bounds { settles_for: Duration::from_secs(60), ..Bounds::default() }
}

/// Like [`drawn`], with a storage that moves to another node.
#[must_use]
pub fn drawn_moving(draw: &mut Draw) -> Shape {
    let shape = drawn_losing(draw);
    Shape { losing: false, ..shape }.moving()
}

/// A process as it is opened.
fn opened(shape: &Shape, pid: Pid, disk: u64, configuration: Configuration) -> AbdRole {
    (shape.alter)(match pid.service {
        Service::Storage => Role::Storage(Storage::new(pid.node, disk, configuration)),
        _ if shape.measures => Role::Client(Client::new(configuration, ClientOptions::default()).measuring()),
        _ => {
            let options = ClientOptions::default();
            // The timing of alarms does not matter here, and must not make states differ.
            let options = ClientOptions { retry_after_max: options.retry_after, ..options };
            Role::Client(Client::new(configuration, options))
        }
    })
}

/// The cast of an instance.
#[must_use]
pub fn cast(shape: &Shape) -> Cast<AbdRole> {
    let mut cast = Cast::new();
    for node in 1..=shape.storage_count + u32::from(shape.moving) {
        let pid = Pid::storage(node, 0);
        cast = cast.process(pid, opened(shape, pid, FIRST_DISK, shape.configuration()));
    }
    if shape.moving {
        let to = shape.storage_count + 1;
        let next = shape.configuration().replacing(NodeId(1), NodeId(to), FIRST_DISK).expect("node 1 has a storage");
        cast =
            cast.tells(Pid::outside(to, DECIDER), Pid::storage(to, 0), [Message::Peer(PeerMessage::Configured(next))]);
    }
    for node in shape.people.iter().map(|(node, _)| *node).collect::<BTreeSet<_>>() {
        let pid = Pid::client(node, 0);
        cast = cast.process(pid, opened(shape, pid, FIRST_DISK, shape.configuration()));
    }
    let ask = |token, request: &Request<_, _>| Message::Local(LocalMessage::Ask { token, request: request.clone() });
    let cast = cast.people(&shape.people, |node| Pid::client(node, 0), ask);
    let cast = claims(cast.answers(answers), shape);
    if shape.losing { losing(cast, shape) } else { cast }
}

/// Lets nodes lose their disks. A node restarts with a configuration in which its new disk replaces the lost one, and the other nodes learn
/// that configuration from it.
fn losing(cast: Cast<AbdRole>, shape: &Shape) -> Cast<AbdRole> {
    // The newest configuration at the time of the last loss. The node restarts with the next one.
    let decided = Arc::new(Mutex::new(shape.configuration()));
    let (before, shape) = (Arc::clone(&decided), shape.clone());
    let storage_count = shape.storage_count;
    let cast = cast.finally("every new disk has copied what it lacked", move |view| {
        (1..=storage_count).all(|node| view.durable(Pid::storage(node, 0)).storage().is_some_and(Storage::is_complete))
    });
    cast.disks_may_be_lost(
        move |pid, nth| {
            let before = before.lock().expect("who holds it does not panic").clone();
            let configuration = before.replacing(pid.node, pid.node, nth).unwrap_or(before);
            let mut role = opened(&shape, pid, nth, configuration);
            if pid.service == Service::Client {
                role.replay(Record::Epoch(nth * EPOCHS_PER_DISK_MAX));
            }
            role
        },
        // The next disk is lost only when all storages have finished copying.
        move |view, _| {
            let storages = || (1..=storage_count).filter_map(|node| view.durable(Pid::storage(node, 0)).storage());
            decided.lock().expect("who holds it does not panic").clone_from(newest(storages()));
            storages().all(Storage::is_complete)
        },
    )
}

/// The newest configuration that one of these knows of.
fn newest<'a>(storages: impl Iterator<Item = &'a Storage<u32, u64>>) -> &'a Configuration {
    let known = storages.map(Storage::configuration).max_by_key(|configuration| configuration.number);
    known.expect("there are storages")
}

fn answers(ask: &CastMessage, said: &CastMessage) -> bool {
    match (ask, said) {
        (
            Message::Local(LocalMessage::Ask { token, .. }),
            Message::Local(LocalMessage::Answered { token: answered, .. })
            | Message::Local(LocalMessage::Busy { token: answered }),
        ) => token == answered,
        _ => false,
    }
}

fn claims(cast: Cast<AbdRole>, shape: &Shape) -> Cast<AbdRole> {
    let storage_count = shape.storage_count + u32::from(shape.moving);
    cast.always("what is answered is on the disks of a write quorum", move |view| {
        answered_is_durable(view, storage_count)
    })
    .sometimes("everything is answered", |view| view.all_answered())
    .always("a list has what was asked for", |view| {
        view.asked().all(|asked| match (asked.ask, asked.status) {
            (Message::Local(LocalMessage::Ask { request, .. }), Status::Answered(said)) => is_as_asked(request, said),
            _ => true,
        })
    })
    .linearizable_by_key("registers are atomic", RegisterMap::<u32, u64>::new(), calls)
    .compaction_is_faithful()
}

/// A write quorum holds every version that was in an answer, or a newer one. A storage that lost its disk counts as holding the version,
/// because it copies before it answers.
fn answered_is_durable(view: &View<'_, AbdRole>, storage_count: u32) -> bool {
    let storages = || (1..=storage_count).filter_map(|node| view.durable(Pid::storage(node, 0)).storage());
    let newest = newest(storages());
    let is_durable = |key: &u32, version: Version| {
        let holds = |storage: &&Storage<u32, u64>| storage.held(key).version >= version || !storage.is_complete();
        let places = storages().filter(|storage| newest.storages.contains_key(&storage.node()));
        places.filter(holds).count() >= newest.quorums.write()
    };
    view.asked().all(|asked| {
        let (
            Message::Local(LocalMessage::Ask { request, .. }),
            Status::Answered(Message::Local(LocalMessage::Answered { answer, .. })),
        ) = (asked.ask, asked.status)
        else {
            return true;
        };
        match (request, answer) {
            (Request::Read(key), Answer::Read(held)) => is_durable(key, held.version),
            (Request::Write(key, _), Answer::Written(version)) => is_durable(key, *version),
            (Request::List { .. }, Answer::List(page)) => {
                page.registers.iter().all(|(key, held)| is_durable(key, held.version))
            }
            _ => false, // an answer to another kind of request
        }
    })
}

/// Whether a list is sorted, is no longer than requested, and names the right key to continue from.
fn is_as_asked(request: &Request<u32, u64>, said: &CastMessage) -> bool {
    let (
        Request::List { from, until, count_max },
        Message::Local(LocalMessage::Answered { answer: Answer::List(page), .. }),
    ) = (request, said)
    else {
        return true;
    };
    let keys: Vec<_> = page.registers.iter().map(|(key, _)| *key).collect();
    let end = page.next.or(*until).unwrap_or(KEYS);
    let goes_on = page.next.is_none_or(|next| next > *from || *count_max == 0);
    keys.is_sorted_by(|a, b| a < b)
        && keys.iter().all(|key| (*from..end).contains(key))
        && keys.len() as u64 <= *count_max
        && page.registers.iter().all(|(_, held)| held.value.is_some())
        && goes_on
}

/// Converts a request to operations of the specification. A list reads each register in the range that it covers.
fn calls(ask: &CastMessage, answer: Option<&CastMessage>) -> Vec<Call<RegisterOp<u32, u64>, RegisterRet<u64>>> {
    let Message::Local(LocalMessage::Ask { request, .. }) = ask else { return Vec::new() };
    let answer = match answer {
        Some(Message::Local(LocalMessage::Answered { answer, .. })) => Some(answer),
        Some(_) => return Vec::new(), // the client was busy, and did nothing
        None => None,
    };
    match (request, answer) {
        (Request::Read(key), answer) => {
            let value = answer.map(|answer| match answer {
                Answer::Read(held) => RegisterRet::Value(held.value),
                _ => RegisterRet::Written,
            });
            vec![Call { op: RegisterOp::Read(*key), ret: value }]
        }
        (Request::Write(key, value), answer) => {
            vec![Call { op: RegisterOp::Write(*key, *value), ret: answer.map(|_| RegisterRet::Written) }]
        }
        (Request::List { from, until, .. }, Some(Answer::List(page))) => {
            let listed =
                |key| page.registers.iter().find(|(listed, _)| *listed == key).and_then(|(_, held)| held.value);
            let end = page.next.or(*until).unwrap_or(KEYS);
            let read = |key| Call { op: RegisterOp::Read(key), ret: Some(RegisterRet::Value(listed(key))) };
            (*from..end).map(read).collect()
        }
        (Request::List { .. }, _) => Vec::new(), // it changed nothing
    }
}
