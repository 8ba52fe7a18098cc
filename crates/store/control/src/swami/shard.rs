//! Shards: a hashed keyspace spreads its keys over several keyspaces with the same prefix. So each shard has its own log, store and nodes,
//! and behaves like any other keyspace.
//!
//! The shards of the keyspace `logs` are called `logs:0`, `logs:1` and so on. Names that users choose cannot contain a colon.
//!
//! The number of shards changes in steps. Between the steps, one node moves the keys:
//!
//! | step | effect | refused when |
//! |------|--------|--------------|
//! | `Wish` | adds the new shards, closed; routing stays | the keyspace is not hashed, has no log, or is being resharded |
//! | `Claim` | the proposer moves the keys, and earlier claims are void | no resharding is in progress |
//! | `Decide` | routes requests to the new number of shards, and deletes surplus shards | the claim is not the newest |
//! | `Finish` | ends the resharding | the claim is not the newest, or `Decide` is missing |
//!
//! Before `Decide`, everything can be undone, and a node that takes over starts again. After it, the resharding can only be finished.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::num::NonZeroU32;

use quorate_model::hash::Shard;
use quorate_model::{DecodeError, Reader, Wire, Writer, wire_struct};

use super::keyspaces::{Keyspace, NewKeyspace};
use super::refusal::Refusal;
use super::system::{Answer, CHAIN_COUNT_MAX, State};

/// Between the name of a hashed keyspace and the index of a shard.
const MARK: char = ':';

/// The name that users know: `name` without the index of a shard.
#[must_use]
pub fn called(name: &str) -> &str {
    name.split_once(MARK).map_or(name, |(called, _)| called)
}

impl Keyspace {
    /// The name that users know. For a shard, it is the name of the hashed keyspace.
    #[must_use]
    pub fn called(&self) -> &str {
        called(&self.name)
    }
}

impl NewKeyspace {
    /// The name and the shard of each keyspace that this request creates.
    pub(super) fn parts(&self) -> Vec<(String, Option<Shard>)> {
        let Some(count) = self.shard_count else { return alloc::vec![(self.name.clone(), None)] };
        let part = |index| (format!("{}{MARK}{index}", self.name), Some(Shard { index, count }));
        (0..count.get()).map(part).collect()
    }
}

/// A step towards another number of shards; see the module.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ReshardStep {
    /// Request this number of shards.
    Wish(NonZeroU32),
    /// The proposer will move the keys. The revision in the answer is its claim.
    Claim,
    /// All keys are copied, and the old shards refuse the keys that they no longer own.
    Decide {
        /// The proposer's claim.
        claim: u64,
    },
    /// The shards have their keys, and no others.
    Finish {
        /// The proposer's claim.
        claim: u64,
    },
}

/// The progress of a change of the number of shards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Resharding {
    /// The old number of shards.
    pub from: NonZeroU32,
    /// The new number of shards.
    pub to: NonZeroU32,
    /// The claim of the node that moves the keys, or 0 before the first claim.
    pub claim: u64,
    /// Whether requests go to the new shards.
    pub is_decided: bool,
}

impl State {
    pub(super) fn reshard(&mut self, name: &str, step: ReshardStep) -> Result<Answer, Refusal> {
        let revision = self.revision + 1;
        if let ReshardStep::Wish(count) = step {
            return self.wish_shards(name, count);
        }
        let resharding = self.resharding.get_mut(name).ok_or(Refusal::Superseded)?;
        match step {
            ReshardStep::Claim => resharding.claim = revision,
            ReshardStep::Decide { claim } if claim == resharding.claim && !resharding.is_decided => {
                resharding.is_decided = true;
                let to = resharding.to;
                self.decide_shards(name, to);
            }
            ReshardStep::Finish { claim } if claim == resharding.claim && resharding.is_decided => {
                self.resharding.remove(name);
            }
            _ => return Err(Refusal::Superseded),
        }
        Ok(self.done())
    }

