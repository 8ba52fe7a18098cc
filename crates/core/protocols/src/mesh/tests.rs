//! Three meshes on links without delay.

use super::*;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const MILLI: Duration = Duration::from_millis(1);

struct Scene {
    meshes: Vec<Mesh>,
    now: Instant,
    /// The greetings that wait for a node that stands still, each with its sender and receiver.
    waiting: Vec<(usize, usize, Greeting)>,
    /// The size of each write, or `None` while the nodes are idle.
    work_bytes: Option<usize>,
    sent_bytes: usize,
}

impl Scene {
    fn new(mutant: Option<Mutant>, work_bytes: Option<usize>) -> Self {
        let mut meshes: Vec<_> = NODES.iter().map(|node| Mesh { mutant, ..Mesh::new(*node, 1) }).collect();
        meshes.iter_mut().for_each(|mesh| mesh.set_peers(&NODES));
        let mut scene = Self { meshes, now: Instant(0), waiting: Vec::new(), work_bytes, sent_bytes: 0 };
        scene.run(1_000, None, |_, _, _| true);
        scene
    }

    /// Lets milliseconds pass. `passes` says whether a link, by the indexes of its nodes, carries this much padding.
    fn run(&mut self, millis: u32, paused: Option<usize>, passes: impl Fn(usize, usize, usize) -> bool) {
        for _ in 0..millis {
            self.now = self.now + MILLI;
            for (from, mesh) in self.meshes.iter_mut().enumerate().filter(|(from, _)| Some(*from) != paused) {
                NODES.iter().zip(self.work_bytes.iter().cycle()).for_each(|(node, bytes)| mesh.note_use(*node, *bytes));
                let greetings = mesh.poll(self.now).into_iter();
                self.waiting.extend(greetings.map(|(to, greeting)| (from, to.0 as usize - 1, greeting)));
            }
            for (from, to, greeting) in self.waiting.extract_if(.., |(_, to, _)| Some(*to) != paused) {
                self.sent_bytes += greeting.padding.len();
                if passes(from.min(to), from.max(to), greeting.padding.len()) {
                    let answer = self.meshes[to].on_greeting(NODES[from], &greeting, self.now);
                    self.meshes[from].on_answer(NODES[to], &answer, self.now);
                }
            }
        }
    }

    /// Without the delays, which have tests of their own.
    fn outlook(&self, at: usize) -> Outlook {
        Outlook { delays: Delays::default(), ..self.meshes[at].outlook(self.now) }
    }

    /// Whether node 1 would rather ask the other one, for each of its two peers.
    fn outdone(&self, least_ms: u32) -> [bool; 2] {
        let delays = self.meshes[0].outlook(self.now).delays;
        [1, 2].map(|at| delays.is_outdone(NODES[at], NODES.into_iter().skip(1), MILLI * least_ms))
    }
}

fn healthy() -> Outlook {
    Outlook { reach: Reach { overdue: Some(Vec::new()), ..Reach::default() }, ..Outlook::default() }
}

#[test]
fn a_cut_link_is_bypassed_before_a_lease_runs_out_and_used_again_after_a_probation() {
    for phase in 0..40 {
        let mut scene = Scene::new(None, Some(100));
        scene.run(phase, None, |_, _, _| true);
        scene.run(80, None, |one, other, _| (one, other) != (0, 1));
        assert_eq!(scene.meshes[0].route(NODES[1]), Route::Via(NODES[2]), "phase {phase}");
        scene.run(2_500, None, |one, other, _| (one, other) != (0, 1));
        assert_eq!(
            scene.outlook(1).reach,
            Reach { strained: [NODES[0]].into(), detoured: [NODES[0]].into(), ..healthy().reach }
        );
        scene.run(2_500, None, |_, _, _| true);
        assert_eq!(scene.meshes[0].route(NODES[1]), Route::Via(NODES[2]));
        scene.run(1_000, None, |_, _, _| true);
        assert_eq!(scene.outlook(0), healthy());
    }
}

#[test]
fn both_sides_learn_that_a_node_loses_large_packets() {
    let unreached = |mutant| {
        let mut scene = Scene::new(mutant, Some(4_000));
        scene.run(200, None, |_, other, bytes| other != 2 || bytes < 1_400);
        [0, 1, 2].map(|at| scene.outlook(at).reach.unreached.len())
    };
    assert_eq!(unreached(None), [1, 1, 2]);
    assert_eq!(unreached(Some(Mutant::GreetsSmall)), [0; 3]);
}

