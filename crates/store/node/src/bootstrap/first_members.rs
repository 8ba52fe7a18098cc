//! The first members: the nodes with which this node's logs start. They are the members of the default chain and of the `_system` log
//! before anything was decided.
//! They also say whether the default keyspace is a chain at all.
//!
//! The first start of the node writes them to a file in the data folder, and each later start reads this file. All later decisions of the
//! cluster are in the logs. So the list of members in the present configuration neither founds nor decides anything; it only says where to
//! look for other nodes. If a node took that list for the members, an operator who shortens it could make the node decide alone, and
//! acknowledge writes that no other node has.
//!
//! | the folder has | the logs start with |
//! |----------------|---------------------|
//! | this file | its members |
//! | a log but no file, because an earlier release wrote it | the founding in the log; else what the node last knew of the cluster; else the configuration |
//! | neither | the configuration |
//!
//! Rejected: refusing to start with a configuration that differs. Nodes come and go, and nobody should have to edit a file on each node for
//! that.

use std::fs;
use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_control::swami::{self, Command, Replication, State, System};
use quorate_model::{NodeId, Pid, Wire as _};
use quorate_protocols::paxos::log::{self, Item, Members, Order};
use quorate_runtime::host::stream_of;
use quorate_runtime::net::{Founding, Introduction};
use quorate_runtime::wal::Disk;
use quorate_runtime::wal::inspect::{Row, inspect};
use serde::{Deserialize, Serialize};

use super::acquaintances::Acquaintances;
use super::{Bootstrap, cannot_write};
use crate::config::{Config, DefaultKeyspace, MemberConfig, voters_among};
use crate::folder;
use crate::keyspace::Record;

/// The name of the file.
const FILE: &str = "first-members.toml";

/// The first line of the file, and the start of its last line.
const HEAD: &str = "# With whom this node began. What was decided since is in its logs; this file stays as it is.\n";
const CHECKSUM: &str = "# checksum ";

