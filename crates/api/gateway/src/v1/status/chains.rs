//! The chains, put together from what each member says about itself, and what follows for writes.
//!
//! A node does this with the answers of the other nodes. The command line does the same with the answers at their ports for clients, where
//! a node has not heard from all.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::CanLose;
use crate::known::chains::{ChainList, ChainRow, OwnRow, PictureRows, VotersRow};

/// All chains, with how far each member is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Chains {
    /// The members of the `_system` log, which decides on the members of all chains.
    pub system: Vec<u32>,
    /// Those of them that have answered with their data.
    pub system_answered: BTreeSet<u32>,
    /// Those of them that have lost their data, and vote again when all others have answered them.
    #[serde(default)]
    pub system_lost: BTreeSet<u32>,
    /// Whether a majority of them is there, so that something can be decided.
    pub has_majority: bool,
    /// What can fail at once without losing a write or stopping a keyspace. `local` keyspaces do not count. Null if the node cannot tell, or
    /// was removed; ask again, or ask another node. Before you stop a node on it, ask with `max_age=0`.
    pub can_lose: Option<CanLose>,
    /// The chains, in the order of their keyspaces.
    pub chains: Vec<ChainReport>,
    /// The voters of the default keyspace, if it is of the kind `consensus`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voters: Option<VotersRow>,
    /// The nodes and links that are in trouble.
    #[serde(flatten)]
    pub picture: PictureRows,
}

/// A chain.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChainReport {
    /// The number of its keyspace.
    pub keyspace: u32,
    /// How many members it should have.
    pub wanted: u32,
    /// How many members it keeps at least.
    pub least_copies: u32,
    /// Whether writes wait until a member that has lost its data is replaced.
    pub held: bool,
    /// Whether the joiner has a whole copy, and follows from afar.
    #[serde(default)]
    pub is_followed: bool,
    /// How many joins and leaves led to its present members.
    pub prefix_len: u64,
    /// The node that decides on its members, as far as is known.
    pub swami: Option<u32>,
    /// Writes wait if it is `waiting` or `held`, and after one more failure if it is `no_spare_copy`.
    pub condition: Condition,
    /// Its members, head first, and then the joiner.
    pub members: Vec<MemberReport>,
}

/// What the length of a chain means for writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// It has the wanted members, of which one may follow from afar.
    Whole,
    /// It lacks members, and can lose another one.
    Short,
    /// It lacks members. If another one fails, writes wait.
    NoSpareCopy,
    /// It has never had its least copies, and writes are on fewer disks.
    Growing,
    /// Writes wait, because too few members are there and work.
    Waiting,
    /// Writes wait, because a member has lost its data. If all have, reads wait too.
    Held,
}

/// A member of a chain, or its joiner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberReport {
    /// Its number.
    pub node: u32,
    /// `head`, `middle`, `tail`, `alone` or `joiner`.
    #[schemars(extend("enum" = ["head", "middle", "tail", "alone", "joiner"]))]
    pub place: String,
    /// Its address for clients.
    pub client: String,
    /// What the node is registered for.
    pub wanted: String,
    /// What it says about itself; `None` if it did not answer.
    #[serde(flatten)]
    pub own: Option<OwnRow>,
    /// How many entries it has not committed that another member has. Null if it did not answer; the fields below are left out then.
    pub lag: Option<u64>,
}

/// What one node says about its places in all chains.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OwnRows {
    /// How many changes of the cluster it knows; 0 if it has lost its data.
    revision: u64,
    #[serde(default)]
    has_lost_vote: bool,
    /// By keyspace, where its loop runs.
    rows: BTreeMap<u32, OwnRow>,
}

impl From<&ChainList> for OwnRows {
    fn from(list: &ChainList) -> Self {
        let absent = OwnRow::absent();
        let running = list.chains.iter().filter(|chain| chain.own != absent);
        let rows = running.map(|chain| (chain.keyspace, chain.own.clone())).collect();
        Self { revision: list.revision, has_lost_vote: list.has_lost_vote, rows }
    }
}

impl OwnRows {
    /// Whether the node knows any chain, and has its vote. A node that has lost its disk learns of the chains first.
    pub(super) fn has_data(&self) -> bool {
        self.revision > 0 && !self.has_lost_vote
    }
}

