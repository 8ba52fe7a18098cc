//! How every swami, deciding or not, knows since when each chain is awake.
//!
//! The nodes of a keyspace that wakes start their loops one after the other. A swami that takes over meanwhile hears the first node, and
//! must not take the others for dead. The state does not say when a keyspace woke, so a swami that does not decide peeks at its own copy
//! of the state several times a second. It misses no sleep that matters, because a loop runs on for two seconds before it ends.
//!
//! Rejected: restarting all timeouts at a takeover, which delays the removal of a member that died with the last swami. Also rejected:
//! inferring sleep from the silence of all members, because one node may keep its loop while the others end theirs.

use quorate_model::{Context, Instant};
use quorate_protocols::operation::Request;

use super::super::system::{Answer, Query};
use super::Swami;

impl Swami {
    /// Asks for a newer state if it is time, after a renewal in chain `number`. The deciding swami asks at each of its checks.
    pub(super) fn peek_at_sleep(&mut self, number: u32, cx: &mut Context<'_, Self>) {
        if !self.decides()
            && let Some(patience) = &mut self.patience
            && let Some(since) = patience.begin_peek(number, cx.now)
        {
            self.ask(Request::Peek(Query::Since(since)), cx);
        }
    }

    /// Learns from an answer of the log which chains are awake.
    pub(super) fn follow_sleep(&mut self, answer: &Answer, now: Instant) {
        if let (Some(patience), Answer::Everything(state)) = (&mut self.patience, answer) {
            patience.follow_sleep(state, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::format;
    use alloc::vec::Vec;
    use core::time::Duration;

    use quorate_model::{Event, Machine as _, NodeId, Outbox, Pid, Process as _};
    use quorate_protocols::chain::membership::{self, Asked, Pace};
    use quorate_protocols::operation::LocalMessage;
    use quorate_protocols::paxos::log;

    use super::*;
    use crate::swami::{
        Addresses, Command, Finding, LEASE, Message, NewKeyspace, PATIENCE_MAX, Replication, System, Timer,
    };
    use crate::tests::recall::First;

    const SPACE: u32 = 1;
    const ROUND_MILLIS: u64 = 50;

    /// The swami of node 1, with a log that answers at once.
    struct Scene {
        swami: Swami,
        system: System,
        now: Instant,
        /// The epoch of the keyspace's loops.
        epoch: u64,
        findings: Vec<Finding>,
    }

    impl Scene {
        /// Three nodes, and a swami that has listened for ten seconds.
        fn new() -> Self {
            let swami = Swami::new(Pid::client(1, 0), LEASE).patient(PATIENCE_MAX).observed_by(Pid::gossip(1));
            let mut scene = Self { swami, system: System::default(), now: Instant(0), epoch: 1, findings: Vec::new() };
            let addresses = |node: u32| Addresses { peer: format!("p{node}"), client: format!("c{node}") };
            let nodes = (1..=3).map(|node| (NodeId(node), addresses(node))).collect();
            scene.system.apply(0, &Command::Found { nodes, chains: BTreeMap::new() });
            scene.system.apply(0, &Command::Level(1));
            scene.run(10_000, &[]);
            scene.system.apply(0, &Command::Create(NewKeyspace::new("a", "/a/", Replication::Chain, 3)));
            scene.system.apply(0, &Command::Open(SPACE));
            scene
        }

        fn step(&mut self, event: Event<Swami>) {
            let mut outbox = Outbox::new();
            self.swami.on(event, &mut Context::new(Pid::swami(1, 0), self.now, &mut outbox, &mut First));
            while let Some((from, message)) = outbox.release() {
                match message {
                    Message::Log(log::Message::Local(LocalMessage::Ask { token, request })) => {
                        let answer = match request {
                            Request::Command(command) => self.system.apply(0, &command),
                            Request::Query(query) | Request::Peek(query) => self.system.read(&query),
                            Request::Members(_) => unreachable!("a swami changes no members of the log"),
                        };
                        self.step(Event::Message { from, message: LocalMessage::Answered { token, answer }.into() });
                    }
                    Message::Explained(explanation) => self.findings.extend(explanation.finding),
                    _ => {} // for the nodes, which only renew
                }
            }
        }

        fn renew(&mut self, node: u32, chain: u32, epoch: u64) {
            let prefix_len = self.system.state().chains.get(&chain).map_or(1, |it| it.configuration.prefix_len());
            let (asked, pace) = (Asked { epoch, at: self.now }, Pace::default());
            let renew = membership::Message::RenewAt { asked, prefix_len, is_answered: true, pace, makes_way: false };
            self.step(Event::Message { from: Pid::chain(node, chain), message: Message::Membership(renew) });
        }

        /// Lets time pass, in which these nodes run the loop of the keyspace.
        fn run(&mut self, millis: u64, running: &[u32]) {
            for _ in 0..millis / ROUND_MILLIS {
                self.now = self.now + Duration::from_millis(ROUND_MILLIS);
                self.renew(1, 0, 1);
                for node in running {
                    self.renew(*node, SPACE, self.epoch);
                }
                self.step(Event::Alarm(Timer::Look));
            }
        }

        /// The keyspace is used, sleeps for 15 seconds while these nodes keep their loops, and is woken.
        fn sleep_and_wake(&mut self, running: &[u32]) {
            self.run(5_000, &[1, 2, 3]);
            for node in [1, 2, 3].map(NodeId) {
                self.system.apply(0, &Command::Rest { node, keyspaces: [SPACE].into() });
            }
            assert!(self.system.state().sleeps(SPACE));
            self.run(2_000, &[1, 2, 3]);
            self.run(13_000, running);
            self.system.apply(0, &Command::Wake([SPACE].into()));
            self.epoch += u64::from(running.is_empty());
        }

        fn take_over(&mut self) {
            let until = self.now + Duration::from_secs(600);
            self.step(Event::Message { from: Pid::consensus(1, 0), message: LocalMessage::Leads { until }.into() });
            assert!(self.swami.decides());
        }

        fn members(&self) -> Vec<u32> {
            let mut members: Vec<_> = self.system.state().members(SPACE).iter().map(|node| node.0).collect();
            members.sort_unstable();
            members
        }

        /// Node 3 starts its loop a second after node 1, and node 2 is dead.
        fn assert_only_the_dead_node_leaves(&mut self) {
            self.run(1_000, &[1]);
            assert_eq!(self.members(), [1, 2, 3], "the nodes have time to start");
            self.run(1_200, &[1, 3]);
            assert_eq!(self.members(), [1, 3]);
        }
    }

    #[test]
    fn a_swami_that_takes_over_does_not_count_sleep_as_silence() {
        for running in [&[][..], &[1]] {
            for awake_millis in [0, 50, 500] {
                let mut scene = Scene::new();
                scene.sleep_and_wake(running);
                scene.run(awake_millis, &[1]);
                scene.take_over();
                scene.assert_only_the_dead_node_leaves();
                let [Finding::Silent(Some((silence, _)))] = scene.findings[..] else { panic!("{:?}", scene.findings) };
                assert!(silence <= PATIENCE_MAX + Duration::from_millis(ROUND_MILLIS), "{silence:?}");
            }
        }
    }

    #[test]
    fn a_swami_that_decides_does_not_count_sleep_as_silence() {
        let mut scene = Scene::new();
        scene.take_over();
        scene.sleep_and_wake(&[]);
        scene.assert_only_the_dead_node_leaves();
    }

    #[test]
    fn a_swami_that_takes_over_does_not_count_the_time_before_a_keyspace_existed() {
        let mut scene = Scene::new();
        scene.take_over();
        scene.assert_only_the_dead_node_leaves();
    }

    #[test]
    fn a_member_of_an_awake_chain_that_died_with_the_last_swami_leaves_at_the_takeover() {
        let mut scene = Scene::new();
        scene.sleep_and_wake(&[]);
        scene.run(2_000, &[1, 2, 3]);
        scene.run(200, &[1, 3]);
        scene.take_over();
        assert_eq!(scene.members(), [1, 3]);
    }
}
