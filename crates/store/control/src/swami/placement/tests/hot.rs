//! Keyspaces of different weights.

use super::*;

fn busiest_percent(scene: &Scene) -> u32 {
    let loads: Vec<_> = scene.up.iter().map(|node| scene.state().load(*node)).collect();
    loads.iter().max().map_or(0, |busiest| 100 * loads.len() as u32 * busiest / loads.iter().sum::<u32>())
}

fn follow_plan(scene: &mut Scene) {
    let plan: Vec<_> = scene.state().plan(&scene.up, &BTreeSet::new()).take(1000).collect();
    for shift in plan {
        let number = shift.keyspace;
        scene.place(PlacementCommand::Shift(shift));
        scene.repair(number);
    }
    assert_eq!(scene.state().plan(&scene.up, &BTreeSet::new()).next(), None, "shifts end");
}

#[test]
fn among_100_nodes_with_1000_keyspaces_and_skewed_load_the_busiest_ends_near_the_mean() {
    let mut scene = Scene::new(&"abcd".repeat(25));
    scene.create_chains(1000);
    // Zipf's law, in an order that has nothing to do with the placement. The hottest keyspace alone nearly fills a node.
    let weights = (1..=1000).map(|rank: u32| (1 + rank * 617 % 1000, 1 + 2000 / (rank + 10)));
    scene.place(PlacementCommand::Weigh(weights.collect()));
    assert!(busiest_percent(&scene) > 150, "{}", busiest_percent(&scene));
    follow_plan(&mut scene);
    assert!(busiest_percent(&scene) <= 105, "{}", busiest_percent(&scene));
}

#[test]
fn the_nodes_of_a_hot_keyspace_give_the_others_away_and_take_them_back() {
    let mut scene = Scene::new("------");
    scene.create_chains(5);
    for (weight, expected) in [(50, [1, 1, 1, 5, 5, 5]), (1, [3; 6])] {
        scene.place(PlacementCommand::Weigh([(0, weight)].into()));
        scene.run(CALM * 2);
        assert_eq!(Vec::from_iter(scene.counts().into_iter().map(|(held, _)| held)), expected);
    }
}

#[test]
fn a_keyspace_that_gets_hot_beside_a_hot_one_leaves_for_nodes_that_are_full_of_light_ones() {
    let mut scene = Scene::new(&"abc".repeat(4));
    let hot = [0; 2].map(|_| scene.create(Replication::Chain, 3, &[1, 2, 3]));
    scene.place(PlacementCommand::Weigh(hot.map(|number| (number, 40)).into()));
    scene.create_chains(140);
    hot.into_iter().for_each(|number| scene.place(PlacementCommand::Release(format!("k{number}"))));
    assert!(busiest_percent(&scene) > 140, "{}", busiest_percent(&scene));
    follow_plan(&mut scene);
    assert!(busiest_percent(&scene) <= 110, "{}", busiest_percent(&scene));
}

#[test]
fn a_node_that_is_full_of_pinned_keyspaces_gives_its_only_heavy_one_to_nodes_that_have_another() {
    let mut scene = Scene::new("abcabc");
    let [moving, staying] = [[1, 2, 3], [4, 5, 6]].map(|on| scene.create(Replication::Chain, 3, &on));
    (0..60).for_each(|_| _ = scene.create(Replication::Chain, 3, &[1, 2, 3]));
    scene.place(PlacementCommand::Weigh([(moving, 20), (staying, 12)].into()));
    scene.place(PlacementCommand::Release(format!("k{moving}")));
    follow_plan(&mut scene);
    assert!(scene.state().members(moving).iter().all(|node| node.0 > 3));
}

#[test]
fn heavy_keyspaces_stay_together_while_the_other_nodes_have_as_much_load() {
    let mut scene = Scene::new("abcabcbc");
    let hot = [[1, 2, 3], [1, 5, 6]].map(|on| scene.create(Replication::Chain, 3, &on));
    let idle: Vec<_> = (0..100).map(|_| scene.create(Replication::Chain, 3, &[4, 7, 8])).collect();
    scene.place(PlacementCommand::Weigh(hot.map(|number| (number, 50)).into()));
    hot.iter().chain(&idle).for_each(|number| scene.place(PlacementCommand::Release(format!("k{number}"))));
    assert!(scene.plan().iter().all(|shift| shift.leaver() != Some(NodeId(1))));
}

#[test]
fn shifts_end_with_any_weights_and_leave_the_busiest_node_no_busier() {
    let mut seed = 1_u32;
    let mut below = |end: u32| {
        seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (seed >> 8) % end
    };
    for round in 0..200 {
        let zones = ["-----", "--------", "abcabc", "abcabcbc", "abcdabcdab", "abcabcabcabc"][round % 6];
        let (mut scene, count) = (Scene::new(zones), 5 + below(40));
        scene.create_chains(count);
        (0..below(3) * 10).for_each(|_| _ = scene.create(Replication::Chain, 3, &[1, 2, 3]));
        follow_plan(&mut scene);
        for _ in 0..6 {
            scene.place(PlacementCommand::Weigh([(below(count + 1), 2 + below(count))].into()));
            let before = busiest_percent(&scene);
            follow_plan(&mut scene);
            assert!(busiest_percent(&scene) <= before, "round {round}: from {before} to {}", busiest_percent(&scene));
        }
    }
}