impl Chains {
    /// The chains of `list`, before any member has answered. [`Chains::hear`] adds the answers, and [`Chains::judge`] comes last.
    #[must_use]
    pub fn of(list: &ChainList) -> Self {
        let chains = list.chains.iter().map(|row| ChainReport::of(list, row)).collect();
        Self {
            system: list.system.clone(),
            system_answered: BTreeSet::new(),
            system_lost: BTreeSet::new(),
            has_majority: false,
            can_lose: None,
            chains,
            voters: list.voters.clone(),
            picture: list.picture.clone(),
        }
    }

    /// Adds what `node` says about itself.
    pub fn hear(&mut self, node: u32, own: &OwnRows) {
        if self.system.contains(&node) {
            self.system_answered.extend(own.has_data().then_some(node));
            self.system_lost.extend(own.has_lost_vote.then_some(node));
        }
        for chain in &mut self.chains {
            if let Some(member) = chain.members.iter_mut().find(|member| member.node == node) {
                let row = own.rows.get(&chain.keyspace).cloned().unwrap_or_else(OwnRow::absent);
                // A node can copy a chain again before it has its vote back, and that chain may sleep.
                let may_sleep = own.has_lost_vote && chain.keyspace > 0 && !own.rows.contains_key(&chain.keyspace);
                if own.has_data() || row.serving || may_sleep {
                    member.own = Some(row);
                }
            }
        }
    }

    /// Draws the conclusions. The nodes in `presumed` count as there although they have not answered.
    pub fn judge(&mut self, presumed: &BTreeSet<u32>) {
        let is_there = |node: &&u32| self.system_answered.contains(node) || presumed.contains(node);
        self.has_majority = 2 * self.system.iter().filter(is_there).count() > self.system.len();
        for chain in &mut self.chains {
            chain.judge(presumed, &self.picture);
        }
    }

    /// Whether the node that was asked knows where the default keyspace is.
    #[must_use]
    pub fn is_founded(&self) -> bool {
        !self.chains.is_empty() || self.voters.is_some()
    }

    /// Whether all members of the chains and of the `_system` log have answered.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        let mut members = self.chains.iter().flat_map(|chain| &chain.members);
        self.system_answered.len() == self.system.len() && members.all(|member| member.own.is_some())
    }
}

impl ChainReport {
    fn of(list: &ChainList, row: &ChainRow) -> Self {
        let member = |(node, place): (u32, &str)| {
            let registered = list.nodes.iter().find(|registered| registered.node == node);
            let client = registered.map(|registered| registered.client.clone()).unwrap_or_default();
            let wanted = registered.map(|registered| registered.wanted.clone()).unwrap_or_default();
            MemberReport { node, place: place.to_owned(), client, wanted, own: None, lag: None }
        };
        let ChainRow { keyspace, wanted, least_copies, held, is_followed, prefix_len, swami, .. } = *row;
        Self {
            keyspace,
            wanted,
            least_copies: least_copies.max(1),
            held,
            is_followed,
            prefix_len,
            swami,
            condition: Condition::Whole,
            members: row.places().map(member).collect(),
        }
    }

    /// The members without the joiner.
    pub fn admitted(&self) -> impl Iterator<Item = &MemberReport> {
        self.members.iter().filter(|member| member.place != "joiner")
    }

    /// Whether all members have started anew with empty folders. They stay outside the chain then, and nothing takes them back.
    #[must_use]
    pub fn has_lost_all_copies(&self) -> bool {
        let is_empty = |own: &OwnRow| own.acts_on > 0 && own.standing == "none" && own.last == 0;
        self.admitted().all(|member| member.own.as_ref().is_some_and(is_empty))
    }

