//! The Cluster service: lists, adds and removes members.
//!
//! etcd's member is a node here. A node that is a member of no chain, or that is still copying a chain's data, is
//! reported as a learner: it takes no part in writes.
//!
//! | call | here |
//! |------|------|
//! | list | the registered nodes, as this node knows them or, if linearizable, as the configuration master knows them |
//! | add | registers the node; `quorate node join` with the same address then writes what it starts from, on its machine |
//! | remove | other nodes take the node's place in its chains, and then the node is forgotten; refused if the rest would have no majority |
//! | update | changes the node's address |
//! | promote | always refused: a joining node is promoted automatically when it has caught up |

use quorate_control::swami::{self, Addresses, Chain, Command, Refusal, State};
use quorate_kv::Revision;
use quorate_model::NodeId;
use tonic::Status;

use crate::call::{Answer, CallContext};
use crate::errors::{self, EtcdError, OrStatus};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_frontend::{Error, RemovalError};
use quorate_node::config::is_address;

/// The configuration master's state, as this node knows it.
async fn known_state(cx: &CallContext) -> Result<State, Status> {
    Ok(cx.frontend.topology.decided().await.or_status()?.state)
}

/// Sends a command to the configuration master.
async fn decide(cx: &CallContext, command: Command) -> Answer<swami::Answer> {
    match cx.frontend.topology.decide(command).await.or_status()? {
        swami::Answer::Refused(refusal) => Err(refused(&refusal)),
        answer => Ok(answer),
    }
}

fn members(cx: &CallContext, state: &State) -> Vec<pb::Member> {
    if state.nodes.is_empty() {
        return configured(cx); // the cluster is still being founded
    }
    let members = state.nodes.iter().map(|(node, registered)| pb::Member {
        id: node.0.into(),
        name: if registered.has_begun() { name(cx, *node) } else { String::new() },
        peer_ur_ls: vec![peer_url(cx, &registered.addresses.peer)],
        client_ur_ls: if registered.has_begun() {
            vec![format!("{}://{}", client_scheme(cx), registered.addresses.client)]
        } else {
            Vec::new()
        },
        is_learner: is_learner(state, *node),
    });
    members.collect()
}

fn is_learner(state: &State, node: NodeId) -> bool {
    !state.members(0).contains(&node) && state.chains.values().all(|chain| !chain.configuration.is_member(node))
}

/// The cluster registers addresses without a scheme, so all nodes are listed with the scheme of this one.
fn client_scheme(cx: &CallContext) -> &str {
    let mut urls = cx.frontend.cluster.members.iter().flat_map(|member| &member.client_urls);
    urls.find_map(|url| url.split_once("://")).map_or("http", |(scheme, _)| scheme)
}

fn configured(cx: &CallContext) -> Vec<pb::Member> {
    let members = cx.frontend.cluster.members.iter().map(|member| pb::Member {
        id: member.id,
        name: member.name.clone(),
        peer_ur_ls: address(&member.peer_urls).iter().map(|address| peer_url(cx, address)).collect(),
        client_ur_ls: member.client_urls.clone(),
        is_learner: false,
    });
    members.collect()
}

fn peer_url(cx: &CallContext, address: &str) -> String {
    format!("{}://{address}", if cx.frontend.peers.dials_tls() { "https" } else { "http" })
}

/// The address in the URLs that a client gave. Whoever says `https` must not get plain TCP.
fn peer_address(cx: &CallContext, urls: &[String]) -> Result<String, Status> {
    if cx.frontend.peers.tls().is_none() && urls.iter().any(|url| url.starts_with("https://")) {
        return Err(Status::invalid_argument(
            "quorate: there is no TLS between these nodes: say http://, or configure [peer_tls]",
        ));
    }
    address(urls)
}

fn name(cx: &CallContext, node: NodeId) -> String {
    let known = cx.frontend.cluster.members.iter().find(|member| member.id == u64::from(node.0));
    known.map_or_else(|| format!("node{}", node.0), |member| member.name.clone())
}

/// Translates a member id of etcd's to a node id.
fn node(id: u64) -> Result<NodeId, Status> {
    u32::try_from(id).map(NodeId).map_err(|_| EtcdError::MemberNotFound.into())
}

fn refused(refusal: &Refusal) -> Status {
    match refusal {
        Refusal::UnknownNode(_) => EtcdError::MemberNotFound.into(),
        Refusal::Taken(_) => EtcdError::PeerUrlExists.into(),
        other => Status::failed_precondition(format!("quorate: {other}")),
    }
}

