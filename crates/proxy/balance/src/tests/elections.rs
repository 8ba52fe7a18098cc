//! A service whose requests go only to a leader.

use alloc::vec::Vec;
use core::time::Duration;

use crate::{Admitted, Balancer, GroupId, Queue, Refusal, Settings, Slot, TargetSettings, TargetState, Wish};

const NOW: Duration = Duration::ZERO;

fn elected() -> (Balancer, Vec<Slot>) {
    let targets = (1..=2).map(|key| TargetSettings { key, weight: 1, in_flight_max: Some(1), ..Default::default() });
    let queue = Queue { length_max: 2, wait_max: Duration::from_secs(5) };
    let groups = [(GroupId::default(), 1)].into();
    let mut balancer = Balancer::new(0);
    let settings = Settings { targets: targets.collect(), groups, queue, is_elected: true, ..Settings::default() };
    let slots = balancer.configure(settings, NOW);
    (balancer, slots)
}

fn waits(balancer: &mut Balancer) -> bool {
    matches!(balancer.acquire(&Wish::default(), NOW), Ok(Admitted::Queued(_)))
}

fn decided(balancer: &mut Balancer) -> Option<Result<Slot, Refusal>> {
    balancer.next_decision().map(|(_, decision)| decision.map(|place| place.slot()))
}

#[test]
fn requests_wait_for_a_leader_and_never_take_the_free_place_of_a_standby() {
    let (mut balancer, slots) = elected();
    assert!(waits(&mut balancer) && waits(&mut balancer) && !waits(&mut balancer));
    balancer.on_leader(&slots[1..], NOW);
    assert_eq!([decided(&mut balancer), decided(&mut balancer)], [Some(Ok(slots[1])), None]);
    assert_eq!(balancer.status(slots[0]).state, TargetState::Standby);
    balancer.on_leader(&slots[..1], NOW);
    assert_eq!(decided(&mut balancer), Some(Ok(slots[0])));
    assert!(!balancer.status(slots[1]).is_healthy);
}

#[test]
fn a_request_that_has_waited_in_vain_had_no_target() {
    let (mut balancer, _) = elected();
    assert!(waits(&mut balancer));
    balancer.advance(Duration::from_secs(5));
    assert_eq!(decided(&mut balancer), Some(Err(Refusal::NoTarget)));
}
