//! Once: a command with an id is done once, however often it is sent. A client that got no answer sends it again, and gets the first
//! answer.
//!
//! | the id is  | and the command is | then                                              |
//! |------------|--------------------|---------------------------------------------------|
//! | new        |                    | it is done, and its answer remembered with the id |
//! | remembered | the same           | the first answer is returned, and nothing is done |
//! | remembered | another            | it is refused                                     |
//!
//! A refused command did nothing. So nothing is remembered of it, and it may be sent again until it is done.
//!
//! Ids and answers are stored in the table. So every replica and every snapshot has them, and they survive a restart. Like the time of
//! leases, their time is measured only by the head, which orders [`Command::Forget`]. Each id has a number that grows, the index of its
//! command in the log, and ids are forgotten in that order.
//!
//! The bounds decide what is refused, so they must be the same on all replicas, and are no settings.
//!
//! Nodes also give ids to the commands that they forward to each other. If the receiver dies, the sender can then ask another node: see
//! [`ForwardedId`].

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_model::hash::KeyHash;
use quorate_model::{Feature, Wire};
use xxhash_rust::xxh3::xxh3_64;

use super::budget::{APPLIED_COST_MAX, Budget, Limit};
use super::command::{Answer, Command, Done, Op, Refused, Revision, Txn, TxnDone};
use super::share::{KnownId, Leaving};
use super::table::{Table, decoded};
use super::view::View;
use super::{Kv, hash, layout};

/// The longest id, in bytes.
pub const ID_BYTES_MAX: usize = 64;
/// How many bytes all ids and their answers may take. Beyond this, new ids are refused.
pub const MEMORY_BYTES_MAX: u64 = 64 << 20;
/// What an id counts for besides its bytes in the table. So there are never more than 262,144 ids.
pub const ID_WEIGHT_BYTES: u64 = 256;
/// The longest answer that is remembered, in bytes: somewhat longer than the largest value.
pub const ANSWER_BYTES_MAX: usize = 2 << 20;
/// How many ids one command forgets, so that none takes long.
const FORGOTTEN_MAX: usize = 2_000;
/// One in so many forwarded commands looks for all finished ids of its session. The others look only from where the command before them
/// stopped, since removed entries stay on disk for a while, and each such search would have to step over them.
const THOROUGH_EVERY: u64 = 64;

/// Totals over the remembered ids. They follow from the table.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Remembered {
    /// How many bytes the ids count for; 0 when there are none.
    pub bytes: u64,
    /// The number of the newest id; 0 when there are none.
    pub newest: u64,
}

/// What is remembered with an id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Memory {
    pub number: u64,
    /// The hash of the command.
    pub command: u64,
    /// The hash of one of its keys. If the keyspace is hashed, all keys of a command are in one shard.
    pub key: KeyHash,
    pub answer: Answer,
}

/// The id that a node gives to a command that it forwards. It also says which earlier commands are finished. Their ids are forgotten at
/// once, and refused if they arrive late from a node that was suspended. So there are no more such ids than commands in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ForwardedId {
    /// A random number for each start of a gateway.
    pub session: u64,
    /// Counts the commands of the session, from 1.
    pub number: u64,
    /// All commands below this number are finished.
    pub finished_below: u64,
}

/// The first byte of such ids. Ids of clients are text.
const FORWARDED: u8 = 0;
const FORWARDED_BYTES: usize = 1 + 3 * 8;

impl ForwardedId {
    /// The id of the command.
    #[must_use]
    pub fn id(self) -> Bytes {
        [&[FORWARDED][..], &self.session.to_be_bytes(), &self.number.to_be_bytes(), &self.finished_below.to_be_bytes()]
            .concat()
            .into()
    }

