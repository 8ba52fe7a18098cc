//! Registers a new node, for a client that may do so or for the holder of a ticket.
//!
//! The node itself announces its address for clients when it starts. Until then it gets no work, and counts as new however often it is
//! registered.

use std::net::SocketAddr;

use quorate_control::swami::trust::TrustCommand;
use quorate_control::swami::{self, Addresses, Answer, Command, Query, Registered, State, Wanted};
use quorate_model::{Feature, NodeId};
use quorate_protocols::paxos::log::{Outcome, Request};
use quorate_runtime::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::{Config, DefaultKeyspace, MemberConfig, is_address};
use crate::keyspace::{Keyspace, Refusal};

/// A node that wants to be registered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Newcomer {
    /// The address where other nodes will find it.
    pub peer: String,
    /// The address where clients will find it.
    pub client: String,
}

/// What a registered node has to know to start.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Welcome {
    /// Its number.
    pub node: u32,
    /// Whether the node has never run. Otherwise it has run before, and its data is lost.
    pub is_new: bool,
    /// The name of the cluster.
    pub cluster: String,
    /// Whether gossip is encrypted with a secret key.
    pub keyed: bool,
    /// Whether the nodes dial each other with TLS.
    #[serde(default)]
    pub has_tls: bool,
    /// Whether the cluster holds the settings of keyspaces, so that the node's file need not repeat them.
    #[serde(default)]
    pub has_settings: bool,
    /// All nodes, including the new one.
    pub nodes: Vec<NodeAddress>,
    /// The members of the `_system` log, as far as the node that answered knows.
    pub system: Vec<u32>,
    /// The members of the chain, head first, or the voters of the default keyspace, as far as the node that answered knows.
    pub chain: Vec<u32>,
    /// The kind of the default keyspace, unless it is a chain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_keyspace: Option<DefaultKeyspace>,
}

impl Welcome {
    /// `config` for this node of this cluster.
    #[must_use]
    pub fn configure(&self, config: Config) -> Config {
        let member = |NodeAddress { node, peer, client }| MemberConfig { id: node, name: None, client, peer };
        Config {
            cluster: self.cluster.clone(),
            node: self.node,
            default_keyspace: config.default_keyspace.or(self.default_keyspace),
            chain: Some(self.chain.clone()),
            system: Some(self.system.clone()),
            members: self.nodes.iter().cloned().map(member).collect(),
            ..config
        }
    }
}

/// What a cluster says to a node that knows only its own addresses.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Claim {
    /// It is one of the nodes.
    Granted(Welcome),
    /// No node has its address.
    Unknown,
    /// The node that was asked knows of no cluster yet.
    Unfounded,
    /// The node that was asked waits to begin a cluster from a file of etcd's.
    Offers(Offer),
}

/// What a node says of the file that it is ready to import.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Offer {
    /// Stands for the token and the list of members in its flags.
    pub cluster: String,
    /// How many entries of etcd's log the file covers.
    pub index: u64,
}

/// The addresses of a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeAddress {
    /// Its number.
    pub node: u32,
    /// The address for other nodes.
    pub peer: String,
    /// The address for clients.
    pub client: String,
}

/// Why a node was not registered.
#[derive(Debug, thiserror::Error)]
pub enum RegistrationError {
    /// No node can have these addresses.
    #[error("{0}")]
    Invalid(String),
    /// Another node has one of the addresses.
    #[error("{0}")]
    Taken(String),
    /// The `_system` log refused.
    #[error(transparent)]
    Refused(#[from] swami::Refusal),
    /// The `_system` log did not answer.
    #[error(transparent)]
    Unavailable(#[from] Refusal),
}

/// A running node that registers others.
pub struct Registrar<'a> {
    /// Its default keyspace.
    pub keyspace: &'a Keyspace,
    /// The name of its cluster.
    pub cluster: &'a str,
    /// Whether its configuration has secret gossip keys.
    pub keyed: bool,
    /// Whether it dials other nodes with TLS.
    pub has_tls: bool,
}

impl Registrar<'_> {
    /// Registers a node. If `ticket` has the digest of a ticket, the same entry of the log uses that ticket up.
    ///
    /// # Errors
    /// See [`RegistrationError`].
    pub async fn register(&self, newcomer: Newcomer, ticket: Option<String>) -> Result<Welcome, RegistrationError> {
        newcomer.check_form()?;
        let before = current_state(self.keyspace).await?;
        let addresses = Addresses { peer: newcomer.peer.clone(), client: String::new() };
        let command = match ticket {
            Some(digest) => {
                // A stranger without a valid ticket learns no addresses, and writes nothing to the log.
                let now_ms = clock::wall_ms();
                before.trust.check_ticket(&digest, now_ms).map_err(swami::Refusal::Trust)?;
                Command::Trust(TrustCommand::Redeem { digest, now_ms, addresses })
            }
            None => Command::Register(addresses),
        };
        let is_new = newcomer.is_new_in(&before)?;
        let node = match self.keyspace.system(Request::Command(command)).await? {
            Outcome::Answer(Answer::Registered(node)) => node,
            Outcome::Answer(Answer::Refused(refusal)) => return Err(refusal.into()),
            _ => return Err(Refusal::Unknown.into()),
        };
        Ok(self.welcome(node, is_new, newcomer, &before).await?)
    }

