//! Complete reshardings under random load, with stores, the `_system` log and several resharders. Any resharder may stop, be slow, or
//! continue after it was taken for dead. Gateways learn the new layout late. Every read is compared with the acknowledged writes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Waker};

use quorate_control::swami::{self, Addresses, Answer, NewKeyspace, Replication, System};
use quorate_kv::{Command, Delete, Done, Kv, MemoryTable, Put, Range as Keys, Refused, Reply, Revision, Span};
use quorate_model::{Machine as _, NodeId, hash};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::*;

/// A rule that is broken on purpose, to prove that the test notices it.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Mutant {
    None,
    /// Old shards continue to serve keys that move.
    CedesNothing,
    /// All resharders have the same claim.
    ClaimsAlike,
    /// What a stopped resharder has left behind is taken for valid.
    SweepsNothing,
    /// A shard that gains keys does not learn which commands were executed.
    ForgetsIds,
}

const SEEDS: u64 = 400;
const KEYS: u32 = 24;
const PAGE_BYTES: usize = 300;
const STEPS_MAX: usize = 20_000;
const ENDLESS: &str = "it does not end";

type Store = Kv<MemoryTable>;
type Moving<'w> = Pin<Box<dyn Future<Output = Result<(), ()>> + 'w>>;
/// For each key: its value, if it exists, and its last revision.
type Known = BTreeMap<Bytes, (Option<Bytes>, Revision)>;

struct World {
    stores: RefCell<Vec<Store>>,
    system: RefCell<System>,
    chance: RefCell<ChaCha8Rng>,
    mutant: Mutant,
    written: Cell<u32>,
    /// Executed commands with ids. Their clients may not have received the answer.
    done: RefCell<Vec<(Bytes, Command)>>,
}

/// A resharder, and the world in which it works.
struct Resharder<'w> {
    world: &'w World,
    claim: u64,
}

fn count(shards: u32) -> NonZeroU32 {
    NonZeroU32::new(shards).expect("there are shards")
}

impl World {
    fn new(seed: u64, mutant: Mutant) -> Self {
        let mut chance = ChaCha8Rng::seed_from_u64(seed);
        let from = chance.random_range(1..5);
        let to = (from + chance.random_range(1..5) - 1) % 5 + 1;
        let mut system = System::default();
        let addresses = Addresses { peer: "p".into(), client: "c".into() };
        let found = swami::Command::Found { nodes: [(NodeId(1), addresses)].into(), chains: BTreeMap::new() };
        let wish = NewKeyspace { shard_count: Some(count(from)), ..NewKeyspace::new("h", "/", Replication::Chain, 1) };
        let reshard = swami::Command::Reshard("h".into(), ReshardStep::Wish(count(to)));
        for command in [found, swami::Command::Create(wish), swami::Command::Open(1), reshard] {
            let answer = system.apply(0, &command);
            assert!(!matches!(answer, Answer::Refused(_)), "{command:?}: {answer:?}");
        }
        let stores = vec![Store::default(); 5];
        let (chance, written, done) = (RefCell::new(chance), Cell::new(0), RefCell::default());
        Self { stores: RefCell::new(stores), system: RefCell::new(system), chance, mutant, written, done }
    }

    fn draw(&self, below: u32) -> u32 {
        self.chance.borrow_mut().random_range(0..below)
    }

    fn resharding(&self) -> Option<Resharding> {
        self.system.borrow().state().resharding.get("h").copied()
    }

    /// The number of shards in the newest layout.
    fn layout(&self) -> NonZeroU32 {
        let system = self.system.borrow();
        let first = system.state().keyspaces.values().next().expect("it is there");
        first.shard.expect("it is hashed").count
    }

    fn apply(&self, shard: u32, command: &Command) -> Result<(Done, Revision), Refused> {
        let Reply::Done(answer) = self.stores.borrow_mut()[shard as usize].apply(0, command) else {
            panic!("a command is answered with what it did")
        };
        answer.outcome.map(|done| (done, answer.revision))
    }

    /// Lets the others continue for a while.
    async fn wait(&self) {
        while self.draw(3) > 0 {
            tokio::task::yield_now().await;
        }
    }