    /// What an id says, if a node gave it.
    #[must_use]
    pub fn of(id: &[u8]) -> Option<Self> {
        let numbers = id.strip_prefix(&[FORWARDED]).filter(|_| id.len() == FORWARDED_BYTES)?;
        let number =
            |at: usize| u64::from_be_bytes(numbers[8 * at..][..8].try_into().expect("eight bytes are eight bytes"));
        Some(Self { session: number(0), number: number(1), finished_below: number(2) })
    }

    /// Where the ids of the session begin in the table that have this number or a higher one.
    fn since(self, number: u64) -> Vec<u8> {
        [&[layout::MEMORY, FORWARDED][..], &self.session.to_be_bytes(), &number.to_be_bytes()].concat()
    }
}

/// Checks an id.
///
/// # Errors
/// When it is empty or too long.
pub fn check_id(id: &[u8]) -> Result<(), Refused> {
    if id.is_empty() || id.len() > ID_BYTES_MAX { Err(Refused::WrongId) } else { Ok(()) }
}

/// The id of a transaction over several stores. The store with the transaction's [`home_key`] remembers it, exactly as if it had all keys.
/// So the id keeps working when shards change, and the transaction is in one store after it was in several, or the other way round.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SharedId {
    pub(crate) id: Bytes,
    pub(crate) command: u64,
    pub(crate) key: KeyHash,
}

impl SharedId {
    /// The id of the whole transaction `txn`.
    #[must_use]
    pub fn new(id: Bytes, txn: &Txn) -> Self {
        let command = xxh3_64(&Command::Txn(txn.clone()).to_bytes());
        Self { id, command, key: KeyHash::of(home_key(txn)) }
    }
}

/// The key of a transaction with which its id moves between shards; empty if it names none.
#[must_use]
pub fn home_key(txn: &Txn) -> &[u8] {
    a_key_of(txn).unwrap_or_default()
}

/// One of the keys that a command names; empty if it names none.
fn a_key(command: &Command) -> &[u8] {
    match command {
        Command::Put(put) => &put.key,
        Command::Delete(delete) => delete.span.start(),
        Command::Txn(txn) => home_key(txn),
        _ => &[], // such commands have no id
    }
}

fn a_key_of(txn: &Txn) -> Option<&[u8]> {
    let compared = txn.compare.first().map(|compare| &compare.span.start()[..]);
    compared.or_else(|| {
        txn.success.iter().chain(&txn.failure).find_map(|op| match op {
            Op::Range(range) => Some(&range.span.start()[..]),
            Op::Put(put) => Some(&put.key[..]),
            Op::Delete(delete) => Some(&delete.span.start()[..]),
            Op::Txn(txn) => a_key_of(txn),
        })
    })
}

/// Counts the ids in the table.
pub(crate) fn count<T: Table>(table: &T) -> Remembered {
    let mut all = Remembered::default();
    for (at, memory) in table.range(&[layout::MEMORY], Some(&[layout::MEMORY + 1])) {
        all.bytes += ID_WEIGHT_BYTES + bytes_of(&at[1..], &memory);
    }
    let newest = table.range(&[layout::NUMBERED], Some(&[layout::NUMBERED + 1])).next_back();
    all.newest = newest.map_or(0, |(at, _)| layout::split_numbered(&at).0);
    all
}

/// How many bytes an id takes in the table: in the entry with its answer, and in the entry with its number.
fn bytes_of(id: &[u8], memory: &[u8]) -> u64 {
    (1 + id.len() + memory.len() + layout::NUMBERED_HEAD_BYTES + id.len()) as u64
}

impl<T: Table> Kv<T> {
    /// Does a command, unless one with this id was done before. `index` is its place in the log.
    pub(super) fn once(&mut self, index: u64, id: &Bytes, command: &Command) -> Answer {
        let hash = xxh3_64(&command.to_bytes());
        match self.view.recall(id, hash) {
            Ok(Some(first)) => first,
            Ok(None) if self.view.has_prepared_id(id) => self.refuse(Refused::Prepared),
            Ok(None) => self.first(index, id, command, hash),
            Err(refused) => self.refuse(refused),
        }
    }

