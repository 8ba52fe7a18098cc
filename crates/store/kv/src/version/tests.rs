//! Random histories of several writers. Each of them reads, and writes after others may have written. After each transaction the store is
//! compared with a plain model, whose code makes these invariants obvious:
//!
//! 1. A closed version never changes until it is forgotten.
//! 2. A detail is written exactly when the version that it names is the newest, and is always read with the base of that version.
//! 3. Versions have no gap, and none is made twice.
//! 4. After a complete sweep, nothing is left of forgotten versions.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};

use quorate_model::Machine;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::{Command, Done, Kv, MemoryTable, Reply, check};

type Store = Kv<MemoryTable>;

const SEEDS: u64 = if cfg!(debug_assertions) { 100 } else { 1000 };
const STEPS: usize = 150;
/// One contains a slash, and one has the name of another folder.
const DETAILS: [&[u8]; 4] = [b"a", b"a/b", b"newest", b"\xff"];

fn run(store: &mut Store, txn: Txn) -> TxnDone {
    assert_eq!(check::txn(&txn, check::OPS_MAX), Ok(()), "a gateway would refuse it");
    match store.apply(0, &Command::Txn(txn)) {
        Reply::Done(answer) => match answer.outcome {
            Ok(Done::Txn(done)) => done,
            other => panic!("a txn answered {other:?}"),
        },
        Reply::View(_) => panic!("a command is answered with what it did"),
    }
}

fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// What a writer wants to do, given the versions that it has read.
#[derive(Clone, Debug)]
enum Intent {
    Base(Option<Version>, Bytes),
    Detail(Version, &'static [u8], Bytes),
    Forget(Version),
    Sweep,
}

/// All versions, each with its base and its details.
#[derive(Default)]
struct Model {
    newest: Option<Version>,
    versions: BTreeMap<Version, (Bytes, BTreeMap<&'static [u8], Bytes>)>,
}

impl Model {
    /// Does what a writer wants. Returns whether it was allowed.
    fn grant(&mut self, wish: Intent) -> bool {
        match wish {
            Intent::Base(newest, base) if newest == self.newest => {
                let next = newest.map_or(Version(1), Version::next);
                self.newest = Some(next);
                self.versions.insert(next, (base, BTreeMap::new())).is_none()
            }
            Intent::Detail(version, detail, value) if Some(version) == self.newest => {
                let (_, details) = self.versions.get_mut(&version).expect("the newest is never forgotten");
                details.insert(detail, value);
                true
            }
            Intent::Forget(oldest) if Some(oldest) <= self.newest => {
                self.versions = self.versions.split_off(&oldest);
                true
            }
            Intent::Sweep => true,
            _ => false,
        }
    }

    fn last(&self, detail: &[u8]) -> Option<Detail> {
        self.versions.keys().rev().find_map(|version| self.detail(detail, *version))
    }

    fn detail(&self, detail: &[u8], version: Version) -> Option<Detail> {
        let (base, details) = self.versions.get(&version)?;
        Some(Detail { version, base: base.clone(), value: details.get(detail)?.clone() })
    }

    /// Whether the store has the same versions.
    fn is_equal_to(&self, versions: &Versions, view: &View<MemoryTable>) -> bool {
        let of = |version: &Version| {
            let (base, details) = &self.versions[version];
            let names: Vec<Bytes> = details.keys().map(|detail| Bytes::from_static(detail)).collect();
            versions.base(view, *version).as_ref() == Some(base)
                && versions.details(view, *version, b"", 100) == (names, false)
                && DETAILS.iter().all(|name| versions.detail(view, name, Some(*version)) == self.detail(name, *version))
        };
        versions.newest(view) == self.newest
            && versions.list(view, Version(0), 1000) == (self.versions.keys().copied().collect(), false)
            && self.versions.keys().all(of)
            && DETAILS.iter().all(|name| versions.detail(view, name, None) == self.last(name))
    }