/// Takes the only address from etcd's list of URLs.
fn address(urls: &[String]) -> Result<String, Status> {
    let [url] = urls else {
        return Err(Status::invalid_argument("quorate: a node has one address for other nodes: give one URL"));
    };
    let address = match url.split_once("://") {
        Some(("http" | "https", host)) => host.trim_end_matches('/'),
        None => url,
        Some(_) => return Err(Status::invalid_argument("quorate: the URL of a node begins with http:// or https://")),
    };
    if !is_address(address) {
        return Err(Status::invalid_argument(format!("quorate: `{address}` is not an address like 10.0.0.1:2380")));
    }
    Ok(address.to_owned())
}

pub async fn list(cx: &CallContext, request: pb::MemberListRequest) -> Answer<pb::MemberListResponse> {
    cx.call_under_leader()?;
    let state = if request.linearizable {
        *cx.frontend.topology.newest_state().await.or_status()?
    } else {
        // Without an answer, the members from the configuration file are returned.
        known_state(cx).await.unwrap_or_default()
    };
    let mut members = members(cx, &state);
    // While a port serves both kinds, a client that takes its endpoints from this list must not fall back to plain text.
    if cx.caller.is_tls {
        for url in members.iter_mut().flat_map(|member| &mut member.client_ur_ls) {
            *url = url.replacen("http://", "https://", 1);
        }
    }
    Ok(pb::MemberListResponse { header: cx.header(Revision(0)), members })
}

pub async fn add(cx: &CallContext, request: pb::MemberAddRequest) -> Answer<pb::MemberAddResponse> {
    let addresses = Addresses { peer: peer_address(cx, &request.peer_ur_ls)?, client: String::new() };
    let before = cx.frontend.topology.newest_state().await.or_status()?;
    if before.nodes.values().any(|node| node.addresses.peer == addresses.peer) {
        return Err(EtcdError::PeerUrlExists.into());
    }
    let swami::Answer::Registered(node) = decide(cx, Command::Register(addresses)).await? else {
        return Err(errors::status(&Error::Unhealthy));
    };
    let state = cx.frontend.topology.newest_state().await.or_status()?;
    let members = members(cx, &state);
    let member = members.iter().find(|member| member.id == u64::from(node.0)).cloned();
    Ok(pb::MemberAddResponse { header: cx.header(Revision(0)), member, members })
}

pub async fn remove(cx: &CallContext, request: pb::MemberRemoveRequest) -> Answer<pb::MemberRemoveResponse> {
    let node = node(request.id)?;
    match cx.frontend.removals.remove(node, Command::Remove(node)).await {
        Ok(swami::Answer::Refused(refusal)) => return Err(refused(&refusal)),
        Ok(_) => {}
        // Clients of etcd recognize the error by its text, which therefore cannot have the reason.
        Err(RemovalError::Needed(_)) => return Err(errors::status(&Error::Unhealthy)),
        Err(RemovalError::Undecided(refusal)) => return Err(errors::status(&refusal.into())),
    }
    let members = members(cx, &known_state(cx).await?);
    Ok(pb::MemberRemoveResponse { header: cx.header(Revision(0)), members })
}

pub async fn update(cx: &CallContext, request: pb::MemberUpdateRequest) -> Answer<pb::MemberUpdateResponse> {
    let node = node(request.id)?;
    let state = known_state(cx).await?;
    let known = state.nodes.get(&node).ok_or(EtcdError::MemberNotFound)?;
    let addresses = Addresses { peer: peer_address(cx, &request.peer_ur_ls)?, client: known.addresses.client.clone() };
    decide(cx, Command::Update(node, addresses)).await?;
    let members = members(cx, &known_state(cx).await?);
    Ok(pb::MemberUpdateResponse { header: cx.header(Revision(0)), members })
}

pub async fn promote(cx: &CallContext, request: pb::MemberPromoteRequest) -> Answer<pb::MemberPromoteResponse> {
    let node = node(request.id)?;
    let state = known_state(cx).await?;
    let has_begun = state.nodes.get(&node).ok_or(EtcdError::MemberNotFound)?.has_begun();
    let is_in = |is: fn(&Chain, NodeId) -> bool| state.chains.values().any(|chain| is(chain, node));
    Err(if !is_learner(&state, node) {
        EtcdError::MemberNotLearner.into()
    } else if !has_begun
        || is_in(|chain, node| {
            chain.configuration.joiner() == Some(node)
                || chain.configuration.members().len() < chain.wanted_len as usize
        })
    {
        EtcdError::LearnerNotReady.into()
    } else if state.voters.is_some() {
        Status::failed_precondition(format!(
            "quorate: node {} gets a vote by itself, when it has caught up and replaces a voter or completes three or five",
            node.0
        ))
    } else {
        Status::failed_precondition(format!(
            "quorate: node {} takes the place of the next member that goes; `quorate chain resize` makes room for it now",
            node.0
        ))
    })
}
