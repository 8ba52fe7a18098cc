//! Placement by the roles of nodes, and by their settings for calls.

use super::*;

impl Scene {
    fn create_shards(&mut self, count: u32) -> Vec<u32> {
        let create = |index| {
            let wish = NewKeyspace::new(format!("{}-{index}", roles::WORKFLOWS), "", Replication::Chain, 3);
            let Answer::Created { keyspace } = self.apply(&Command::Create(wish)) else { panic!("it was not refused") };
            keyspace
        };
        (0..count).map(create).collect()
    }

    fn set_node_roles(&mut self, numbers: &[u32], node_roles: NodeRoles) {
        for node in nodes(numbers) {
            self.apply(&Command::NodeRoles(node, node_roles));
        }
    }

    fn holders(&self, numbers: &[u32]) -> Vec<u32> {
        let all: BTreeSet<_> = numbers.iter().flat_map(|number| self.state().members(*number)).collect();
        all.into_iter().map(|node| node.0).collect()
    }
}

#[test]
fn a_new_node_takes_shards_of_workflows_once_it_can_make_their_calls() {
    let mut scene = Scene::new("---");
    let configured = NodeRoles { calls: 7, ..NodeRoles::default() };
    scene.set_node_roles(&[1, 2, 3], configured);
    let shards = scene.create_shards(8);
    scene.add_node('-');
    scene.run(CALM * 2);
    assert_eq!(scene.holders(&shards), [1, 2, 3]);

    scene.set_node_roles(&[4], configured);
    scene.run(CALM * 2);
    let (held, led) = scene.counts()[3];
    assert!(held >= 6 && led == 2, "{:?}", scene.counts());
}

#[test]
fn nodes_with_one_role_hand_over_what_does_not_fit_and_get_nothing_of_that_kind() {
    let mut scene = Scene::new("aabbbccc");
    let shards = scene.create_shards(3);
    let stores = [0, scene.create(Replication::Chain, 3, &[])];
    scene.set_node_roles(&[1, 2, 3, 6], NodeRoles { roles: Roles::STORE, calls: 0 });
    scene.set_node_roles(&[4, 5, 7, 8], NodeRoles { roles: Roles::WORKFLOW, calls: 0 });
    assert_eq!(State::from_bytes(scene.state().to_bytes()).as_ref(), Ok(scene.state()));
    shards.iter().chain(&stores).for_each(|number| scene.repair(*number));
    let registers = scene.create(Replication::Quorum, 4, &[]);
    scene.run(CALM * 2);
    assert_eq!(scene.holders(&shards), [4, 5, 7, 8], "not even for the zone a");
    assert!(scene.holders(&stores).iter().all(|node| [1, 2, 3, 6].contains(node)));
    assert_eq!(scene.holders(&[registers]), [1, 2, 3, 6]);
    assert_eq!(scene.state().electorate(&nodes(&[1, 3, 7]), |_| true), Some(nodes(&[1, 3, 6])));
    assert_eq!(
        scene.state().electorate(&nodes(&[1, 3, 7]), |node| node.0 % 2 == 1),
        None,
        "a vote stays until it is replaced"
    );
    let answer = scene.system.apply(0, &Command::Move { name: "default".into(), to: nodes(&[1, 2, 4]) });
    assert_eq!(answer, Answer::Refused(Refusal::LacksRole(NodeId(4))));

    let first = scene.state().members(shards[0])[0];
    scene.up.retain(|node| *node == first || [1, 2, 3, 6].contains(&node.0));
    scene.repair(shards[0]);
    assert!(scene.holders(&shards).iter().all(|node| [4, 5, 7, 8].contains(node)), "writes wait instead");

    let head = scene.state().members(0)[0];
    scene.up = nodes(&[head.0, 4, 5, 7, 8]).into_iter().collect();
    scene.repair(0);
    assert!(scene.holders(&[0]).iter().any(|node| [4, 5, 7, 8].contains(node)), "any node can hold keys");
}
