//! The least copies of a chain, in every order of failures, writes and decisions.
//!
//! The decisions and the state of the `_system` log are those of production. A node is reduced to whether it is up, and whether its disk has
//! every acknowledged write; the explorations in `chain_moves_explore` and the simulator check the nodes themselves.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use expect_test::expect;
use quorate_control::swami::{Addresses, Command, Decision, Founded, Observed, State, System, decide};
use quorate_model::{Feature, Machine as _, NodeId};
use quorate_protocols::chain::{Change, Configuration};

type Nodes = BTreeSet<NodeId>;

/// Replaces a change that the swami decided, to break a rule.
type Alter = fn(Change) -> Option<Change>;

/// A state of the model. It leaves out the length of the prefix, so that there are finitely many.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct World {
    members: Vec<NodeId>,
    joiner: Option<NodeId>,
    is_held: bool,
    up: Nodes,
    /// The nodes whose disks have every acknowledged write.
    complete: Nodes,
    /// The nodes that have lost their disk, and have not caught up since.
    empty: Nodes,
    /// The nodes that have lost their disk, and have not been admitted with a new one. They count towards the minority.
    lost: Nodes,
    /// Whether the tail has reported under this configuration that the joiner has caught up.
    caught_up: bool,
}

struct Model {
    node_count: u32,
    founded: State,
    alter: Alter,
}

impl Model {
    fn new(node_count: u32, level: u32, alter: Alter) -> Self {
        let addresses = |node| Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") };
        let nodes = (1..=node_count).map(|node| (NodeId(node), addresses(node))).collect();
        let founded = Founded { wanted_len: node_count, members: (1..=node_count).map(NodeId).collect() };
        let mut system = System::default();
        system.apply(0, &Command::Found { nodes, chains: BTreeMap::from([(0, founded)]) });
        system.apply(0, &Command::Level(level));
        Self { node_count, founded: system.snapshot(), alter }
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.node_count).map(NodeId)
    }

    fn minority(&self) -> usize {
        (self.node_count as usize - 1) / 2
    }

    /// The world after a write, if it would be acknowledged.
    fn written(world: &World) -> Option<World> {
        let writers = world.members.iter().copied().chain(world.joiner.filter(|_| world.caught_up));
        let complete: Nodes = writers.collect();
        let works = !world.is_held && complete.is_subset(&world.up) && complete.is_disjoint(&world.empty);
        works.then(|| World { complete, ..world.clone() })
    }

    /// The world after the swami's next change, or after the joiner that it invites has caught up.
    fn decided(&self, world: &World) -> Option<World> {
        let mut state = self.founded.clone();
        let configuration = configuration(world);
        state.chains.get_mut(&0)?.configuration = configuration.clone();
        let members: Nodes = world.members.iter().copied().collect();
        let empty = &(&members & &world.empty) & &world.up;
        let may_serve = &world.up - &empty;
        let (there, heard) = (&may_serve & &members, world.up.clone());
        let observed = Observed { may_serve, there, heard, empty, caught_up: world.caught_up, ..Observed::default() };
        match decide(&state, 0, &observed)? {
            Decision::Invite => {
                let (tail, joiner) = (configuration.tail(), world.joiner?);
                let mut next = World { caught_up: true, ..world.clone() };
                next.empty.remove(&joiner);
                next.complete.extend(world.complete.contains(&tail).then_some(joiner));
                observed.there.contains(&tail).then_some(next)
            }
            Decision::Retire(_) => None, // no member is surplus here
            Decision::Change(change) => {
                let after = configuration.after((self.alter)(change)?).expect("what is decided can follow");
                let (members, joiner, is_held) = (after.members().to_vec(), after.joiner(), after.is_held());
                let mut next = World { members, joiner, is_held, caught_up: false, ..world.clone() };
                match change {
                    // A joiner drops the entries that it does not know to be committed.
                    Change::Join(node) => next.complete.remove(&node),
                    Change::Admit(node) if !world.empty.contains(&node) => next.lost.remove(&node),
                    _ => false,
                };
                Some(next)
            }
        }
    }

    fn next(&self, world: &World) -> Vec<World> {
        let mut next: Vec<_> = [Self::written(world), self.decided(world)].into_iter().flatten().collect();
        for node in self.nodes() {
            next.push(World { up: &world.up ^ &Nodes::from([node]), ..world.clone() });
            if world.lost.len() < self.minority() {
                let disk = Nodes::from([node]);
                let (lost, empty) = (&world.lost | &disk, &world.empty | &disk);
                next.push(World { lost, empty, complete: &world.complete - &disk, ..world.clone() });
            }
        }
        next
    }

    /// Whether the swami's decisions alone lead to a chain that takes writes.
    fn recovers(&self, world: &World) -> bool {
        let steps = std::iter::successors(Some(world.clone()), |world| self.decided(world));
        steps.take(8 * self.node_count as usize).any(|world| Self::written(&world).is_some())
    }

    fn broken_claim(&self, world: &World) -> Option<&'static str> {
        let has_majority = (&world.up - &world.lost).len() > self.node_count as usize / 2;
        if !world.members.iter().any(|node| world.complete.contains(node)) {
            Some("a member has every acknowledged write")
        } else if Self::written(world).is_some_and(|after| after.complete.len() <= self.minority()) {
            Some("no write is acknowledged on a minority of the disks")
        } else if has_majority && !self.recovers(world) {
            Some("a majority goes on")
        } else {
            None
        }
    }

    fn explore(&self) -> String {
        let all: Nodes = self.nodes().collect();
        let (members, up, complete) = (self.nodes().collect(), all.clone(), all);
        let first = World {
            members,
            joiner: None,
            is_held: false,
            up,
            complete,
            empty: Nodes::new(),
            lost: Nodes::new(),
            caught_up: false,
        };
        let (mut seen, mut queue) = (BTreeSet::from([first.clone()]), VecDeque::from([(0, first)]));
        while let Some((depth, world)) = queue.pop_front() {
            if let Some(claim) = self.broken_claim(&world) {
                println!("{world:?}");
                return format!("refuted in {depth} steps: {claim}");
            }
            let new = self.next(&world).into_iter().filter(|next| seen.insert(next.clone()));
            queue.extend(new.map(|next| (depth + 1, next)));
        }
        format!("holds: {} states", seen.len())
    }
}