    async fn move_keys(&self) -> Result<(), ()> {
        self.system.borrow_mut().apply(0, &swami::Command::Reshard("h".into(), ReshardStep::Claim));
        let resharding = self.resharding().ok_or(())?;
        self.wait().await;
        run(&Resharder { world: self, claim: resharding.claim }, resharding).await
    }

    /// A client's request through a gateway that knows of this number of shards.
    fn request(&self, shards: NonZeroU32, known: &mut Known) -> Result<(), String> {
        if self.draw(12) == 0 {
            return self.repeat(shards);
        }
        let key = Bytes::from(format!("/{:02}", self.draw(KEYS)));
        let shard = hash::shard(&key, shards);
        let before = known.get(&key).cloned().unwrap_or_default();
        let command = match self.draw(6) {
            0 | 1 => {
                self.written.set(self.written.get() + 1);
                Command::Put(Put::new(key.clone(), self.written.get().to_string()))
            }
            2 => Command::Delete(Delete { span: Span::Key(key.clone()), prev_kv: false }),
            3 => return self.list(shards, known),
            _ => {
                let stores = self.stores.borrow();
                let view = stores[shard as usize].view();
                let found = view.get(&key).map(|kv| kv.value);
                let is_right = view.is_elsewhere(&Span::Key(key.clone())) || found == before.0;
                return if is_right { Ok(()) } else { Err(format!("{key:?} is {found:?}, not {before:?}")) };
            }
        };
        let id = Bytes::from(format!("write {}", self.written.get()));
        let has_id = matches!(command, Command::Put(_)) && self.draw(2) == 0;
        let named = || Command::Once { id, command: Box::new(command.clone()) };
        let sent = if has_id { named() } else { command.clone() };
        let answer = self.apply(shard, &sent);
        if has_id && answer.is_ok() {
            self.done.borrow_mut().push((key.clone(), sent));
        }
        match (answer, command) {
            (Ok((_, revision)), Command::Put(put)) if revision > before.1 => {
                known.insert(key, (Some(put.value), revision));
            }
            (Ok((Done::Delete(1, _), revision)), _) if revision > before.1 && before.0.is_some() => {
                known.insert(key, (None, revision));
            }
            (Ok((Done::Delete(0, _), _)), _) if before.0.is_none() => {}
            (Err(Refused::Elsewhere), _) => {} // the client repeats it later
            (done, command) => return Err(format!("{command:?} after {before:?}: {done:?}")),
        }
        Ok(())
    }

    /// A client that received no answer repeats an executed command. If the command is executed once more, later reads notice it.
    fn repeat(&self, shards: NonZeroU32) -> Result<(), String> {
        let count = self.done.borrow().len() as u32;
        if count == 0 {
            return Ok(());
        }
        let (key, command) = self.done.borrow()[self.draw(count) as usize].clone();
        match self.apply(hash::shard(&key, shards), &command) {
            Ok(_) | Err(Refused::Elsewhere) => Ok(()),
            Err(refused) => Err(format!("{command:?}, sent again: {refused:?}")),
        }
    }

    /// All keys, from all shards.
    fn list(&self, shards: NonZeroU32, known: &Known) -> Result<(), String> {
        let stores = self.stores.borrow();
        let mut all = BTreeMap::new();
        for store in &stores[..shards.get() as usize] {
            let view = store.view();
            if !view.is_shard_of(shards) {
                return Ok(()); // the client repeats it later
            }
            let found = view.range(&Keys::of(Span::all())).expect("now can be read");
            if found.count != found.kvs.len() as u64 || view.count(&Span::all()) != found.count {
                return Err(format!("{} keys are counted as {}", found.kvs.len(), found.count));
            }
            all.extend(found.kvs.into_iter().map(|kv| (kv.key, kv.value)));
        }
        let there = known.iter().filter_map(|(key, (value, _))| Some((key.clone(), value.clone()?)));
        let there: BTreeMap<_, _> = there.collect();
        if all == there { Ok(()) } else { Err(format!("there are {all:?}, not {there:?}")) }
    }
}