#[test]
fn a_node_that_stood_still_is_silent_meanwhile_and_leaves_no_trace() {
    let after_a_pause = |mutant| {
        let mut scene = Scene::new(mutant, Some(100));
        scene.run(700, Some(2), |_, _, _| true);
        assert_eq!((scene.outlook(0).silent, scene.outlook(0).relays), ([NODES[2]].into(), BTreeMap::new()));
        assert_eq!(scene.outlook(0).reach.strained, [], "the link is not at fault");
        scene.run(100, None, |_, _, _| true);
        [0, 1, 2].iter().all(|at| scene.outlook(*at) == healthy())
    };
    assert!(after_a_pause(None));
    assert!(!after_a_pause(Some(Mutant::BlamesPauses)));
}

#[test]
fn idle_peers_hear_of_work_at_once_and_forget_it_when_the_node_dies() {
    let mut scene = Scene::new(None, None);
    for _ in 0..500 {
        scene.meshes[2].note_work([7].into());
        scene.run(1, None, |_, _, _| true);
        assert_eq!([0, 1].map(|at| scene.outlook(at).reach.working), [[(NODES[2], 7)]; 2]);
    }
    scene.run(100, Some(2), |_, _, _| true);
    assert_eq!(scene.outlook(0).reach.working, []);
}

#[test]
fn a_flapping_link_changes_the_route_once() {
    let changes = |mutant| {
        let mut scene = Scene::new(mutant, Some(100));
        let mut routes = Vec::new();
        for second in 0..30 {
            scene.run(1_000, None, |one, other, _| (one, other) != (0, 1) || second % 5 >= 3);
            routes.push(scene.meshes[0].route(NODES[1]));
        }
        routes.dedup();
        routes.len()
    };
    assert_eq!(changes(None), 1);
    assert_eq!(changes(Some(Mutant::ForgetsLateness)), 12);
}

#[test]
fn an_idle_link_carries_one_large_greeting_in_five_seconds() {
    let mut scene = Scene::new(None, None);
    scene.run(50_000, None, |_, _, _| true);
    assert!(scene.sent_bytes <= 6 * 10 * PADDING_BYTES_MAX, "{}", scene.sent_bytes);
}

#[test]
fn a_node_that_was_cut_off_for_long_is_reached_directly_as_soon_as_it_answers() {
    let mut scene = Scene::new(None, Some(100));
    scene.run(5_000, None, |one, other, _| one != 2 && other != 2);
    scene.run(300, None, |_, _, _| true); // too short for ten answers
    assert_eq!([0, 1, 2].map(|at| scene.outlook(at)), [healthy(), healthy(), healthy()]);
}

#[test]
fn timely_answers_soon_clear_a_link_that_was_late_once_but_it_stays_bypassed() {
    let late_after = |mutant, millis| {
        let mut scene = Scene::new(mutant, Some(100));
        scene.run(100, None, |one, other, _| (one, other) != (0, 1));
        scene.run(millis, None, |_, _, _| true);
        assert_eq!(scene.meshes[0].route(NODES[1]), Route::Via(NODES[2]));
        scene.outlook(0).reach.late
    };
    assert_eq!(late_after(None, 350), [NODES[1]]);
    assert_eq!(late_after(None, 600), []);
    assert_eq!(late_after(Some(Mutant::BlamesChance), 600), [NODES[1]]);
}

#[test]
fn a_peer_is_outdone_only_by_one_that_is_far_quicker() {
    let outdone = |syncs_ms: [u32; 2], paused, least_ms| {
        let mut scene = Scene::new(None, Some(100));
        for (mesh, sync_ms) in scene.meshes[1..].iter_mut().zip(syncs_ms) {
            mesh.note_sync(MILLI * sync_ms);
        }
        scene.run(200, paused, |_, _, _| true);
        scene.outdone(least_ms)
    };
    assert_eq!(outdone([500, 1], None, 200), [true, false]);
    assert_eq!(outdone([40, 1], None, 0), [true, false]);
    assert_eq!(outdone([40, 1], None, 200), [false; 2]);
    assert_eq!(outdone([33, 29], None, 0), [false; 2]);
    assert_eq!(outdone([500, 300], None, 0), [false; 2]);
    assert_eq!(outdone([500, 1], Some(2), 200), [false, true]);
}

#[test]
fn a_peer_whose_link_has_lost_a_greeting_is_outdone_for_some_seconds() {
    let mut scene = Scene::new(None, Some(100));
    scene.run(100, None, |one, other, _| (one, other) != (0, 1));
    assert_eq!(scene.outdone(0), [true, false]);
    scene.run(1_500, None, |_, _, _| true);
    assert_eq!(scene.outdone(0), [true, false]);
    scene.run(3_500, None, |_, _, _| true);
    assert_eq!(scene.outdone(0), [false; 2]);
}
