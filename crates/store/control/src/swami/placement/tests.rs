mod hot;
mod node_roles;

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_model::{Feature, Instant, Machine as _, NodeId, Wire as _};
use quorate_protocols::chain::Change;

use super::super::decide::{Decision, Observed, decide};
use super::super::keyspaces::{NewKeyspace, Replication};
use super::super::picture::{Trouble, Unfit};
use super::super::refusal::Refusal;
use super::super::roles::{self, NodeRoles, Roles};
use super::super::system::{Addresses, Answer, Command, Founded, State, System};
use super::rebalancer::{CALM, JOIN_TIME_MAX, SHUNNED_MIN};
use super::*;

/// A `_system` log with a swami that is never late, and a rebalancer.
struct Scene {
    system: System,
    up: BTreeSet<NodeId>,
    /// The nodes whose disks the swami finds slow.
    slow: BTreeSet<NodeId>,
    rebalancer: Rebalancer,
    now: Instant,
    shifts: Vec<Shift>,
}

fn nodes(numbers: &[u32]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

fn addresses(node: u32) -> Addresses {
    Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") }
}

impl Scene {
    /// A new cluster with one node for each letter, which is its zone; `-` is none. The first three are the default chain.
    fn new(zones: &str) -> Self {
        let (system, now) = (System::default(), Instant::default());
        let rebalancer = Rebalancer::new(system.state(), now);
        let mut scene =
            Self { system, up: BTreeSet::new(), slow: BTreeSet::new(), rebalancer, now, shifts: Vec::new() };
        let first = (1..=3).map(|node| (NodeId(node), addresses(node))).collect();
        let chains = [(0, Founded { wanted_len: 3, members: nodes(&[1, 2, 3]) })].into();
        scene.apply(&Command::Found { nodes: first, chains });
        scene.apply(&Command::Level(Feature::NodeRoles.level()));
        scene.place(PlacementCommand::Begin { is_default_movable: true });
        zones.chars().for_each(|zone| scene.add_node(zone));
        scene
    }

    fn state(&self) -> &State {
        self.system.state()
    }

    fn apply(&mut self, command: &Command) -> Answer {
        assert_eq!(Command::from_bytes(command.to_bytes()).as_ref(), Ok(command));
        let answer = self.system.apply(0, command);
        assert!(!matches!(answer, Answer::Refused(_)), "{command:?}: {answer:?}");
        answer
    }

    fn place(&mut self, command: PlacementCommand) {
        self.apply(&Command::Placement(command));
    }

    fn add_node(&mut self, zone: char) {
        let node = self.up.len() as u32 + 1;
        self.apply(&Command::Register(addresses(node)));
        self.place(PlacementCommand::Zone(NodeId(node), zone.to_string().replace('-', "")));
        self.up.insert(NodeId(node));
    }

    fn create(&mut self, replication: Replication, node_count: u32, on: &[u32]) -> u32 {
        let name = format!("k{}", self.state().keyspaces.len() + 1);
        let wish =
            NewKeyspace { nodes: nodes(on), ..NewKeyspace::new(&*name, format!("{name}/"), replication, node_count) };
        let Answer::Created { keyspace } = self.apply(&Command::Create(wish)) else { panic!("it was not refused") };
        self.apply(&Command::Open(keyspace));
        keyspace
    }

    fn create_chains(&mut self, count: u32) {
        for _ in 0..count {
            self.create(Replication::Chain, 3, &[]);
        }
    }

    /// Lets the swami change the chain until it has nothing to do.
    fn repair(&mut self, number: u32) {
        let (may_serve, there, heard) = (self.up.clone(), self.up.clone(), self.up.clone());
        let unfit =
            self.slow.iter().map(|node| (*node, Unfit { trouble: Trouble::SlowDisk, is_over: false })).collect();
        let mut observed = Observed { may_serve, there, heard, unfit, caught_up: true, ..Observed::default() };
        while let Some(decision) = decide(self.state(), number, &observed) {
            observed.retired = None;
            match decision {
                Decision::Retire(node) => observed.retired = Some(node),
                Decision::Change(change) => self.change(number, change),
                Decision::Invite => unreachable!("the joiner has caught up"),
            }
        }
    }

    fn change(&mut self, chain: u32, change: Change) {
        self.apply(&Command::Change { chain, change, expected: self.state().chains[&chain].revision });
    }

    /// One decision of the rebalancer, a second after the last one.
    fn tick(&mut self) -> Option<PlacementCommand> {
        self.now = self.now + Duration::from_secs(1);
        let command = self.rebalancer.decide(self.system.state(), &self.up, self.now)?;
        self.apply(&command);
        if let Command::Placement(command) = command { Some(command) } else { None }
    }

    /// Returns how many shifts were taken in that time.
    fn run(&mut self, time: Duration) -> usize {
        let before = self.shifts.len();
        for _ in 0..time.as_secs() {
            if let Some(PlacementCommand::Shift(shift)) = self.tick() {
                self.repair(shift.keyspace);
                assert!(self.state().moves.is_empty());
                assert!(!self.slow.is_empty() || self.state().members(shift.keyspace) == shift.after, "{shift:?}");
                self.shifts.push(shift);
            }
        }
        self.shifts.len() - before
    }

    fn plan(&self) -> Vec<Shift> {
        self.state().plan(&self.up, &BTreeSet::new()).collect()
    }

    fn zones(&self, nodes: &[NodeId]) -> String {
        nodes.iter().map(|node| self.state().zone_of(*node).unwrap_or("-")).collect()
    }

    fn zones_of(&self, number: u32) -> String {
        self.zones(self.state().members(number))
    }

    /// For each node, how many chains it is in, and how many it leads.
    fn counts(&self) -> Vec<(usize, usize)> {
        let chains = || self.state().chains.values().map(|chain| &chain.configuration);
        let count = |node: &NodeId| {
            (chains().filter(|it| it.is_member(*node)).count(), chains().filter(|it| it.head() == *node).count())
        };
        self.up.iter().map(count).collect()
    }
}

#[test]
fn a_new_keyspace_of_any_kind_spreads_over_the_zones_and_enters_each_once() {
    let mut scene = Scene::new("aaabbc");
    for replication in [Replication::Chain, Replication::Consensus, Replication::Quorum, Replication::Gossip] {
        let number = scene.create(replication, 3, &[]);
        assert_eq!(BTreeSet::from_iter(scene.zones_of(number).chars()).len(), 3, "{replication:?}");
    }
    let long = scene.create(Replication::Chain, 5, &[]);
    let mut zones = Vec::from_iter(scene.zones_of(long).chars());
    zones.dedup();
    assert_eq!(zones.len(), 3, "{}", scene.zones_of(long));
    assert_eq!(State::from_bytes(scene.state().to_bytes()).as_ref(), Ok(scene.state()));
}

#[test]
fn a_new_keyspace_avoids_a_node_that_is_down_unless_its_zone_has_no_other() {
    let mut scene = Scene::new("abcabc");
    let create = |name: &str, down: &[u32]| {
        Command::CreateAvoiding(NewKeyspace::new(name, format!("{name}/"), Replication::Quorum, 3), nodes(down))
    };
    assert_eq!(
        scene.system.apply(0, &create("one", &[4])),
        Answer::Refused(Refusal::Level(Feature::AvoidingDownNodes.level()))
    );
    scene.apply(&Command::Level(Feature::AvoidingDownNodes.level()));
    for down in [4, 5] {
        assert_eq!(scene.apply(&create("one", &[down])), Answer::Created { keyspace: 1 }, "a request may be repeated");
        assert_eq!(scene.state().members(1), nodes(&[5, 6, 1]));
    }
    scene.apply(&create("two", &[1, 4]));
    assert!(scene.state().members(2).contains(&NodeId(4)), "its zone has no node that runs");
}

#[test]
fn the_swami_replaces_a_member_from_the_zone_that_lacks_one_and_shortens_a_chain_where_it_is_crowded() {
    let mut scene = Scene::new("abcabc");
    scene.up.remove(&NodeId(3));
    scene.repair(0);
    assert_eq!(scene.state().members(0), nodes(&[1, 2, 6]));

    let number = scene.create(Replication::Chain, 5, &[1, 4, 2, 5, 6]);
    scene.apply(&Command::SetLength { chain: number, len: 3 });
    scene.repair(number);
    assert_eq!(scene.zones_of(number), "abc");
}

#[test]
fn a_drained_node_hands_a_keyspace_to_its_own_zone() {
    let mut scene = Scene::new("abcabc");
    let number = scene.create(Replication::Consensus, 3, &[1, 2, 3]);
    scene.apply(&Command::Drain(NodeId(3)));
    assert_eq!(scene.state().moves[&number].to, nodes(&[1, 2, 6]));
}

#[test]
fn the_voters_survive_the_loss_of_any_zone_if_they_can() {
    for (zones, first, expected) in [
        ("aaabbc", &[1, 2, 3, 4, 5][..], "aabbc"),
        ("abcabc", &[1, 2, 3], "abcab"),
        ("abcaa", &[1, 2, 3], "abc"),
        ("aaabc", &[1, 2, 3], "abc"),
        ("aaabc", &[1, 2, 3, 4, 5], "abc"),
        ("aaabb", &[1, 2, 3, 4, 5], "aaabb"),
    ] {
        let (scene, mut voters) = (Scene::new(zones), nodes(first));
        for _ in 0..3 {
            voters = scene.state().electorate(&voters, |_| true).unwrap_or(voters);
        }
        assert_eq!((scene.zones(&voters).as_str(), scene.state().electorate(&voters, |_| true)), (expected, None));
    }
}

#[test]
fn chains_that_did_without_a_zone_return_to_it() {
    let mut scene = Scene::new("abcabc");
    scene.create_chains(5);
    let all = scene.up.clone();
    scene.up.retain(|node| node.0 % 3 != 0);
    (0..=5).for_each(|number| scene.repair(number));
    scene.run(CALM * 4);
    scene.up = all;
    let (plan, earlier) = (scene.plan(), scene.shifts.len());
    assert_eq!(scene.run(CALM), 0, "the zone may fail again");
    scene.run(CALM * 4);
    assert_eq!(scene.shifts[earlier..], plan);
    assert!((0..=5).all(|number| BTreeSet::from_iter(scene.zones_of(number).chars()).len() == 3));
    assert!(scene.counts().iter().all(|(held, _)| *held == 3), "{:?}", scene.counts());
}

#[test]
fn a_sleeping_chain_is_woken_when_it_can_replace_a_dead_member() {
    for (zones, stays_asleep) in [("abc", true), ("abca", false)] {
        let mut scene = Scene::new(zones);
        let number = scene.create(Replication::Chain, 3, &[1, 2, 3]);
        let rest = |scene: &mut Scene| {
            for node in nodes(&[1, 2, 3]) {
                scene.apply(&Command::Rest { node, keyspaces: [number].into() });
            }
        };
        rest(&mut scene);
        scene.run(CALM * 2);
        scene.up.remove(&NodeId(1));
        scene.run(CALM);
        assert!(scene.state().sleeps(number), "the node may be restarting");
        scene.tick();
        assert_eq!(scene.state().sleeps(number), stays_asleep);
        rest(&mut scene);
        scene.run(CALM * 2);
        assert!(scene.state().sleeps(number), "the swami has found the member alive, so gossip is wrong");
    }
}

#[test]
fn what_an_operator_has_placed_stays_until_it_is_released() {
    let mut scene = Scene::new("aaabbc");
    let created = scene.create(Replication::Chain, 3, &[1, 2, 3]);
    let [moved, led] = [(); 2].map(|()| scene.create(Replication::Chain, 3, &[]));
    scene.apply(&Command::Move { name: "k2".into(), to: nodes(&[1, 2, 3]) });
    scene.repair(moved);
    scene.apply(&Command::Lead { chain: led, node: scene.state().members(led)[1] });
    scene.run(CALM * 4);
    assert!(scene.shifts.iter().all(|shift| shift.keyspace == 0), "{:?}", scene.shifts);
    assert_eq!((scene.zones_of(0).as_str(), scene.state().members(0)[0]), ("abc", NodeId(1)));
    assert!(!scene.state().is_movable(led));

    scene.place(PlacementCommand::Release("k1".into()));
    scene.run(CALM);
    assert_eq!(BTreeSet::from_iter(scene.zones_of(created).chars()).len(), 3);
    assert_eq!(scene.zones_of(moved), "aaa");
}

#[test]
fn a_shard_of_workflows_goes_to_no_new_node_for_its_share() {
    let mut scene = Scene::new("---");
    for name in ["@a", "@b", "@c", "@d", "@e", "@f"] {
        scene.apply(&Command::Create(NewKeyspace::new(name, "", Replication::Chain, 3)));
    }
    "-----".chars().for_each(|zone| scene.add_node(zone));
    assert_eq!(scene.plan(), []);
}

#[test]
fn new_chains_need_no_shift() {
    for zones in ["---", "-----", "abc", "aabbcc"] {
        let mut scene = Scene::new(zones);
        scene.run(CALM * 2);
        for _ in 0..20 {
            scene.create_chains(1);
            assert!(zones.len() > 3 || scene.plan().is_empty(), "{zones}: {:?}", scene.plan());
        }
        assert!(scene.plan().iter().all(|shift| shift.newcomer().is_none()), "{zones}: {:?}", scene.plan());
    }
}

#[test]
fn an_upgraded_cluster_shifts_nothing_and_the_operator_overrules_a_late_founder() {
    let mut system = System::default();
    let first = (1..=3).map(|node| (NodeId(node), addresses(node))).collect();
    system.apply(0, &Command::Found { nodes: first, chains: BTreeMap::new() });
    system.apply(0, &Command::Level(Feature::Zones.level() - 1));
    system.apply(0, &Command::Create(NewKeyspace::new("old", "old/", Replication::Chain, 3)));
    let switch = |is_on| Command::Placement(PlacementCommand::Switch(is_on));
    assert_eq!(system.apply(0, &switch(true)), Answer::Refused(Refusal::Level(Feature::Zones.level())));
    assert_eq!(State::from_bytes(system.state().to_bytes()).as_ref(), Ok(system.state()));
    system.apply(0, &Command::Level(Feature::Zones.level()));
    assert!(!system.state().rebalances() && !system.state().is_movable(1));
    system.apply(0, &switch(false));
    system.apply(0, &Command::Placement(PlacementCommand::Begin { is_default_movable: true }));
    assert!(!system.state().rebalances());
}

#[test]
fn a_shift_is_refused_once_its_plan_is_outdated() {
    let outdating = [
        Command::Placement(PlacementCommand::Switch(false)),
        Command::Move { name: "default".into(), to: nodes(&[1, 2, 3]) },
        Command::Move { name: "k1".into(), to: nodes(&[1, 2, 4]) },
        Command::Lead { chain: 0, node: NodeId(2) },
        Command::SetLength { chain: 0, len: 2 },
        Command::Drain(NodeId(4)),
    ];
    for command in outdating {
        let mut scene = Scene::new("aabc");
        scene.create(Replication::Chain, 3, &[1, 2, 3]);
        let shift = Command::Placement(PlacementCommand::Shift(scene.plan().remove(0)));
        scene.apply(&command);
        let before = scene.state().clone();
        assert!(matches!(scene.system.apply(0, &shift), Answer::Refused(_)), "{command:?}");
        assert_eq!(*scene.state(), before);
    }
}

#[test]
fn any_order_of_members_is_reached() {
    let scene = Scene::new("-----");
    let mut founded = scene.state().clone();
    let wish = NewKeyspace { nodes: nodes(&[1, 2, 3, 4]), ..NewKeyspace::new("a", "a/", Replication::Chain, 4) };
    founded.create(&wish, &[]).expect("there are enough nodes");
    let orders = (0..256).map(|digits: u32| nodes(&[0, 2, 4, 6].map(|at| (digits >> at) % 4 + 1)));
    for order in orders.filter(|order| BTreeSet::from_iter(order).len() == 4) {
        let mut state = founded.clone();
        assert_eq!(state.reorder(1, &order), Ok(()));
        assert_eq!(state.members(1), order);
    }
}

#[test]
fn a_move_whose_newcomer_dies_is_given_up() {
    let mut scene = Scene::new("aabc");
    while scene.tick().is_none() {}
    scene.change(0, Change::Join(NodeId(4)));
    assert_eq!(scene.tick(), None, "one move at a time");
    scene.up.remove(&NodeId(4));
    scene.repair(0);
    assert!(matches!(scene.tick(), Some(PlacementCommand::Cancel(_))));
    assert!(scene.state().is_settled(0) && scene.state().members(0) == nodes(&[1, 2, 3]));
}

#[test]
fn a_move_is_given_up_if_its_copy_does_not_begin_and_not_if_it_is_long() {
    for has_begun in [false, true] {
        let mut scene = Scene::new("aabc");
        while scene.tick().is_none() {}
        if has_begun {
            scene.change(0, Change::Join(NodeId(4)));
        }
        assert!((0..JOIN_TIME_MAX.as_secs()).all(|_| scene.tick().is_none()));
        assert_eq!(scene.run(CALM * 4), 0, "the next try has to wait");
        assert_eq!(scene.state().moves.contains_key(&0), has_begun);
    }
}

#[test]
fn a_node_that_keeps_no_place_gets_one_ever_more_rarely() {
    let mut scene = Scene::new("---");
    scene.create_chains(8);
    scene.run(CALM * 2);
    scene.add_node('-');
    scene.slow.insert(NodeId(4));
    let earlier = scene.shifts.len();
    scene.run(SHUNNED_MIN * 6);
    let given = scene.shifts[earlier..].iter().filter(|shift| shift.newcomer() == Some(NodeId(4)));
    assert_eq!(given.count(), 3, "at once, after 10 minutes, and after 20 more");
    scene.slow.clear();
    scene.run(SHUNNED_MIN * 2);
    assert_eq!(scene.counts()[3].0, 6);
}

#[test]
fn shifts_end_in_every_small_cluster_and_leave_no_zone_crowded() {
    for digits in 0..4_u32.pow(5) {
        let zones: String = (0..5).map(|at| ['a', 'b', 'c', '-'][(digits >> (2 * at)) as usize % 4]).collect();
        let mut scene = Scene::new(&zones[..3]);
        scene.create_chains(4);
        zones[3..].chars().for_each(|zone| scene.add_node(zone));
        let count = scene.state().plan(&scene.up, &BTreeSet::new()).take(100).count();
        assert_eq!(scene.run(CALM * 3), count, "{zones}");
        assert_eq!(scene.plan(), [], "{zones}");
        let zone_count =
            |zones: &str| zones.matches('-').count() + ['a', 'b', 'c'].iter().filter(|it| zones.contains(**it)).count();
        assert!((0..=4).all(|number| zone_count(&scene.zones_of(number)) == zone_count(&zones).min(3)), "{zones}");
    }
}

#[test]
fn a_cluster_that_grows_from_51_nodes_to_99_ends_even() {
    let mut scene = Scene::new(&"abc".repeat(17));
    scene.create_chains(200);
    "abc".repeat(16).chars().for_each(|zone| scene.add_node(zone));
    scene.run(CALM * 20);
    assert_eq!(scene.plan(), []);
    assert!(scene.shifts.iter().filter_map(Shift::newcomer).all(|node| node.0 > 51), "only the new nodes receive data");
    let counts = scene.counts();
    assert!(counts.iter().all(|(held, led)| (6..=7).contains(held) && *led <= 4), "{counts:?}");
}

#[test]
fn the_weakest_part_says_what_can_be_lost() {
    let mut scene = Scene::new("abcabc");
    let can_lose = |scene: &Scene, voters: &[u32]| {
        let Tolerance { node_count, weakest, zones } = scene.state().tolerance(&nodes(voters), &scene.up);
        (node_count, weakest, Vec::from_iter(zones.into_iter().map(|(_, stopped)| stopped)))
    };
    let five = [1, 2, 3, 4, 5];
    scene.create(Replication::Local, 1, &[]);
    assert_eq!(can_lose(&scene, &five), (1, Part::Keyspace(0), [None; 3].into()));
    assert_eq!(can_lose(&scene, &[1, 4, 2]), (1, Part::Keyspace(0), [Some(Part::System), None, None].into()));
    assert_eq!(can_lose(&scene, &[1, 2]).0, 0);

    let crowded = Part::Keyspace(scene.create(Replication::Consensus, 3, &[2, 5, 6]));
    assert_eq!(can_lose(&scene, &five).2, [None, Some(crowded), None]);
    scene.up.remove(&NodeId(6));
    assert_eq!(can_lose(&scene, &five), (0, crowded, [None, Some(crowded), None].into()));

    let mut scene = Scene::new("----");
    let copying = Part::Keyspace(scene.create(Replication::Gossip, 1, &[1]));
    scene.apply(&Command::Move { name: "k1".into(), to: nodes(&[4]) });
    assert_eq!(can_lose(&scene, &[1, 2, 3]), (0, copying, [].into()), "only one of two replicas has the data");
}