    /// Finds a node by its address for other nodes, and registers nothing.
    ///
    /// # Errors
    /// When the `_system` log does not answer.
    pub async fn claim(&self, newcomer: Newcomer) -> Result<Claim, Refusal> {
        let find = |state: &State| {
            let mut staying = state.nodes.iter().filter(|(_, known)| known.wanted != Wanted::Leaving);
            staying
                .find(|(_, known)| known.addresses.peer == newcomer.peer)
                .map(|(node, known)| (*node, known.has_begun()))
        };
        let mut state = Box::new(self.keyspace.cluster().await?.state);
        if state.revision == 0 {
            return Ok(Claim::Unfounded);
        }
        // A linearizable answer may need the vote of the node that asks, if that is a member.
        if find(&state).is_none_or(|(_, has_begun)| !has_begun) {
            state = current_state(self.keyspace).await?;
        }
        let Some((node, has_begun)) = find(&state) else { return Ok(Claim::Unknown) };
        Ok(Claim::Granted(self.welcome(node, !has_begun, newcomer, &state).await?))
    }

    async fn welcome(
        &self,
        node: NodeId,
        is_new: bool,
        newcomer: Newcomer,
        before: &State,
    ) -> Result<Welcome, Refusal> {
        let cluster = self.keyspace.cluster().await?;
        let others = cluster.state.nodes.iter().filter(|(other, registered)| **other != node && registered.has_begun());
        let others = others.map(|(other, Registered { addresses, .. })| NodeAddress {
            node: other.0,
            peer: addresses.peer.clone(),
            client: addresses.client.clone(),
        });
        let itself = NodeAddress { node: node.0, peer: newcomer.peer, client: newcomer.client };
        let members = cluster.own.as_ref().map_or(before.members(0), |own| own.acts_on.members());
        Ok(Welcome {
            node: node.0,
            is_new,
            cluster: self.cluster.to_owned(),
            keyed: self.keyed,
            has_tls: self.has_tls,
            has_settings: Feature::ClusterSettings.is_on(before.level),
            nodes: others.chain([itself]).collect(),
            system: cluster.system.iter().map(|node| node.0).collect(),
            chain: members.iter().map(|node| node.0).collect(),
            default_keyspace: DefaultKeyspace::setting_for(before.default_replication()),
        })
    }
}

/// A linearizable read of the `_system` log's state.
///
/// # Errors
/// See [`Refusal`].
pub async fn current_state(keyspace: &Keyspace) -> Result<Box<State>, Refusal> {
    match keyspace.system(Request::Query(Query::Since(u64::MAX))).await? {
        Outcome::Answer(Answer::Everything(state)) => Ok(state),
        _ => Err(Refusal::Unknown),
    }
}

impl Newcomer {
    fn check_form(&self) -> Result<(), RegistrationError> {
        for address in [&self.peer, &self.client] {
            if !is_address(address) {
                return Err(RegistrationError::Invalid(format!("`{address}` is not an address like 10.0.0.1:2379")));
            }
            if address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified()) {
                return Err(RegistrationError::Invalid(format!(
                    "nobody reaches a node at {address}: name the address that others see; `listen_client` and `listen_peer` in \
                     its configuration may be another"
                )));
            }
        }
        Ok(())
    }

    /// Whether no node has run at these addresses. Fails if a node has only one of them.
    fn is_new_in(&self, state: &State) -> Result<bool, RegistrationError> {
        let Self { peer, client } = self;
        let begun: Vec<_> = state.nodes.iter().filter(|(_, node)| node.has_begun()).collect();
        let there = begun.iter().find(|(_, node)| node.addresses.peer == *peer);
        if let Some((NodeId(node), registered)) = there
            && registered.addresses.client != *client
        {
            return Err(RegistrationError::Taken(format!(
                "{peer} is where other nodes find node {node}, which has {} for clients: give a new node an address of its own, or name \
                 both of node {node} to register it again",
                registered.addresses.client
            )));
        }
        if client == peer {
            let why = format!("{client} is named twice: a node has one address for clients and one for other nodes");
            return Err(RegistrationError::Invalid(why));
        }
        let has = |node: &Addresses| {
            node.peer != *peer && [&node.client, &node.peer].into_iter().any(|has| has == client || has == peer)
        };
        if let Some((NodeId(other), _)) = begun.iter().find(|(_, node)| has(&node.addresses)) {
            let why = format!("node {other} has {client} or {peer}: give each node addresses of its own");
            return Err(RegistrationError::Taken(why));
        }
        Ok(there.is_none())
    }
}
