//! The Cluster service: lists, adds and removes members.
//!
//! etcd's member is a node here. A node that is a member of no chain, or that is still copying a chain's data, is
//! reported as a learner: it takes no part in writes.
//!
//! | call | here |
//! |------|------|
//! | list | the registered nodes, as this node knows them or, if linearizable, as the configuration master knows them |
//! | add | registers the node; `quorate node join` with the same address then writes what it starts from, on its machine |
//! | remove | other nodes take the node's place in its chains, and then the node is forgotten |
//! | update | changes the node's address |
//! | promote | always refused: a joining node is promoted automatically when it has caught up |

use quorate_control::swami::{Addresses, Answer, Chain, Command, Query, Refusal, State};
use quorate_model::NodeId;
use quorate_protocols::paxos::log::Request as LogRequest;
use tonic::{Request, Response, Status};

use super::call;
use super::convert::header_without_revision;
use crate::errors::{self, EtcdError, OrStatus};
use quorate_etcd_messages::etcdserverpb::{self as pb, cluster_server};
use quorate_frontend::{Error, Frontend};
use quorate_node::config::is_address;

/// The Cluster service.
#[derive(Clone, Debug)]
pub struct Cluster(pub Frontend);

impl Cluster {
    /// The configuration master's state, as this node knows it.
    async fn state(&self) -> Result<State, Status> {
        Ok(self.0.topology.decided().await.or_status()?.state)
    }

    /// Sends a request to the configuration master.
    async fn ask(&self, request: LogRequest<Command, Query>) -> Result<Answer, Status> {
        match self.0.topology.decide(request).await.or_status()? {
            Answer::Refused(refusal) => Err(refused(&refusal)),
            answer => Ok(answer),
        }
    }

    fn members(&self, state: &State) -> Vec<pb::Member> {
        if state.nodes.is_empty() {
            return self.configured(); // the cluster is still being founded
        }
        let is_learner = |node| state.chains.values().all(|chain| !chain.configuration.is_member(node));
        let members = state.nodes.iter().map(|(node, registered)| pb::Member {
            id: node.0.into(),
            name: if registered.has_begun() { self.name(*node) } else { String::new() },
            peer_ur_ls: vec![self.peer_url(&registered.addresses.peer)],
            client_ur_ls: if registered.has_begun() {
                vec![format!("{}://{}", self.client_scheme(), registered.addresses.client)]
            } else {
                Vec::new()
            },
            is_learner: is_learner(*node),
        });
        members.collect()
    }

    /// The cluster registers addresses without a scheme, so all nodes are listed with the scheme of this one.
    fn client_scheme(&self) -> &str {
        let mut urls = self.0.cluster.members.iter().flat_map(|member| &member.client_urls);
        urls.find_map(|url| url.split_once("://")).map_or("http", |(scheme, _)| scheme)
    }

    fn configured(&self) -> Vec<pb::Member> {
        let members = self.0.cluster.members.iter().map(|member| pb::Member {
            id: member.id,
            name: member.name.clone(),
            peer_ur_ls: address(&member.peer_urls).iter().map(|address| self.peer_url(address)).collect(),
            client_ur_ls: member.client_urls.clone(),
            is_learner: false,
        });
        members.collect()
    }

    fn peer_url(&self, address: &str) -> String {
        format!("{}://{address}", if self.0.peers.dials_tls() { "https" } else { "http" })
    }

    /// The address in the URLs that a client gave. Whoever says `https` must not get plain TCP.
    fn peer_address(&self, urls: &[String]) -> Result<String, Status> {
        if self.0.peers.tls().is_none() && urls.iter().any(|url| url.starts_with("https://")) {
            return Err(Status::invalid_argument(
                "quorate: there is no TLS between these nodes: say http://, or configure [peer_tls]",
            ));
        }
        address(urls)
    }

    fn name(&self, node: NodeId) -> String {
        let known = self.0.cluster.members.iter().find(|member| member.id == u64::from(node.0));
        known.map_or_else(|| format!("node{}", node.0), |member| member.name.clone())
    }