    fn judge(&mut self, presumed: &BTreeSet<u32>, picture: &PictureRows) {
        let count = self.admitted().count() as u32;
        let is_there = |member: &&MemberReport| member.own.is_some() || presumed.contains(&member.node);
        let there_count = self.admitted().filter(is_there).count() as u32;
        let working_count =
            self.admitted().filter(is_there).filter(|member| !picture.halts(member.node)).count() as u32;
        let followers = u32::from(self.is_followed && self.members.last().as_ref().is_some_and(is_there));
        self.condition = if self.held || self.has_lost_all_copies() {
            Condition::Held
        } else if working_count < count && working_count < self.least_copies {
            Condition::Waiting
        } else if count < self.least_copies {
            Condition::Growing
        } else if count + followers >= self.wanted {
            Condition::Whole
        } else if count + followers == self.least_copies {
            Condition::NoSpareCopy
        } else {
            Condition::Short
        };

        let committed = self.members.iter().filter_map(|member| Some(member.own.as_ref()?.committed)).max();
        for member in &mut self.members {
            if let Some(own) = &mut member.own {
                own.serving &= own.lease_ms > 0 || there_count == count; // without a lease, each read asks all members
                member.lag = committed.map(|committed| committed - own.committed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A chain that wants three members and keeps two, after these nodes have said what they have committed.
    fn judged(members: &[u32], committed: &[(u32, u64)], presumed: &[u32]) -> Chains {
        let members: Vec<_> = members.iter().map(|node| json!({ "node": node })).collect();
        let chain = json!({
            "keyspace": 0, "wanted": 3, "least_copies": 2, "prefix_len": 1, "members": members, "own": OwnRow::absent(),
        });
        let list = json!({ "asked": 1, "revision": 5, "system": [1, 2, 3], "nodes": [], "chains": [chain] });
        let mut chains = Chains::of(&serde_json::from_value(list).expect("a list"));
        for &(node, committed) in committed {
            let rows = BTreeMap::from([(0, OwnRow { committed, ..OwnRow::default() })]);
            chains.hear(node, &OwnRows { revision: 5, has_lost_vote: false, rows });
        }
        chains.judge(&presumed.iter().copied().collect());
        chains
    }

    #[test]
    fn writes_wait_only_when_too_few_members_are_there() {
        for (members, committed, presumed, condition, has_majority) in [
            (&[1, 2, 3][..], &[(1, 9), (2, 9)][..], &[][..], Condition::Whole, true),
            (&[1, 2], &[(1, 9), (2, 9)], &[], Condition::NoSpareCopy, true),
            (&[1, 2], &[(1, 9)], &[], Condition::Waiting, false),
            (&[1, 2], &[(1, 9)], &[2], Condition::NoSpareCopy, true),
            (&[1], &[(1, 9)], &[], Condition::Growing, false),
        ] {
            let chains = judged(members, committed, presumed);
            assert_eq!((chains.chains[0].condition, chains.has_majority), (condition, has_majority), "{members:?}");
        }
    }

    #[test]
    fn a_member_that_answers_and_halts_writes_is_no_copy_to_spare_and_a_follower_is_one() {
        let condition = |alter: fn(&mut Chains)| {
            let mut chains = judged(&[1, 2], &[(1, 9), (2, 9)], &[]);
            alter(&mut chains);
            chains.judge(&[3].into());
            chains.chains[0].condition
        };
        let full = |chains: &mut Chains| {
            let unfit = json!({ "node": 2, "trouble": "full_disk", "is_fault": true, "halts": true, "message": "" });
            chains.picture.unfit.push(serde_json::from_value(unfit).expect("a row"));
        };
        let followed = |chains: &mut Chains| {
            let chain = &mut chains.chains[0];
            chain.members.push(MemberReport { node: 3, place: "joiner".into(), ..chain.members[0].clone() });
            chain.is_followed = true;
        };
        assert_eq!((condition(full), condition(followed)), (Condition::Waiting, Condition::Whole));
    }

    #[test]
    fn the_lag_of_a_member_is_known_if_it_answers_also_after_a_trip_through_json() {
        let text = serde_json::to_string(&judged(&[1, 2, 3], &[(1, 7), (3, 9)], &[])).expect("JSON");
        let chains: Chains = serde_json::from_str(&text).expect("it was just written");
        let members = chains.chains[0].members.iter();
        let lags: Vec<_> = members.map(|member| (member.own.is_some(), member.lag)).collect();
        assert_eq!(lags, [(true, Some(2)), (false, None), (true, Some(0))]);
        assert!(!chains.is_complete());
    }
}
