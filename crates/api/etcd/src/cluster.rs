//! The Cluster service: lists, adds and removes members.
//!
//! etcd's member is a node here. `control/swami/members` says what these calls do to the default chain, and which nodes are learners.
//!
//! | call | here |
//! |------|------|
//! | list | the registered nodes, as this node knows them or, if linearizable, as the configuration master knows them |
//! | add | registers the node; `quorate etcd` or `quorate node join` with the same address then starts it on its machine |
//! | remove | answers when the node holds nothing any more, or after 3 s; refused if the rest would have no majority |
//! | update | changes the node's address |
//! | promote | succeeds when the learner has caught up |

use std::time::Duration;

use quorate_control::swami::{self, Addresses, Command, MemberCommand, MemberKind, Refusal, State};
use quorate_kv::Revision;
use quorate_model::{Feature, NodeId};
use tokio::time::timeout;
use tonic::Status;

use crate::call::{Answer, CallContext};
use crate::errors::{self, EtcdError, OrStatus};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_frontend::{Error, RemovalError};
use quorate_node::config::is_address;

/// How long a call waits for the feature level, and for a removed node to hand over what it has. etcdctl gives up after 5 s.
const LEVEL_WITHIN: Duration = Duration::from_secs(1);
const HANDOVER_WITHIN: Duration = Duration::from_secs(3);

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
    let member = |(node, registered): (&NodeId, &swami::Registered)| {
        let (described, Addresses { peer, client }) = (state.roster.description(*node), &registered.addresses);
        let mut member = pb::Member {
            id: node.0.into(),
            peer_ur_ls: vec![peer_url(cx, peer)],
            is_learner: state.is_learner(*node),
            ..pb::Member::default()
        };
        if registered.has_begun() {
            member.name = described.and_then(|it| it.name.clone()).unwrap_or_else(|| name(cx, *node));
            member.client_ur_ls = described.map(|it| it.client_urls.clone()).unwrap_or_default();
            // etcd's flags do not say where other founders serve clients, so the address for nodes stands in until they have started.
            if member.client_ur_ls.is_empty() && client != peer {
                member.client_ur_ls.push(format!("{}://{client}", client_scheme(cx)));
            }
        }
        member
    };
    state.nodes.iter().map(member).collect()
}

/// Whether the cluster knows the commands about members. A new cluster does a moment after it was founded.
async fn has_member_commands(cx: &CallContext) -> bool {
    let topology = &cx.frontend.topology;
    let _ = timeout(LEVEL_WITHIN, topology.reaches_level(1)).await; // a cluster that stays at level 0 is not new
    Feature::EtcdMembers.is_on(topology.level())
}

/// The cluster registers addresses without a scheme, so they are listed with the scheme of this node. While a port serves both kinds, a
/// client with TLS that takes its endpoints from the list must not fall back to plain text.
fn client_scheme(cx: &CallContext) -> &str {
    if cx.caller.is_tls {
        return "https";
    }
    let mut urls = cx.frontend.cluster.members.iter().flat_map(|member| &member.client_urls);
    urls.find_map(|url| url.split_once("://")).map_or("http", |(scheme, _)| scheme)
}

fn configured(cx: &CallContext) -> Vec<pb::Member> {
    let members = cx.frontend.cluster.members.iter().map(|member| pb::Member {
        id: member.id,
        name: member.name.clone(),
        peer_ur_ls: address(&member.peer_urls).iter().map(|address| peer_url(cx, address)).collect(),
        client_ur_ls: address(&member.client_urls).iter().map(|it| format!("{}://{it}", client_scheme(cx))).collect(),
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

/// A node has one address for other nodes. Of several URLs it is the first in their order, as for `quorate etcd`.
fn address(urls: &[String]) -> Result<String, Status> {
    let Some(url) = urls.iter().min() else {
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
    Ok(pb::MemberListResponse { header: cx.header(Revision(0)), members: members(cx, &state) })
}

pub async fn add(cx: &CallContext, request: pb::MemberAddRequest) -> Answer<pb::MemberAddResponse> {
    let addresses = Addresses { peer: peer_address(cx, &request.peer_ur_ls)?, client: String::new() };
    let before = cx.frontend.topology.newest_state().await.or_status()?;
    if before.nodes.values().any(|node| node.addresses.peer == addresses.peer) {
        return Err(EtcdError::PeerUrlExists.into());
    }
    let kind = if request.is_learner { MemberKind::Learner } else { MemberKind::Member };
    let command = if has_member_commands(cx).await {
        Command::Members(MemberCommand::Add(addresses.peer, kind))
    } else {
        Command::Register(addresses)
    };
    let swami::Answer::Registered(node) = decide(cx, command).await? else {
        return Err(errors::status(&Error::Unhealthy));
    };
    let state = cx.frontend.topology.newest_state().await.or_status()?;
    let members = members(cx, &state);
    let member = members.iter().find(|member| member.id == u64::from(node.0)).cloned();
    Ok(pb::MemberAddResponse { header: cx.header(Revision(0)), member, members })
}

pub async fn remove(cx: &CallContext, request: pb::MemberRemoveRequest) -> Answer<pb::MemberRemoveResponse> {
    let node = node(request.id)?;
    let command = if has_member_commands(cx).await {
        Command::Members(MemberCommand::Remove(node))
    } else {
        Command::Remove(node)
    };
    match cx.frontend.removals.remove(node, command).await {
        Ok(swami::Answer::Refused(refusal)) => return Err(refused(&refusal)),
        Ok(_) => {}
        // Clients of etcd recognize the error by its text, which therefore cannot have the reason.
        Err(RemovalError::Needed(_)) => return Err(errors::status(&Error::Unhealthy)),
        Err(RemovalError::Undecided(refusal)) => return Err(errors::status(&refusal.into())),
    }
    let _ = timeout(HANDOVER_WITHIN, cx.frontend.removals.until_removed(node)).await; // it goes on without this call
    let mut members = members(cx, &known_state(cx).await?);
    members.retain(|member| member.id != request.id);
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
    let state = cx.frontend.topology.newest_state().await.or_status()?;
    if !state.nodes.contains_key(&node) {
        return Err(EtcdError::MemberNotFound.into());
    }
    if !state.is_learner(node) {
        return Err(EtcdError::MemberNotLearner.into());
    }
    if !state.has_caught_up(node) {
        return Err(EtcdError::LearnerNotReady.into());
    }
    if !has_member_commands(cx).await {
        return Err(refused(&Refusal::Level(Feature::EtcdMembers.level())));
    }
    decide(cx, Command::Members(MemberCommand::Promote(node))).await?;
    let state = cx.frontend.topology.newest_state().await.or_status()?;
    Ok(pb::MemberPromoteResponse { header: cx.header(Revision(0)), members: members(cx, &state) })
}