    fn first(&mut self, index: u64, id: &Bytes, command: &Command, hash: u64) -> Answer {
        let forwarded = ForwardedId::of(id);
        let newest = forwarded.and_then(|forwarded| self.view.newest(forwarded));
        if forwarded.zip(newest).is_some_and(|(forwarded, newest)| forwarded.number < newest.finished_below) {
            return self.refuse(Refused::WrongId);
        }
        let before = self.view.clone();
        let cost_max = if Feature::BoundedCommands.is_on(self.view.level()) { APPLIED_COST_MAX } else { usize::MAX };
        let mut budget = Budget::replicated(cost_max, ANSWER_BYTES_MAX);
        let answer = self.answer(index, command, &mut budget);
        if answer.outcome.is_err() {
            return answer;
        }
        let number = index.max(self.view.remembered.newest + 1);
        let key = KeyHash::of(a_key(command));
        let memory = Memory { number, command: hash, key, answer: answer.clone() }.to_bytes();
        if budget.is_over() || memory.len() > ANSWER_BYTES_MAX {
            self.view = before; // only doing a command shows how long its answer is
            let is_costly = budget.exceeded() == Some(Limit::Cost);
            return self.refuse(if is_costly { Refused::ReadsTooMuch } else { Refused::LongAnswer });
        }
        self.view.remember(id, number, memory);
        if let Some(forwarded) = forwarded {
            let since = newest.filter(|newest| newest.number / THOROUGH_EVERY == forwarded.number / THOROUGH_EVERY);
            self.view.forget_over(forwarded, since.map_or(0, |newest| newest.finished_below));
        }
        answer
    }

    fn refuse(&self, refused: Refused) -> Answer {
        Answer { revision: self.view.revision(), outcome: Err(refused) }
    }
}

impl<T: Table> View<T> {
    /// Totals over the remembered ids.
    #[must_use]
    pub fn remembered(&self) -> Remembered {
        self.remembered
    }

    /// Whether there is an id with this number or a lower one.
    #[must_use]
    pub fn remembers_up_to(&self, number: u64) -> bool {
        let end = layout::numbered_head(number.saturating_add(1));
        self.remembered.bytes > 0 && self.table.range(&[layout::NUMBERED], Some(&end)).next().is_some()
    }

    /// The first answer to the command with this id; `None` if the id is new and can be remembered.
    pub(super) fn recall(&self, id: &Bytes, hash: u64) -> Result<Option<Answer>, Refused> {
        check_id(id)?;
        match layout::with_joined(&[layout::MEMORY], id, |at| self.table.get(at)).map(decoded::<Memory>) {
            Some(memory) if memory.command == hash => Ok(Some(memory.answer)),
            Some(_) => Err(Refused::OtherCommand),
            None if self.remembered.bytes >= MEMORY_BYTES_MAX => Err(Refused::TooManyIds),
            None => Ok(None),
        }
    }

    /// The newest id of the same session.
    fn newest(&self, forwarded: ForwardedId) -> Option<ForwardedId> {
        let (from, end) = (forwarded.since(0), forwarded.since(u64::MAX));
        self.table.range(&from, Some(&end)).next_back().and_then(|(at, _)| ForwardedId::of(&at[1..]))
    }

    /// Forgets the ids from the number `from` on that `forwarded` says are finished.
    fn forget_over(&mut self, forwarded: ForwardedId, from: u64) {
        let end = forwarded.finished_below.min(forwarded.number);
        let (from, end) = (forwarded.since(from.min(end)), forwarded.since(end));
        let over: Vec<Bytes> = self.table.range(&from, Some(&end)).take(FORGOTTEN_MAX).map(|(at, _)| at).collect();
        over.iter().for_each(|at| self.forget_id(at));
    }