    /// How many keys the store has after a complete sweep.
    fn key_count(&self) -> usize {
        let details = self.versions.values().map(|(_, details)| details.len()).sum::<usize>();
        let names = DETAILS.iter().filter(|name| self.last(name).is_some()).count();
        usize::from(self.newest.is_some()) + self.versions.len() + details + names
    }
}

fn some_wish(versions: &Versions, view: &View<MemoryTable>, step: usize, chance: &mut impl Rng) -> Intent {
    let newest = versions.newest(view);
    let value = text(&step.to_string());
    match (newest, chance.random_range(0..10)) {
        (None, _) | (_, 0..2) => Intent::Base(newest, value),
        (Some(newest), 2..8) => Intent::Detail(newest, DETAILS.choose(chance).expect("there are some"), value),
        (Some(newest), 8) => Intent::Forget(Version(chance.random_range(0..=newest.0 + 1))),
        _ => Intent::Sweep,
    }
}

/// Runs a history. The error says where the store and the model differ. `bend` may break a rule.
fn history(seed: u64, bend: fn(&mut Txn)) -> Result<(), String> {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let (mut store, versions, mut model) = (Store::default(), Versions::of("prices"), Model::default());
    let mut thinking: Vec<(Intent, Txn)> = Vec::new();
    for step in 0..STEPS {
        if thinking.len() < 4 && chance.random() {
            let wish = some_wish(&versions, store.view(), step, &mut chance);
            let txn = match wish.clone() {
                Intent::Base(newest, base) => versions.put_base(newest, base),
                Intent::Detail(version, detail, value) => versions.put_detail(version, detail, value),
                Intent::Forget(oldest) => versions.forget(oldest),
                Intent::Sweep => versions.sweep(store.view()).unwrap_or_default(),
            };
            thinking.push((wish, txn));
        } else if !thinking.is_empty() {
            let (wish, mut txn) = thinking.swap_remove(chance.random_range(0..thinking.len()));
            bend(&mut txn);
            let (said, granted) = (Versions::done(&run(&mut store, txn)), model.grant(wish.clone()));
            let expected = if granted { Ok(()) } else { Err(Moved { newest: model.newest }) };
            if said != expected || !model.is_equal_to(&versions, store.view()) {
                return Err(format!("seed {seed}, step {step}: {wish:?} was answered {said:?}, not {expected:?}"));
            }
        }
    }
    while let Some(mut txn) = versions.sweep(store.view()) {
        bend(&mut txn);
        run(&mut store, txn);
    }
    let is_clean = model.is_equal_to(&versions, store.view()) && store.view().keys() == model.key_count() as u64;
    if is_clean { Ok(()) } else { Err(format!("seed {seed}: {} keys are left", store.view().keys())) }
}

#[test]
fn writers_that_interleave_do_not_change_closed_versions() {
    for seed in 0..SEEDS {
        history(seed, |_| ()).expect("the store does what the model does");
    }
}

#[test]
fn without_its_conditions_a_write_can_change_a_closed_version() {
    let bend = |txn: &mut Txn| txn.compare.clear();
    assert!((0..SEEDS).any(|seed| history(seed, bend).is_err()));
}

#[test]
fn a_sweep_that_ignores_later_versions_of_a_detail_loses_them() {
    let bend = |txn: &mut Txn| {
        for op in &mut txn.success {
            if let Op::Txn(leave) = op {
                leave.compare.clear();
            }
        }
    };
    assert!((0..SEEDS).any(|seed| history(seed, bend).is_err()));
}

#[test]
fn the_keys_are_as_documented() {
    let (mut store, prices) = (Store::default(), Versions::of("prices"));
    run(&mut store, prices.put_base(None, text("tea 3.00")));
    run(&mut store, prices.put_detail(Version(1), b"order-17", text("2 tea")));
    run(&mut store, prices.put_base(Some(Version(1)), text("tea 3.50")));
    let found = store.view().range(&Range::of(prices.span())).expect("the present can be read");
    let kvs: Vec<_> = found.kvs.iter().map(|kv| (&kv.key[..], &kv.value[..])).collect();
    assert_eq!(
        kvs,
        [
            (&b"prices/at/order-17"[..], &b"0000000001"[..]),
            (b"prices/base/0000000001", b"tea 3.00"),
            (b"prices/base/0000000002", b"tea 3.50"),
            (b"prices/detail/0000000001/order-17", b"2 tea"),
            (b"prices/newest", b"0000000002"),
        ]
    );
}

#[test]
fn lists_are_read_in_pieces() {
    let (mut store, prices) = (Store::default(), Versions::of("prices"));
    for newest in [None, Some(Version(1)), Some(Version(2))] {
        run(&mut store, prices.put_base(newest, text("tea")));
    }
    for name in [b"a", b"b", b"c"] {
        run(&mut store, prices.put_detail(Version(3), name, text("")));
    }
    let view = store.view();
    assert_eq!(prices.list(view, Version(0), 2), (vec![Version(1), Version(2)], true));
    assert_eq!(prices.list(view, Version(2), 2), (vec![Version(3)], false));
    assert_eq!(prices.details(view, Version(3), b"", 2), (vec![text("a"), text("b")], true));
    assert_eq!(prices.details(view, Version(3), b"b", 2), (vec![text("c")], false));
}

#[test]
fn other_clients_may_write_anything_into_the_keys() {
    let (mut store, prices) = (Store::default(), Versions::of("prices"));
    run(&mut store, prices.put_base(None, text("tea 3.00")));
    run(&mut store, prices.put_base(Some(Version(1)), text("tea 3.50")));
    run(&mut store, prices.forget(Version(2)));
    for (key, value) in [
        ("prices/detail/0000000001", "no detail"),
        ("prices/detail/00000000015", "no version"),
        ("prices/base/2", "not ten digits"),
        ("prices/at/order-17", "+000000002"),
        ("prices/newest", "0000000001"),
    ] {
        store.apply(0, &Command::Put(Put::new(text(key), text(value))));
    }
    assert_eq!(prices.detail(store.view(), b"order-17", None), None);
    assert_eq!(prices.list(store.view(), Version(0), 10), (vec![Version(2)], false));
    let refused = run(&mut store, prices.put_base(Some(Version(1)), text("tea 4.00")));
    assert_eq!(Versions::done(&refused), Err(Moved { newest: Some(Version(1)) }));
    assert_eq!(prices.base(store.view(), Version(2)), Some(text("tea 3.50")), "an existing version is not overwritten");
    let sweep = prices.sweep(store.view()).expect("there is something in the way");
    run(&mut store, sweep);
    assert_eq!(prices.sweep(store.view()), None);
}