    fn wish_shards(&mut self, name: &str, to: NonZeroU32) -> Result<Answer, Refusal> {
        let first = self.keyspaces.iter().find(|(_, keyspace)| keyspace.called() == name);
        let (number, first) = first.ok_or_else(|| Refusal::UnknownKeyspace(name.into()))?;
        let shard = first.shard.filter(|_| first.replication.has_log());
        let from = shard.ok_or_else(|| Refusal::Unhashed(name.into()))?.count;
        match self.resharding.get(name) {
            Some(resharding) if resharding.to != to => return Err(Refusal::Resharding(name.into())),
            None if from != to => {}
            _ => return Ok(Answer::Done { revision: self.revision }), // asked for twice
        }
        let count = to.get().saturating_sub(from.get());
        if count as usize > CHAIN_COUNT_MAX - self.keyspaces.len() || self.last_keyspace_number >= u32::MAX - count {
            return Err(Refusal::Full);
        }
        let node_count = self.chains.get(number).map_or(first.founders.len() as u32, |chain| chain.wanted_len);
        let wish = NewKeyspace::new(name, first.prefix.clone(), first.replication, node_count);
        let wish = NewKeyspace { shard_count: Some(to), ..wish };
        let is_pinned = !self.is_movable(*number);
        for (name, shard) in wish.parts().into_iter().skip(from.get() as usize) {
            let founders = self.founders(&wish, &[])?; // if this succeeds for the first shard, it does for all
            self.found_keyspace(&wish, name, shard, founders);
            if is_pinned {
                self.pin(self.last_keyspace_number);
            }
        }
        self.resharding.insert(name.into(), Resharding { from, to, claim: 0, is_decided: false });
        Ok(self.done())
    }

    fn decide_shards(&mut self, name: &str, to: NonZeroU32) {
        let mut surplus = Vec::new();
        for (number, keyspace) in self.keyspaces.iter_mut().filter(|(_, keyspace)| keyspace.called() == name) {
            match &mut keyspace.shard {
                Some(shard) if shard.index < to.get() => (shard.count, keyspace.is_open) = (to, true),
                _ => surplus.push(*number),
            }
        }
        surplus.into_iter().for_each(|number| self.remove_keyspace(number));
        self.forget_removed_nodes();
    }
}

impl Wire for ReshardStep {
    fn encode(&self, out: &mut Writer) {
        let (tag, number) = match self {
            Self::Wish(count) => (1, count.get().into()),
            Self::Claim => (2, 0),
            Self::Decide { claim } => (3, *claim),
            Self::Finish { claim } => (4, *claim),
        };
        out.push(tag);
        number.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (tag, number) = (input.byte()?, u64::decode(input)?);
        let count = u32::try_from(number).ok().and_then(NonZeroU32::new);
        Ok(match tag {
            1 => Self::Wish(count.ok_or(DecodeError::Malformed("number of shards"))?),
            2 => Self::Claim,
            3 => Self::Decide { claim: number },
            4 => Self::Finish { claim: number },
            other => return Err(DecodeError::Unknown { what: "step of a resharding", value: other.into() }),
        })
    }
}

