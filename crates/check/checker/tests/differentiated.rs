//! The checker for histories in which no value is written twice. It agrees with the plain search, and decides a ten-minute history of a
//! store that often stalls, whether that store is correct or not.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use quorate_checker::linearizable::{
    Condition, Deed, Store, StoreOp, StoreRet, Timed, Verdict, Write, check, check_differentiated_within,
};
use quorate_checker::simulate::Draw;

/// Checks the operations with the plain search, as transactions whose conditions are the values that they read.
fn plainly(deeds: &[Deed<u8, u64>]) -> bool {
    let calls = deeds.iter().map(|deed| {
        let conditions = deed.saw.iter().map(|&(key, holds)| Condition { key, holds }).collect();
        let then = deed.wrote.iter().map(|&(key, value)| Write { key, value: Some(value) }).collect();
        let op = StoreOp { conditions, then, otherwise: vec![], looks: vec![] };
        let ret = Some(StoreRet { held: true, seen: vec![] });
        Timed { op, ret, invoked: deed.invoked, returned: deed.returned }
    });
    check(&Store::new(), &calls.collect::<Vec<_>>()).is_linearizable()
}

/// A history of one store, whose answers and times are then changed a little.
fn nearly_honest(draw: &mut Draw) -> Vec<Deed<u8, u64>> {
    let mut state = BTreeMap::new();
    let count = 2 + draw.below(9);
    let mut deeds: Vec<_> = (0..count)
        .map(|at| {
            let [touches, sees, writes] = [(); 3].map(|()| draw.below(4));
            let keys = |bits: u64| (0..2).filter(move |key| bits & 1 << key != 0);
            let saw = keys(sees).map(|key| (key as u8, state.get(&(key as u8)).copied())).collect();
            let wrote: Vec<_> = keys(writes & touches).map(|key| (key as u8, at + 1)).collect();
            state.extend(wrote.iter().copied());
            let invoked = (at * 10).saturating_sub(draw.below(40));
            Deed { saw, wrote, invoked, returned: at * 10 + draw.below(40) }
        })
        .collect();
    for _ in 0..draw.below(3) {
        let deed = &mut deeds[draw.below(count) as usize];
        match draw.below(3) {
            0 => deed.returned = deed.returned.saturating_sub(draw.below(40)).max(deed.invoked),
            1 => deed.invoked = (deed.invoked + draw.below(40)).min(deed.returned),
            _ => deed
                .saw
                .iter_mut()
                .for_each(|(_, value)| *value = Some(draw.below(count + 1)).filter(|value| *value > 0)),
        }
    }
    deeds
}

#[test]
fn the_checker_agrees_with_the_plain_search() {
    let (mut good, mut bad) = (0, 0);
    for seed in 0..30_000 {
        let deeds = nearly_honest(&mut Draw::seeded(seed, 0));
        let expected = plainly(&deeds);
        let found = check_differentiated_within(&deeds, usize::MAX).is_linearizable();
        assert_eq!(found, expected, "seed {seed}: {deeds:#?}");
        if expected { good += 1 } else { bad += 1 }
    }
    assert!(good > 5_000 && bad > 5_000, "{good} good, {bad} bad");
}

#[test]
#[should_panic(expected = "written once")]
fn a_value_written_twice_is_not_judged() {
    let put = Deed { saw: vec![], wrote: vec![(0, 1)], invoked: 0, returned: 1 };
    check_differentiated_within(&[put.clone(), put], usize::MAX);
}

const MS: u64 = 1_000_000;
const S: u64 = 1_000 * MS;
const GROUPS: u64 = 8;
const CLIENTS: usize = 14;
/// How long a client waits for an answer before it sends its next request.
const PATIENCE: u64 = S;
/// The return time of an effect that no client is told of.
const UNTOLD: u64 = u64::MAX;
/// This many steps of the search take a few seconds.
const STEPS_MAX: usize = 10_000_000;

/// What is wrong with a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lie {
    None,
    /// The store acknowledges a write and forgets it.
    Loses,
    /// The store answers a read from an earlier state.
    Stale,
    /// The store acknowledges a write and applies it later.
    Late,
    /// The store applies half of a write of two keys.
    Tears,
}

#[derive(Clone, Copy, Debug)]
enum Ask {
    Put(u64),
    Get,
    Cas(u64, Option<u64>),
    Swap,
}

type Group = [Option<u64>; 2];

