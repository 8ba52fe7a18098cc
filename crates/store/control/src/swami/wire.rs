//! The encoding of the system's commands, answers and snapshots. Tags are on disks and on the wire, so a tag is never reused.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use quorate_model::{DecodeError, Feature, Reader, Wire, Writer, wire_enum, wire_struct};

use super::members::Roster;
use super::picture::Picture;
use super::placement::Placement;
use super::system::{Addresses, Answer, Chain, Command, Founded, Registered, State, Wanted};
use super::trust::Trust;

wire_struct!(Addresses { peer, client });

wire_enum! { Wanted, "wish for a node",
    1 => InService,
    2 => Draining,
    3 => Leaving,
}

wire_struct!(Registered { addresses, added, wanted });
wire_struct!(Chain { revision, wanted_len, configuration, changes });
wire_struct!(Founded { wanted_len, members });

/// Marks a state that has a feature level. No revision is this high, and releases without levels never receive such a state.
const WITH_LEVEL: u64 = u64::MAX;

impl Wire for State {
    fn encode(&self, out: &mut Writer) {
        if Feature::StoredLevels.is_on(self.level) {
            WITH_LEVEL.encode(out);
            self.level.encode(out);
        }
        self.revision.encode(out);
        self.last_node_number.encode(out);
        self.nodes.encode(out);
        self.chains.encode(out);
        self.last_keyspace_number.encode(out);
        self.keyspaces.encode(out);
        self.resharding.encode(out);
        self.moves.encode(out);
        if Feature::Sleep.is_on(self.level) {
            self.resting.encode(out);
        }
        if Feature::Users.is_on(self.level) {
            self.auth.encode(out);
        }
        if Feature::Tickets.is_on(self.level) {
            self.trust.encode(out);
        }
        if Feature::LeastCopies.is_on(self.level) {
            self.least_copies.encode(out);
        }
        if Feature::ClusterSettings.is_on(self.level) {
            self.settings.encode(out);
        }
        if Feature::Zones.is_on(self.level) {
            self.placement.encode(out);
        }
        if Feature::NodeRoles.is_on(self.level) {
            self.node_roles.encode(out);
        }
        if Feature::Tenants.is_on(self.level) {
            self.sizes.encode(out);
        }
        if Feature::Mesh.is_on(self.level) {
            self.picture.encode(out);
        }
        if Feature::DefaultConsensus.is_on(self.level) {
            self.voters.encode(out);
        }
        if Feature::RestoredCopies.is_on(self.level) {
            self.restored_copies.encode(out);
        }
        if Feature::EtcdMembers.is_on(self.level) {
            self.roster.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (mut revision, mut level) = (u64::decode(input)?, 0);
        if revision == WITH_LEVEL {
            (level, revision) = (u32::decode(input)?, u64::decode(input)?);
        }
        Ok(Self {
            level,
            revision,
            last_node_number: Wire::decode(input)?,
            nodes: Wire::decode(input)?,
            chains: Wire::decode(input)?,
            last_keyspace_number: Wire::decode(input)?,
            keyspaces: Wire::decode(input)?,
            resharding: Wire::decode(input)?,
            moves: Wire::decode(input)?,
            resting: if Feature::Sleep.is_on(level) { Wire::decode(input)? } else { BTreeMap::new() },
            auth: if Feature::Users.is_on(level) { Wire::decode(input)? } else { Arc::default() },
            trust: if Feature::Tickets.is_on(level) { Wire::decode(input)? } else { Trust::default() },
            least_copies: if Feature::LeastCopies.is_on(level) { Wire::decode(input)? } else { BTreeMap::new() },
            settings: if Feature::ClusterSettings.is_on(level) { Wire::decode(input)? } else { Arc::default() },
            placement: if Feature::Zones.is_on(level) { Wire::decode(input)? } else { Placement::default() },
            node_roles: if Feature::NodeRoles.is_on(level) { Wire::decode(input)? } else { BTreeMap::new() },
            sizes: if Feature::Tenants.is_on(level) { Wire::decode(input)? } else { BTreeMap::new() },
            picture: if Feature::Mesh.is_on(level) { Wire::decode(input)? } else { Picture::default() },
            voters: if Feature::DefaultConsensus.is_on(level) { Wire::decode(input)? } else { None },
            restored_copies: if Feature::RestoredCopies.is_on(level) { Wire::decode(input)? } else { BTreeMap::new() },
            roster: if Feature::EtcdMembers.is_on(level) { Wire::decode(input)? } else { Roster::default() },
        })
    }
}

wire_enum! { Command, "system command",
    1 => Found { nodes, chains },
    2 => Register(addresses),
    3 => Update(node, addresses),
    4 => Restore(node),
    5 => Drain(node),
    6 => Remove(node),
    7 => SetLength { chain, len },
    8 => TakeOver,
    9 => Change { chain, change, expected },
    10 => Lead { chain, node },
    11 => Create(wish),
    12 => Delete(name),
    13 => Begin { keyspace, node, nonce },
    14 => Open(number),
    15 => Replace { keyspace, node, nonce },
    16 => Reshard(name, step),
    17 => Move { name, to },
    18 => Moved { keyspace, at, step },
    19 => Lose(node),
    20 => Level(level),
    21 => Rest { node, keyspaces },
    22 => Wake(keyspaces),
    23 => SetLeastCopies { chain, copies },
    40 => Auth(change),
    50 => Trust(command),
    60 => Settings(change),
    70 => Placement(command),
    71 => NodeRoles(node, node_roles),
    72 => Sizes(sizes),
    73 => CreateAvoiding(wish, down),
    80 => Picture(picture),
    90 => FoundByConsensus { nodes, voters },
    91 => Voters(voters),
    92 => Members(command),
}

wire_enum! { Answer, "system answer",
    1 => Registered(node),
    2 => Done { revision },
    3 => Changed(chain),
    4 => Everything(state),
    5 => Unchanged,
    6 => Refused(refusal),
    7 => Created { keyspace },
    40 => AuthRefused(refusal),
}

#[cfg(test)]
mod tests {
    use alloc::string::String;
    use alloc::vec;
    use quorate_protocols::chain::{Change, ChangeError};