wire_struct!(Resharding { from, to, claim, is_decided });

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use quorate_model::{Machine, NodeId};

    use super::super::keyspaces::Replication;
    use super::super::system::{Addresses, Command, Founded, System};
    use super::*;

    /// Three nodes, and a chain of them.
    fn founded() -> System {
        let at = |node: u32| Addresses { peer: format!("{node}"), client: format!("{node}") };
        let members: Vec<_> = (1..=3).map(NodeId).collect();
        let nodes = members.iter().map(|node| (*node, at(node.0))).collect();
        let chains = BTreeMap::from([(0, Founded { wanted_len: 3, members })]);
        let mut system = System::default();
        assert_eq!(system.apply(1, &Command::Found { nodes, chains }), Answer::Done { revision: 1 });
        system
    }

    fn wish(name: &str, prefix: &'static str, shards: u32) -> Command {
        let shard_count = NonZeroU32::new(shards);
        Command::Create(NewKeyspace { shard_count, ..NewKeyspace::new(name, prefix, Replication::Chain, 3) })
    }

    fn all_answer(system: &mut System, commands: impl IntoIterator<Item = (Command, Answer)>) {
        for (command, expected) in commands {
            assert_eq!(Command::from_bytes(command.to_bytes()), Ok(command.clone()));
            let answer = system.apply(1, &command);
            assert_eq!(answer, expected, "{command:?}");
            assert_eq!(Answer::from_bytes(answer.to_bytes()), Ok(answer));
            assert_eq!(State::from_bytes(system.state().to_bytes()).as_ref(), Ok(system.state()));
        }
    }

    fn done(revision: u64) -> Answer {
        Answer::Done { revision }
    }

    /// The index of each shard, whether it is open, and how many there are.
    fn shards(system: &System) -> Vec<(u32, bool, u32)> {
        let keyspaces = system.state().keyspaces.values().filter(|keyspace| keyspace.called() == "h");
        let shards = keyspaces.filter_map(|keyspace| Some((keyspace.shard?, keyspace.is_open)));
        shards.map(|(shard, is_open)| (shard.index, is_open, shard.count.get())).collect()
    }

    #[test]
    fn the_shards_of_a_hashed_keyspace_are_created_and_deleted_together() {
        let (mut system, h) = (founded(), || String::from("h"));
        all_answer(
            &mut system,
            [
                (wish("h", "/h/", 3), Answer::Created { keyspace: 1 }),
                (wish("h", "/h/", 3), Answer::Created { keyspace: 1 }), // once more
                (wish("h", "/h/", 4), Answer::Refused(Refusal::Mounted(h()))),
                (wish("h", "/h/", 0), Answer::Refused(Refusal::Mounted(h()))),
                (wish("i", "/h/i/", 0), Answer::Refused(Refusal::Within(h()))),
                (wish("h:0", "/i/", 0), Answer::Refused(Refusal::Name)),
                (wish("i", "/i/", 2_000), Answer::Refused(Refusal::Full)),
                (Command::Open(2), done(3)),
                (Command::Open(1), done(3)),
            ],
        );
        assert_eq!(shards(&system), [(0, true, 3), (1, true, 3), (2, true, 3)]);
        let heads: Vec<_> = (1..=3).map(|number| system.state().chains[&number].configuration.members()[0].0).collect();
        assert_eq!(heads, [1, 2, 3], "each node orders the writes of one");
        let unknown = Refusal::UnknownKeyspace(String::from("h:1"));
        all_answer(
            &mut system,
            [(Command::Delete(String::from("h:1")), Answer::Refused(unknown)), (Command::Delete(h()), done(4))],
        );
        assert!(system.state().keyspaces.is_empty() && system.state().was_deleted(2));
    }

    #[test]
    fn only_the_newest_claim_decides_a_resharding() {
        let mut system = founded();
        let step = |name: &str, step| Command::Reshard(String::from(name), step);
        let to = |count| ReshardStep::Wish(NonZeroU32::new(count).expect("some"));
        let refused = Answer::Refused;
        let superseded = || refused(Refusal::Superseded);
        all_answer(
            &mut system,
            [
                (wish("h", "/h/", 3), Answer::Created { keyspace: 1 }),
                (Command::Open(1), done(3)),
                (wish("p", "/p/", 0), Answer::Created { keyspace: 4 }),
                (step("x", to(2)), refused(Refusal::UnknownKeyspace(String::from("x")))),
                (step("p", to(2)), refused(Refusal::Unhashed(String::from("p")))),
                (step("h", to(3)), done(4)), // it has them
                (step("h", ReshardStep::Claim), superseded()),
                (step("h", to(5)), done(5)),
                (step("h", to(5)), done(5)),
                (step("h", to(4)), refused(Refusal::Resharding(String::from("h")))),
                (Command::Open(5), done(5)), // not yet
                (step("h", ReshardStep::Claim), done(6)),
                (step("h", ReshardStep::Claim), done(7)),
                (step("h", ReshardStep::Decide { claim: 6 }), superseded()),
                (step("h", ReshardStep::Finish { claim: 7 }), superseded()),
            ],
        );
        assert_eq!(shards(&system), [(0, true, 3), (1, true, 3), (2, true, 3), (3, false, 5), (4, false, 5)]);
        all_answer(
            &mut system,
            [
                (step("h", ReshardStep::Decide { claim: 7 }), done(8)),
                (step("h", ReshardStep::Decide { claim: 7 }), superseded()),
                (step("h", ReshardStep::Finish { claim: 7 }), done(9)),
                (step("h", to(2)), done(10)),
                (step("h", ReshardStep::Claim), done(11)),
                (step("h", ReshardStep::Decide { claim: 11 }), done(12)),
            ],
        );
        assert_eq!(shards(&system), [(0, true, 2), (1, true, 2)], "those that are too many are gone");
        all_answer(&mut system, [(Command::Delete(String::from("h")), done(13))]);
        assert!(system.state().resharding.is_empty());
    }
}