/// The history that clients record, by group of keys. The store sometimes stalls for up to half a minute, which leaves dozens of operations
/// open. In the last minute, it lies in one of a hundred operations.
fn ten_minutes(lie: Lie, seed: u64) -> Vec<Vec<Deed<u64, u64>>> {
    let mut draw = Draw::seeded(seed, 1);
    let (lasts, mut stalls, mut at) = (600 * S, Vec::new(), 0);
    while at < lasts {
        let begins = at + 5 * S + draw.below(20 * S);
        let longest = if draw.per_mille(200) { 30 * S } else { 2 * S };
        at = begins + draw.below(longest);
        stalls.push(begins..at);
    }
    let mut store = vec![Group::default(); GROUPS as usize];
    let mut earlier = store.clone();
    let mut known = vec![store.clone(); CLIENTS];
    let mut deeds = vec![Vec::new(); GROUPS as usize];
    // An event has a time, a unique number and a client. An event that applies a request also has the times of call and return.
    let mut events = BinaryHeap::new();
    let mut numbers = 1..;
    let mut number = || numbers.next().expect("there is no last number");
    for client in 0..CLIENTS {
        events.push(Reverse((draw.below(25 * MS), number(), client, None)));
    }
    let mut asked = BTreeMap::new();
    while let Some(Reverse((now, value, client, effect))) = events.pop() {
        let Some((invoked, returned)) = effect else {
            if now > lasts {
                continue;
            }
            let (group, slot) = (draw.below(GROUPS) as usize, draw.below(2));
            let ask = match draw.below(10) {
                0..=2 => Ask::Put(slot),
                3..=5 => Ask::Get,
                6..=8 => Ask::Cas(slot, known[client][group][slot as usize]),
                _ => Ask::Swap,
            };
            let stall = stalls.iter().find(|stall| stall.contains(&now));
            let happens = stall.map_or(now, |stall| stall.end) + draw.below(5 * MS);
            let returned = happens + draw.below(5 * MS);
            asked.insert(value, (group, ask));
            events.push(Reverse((happens, value, client, Some((now, returned)))));
            events.push(Reverse((returned.min(now + PATIENCE) + draw.below(50 * MS), number(), client, None)));
            continue;
        };
        let (group, ask) = asked[&value];
        let lies = now > 540 * S && returned != UNTOLD && draw.below(100) == 0;
        let is_answered = returned - invoked < PATIENCE;
        let held = store[group];
        let (mut seen, mut wrote) = (is_answered.then_some(held), Vec::new());
        match ask {
            Ask::Put(slot) => (seen, wrote) = (None, vec![slot]),
            Ask::Get if lies && lie == Lie::Stale => seen = seen.map(|_| earlier[group]),
            Ask::Get => {}
            Ask::Cas(slot, expected) if held[slot as usize] == expected => wrote = vec![slot],
            Ask::Cas(..) => {}
            Ask::Swap => wrote = vec![0, 1],
        }
        if seen.is_none() && wrote.is_empty() {
            continue; // no client observed anything
        }
        if now % (2 * S) < 10 * MS {
            earlier.clone_from(&store);
        }
        let keeps = match lie {
            _ if !lies => wrote.clone(),
            Lie::Loses => vec![],
            Lie::Tears => wrote.iter().copied().take(1).collect(),
            Lie::Late if wrote.len() == 1 => {
                let again = returned + 100 * MS;
                asked.insert(value, (group, Ask::Put(wrote[0])));
                // No client records the delayed write.
                events.push(Reverse((again, value, client, Some((again, UNTOLD)))));
                vec![]
            }
            _ => wrote.clone(),
        };
        for slot in keeps {
            store[group][slot as usize] = Some(value);
        }
        if returned == UNTOLD {
            continue;
        }
        if let Some(seen) = seen {
            known[client][group] = seen;
        }
        let mut saw: Vec<_> = seen.iter().flat_map(|seen| (0..).zip(*seen)).collect();
        if let (Ask::Cas(slot, expected), false) = (ask, wrote.is_empty()) {
            saw.push((slot, expected));
        }
        deeds[group].push(Deed {
            saw,
            wrote: wrote.into_iter().map(|slot| (slot, value)).collect(),
            invoked,
            returned,
        });
    }
    deeds
}

fn judge(groups: &[Vec<Deed<u64, u64>>]) -> (bool, std::time::Duration) {
    let begun = std::time::Instant::now();
    let verdicts = groups.iter().map(|deeds| check_differentiated_within(deeds, STEPS_MAX));
    let verdicts: Vec<_> = verdicts.collect();
    assert!(!verdicts.contains(&Verdict::Unfinished), "undecided");
    (verdicts.iter().all(Verdict::is_linearizable), begun.elapsed())
}

#[test]
fn ten_minutes_of_an_honest_store_with_long_stalls_are_accepted() {
    for seed in 0..5 {
        let groups = ten_minutes(Lie::None, seed);
        let count: usize = groups.iter().map(Vec::len).sum();
        let open = groups.iter().map(|deeds| most_open(deeds)).max().unwrap_or(0);
        assert!(count > 100_000 && open > 20, "{count} operations, at most {open} of a group open at once");
        let (is_good, took) = judge(&groups);
        assert!(is_good, "seed {seed}");
        println!("{count} operations, at most {open} of a group open at once: {took:?}");
    }
}

#[test]
fn ten_minutes_of_a_store_that_lies_at_the_end_are_refused() {
    for lie in [Lie::Loses, Lie::Stale, Lie::Late, Lie::Tears] {
        for seed in 0..3 {
            let (is_good, took) = judge(&ten_minutes(lie, seed));
            assert!(!is_good, "{lie:?}, seed {seed}");
            println!("{lie:?}: {took:?}");
        }
    }
}

fn most_open(deeds: &[Deed<u64, u64>]) -> usize {
    let mut open = BTreeSet::new();
    let mut most = 0;
    for (at, deed) in deeds.iter().enumerate().collect::<BTreeMap<_, _>>() {
        open.retain(|(returned, _)| *returned >= deed.invoked);
        open.insert((deed.returned, at));
        most = most.max(open.len());
    }
    most
}