fn configuration(world: &World) -> Configuration {
    let vacated = NodeId(0);
    let members = world.members.iter().copied().chain(world.is_held.then_some(vacated)).collect();
    let changes = [world.is_held.then_some(Change::Vacate(vacated)), world.joiner.map(Change::Join)];
    let after = |configuration: Configuration, change| configuration.after(change).expect("it can follow");
    changes.into_iter().flatten().fold(Configuration::new(1, members), after)
}

#[test]
fn a_chain_survives_the_loss_of_any_minority_and_goes_on_with_any_majority() {
    expect!["holds: 2640 states"].assert_eq(&Model::new(3, Feature::LeastCopies.level(), Some).explore());
    #[cfg(feature = "proofs")]
    expect!["holds: 1994880 states"].assert_eq(&Model::new(5, Feature::LeastCopies.level(), Some).explore());
}

#[test]
fn each_broken_rule_of_the_least_copies_is_refuted() {
    let explored = |level, alter| Model::new(3, level, alter).explore();
    expect!["refuted in 4 steps: no write is acknowledged on a minority of the disks"]
        .assert_eq(&explored(Feature::LeastCopies.level() - 1, Some));
    let keeps_dead_tail: Alter = |change| Some(change).filter(|change| !matches!(change, Change::Lead(_)));
    expect!["refuted in 4 steps: a majority goes on"]
        .assert_eq(&explored(Feature::LeastCopies.level(), keeps_dead_tail));
    let does_not_hold: Alter = |change| Some(change.removed().map_or(change, Change::Leave));
    expect!["refuted in 4 steps: no write is acknowledged on a minority of the disks"]
        .assert_eq(&explored(Feature::LeastCopies.level(), does_not_hold));
    let removes_dead_tail: Alter =
        |change| Some(if let Change::Lead(tail) = change { Change::Vacate(tail) } else { change });
    expect!["refuted in 6 steps: a member has every acknowledged write"]
        .assert_eq(&explored(Feature::LeastCopies.level(), removes_dead_tail));
}
