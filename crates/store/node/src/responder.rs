//! Answers the questions of nodes that start, repair their folder, fetch a new CA, or join with a ticket.
//!
//! | question | who may ask |
//! |----------|-------------|
//! | has this node run? do you serve these keys? | a node of the cluster |
//! | the secret of a CA | a node of the cluster, with TLS and its certificate |
//! | join | the holder of a ticket, with TLS |
//! | enter | a pod in this node's own domain, with a certificate for its host |
//! | claim | anybody who could pass for the node at that address: with TLS, by its certificate |

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, stream};
use quorate_control::swami::{Command, Registered, State};
use quorate_kv::Span;
use quorate_model::NodeId;
use quorate_protocols::paxos::log::Request;
use quorate_runtime::net::{self, Asker, Exchange};
use quorate_tls::host_of;

use crate::config::Secret;
use crate::keyspace::{Keyspace, Message};
use crate::peer_tls::{Admission, PeerTls, ticket_digest};
use crate::question::{Question, decode, encode};
use crate::registration::{Newcomer, Registrar, Welcome, current_state};

/// So many pods found a cluster. A StatefulSet with fewer is only paused, and none of its nodes leaves.
pub const FOUNDER_COUNT: u32 = 3;

/// How many questions are answered at once.
const ANSWERING_COUNT_MAX: usize = 8;

/// Hears what a stranger has shown, and which node that has admitted, or why it was refused.
pub type Audit = Box<dyn Fn(&str, Result<u32, &anyhow::Error>)>;

/// See the module.
pub struct Responder {
    /// The name of the cluster.
    pub cluster: String,
    /// The default keyspace.
    pub keyspace: Keyspace,
    /// The secrets of this node.
    pub tls: PeerTls,
    /// Says whether a linearizable read of these keys succeeds.
    pub serves: Box<dyn Fn(Span) -> LocalBoxFuture<'static, bool>>,
    /// If this node is a pod: the domain in which all pods of its cluster have their names.
    pub domain: Option<String>,
    /// The audit log.
    pub audit: Audit,
}

impl Responder {
    /// Answers until the future is dropped.
    pub fn run(self, exchange: Exchange<Message>) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let questions = stream::repeat(()).then(|()| exchange.next_question());
            questions.for_each_concurrent(ANSWERING_COUNT_MAX, |question| self.on_question(question)).await;
        })
    }

    async fn on_question(&self, question: net::Question) {
        let answer = self.answer(&question).await;
        let _ = question.answer.send(answer.map_err(|error| format!("{error:#}"))); // the asker may be gone
    }

    async fn answer(&self, question: &net::Question) -> anyhow::Result<Bytes> {
        Ok(match (decode(&question.body)?, question.asker) {
            (Question::HasRun(node), Asker::PlainNode | Asker::CertifiedNode(_)) => {
                encode(&self.has_run(NodeId(node)).await?)
            }
            (Question::Serves { key, range_end }, Asker::PlainNode | Asker::CertifiedNode(_)) => {
                encode(&(self.serves)(Span::of(key.into(), range_end.into())).await)
            }
            (Question::SecretOf(ca), Asker::CertifiedNode(node)) => {
                // A removed node keeps its links for a moment, and the new CA is meant to exclude it.
                ensure!(self.keyspace.cluster().await?.state.nodes.contains_key(&node), "node {} was removed", node.0);
                encode(&self.tls.secret_of(&ca).context("this node does not have that CA")?)
            }
            (Question::Join(ticket, newcomer), Asker::Stranger) => {
                let admission = self.admit(ticket, newcomer).await;
                (self.audit)("a ticket", admission.as_ref().map(|admission| admission.welcome.node));
                encode(&admission?)
            }
            (Question::Enter { cluster, newcomer, after }, Asker::Stranger) => {
                let entering = async {
                    self.tls.security().check_unnumbered(&question.chain, &self.cluster, &newcomer.peer)?;
                    ensure!(cluster == self.cluster, "this is the cluster {}, not {cluster}", self.cluster);
                    self.enter(newcomer, after).await
                };
                let welcome = entering.await;
                (self.audit)("a pod's certificate", welcome.as_ref().map(|welcome| welcome.node));
                encode(&welcome?)
            }
            (Question::Claim(newcomer), Asker::PlainStranger) => encode(&self.registrar().claim(newcomer).await?),
            (Question::Claim(newcomer), Asker::Stranger) => {
                self.tls.security().check_unnumbered(&question.chain, &self.cluster, &newcomer.peer)?;
                encode(&self.registrar().claim(newcomer).await?)
            }
            _ => bail!("only a node of the cluster may ask this, with its certificate"),
        })
    }

    async fn has_run(&self, node: NodeId) -> anyhow::Result<bool> {
        let has_run = |state: &State| state.nodes.get(&node).is_some_and(Registered::has_begun);
        // This never changes back, so a node that knows it can answer alone. A linearizable answer may need the vote of the node that asks.
        Ok(has_run(&self.keyspace.cluster().await?.state) || has_run(&*current_state(&self.keyspace).await?))
    }

    async fn enter(&self, newcomer: Newcomer, after: Option<String>) -> anyhow::Result<Welcome> {
        let domain = host_of(&newcomer.peer).split_once('.').map(|(_, domain)| domain);
        ensure!(domain.is_some() && domain == self.domain.as_deref(), "this node admits only pods of its own domain");
        let state = current_state(&self.keyspace).await?;
        let is_registered = |peer: &String| state.nodes.values().any(|node| node.addresses.peer == *peer);
        if let Some(after) = after.filter(|after| !is_registered(after) && !is_registered(&newcomer.peer)) {
            bail!("{after} is to get its number first");
        }
        let welcome = self.registrar().register(newcomer, None).await?;
        tracing::info!("a pod has entered as node {}", welcome.node);
        if welcome.is_new && welcome.node <= FOUNDER_COUNT && state.chains.contains_key(&0) {
            // The first pod has begun alone. The next two get the default keyspace, as if they had been founders.
            let len = state.wanted_copies(0).max(FOUNDER_COUNT);
            self.keyspace.system(Request::Command(Command::SetLength { chain: 0, len })).await?;
        }
        Ok(welcome)
    }

    fn registrar(&self) -> Registrar<'_> {
        let keyed = !self.tls.secrets().gossip_keys.is_empty();
        Registrar {
            keyspace: &self.keyspace,
            cluster: &self.cluster,
            keyed,
            has_tls: self.tls.security().tls().is_some(),
        }
    }

    async fn admit(&self, ticket: Secret, newcomer: Newcomer) -> anyhow::Result<Admission> {
        let welcome = self.registrar().register(newcomer, Some(ticket_digest(ticket))).await?;
        tracing::info!("a ticket has admitted node {}", welcome.node);
        Ok(Admission { welcome, secrets: self.tls.secrets() })
    }
}