    use quorate_model::{Machine, NodeId};

    use super::super::keyspaces::{NewKeyspace, Replication};
    use super::super::refusal::Refusal;
    use super::super::system::System;
    use super::*;

    fn at(name: &str) -> Addresses {
        Addresses { peer: String::from(name), client: String::from("c") }
    }

    /// Three nodes, and a chain of the first two.
    fn founded() -> (System, Command) {
        let chains = BTreeMap::from([(0, Founded { wanted_len: 2, members: vec![NodeId(1), NodeId(2)] })]);
        let command = Command::Found { nodes: (1..).map(NodeId).zip([at("a"), at("b"), at("c")]).collect(), chains };
        let mut system = System::default();
        assert_eq!(system.apply(1, &command), Answer::Done { revision: 1 });
        (system, command)
    }

    fn wish(name: &str, prefix: &'static str, replication: Replication) -> NewKeyspace {
        NewKeyspace::new(name, prefix, replication, 2)
    }

    fn change(change: Change, expected: u64) -> Command {
        Command::Change { chain: 0, change, expected }
    }

    /// Applies commands in order and checks their answers. Every command, answer and state must decode to itself.
    #[test]
    fn commands_do_what_the_table_says_and_survive_encoding() {
        let (mut system, found) = founded();
        let done = |revision| Answer::Done { revision };
        let refused = Answer::Refused;
        let three = NodeId(3);
        for (command, expected) in [
            (found, Some(refused(Refusal::Founded))),
            (Command::Register(at("c")), Some(Answer::Registered(three))),
            (Command::Register(at("d")), Some(Answer::Registered(NodeId(4)))),
            (Command::Register(at("")), Some(refused(Refusal::Address))),
            (Command::Update(three, at("a")), Some(refused(Refusal::Taken(NodeId(1))))),
            (Command::Update(three, at("e")), Some(done(3))),
            (Command::Drain(NodeId(9)), Some(refused(Refusal::UnknownNode(NodeId(9))))),
            (Command::SetLength { chain: 0, len: 0 }, Some(refused(Refusal::Length))),
            (Command::SetLength { chain: 1, len: 1 }, Some(refused(Refusal::UnknownChain(1)))),
            (Command::SetLength { chain: 0, len: 3 }, Some(done(4))),
            (change(Change::Join(NodeId(9)), 4), Some(refused(Refusal::UnknownNode(NodeId(9))))),
            (change(Change::Join(three), 4), None),
            (change(Change::Admit(NodeId(4)), 5), Some(refused(Refusal::Unfit(ChangeError::Absent(NodeId(4)))))),
            (change(Change::Admit(three), 4), None), // decided on an old revision
            (Command::TakeOver, None),
            (change(Change::Admit(three), 5), None), // decided before another took over
            (change(Change::Admit(three), 6), None),
            (Command::Lead { chain: 0, node: NodeId(1) }, Some(refused(Refusal::Unfit(ChangeError::Leads(NodeId(1)))))),
            (Command::Lead { chain: 0, node: three }, None),
            (Command::Lead { chain: 0, node: NodeId(1) }, None),
            (Command::Remove(NodeId(1)), Some(done(10))),
            (Command::Restore(NodeId(1)), Some(refused(Refusal::Leaving(NodeId(1))))),
            (Command::Register(at("a")), Some(refused(Refusal::Leaving(NodeId(1))))),
            (change(Change::Leave(NodeId(1)), 10), None),
            (Command::Register(at("a")), Some(Answer::Registered(NodeId(5)))), // it was forgotten, and is another now
            (Command::Create(wish("default", "/d/", Replication::Chain)), Some(refused(Refusal::Name))),
            (Command::Create(wish("d", "", Replication::Chain)), Some(refused(Refusal::Name))),
            (Command::Create(wish("d", "/d/", Replication::Local)), Some(refused(Refusal::Length))),
            (Command::Create(wish("d", "/d/", Replication::Chain)), Some(Answer::Created { keyspace: 1 })),
            (Command::Create(wish("d", "/d/", Replication::Chain)), Some(Answer::Created { keyspace: 1 })), // once more
            (Command::Create(wish("e", "/d/", Replication::Chain)), Some(refused(Refusal::Mounted(String::from("d"))))),
            (Command::Begin { keyspace: 1, node: three, nonce: 7 }, Some(done(14))),
            (Command::Begin { keyspace: 1, node: three, nonce: 8 }, Some(refused(Refusal::Begun))),
            (Command::Begin { keyspace: 1, node: three, nonce: 7 }, Some(done(15))),
            (Command::Open(9), Some(refused(Refusal::UnknownChain(9)))),
            (Command::Open(1), Some(done(16))),
            (Command::Open(1), Some(done(16))),
            (Command::Delete(String::from("e")), Some(refused(Refusal::UnknownKeyspace(String::from("e"))))),
            (Command::Delete(String::from("d")), Some(done(17))),
            (Command::Create(wish("d", "/d/", Replication::Chain)), Some(Answer::Created { keyspace: 2 })),
            (Command::Create(wish("q", "/q/", Replication::Quorum)), Some(Answer::Created { keyspace: 3 })),
            (
                Command::Create(wish("r", "/q/r/", Replication::Chain)),
                Some(refused(Refusal::Within(String::from("q")))),
            ),
            (Command::Replace { keyspace: 3, node: NodeId(2), nonce: 1 }, Some(refused(Refusal::Unfounded))), // nothing was there
            (Command::Begin { keyspace: 3, node: NodeId(2), nonce: 1 }, None),
            (Command::Begin { keyspace: 3, node: NodeId(4), nonce: 2 }, None),
            (Command::Replace { keyspace: 3, node: three, nonce: 3 }, Some(refused(Refusal::UnknownNode(three)))),
            (Command::Replace { keyspace: 3, node: NodeId(2), nonce: 1 }, Some(done(21))), // it has that disk
            (Command::Replace { keyspace: 3, node: NodeId(2), nonce: 3 }, Some(done(22))),
            (Command::Replace { keyspace: 3, node: NodeId(2), nonce: 3 }, Some(done(22))),
            (Command::Level(1), None),
        ] {
            assert_eq!(Command::from_bytes(command.to_bytes()), Ok(command.clone()));
            let answer = system.apply(1, &command);
            assert_eq!(Answer::from_bytes(answer.to_bytes()), Ok(answer.clone()));
            match expected {
                Some(expected) => assert_eq!(answer, expected, "{command:?}"),
                None => assert!(!matches!(answer, Answer::Refused(Refusal::Unfit(_))), "{command:?}: {answer:?}"),
            }
            let snapshot = system.snapshot();
            assert_eq!(State::from_bytes(snapshot.to_bytes()), Ok(snapshot));
        }
        let chain = &system.state().chains[&0];
        assert_eq!(chain.configuration.members(), [three, NodeId(2)]);
        assert_eq!(chain.configuration.prefix_len(), 6, "five changes were made, and three refused");
        assert!(!system.state().nodes.contains_key(&NodeId(1)), "who was removed and is in no chain is forgotten");
    }

    #[test]
    fn truncated_bytes_are_an_error() {
        let (system, command) = founded();
        let (command, snapshot) = (command.to_bytes(), system.snapshot().to_bytes());
        assert!((0..command.len()).all(|len| Command::from_bytes(command.slice(..len)).is_err()));
        assert!((0..snapshot.len()).all(|len| State::from_bytes(snapshot.slice(..len)).is_err()));
    }
}