/// The text after [`CHECKSUM`].
fn checksum(text: &str) -> String {
    format!("{:016x}\n", xxhash_rust::xxh3::xxh3_64(text.as_bytes()))
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstMembers {
    /// A random number, drawn when the node founded the cluster. `None` if the node joined, or if an earlier release founded the cluster.
    founding: Option<i64>,
    /// The members of the default chain, head first.
    chain: Vec<u32>,
    /// The voters of the default keyspace, if it is of the kind `consensus`. `chain` then only lists the founders.
    voters: Option<Vec<u32>>,
    /// The members of the `_system` log.
    system: Vec<u32>,
    /// All nodes of the cluster at that time, with their addresses.
    #[serde(rename = "member")]
    nodes: Vec<MemberConfig>,
}

impl FirstMembers {
    /// Finds the first members of a node that starts in this way. `log` is the log in its folder, if there was one before this start;
    /// `known` is what the node last knew of the cluster.
    ///
    /// # Errors
    /// When the file cannot be read, or the `default_keyspace` of the configuration cannot have its effect.
    pub fn of(config: &Config, bootstrap: Bootstrap, log: Option<&dyn Disk>, known: &State) -> anyhow::Result<Self> {
        let noted = Self::read(&config.data)?;
        if bootstrap == Bootstrap::Founds {
            ensure!(
                config.default_replication() == Replication::Chain || config.members.len() != 2,
                "of two founders, only one would keep a default keyspace of the kind `consensus`: list a third member, or leave \
                 `default_keyspace` out"
            );
            // An earlier start that was cut short may have told other nodes this number.
            let founding = noted.and_then(|noted| noted.founding).unwrap_or_else(|| rand::random_range(1..=i64::MAX));
            return Ok(Self { founding: Some(founding), ..Self::configured(config) });
        }
        let known = noted.or_else(|| Self::of_log(config, log?, known));
        let first = known.unwrap_or_else(|| Self::configured(config));
        let founded = first.replication();
        ensure!(
            config.default_keyspace.is_none_or(|configured| configured.replication() == founded),
            "this cluster was founded with a default keyspace of the kind `{}`, and that cannot change: take `default_keyspace` out of \
             the configuration. A new cluster that is restored from a snapshot can have another kind",
            founded.name()
        );
        first.complete(config, &State::default()).check_default_keyspace().map_err(anyhow::Error::msg)?;
        Ok(first)
    }

    /// How the default keyspace is replicated.
    #[must_use]
    pub fn replication(&self) -> Replication {
        if self.voters.is_some() { Replication::Consensus } else { Replication::Chain }
    }

    /// The voters with which the log of the default keyspace starts; `None` if it is a chain.
    #[must_use]
    pub fn voters(&self) -> Option<Vec<NodeId>> {
        Some(self.voters.as_ref()?.iter().copied().map(NodeId).collect())
    }

    /// How the default keyspace in the data folder of `config` is replicated. Without a readable file, the configuration says it.
    #[must_use]
    pub fn replication_in(config: &Config) -> Replication {
        let noted = Self::read(&config.data).ok().flatten();
        noted.map_or(config.default_replication(), |noted| noted.replication())
    }

    /// What the node tells other nodes about its founding when it connects.
    #[must_use]
    pub fn introduction(&self, config: &Config, bootstrap: Bootstrap) -> Introduction {
        let numbers = |nodes: &[u32], between| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(between);
        let founds = bootstrap == Bootstrap::Founds;
        let number = self.founding.map_or(0, i64::unsigned_abs);
        let default = match &self.voters {
            None => format!("the chain {}", numbers(&self.chain, " > ")),
            Some(voters) => {
                let (voters, all) = (numbers(voters, ", "), numbers(&self.chain, ", "));
                format!("default_keyspace = \"consensus\" on {voters} of the nodes {all}")
            }
        };
        let members = format!("{default}, decided by {}", numbers(&self.system, ", "));
        let founding = (founds || number > 0).then_some(Founding { members, number, is_first_epoch: founds });
        let acquaintances = Some(Arc::new(Acquaintances::read(&config.data)) as _);
        Introduction { founding, address: config.me().peer.clone(), known_nodes: acquaintances, founders: None }
    }

    /// The members that the configuration names.
    #[must_use]
    pub fn configured(config: &Config) -> Self {
        let numbers = |nodes: Vec<NodeId>| nodes.iter().map(|node| node.0).collect();
        let (chain, system) = (numbers(config.chain()), numbers(config.system()));
        // For a node that joins, `chain` has the voters of that time. They may lag behind the members of the `_system` log.
        let voters = config.chain.clone().unwrap_or_else(|| numbers(config.system()));
        let voters = (config.default_replication() == Replication::Consensus).then_some(voters);
        Self { founding: None, chain, voters, system, nodes: config.members.clone() }
    }

    /// Whether the file says that this node founded the cluster from this folder. [`FirstMembers::of`] reports a damaged file.
    pub(super) fn has_founding(data: &Path) -> bool {
        matches!(Self::read(data), Ok(Some(Self { founding: Some(_), .. })))
    }

    /// The members in the file, if there is one.
    fn read(data: &Path) -> anyhow::Result<Option<Self>> {
        let path = data.join(FILE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        // A damaged list might name wrong nodes, and this node would decide together with them.
        let text = String::from_utf8(bytes).ok();
        let whole =
            text.as_deref().and_then(|text| text.rsplit_once(CHECKSUM)).filter(|(text, sum)| *sum == checksum(text));
        let noted: Option<Self> = whole.and_then(|(text, _)| toml::from_str(text).ok());
        let noted = noted.filter(|noted| !noted.chain.is_empty() && !noted.system.is_empty());
        let noted = noted.with_context(|| format!("{} is damaged: put back a copy of the folder", path.display()))?;
        Ok(Some(noted))
    }

    /// Writes the file, unless it has these members already.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn write(&self, data: &Path) -> anyhow::Result<()> {
        if Self::read(data)?.as_ref() == Some(self) {
            return Ok(());
        }
        let text = toml::to_string(self).context("cannot write the first members")?;
        let text = format!("{HEAD}{text}");
        let whole = [&text, CHECKSUM, &checksum(&text)].concat();
        folder::replace_file(data, FILE, whole).with_context(|| cannot_write(data))
    }

    /// The first members according to a folder of an earlier release, which has no file: from the founding in the log, or else from what
    /// the node last knew of the cluster. `None` if the folder has neither.
    fn of_log(config: &Config, disk: &dyn Disk, known: &State) -> Option<Self> {
        let log = system_log(config, disk)?;
        let state = log.machine().state();
        if state.revision > 0 {
            let system = log.members().nodes().iter().map(|node| node.0).collect();
            return Some(Self { system, ..Self::decided(state)? });
        }
        let found = log.votes().find_map(|(_, vote)| match &vote.item {
            Item::Entry(entry) => match &entry.command {
                Order::Command(command @ (Command::Found { .. } | Command::FoundByConsensus { .. })) => Some(command),
                _ => None,
            },
            Item::Nothing => None,
        });
        let me = config.node;
        // `quorate node join` wrote the members of the `_system` log into the configuration. No other program writes them, and they are
        // ignored if they name only this node, so that it never decides alone because of them.
        let configured = config.system.clone().filter(|system| *system != [me]);
        if let Some(command) = found {
            let mut founded = System::default();
            quorate_model::Machine::apply(&mut founded, 1, command);
            let first = Self::decided(founded.state())?;
            return Some(Self { system: configured.unwrap_or(first.system), ..first });
        }
        // This node has voted for nothing, so it can leave the decisions to the other members.
        let mut first = Self::decided(known)?;
        first.system = configured.unwrap_or(first.system);
        first.system.retain(|node| *node != me);
        Some(first).filter(|first| !first.system.is_empty())
    }

    /// The nodes and the chain in `state`. They also determine the members of the `_system` log, if nothing else names them.
    fn decided(state: &State) -> Option<Self> {
        let chain: Vec<_> = state.members(0).iter().map(|node| node.0).collect();
        if chain.is_empty() {
            return None;
        }
        let voters = state.voters.as_ref().map(|_| chain.clone());
        let nodes: Vec<_> = nodes_of(state).collect();
        let others = nodes.iter().map(|node| node.id).filter(|node| !chain.contains(node));
        let all: Vec<_> = chain.iter().copied().chain(others).collect();
        Some(Self { founding: None, system: voters_among(&all), chain, voters, nodes })
    }

    /// The configuration, with these as the first members and with all nodes of the cluster. Nodes that the configuration leaves out get
    /// the address that this node last knew, or else their first one.
    #[must_use]
    pub fn complete(&self, config: &Config, known: &State) -> Config {
        let mut complete = config.clone();
        (complete.chain, complete.system) = (Some(self.chain.clone()), Some(self.system.clone()));
        complete.default_keyspace = DefaultKeyspace::setting_for(self.replication());
        for known in self.cluster(known) {
            let is_new =
                |other: &MemberConfig| other.id != known.id && other.client != known.client && other.peer != known.peer;
            if complete.members.iter().all(is_new) {
                complete.members.push(known);
            }
        }
        complete
    }

    /// Describes how the nodes in the configuration differ from the nodes of the cluster, if they do.
    #[must_use]
    pub fn difference(&self, config: &Config, known: &State) -> Option<String> {
        let numbers = |nodes: &[MemberConfig]| {
            let mut numbers: Vec<_> = nodes.iter().map(|node| node.id).collect();
            numbers.sort_unstable();
            numbers
        };
        let (listed, there) = (numbers(&config.members), numbers(&self.cluster(known)));
        (listed != there).then(|| {
            format!(
                "the configuration lists {}, and the cluster has {}. What the cluster decided counts: the list only says where to look for \
                 other nodes. Nodes come and go by `quorate node join` and `quorate node remove`",
                named(&listed),
                named(&there)
            )
        })
    }

    /// The nodes of the cluster, as far as this node knows.
    fn cluster(&self, known: &State) -> Vec<MemberConfig> {
        if known.revision > 0 { nodes_of(known).collect() } else { self.nodes.clone() }
    }
}

/// The nodes that have run, with their addresses.
fn nodes_of(state: &State) -> impl Iterator<Item = MemberConfig> {
    let begun = state.nodes.iter().filter(|(_, node)| node.has_begun());
    begun.map(|(id, node)| {
        let swami::Addresses { client, peer } = node.addresses.clone();
        MemberConfig { id: id.0, name: None, client, peer }
    })
}

/// This node's member of the `_system` log after it has replayed the log on `disk`. Errors in the log are reported later, when the log is
/// opened.
fn system_log(config: &Config, disk: &dyn Disk) -> Option<log::Node<System>> {
    let me = config.node_id();
    let members = Members::first(config.system()).ok()?;
    let mut member = log::Node::new(me, members, log::NodeOptions::default(), System::default());
    let own = stream_of(Pid::consensus(me.0, SYSTEM_KEYSPACE));
    let mut replay = |row, payload: Option<&[u8]>| {
        if let (Row::Record { stream, .. }, Some(payload)) = (row, payload)
            && stream == own
            && let Ok(Record::System(swami::Record(record))) = Record::from_bytes(Bytes::copy_from_slice(payload))
        {
            quorate_model::Process::replay(&mut member, record);
        }
        ControlFlow::Continue(())
    };
    inspect(disk, &mut replay).ok()?;
    Some(member)
}

/// `node 1` or `nodes 1, 2, 3`.
fn named(nodes: &[u32]) -> String {
    let numbers: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    format!("node{} {}", if nodes.len() == 1 { "" } else { "s" }, numbers.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The configuration of node 1, which lists `nodes`.
    fn listing(nodes: &[u32]) -> Config {
        let members =
            nodes.iter().map(|id| format!("[[member]]\nid = {id}\nclient = \"n{id}:1\"\npeer = \"n{id}:2\"\n"));
        let text = format!("cluster = \"c\"\nnode = 1\ndata = \"d\"\n{}", members.collect::<String>());
        toml::from_str(&text).expect("it is a configuration")
    }

    #[test]
    fn the_file_is_found_again_and_damage_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        assert_eq!(FirstMembers::read(folder.path()).expect("nothing"), None);
        let first = FirstMembers::configured(&listing(&[1, 2, 3, 4]));
        first.write(folder.path()).expect("noted");
        assert_eq!(FirstMembers::read(folder.path()).expect("read"), Some(first));
        let other = fs::read_to_string(folder.path().join(FILE)).expect("text").replace("id = 2", "id = 3");
        for damaged in ["", "x", "chain = []\nsystem = [1]\nmember = []\n", &other] {
            fs::write(folder.path().join(FILE), damaged).expect("written");
            assert!(FirstMembers::read(folder.path()).is_err(), "{damaged:?}");
        }
    }

    #[test]
    fn a_log_without_a_mark_resumes_only_after_a_founding_that_was_cut_short() {
        let folder = tempfile::tempdir().expect("a folder");
        let config = Config { data: folder.path().to_owned(), ..listing(&[1, 2, 3]) };
        assert_eq!(Bootstrap::of(&config, true, true), Bootstrap::LostDisk);
        FirstMembers { founding: Some(7), ..FirstMembers::configured(&config) }.write(&config.data).expect("noted");
        assert_eq!(Bootstrap::of(&config, true, false), Bootstrap::Founds);
        assert_eq!(Bootstrap::of(&config, true, true), Bootstrap::Resumes);
    }

    #[test]
    fn a_shorter_list_does_not_change_the_members_and_is_reported() {
        let (founded, nothing) = (listing(&[2, 1, 3, 4]), State::default());
        let first = FirstMembers::configured(&founded);
        assert_eq!(first.difference(&founded, &nothing), None);
        let short = listing(&[1]);
        let complete = first.complete(&short, &nothing);
        assert_eq!((complete.chain(), complete.system()), (founded.chain(), founded.system()));
        let known: Vec<_> = complete.members.iter().map(|member| member.id).collect();
        assert_eq!(known, [1, 2, 3, 4], "the node looks for all of them");
        let difference = first.difference(&short, &nothing).expect("they differ");
        assert!(difference.contains("lists node 1, and the cluster has nodes 1, 2, 3, 4"), "{difference}");
    }

    #[test]
    fn decisions_of_the_cluster_count_more_than_its_founding() {
        let first = FirstMembers::configured(&listing(&[1, 2, 3]));
        let mut decided = System::default();
        let at = |id| swami::Addresses { peer: format!("n{id}:2"), client: format!("n{id}:1") };
        let chains = [(0, swami::Founded { wanted_len: 2, members: vec![NodeId(1), NodeId(4)] })].into();
        let nodes = [1, 4].map(|id| (NodeId(id), at(id))).into();
        quorate_model::Machine::apply(&mut decided, 1, &Command::Found { nodes, chains });
        let known: Vec<_> =
            first.complete(&listing(&[1]), decided.state()).members.iter().map(|node| node.id).collect();
        assert_eq!(known, [1, 4], "nodes 2 and 3 were removed");
        assert_eq!(first.difference(&listing(&[4, 1]), decided.state()), None);
    }
}