    /// Forgets the id whose answer has the table's key `at`.
    fn forget_id(&mut self, at: &[u8]) {
        let memory = self.table.get(at).expect("what has a number is remembered");
        let bytes = bytes_of(&at[1..], &memory);
        self.remembered.bytes -= ID_WEIGHT_BYTES + bytes;
        self.meta.bytes -= bytes;
        self.table.remove(at);
        self.table.remove(&layout::concat(&layout::numbered_head(decoded::<Memory>(memory).number), &at[1..]));
    }

    /// About `bytes_max` bytes of ids whose keys leave a shard, from this number on, and the number at which to continue.
    pub(super) fn leaving_ids(&self, leaving: Leaving, number: u64, bytes_max: usize) -> (Vec<KnownId>, u64) {
        let (mut ids, mut looked) = (Vec::new(), 0);
        let end = [layout::NUMBERED + 1];
        for (at, _) in self.table.range(&layout::numbered_head(number), Some(&end)) {
            let (number, id) = layout::split_numbered(&at);
            if looked >= bytes_max {
                return (ids, number);
            }
            let memory = layout::with_joined(&[layout::MEMORY], &id, |at| self.table.get(at));
            let memory = memory.expect("what has a number is remembered");
            looked += id.len() + memory.len();
            if let Some(to) = leaving.hash_to(decoded::<Memory>(memory.clone()).key) {
                ids.push(KnownId { to, id, memory });
            }
        }
        (ids, number.max(self.remembered.newest + 1))
    }

    /// Remembers the ids that another shard had and that are new here, under new numbers.
    pub(super) fn adopt(&mut self, ids: &[KnownId]) -> Result<(), Refused> {
        for KnownId { id, memory, .. } in ids {
            check_id(id)?;
            let memory = Memory::from_bytes(memory.clone()).map_err(|_| Refused::WrongId)?;
            if layout::with_joined(&[layout::MEMORY], id, |at| self.table.get(at)).is_none() {
                let number = self.remembered.newest + 1;
                self.remember(id, number, Memory { number, ..memory }.to_bytes());
            }
        }
        Ok(())
    }

    /// Remembers the answer to a transaction over several stores, which has no revision. `index` is the place of its commit in the log.
    pub(super) fn remember_shared(&mut self, index: u64, shared: &SharedId, done: TxnDone) {
        let SharedId { id, command, key } = shared;
        if layout::with_joined(&[layout::MEMORY], id, |at| self.table.get(at)).is_none() {
            let number = index.max(self.remembered.newest + 1);
            let answer = Answer { revision: Revision(0), outcome: Ok(Done::Txn(done)) };
            self.remember(id, number, Memory { number, command: *command, key: *key, answer }.to_bytes());
        }
    }

    fn remember(&mut self, id: &Bytes, number: u64, memory: Bytes) {
        assert!(
            number > self.remembered.newest,
            "ids are forgotten in the order of their numbers, so each new number is higher"
        );
        let bytes = bytes_of(id, &memory);
        self.remembered = Remembered { bytes: self.remembered.bytes + ID_WEIGHT_BYTES + bytes, newest: number };
        self.meta.bytes += bytes;
        self.meta.digest = hash::fold_bytes(hash::fold_bytes(self.meta.digest, id), &memory);
        self.table.insert(layout::concat(&[layout::MEMORY], id), memory);
        self.table.insert(layout::concat(&layout::numbered_head(number), id), Bytes::new());
    }

    /// Forgets ids up to a number, the oldest first, and no more than [`FORGOTTEN_MAX`] at once.
    pub(crate) fn forget_ids(&mut self, up_to: u64) {
        let end = layout::numbered_head(up_to.saturating_add(1));
        let entries = self.table.range(&[layout::NUMBERED], Some(&end));
        let piece: Vec<Bytes> = entries.take(FORGOTTEN_MAX).map(|(at, _)| at).collect();
        for numbered in piece {
            self.forget_id(&layout::concat(&[layout::MEMORY], &layout::split_numbered(&numbered).1));
        }
        if self.remembered.bytes == 0 {
            self.remembered.newest = 0;
        }
    }
}