impl Shards for Resharder<'_> {
    type Error = ();

    async fn order(&self, shard: u32, order: Reshard) -> Result<bool, ()> {
        let order = match (self.world.mutant, order) {
            (Mutant::CedesNothing, Reshard::Own(Share::Ceding(shard, _))) => Reshard::Own(Share::Shard(shard)),
            (Mutant::SweepsNothing, Reshard::Sweep) if self.world.resharding().is_some_and(|it| !it.is_decided) => {
                return Ok(true);
            }
            (Mutant::ForgetsIds, Reshard::Take { after, held, gone, .. }) => {
                Reshard::Take { after, held, gone, ids: Vec::new() }
            }
            (_, order) => order,
        };
        let claim = if self.world.mutant == Mutant::ClaimsAlike { 1 } else { self.claim };
        self.world.wait().await;
        let done = self.world.apply(shard, &Command::Reshard { claim, step: order });
        self.world.wait().await;
        match done {
            Ok((Done::Resharded { is_swept }, _)) => Ok(is_swept),
            _ => Err(()),
        }
    }

    async fn leaving(&self, leaving: Leaving, copied: Copied) -> Result<Page, ()> {
        self.world.wait().await;
        let page = {
            let stores = self.world.stores.borrow();
            stores[leaving.from.index as usize].view().leaving(leaving, &copied, PAGE_BYTES)
        };
        self.world.wait().await;
        page.map_err(drop)
    }

    async fn decide(&self, step: ReshardStep) -> Result<(), ()> {
        let answer = self.world.system.borrow_mut().apply(0, &swami::Command::Reshard("h".into(), step));
        self.world.wait().await;
        if matches!(answer, Answer::Refused(_)) { Err(()) } else { Ok(()) }
    }
}

/// Runs one history to its end. Returns what went wrong, if anything did.
fn simulate(seed: u64, mutant: Mutant) -> Result<(), String> {
    let world = World::new(seed, mutant);
    let mut known = Known::new();
    let mut gateways = [world.layout(); 3];
    let mut resharders: Vec<Moving<'_>> = Vec::new();
    for _ in 0..40 {
        world.request(gateways[0], &mut known)?;
    }
    for step in 0..STEPS_MAX {
        if world.resharding().is_none() {
            for turn in 0..200 {
                world.request(gateways[turn % 3], &mut known)?; // some gateways do not know the new layout
                // A resharder that was taken for dead continues, and is refused.
                resharders.retain_mut(|resharder| {
                    resharder.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()
                });
            }
            let left = world
                .stores
                .borrow()
                .iter()
                .take(world.layout().get() as usize)
                .map(|it| it.view().keys())
                .sum::<u64>();
            let there = known.values().filter(|(value, _)| value.is_some()).count() as u64;
            return if left == there { Ok(()) } else { Err(format!("{left} keys are held, and {there} are there")) };
        }
        let gateway = world.draw(3) as usize;
        match world.draw(8) {
            0..3 => world.request(gateways[gateway], &mut known)?,
            3 if world.draw(4) == 0 => gateways[gateway] = world.layout(),
            // A resharder may be taken for dead although it still runs. In the end, one is left to work alone.
            4 if resharders.is_empty() || (step < STEPS_MAX / 4 && world.draw(60) == 0) => {
                resharders.push(Box::pin(world.move_keys()));
            }
            5 if resharders.len() > 1 && world.draw(60) == 0 => drop(resharders.remove(0)),
            _ if resharders.is_empty() => {}
            _ => {
                let at = world.draw(resharders.len() as u32) as usize;
                if resharders[at].as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
                    drop(resharders.remove(at));
                }
            }
        }
    }
    Err(ENDLESS.to_owned())
}

#[test]
fn nothing_is_lost_doubled_or_old_while_the_number_of_shards_changes() {
    for seed in 0..SEEDS {
        if let Err(wrong) = simulate(seed, Mutant::None) {
            panic!("seed {seed}: {wrong}");
        }
    }
}

#[test]
fn each_rule_is_needed() {
    for mutant in [Mutant::CedesNothing, Mutant::ClaimsAlike, Mutant::SweepsNothing, Mutant::ForgetsIds] {
        let is_noticed = |seed| simulate(seed, mutant).is_err_and(|wrong| wrong != ENDLESS);
        assert!((0..SEEDS * 10).any(is_noticed), "{mutant:?} is not noticed");
    }
}