    /// Translates a member id of etcd's to a node id.
    fn node(id: u64) -> Result<NodeId, Status> {
        u32::try_from(id).map(NodeId).map_err(|_| EtcdError::MemberNotFound.into())
    }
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

#[tonic::async_trait]
impl cluster_server::Cluster for Cluster {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        self.0.leader.check(&call::of(&self.0, request.metadata()).or_status()?).or_status()?;
        let state = if request.get_ref().linearizable {
            match self.ask(LogRequest::Query(Query::Since(u64::MAX))).await? {
                Answer::Everything(state) => *state,
                _ => self.state().await?,
            }
        } else {
            // Without an answer, the members from the configuration file are returned.
            self.state().await.unwrap_or_default()
        };
        let header = Some(header_without_revision(&self.0));
        let mut members = self.members(&state);
        // While a port serves both kinds, a client that takes its endpoints from this list must not fall back to plain text.
        if call::caller(&request).is_tls {
            for url in members.iter_mut().flat_map(|member| &mut member.client_ur_ls) {
                *url = url.replacen("http://", "https://", 1);
            }
        }
        Ok(Response::new(pb::MemberListResponse { header, members }))
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let addresses = Addresses { peer: self.peer_address(&request.get_ref().peer_ur_ls)?, client: String::new() };
        let Answer::Everything(before) = self.ask(LogRequest::Query(Query::Since(u64::MAX))).await? else {
            return Err(errors::status(&Error::Unhealthy));
        };
        if before.nodes.values().any(|node| node.addresses.peer == addresses.peer) {
            return Err(EtcdError::PeerUrlExists.into());
        }
        let Answer::Registered(node) = self.ask(LogRequest::Command(Command::Register(addresses))).await? else {
            return Err(errors::status(&Error::Unhealthy));
        };
        let Answer::Everything(state) = self.ask(LogRequest::Query(Query::Since(u64::MAX))).await? else {
            return Err(errors::status(&Error::Unhealthy));
        };
        let members = self.members(&state);
        let member = members.iter().find(|member| member.id == u64::from(node.0)).cloned();
        Ok(Response::new(pb::MemberAddResponse { header: Some(header_without_revision(&self.0)), member, members }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        self.ask(LogRequest::Command(Command::Remove(Self::node(request.get_ref().id)?))).await?;
        let header = Some(header_without_revision(&self.0));
        let members = self.members(&self.state().await?);
        Ok(Response::new(pb::MemberRemoveResponse { header, members }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let request = request.into_inner();
        let node = Self::node(request.id)?;
        let state = self.state().await?;
        let known = state.nodes.get(&node).ok_or(EtcdError::MemberNotFound)?;
        let addresses =
            Addresses { peer: self.peer_address(&request.peer_ur_ls)?, client: known.addresses.client.clone() };
        self.ask(LogRequest::Command(Command::Update(node, addresses))).await?;
        let header = Some(header_without_revision(&self.0));
        let members = self.members(&self.state().await?);
        Ok(Response::new(pb::MemberUpdateResponse { header, members }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let node = Self::node(request.get_ref().id)?;
        let state = self.state().await?;
        let has_begun = state.nodes.get(&node).ok_or(EtcdError::MemberNotFound)?.has_begun();
        let is_in = |is: fn(&Chain, NodeId) -> bool| state.chains.values().any(|chain| is(chain, node));
        Err(if is_in(|chain, node| chain.configuration.is_member(node)) {
            EtcdError::MemberNotLearner.into()
        } else if !has_begun
            || is_in(|chain, node| {
                chain.configuration.joiner() == Some(node)
                    || chain.configuration.members().len() < chain.wanted_len as usize
            })
        {
            EtcdError::LearnerNotReady.into()
        } else {
            Status::failed_precondition(format!(
                "quorate: node {} takes the place of the next member that goes; `quorate chain resize` makes room for it now",
                node.0
            ))
        })
    }
}
