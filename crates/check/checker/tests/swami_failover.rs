//! How long a dead member stays in its chain, in virtual time: links take a tenth of a millisecond and disks one, clocks agree.
//!
//! | dead node | removed after | made up of |
//! |-----------|---------------|------------|
//! | a member | 160 ms | its lease, or three times its usual silence of 50 ms, and a change of the chain |
//! | the member with the active swami | 200 ms | the leader's lease, a random wait of up to 19 ms, phase 1, and two commands |
//!
//! The longest times in 400 deaths are 154 and 171 ms. Waiting for the member's lease only after the swami's lead has ended would take 405
//! ms.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_checker::models::swami::{self, Alter, Shape};
use quorate_checker::models::swami_role::SwamiRole;
use quorate_checker::simulate::{Bounds, Fault, Plan, Simulation, run};
use quorate_checker::{Cast, View};
use quorate_control::swami::{LEASE, Mutant, PATIENCE_MAX};
use quorate_model::{Instant, Pid};

/// How many deaths are measured.
const DEATHS: u64 = 200;
/// The node that dies, and the nodes that survive.
const VICTIM: u32 = 2;
const SURVIVORS: [u32; 2] = [1, 3];
/// By this time, the swami knows that all nodes are punctual.
const BEGINS: Duration = Duration::from_secs(4);

/// What is noted of one death, on the clock of a survivor.
#[derive(Clone, Copy, Default)]
struct Death {
    decided: bool,
    at: Option<Instant>,
    /// The time until the survivors used a configuration without the victim.
    out_after: Option<Duration>,
}

/// Three nodes with the default settings, all of them members of the chain and of the `_system` log.
fn cast(alter: Alter) -> Cast<SwamiRole> {
    cast_of(3, alter)
}

/// The same, if only the first nodes are members of the `_system` log.
fn cast_of(system_count: u32, alter: Alter) -> Cast<SwamiRole> {
    swami::cast(&Shape {
        node_count: 3,
        system_count,
        member_count: 3,
        wanted_len: 3,
        lease: LEASE,
        patience_max: Some(PATIENCE_MAX),
        people: Vec::new(),
        alter,
    })
}

fn is_member(view: &View<'_, SwamiRole>, at: u32, member: u32) -> bool {
    let node = view.process(Pid::chain(at, 0)).and_then(SwamiRole::node);
    let configuration = node.and_then(|node| node.configuration());
    configuration.is_none_or(|it| it.members().iter().any(|node| node.0 == member))
}

fn note(death: &mut Death, view: &View<'_, SwamiRole>) {
    match view.process(Pid::swami(VICTIM, 0)) {
        Some(SwamiRole::System(role)) if death.at.is_none() => {
            death.decided = role.swami().is_some_and(|swami| swami.decides());
        }
        Some(_) => {} // the victim has restarted
        None => {
            let now = view.now(Pid::chain(SURVIVORS[0], 0));
            let at = *death.at.get_or_insert(now);
            if SURVIVORS.iter().all(|survivor| !is_member(view, *survivor, VICTIM)) {
                death.out_after.get_or_insert(now - at);
            }
        }
    }
}

/// Node [`VICTIM`] dies at `at`.
fn killed(cast: &Cast<SwamiRole>, at: Duration, seed: u64) -> Simulation {
    let down = Duration::from_secs(9);
    let faults = vec![(at, Fault::Crash { node: VICTIM as usize - 1, down, tears: false })];
    let plan = Plan { heals_at: at + Duration::from_secs(2), faults, ..Plan::calm(3) };
    run(cast, &plan, &Bounds { check_every: 1, ..swami::bounds() }, seed, false)
}

fn patient() -> Alter {
    Alter { swami: |it| it.patient(PATIENCE_MAX), ..Alter::default() }
}

fn death(seed: u64) -> Death {
    let death = Arc::new(Mutex::new(Death::default()));
    let noted = Arc::clone(&death);
    let cast = cast(patient()).always("the death is noted", move |view| {
        note(&mut noted.lock().expect("nobody panics with it"), view);
        true
    });
    let at = BEGINS + Duration::from_millis(seed * 7 % 50);
    assert_eq!(killed(&cast, at, seed).failure, None, "seed {seed}");
    *death.lock().expect("nobody panics with it")
}

#[test]
fn a_dead_member_is_removed_in_time() {
    let deaths: Vec<_> = (0..DEATHS).map(death).collect();
    for (decided, millis_max) in [(false, 160), (true, 200)] {
        let of = deaths.iter().filter(|death| death.decided == decided);
        let mut waits: Vec<_> = of.map(|death| death.out_after.expect("it is put out")).collect();
        waits.sort_unstable();
        let (half, longest) = (waits[waits.len() / 2], waits[waits.len() - 1]);
        println!("decided: {decided}, {} times: half in {half:?}, all in {longest:?}", waits.len());
        assert!(longest <= Duration::from_millis(millis_max), "{longest:?}, decided: {decided}");
    }
}

/// Node 1 is paused, and the messages that the others send to it meanwhile are lost. Its lead outlasts the pause, or no other node can
/// lead. So its swami may decide next, without having heard from the others for a long time. Returns the number of runs that remove one of them.
fn wronged(system_count: u32, pause_ms: u64, alter: Alter) -> usize {
    let stay = |view: &View<'_, SwamiRole>| (1..=3).all(|at| is_member(view, at, 2) && is_member(view, at, 3));
    let cast = cast_of(system_count, alter).always("who is well stays", stay);
    let runs = (0..DEATHS / 4).map(|seed| {
        let (at, lasts) = (BEGINS + Duration::from_millis(seed * 7 % 50), Duration::from_millis(pause_ms + seed % 40));
        let wall = Fault::Partition { side: vec![true, false, false], out: false, back: true, lasts };
        let faults = vec![(at, Fault::Pause { node: 0, lasts }), (at, wall)];
        let plan = Plan { heals_at: at + Duration::from_secs(1), faults, ..Plan::calm(3) };
        run(&cast, &plan, &Bounds { settles_for: Duration::from_secs(1), ..swami::bounds() }, seed, false)
    });
    runs.filter(|run| run.failure.as_deref() == Some("who is well stays")).count()
}

#[test]
fn a_swami_that_was_paused_removes_no_member_for_silence() {
    assert_eq!((wronged(3, 105, patient()), wronged(1, 500, patient())), (0, 0));
    let trusting = wronged(
        1,
        500,
        Alter { swami: |it| it.patient(PATIENCE_MAX).breaking(Mutant::TrustsItsPause), ..Alter::default() },
    );
    assert!(trusting > 0, "who trusts its pause is found");
}
