//! etcd's term, which is the length of the default chain's configuration log. Clients such as Patroni remember the highest term of any
//! node, and leave a node that reports a lower one. But nodes learn of a configuration at different moments, and forget one that was not on
//! disk yet. So a node distinguishes the term that it *knows* from the term that it has *announced*, and reports only the latter.
//!
//! | at | event | does | sends |
//! |----|-------|------|-------|
//! | node | a call or a pulse, while it knows more than it has announced | the call waits | all nodes: the term that it knows |
//! | other node | that term | knows it | the term that it knows |
//! | node | all members have answered | knows their terms; has announced its own, or begins again with a higher one | |
//! | member | a forwarded request | as for a call | with the answer: the term that it has announced |
//!
//! **A call reports at least the term of each answer that was complete before it began.** (1) That term was announced, so all members knew
//! it. (2) A call at a member waits until the member has announced what it knows. (3) A node that starts has announced nothing, so its
//! first call learns the term from the others. (4) A node that forwards a call takes the term from the answer.
//!
//! A member that does not answer is not waited for once it has left the chain, and never for longer than [`ANSWER_WITHIN`]. It may report
//! a lower term until it hears from the others, as a member of etcd does that is cut off.
//!
//! If the default keyspace is of the kind `consensus`, the term counts its leaders, and a node reports the term that it knows, as in etcd.
//! A failed voter never leaves, so each election would delay all calls for [`ANSWER_WITHIN`].

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use quorate_model::NodeId;
use tokio::time::{Instant, timeout_at};

use super::Peers;
use crate::cluster::Topology;

/// How long an announcement may delay calls. It covers a new connection and a request at round trips of 300 ms.
const ANSWER_WITHIN: Duration = Duration::from_millis(1_500);
/// The pause before a member is asked again whose connection is not open yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How often to look for a new term while no call comes.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// The term that this node has announced; see the module.
#[derive(Clone)]
pub struct Term {
    topology: Arc<Topology>,
    peers: Arc<Peers>,
    /// Held while this gateway announces a term.
    announcing: Arc<tokio::sync::Mutex<()>>,
}

impl Term {
    pub(crate) fn new(topology: Arc<Topology>, peers: Arc<Peers>) -> Self {
        Self { topology, peers, announcing: Arc::default() }
    }

    /// The term for the headers of etcd's API. A call awaits [`Term::announce`] before it begins.
    #[must_use]
    pub fn announced(&self) -> u64 {
        self.topology.keyspace.announced_term()
    }

    /// Returns when this node has announced the term that it knows now.
    pub async fn announce(&self) {
        let known = self.topology.keyspace.term();
        if known > self.announced() {
            self.announce_in_turn(known).await;
        }
    }

    /// Announces each term without waiting for a call, so that the headers of watches have it, too.
    pub(crate) async fn follow(&self) {
        loop {
            self.announce().await;
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    fn announce_in_turn(&self, known: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.topology.state().voters.is_some() {
                return self.topology.keyspace.on_announced_term(known);
            }
            let turn = Arc::clone(&self.announcing).lock_owned().await;
            if known > self.announced() {
                let this = self.clone();
                // A task of its own completes the announcement, even if each client gives up earlier.
                let announcing = tokio::spawn(async move {
                    this.announce_to_all().await;
                    drop(turn);
                });
                let _ = announcing.await; // it fails only when the node stops
            }
        })
    }

    async fn announce_to_all(&self) {
        let until = Instant::now() + ANSWER_WITHIN;
        // The chain's member may hear before the directory does that a node has left.
        let own = timeout_at(until, self.topology.keyspace.own()).await.ok().and_then(Result::ok);
        let is_member = |node: NodeId| own.as_ref().is_none_or(|own| own.acts_on.is_member(node));
        let state = self.topology.state();
        loop {
            let term = self.topology.keyspace.term();
            let mut awaited = Vec::new();
            for node in state.nodes.keys().copied().filter(|node| *node != self.topology.me()) {
                let this = self.clone();
                let told = tokio::spawn(async move { timeout_at(until, this.announce_to(node, term)).await });
                if is_member(node) {
                    awaited.push(async move {
                        tokio::select! {
                            _ = told => {}
                            () = self.topology.until_left(0, node) => {}
                        }
                    });
                }
            }
            join_all(awaited).await;
            let known = self.topology.keyspace.term();
            if known == term || Instant::now() >= until {
                return self.topology.keyspace.on_announced_term(known);
            }
        }
    }

    /// Returns when `node` knows the term, or does not run: then it asks for the term when it starts.
    async fn announce_to(&self, node: NodeId, term: u64) {
        loop {
            match self.peers.exchange_terms(node, term).await {
                Some(known) => return self.topology.keyspace.on_term(known),
                None if self.peers.may_reach(node) => tokio::time::sleep(RETRY_INTERVAL).await,
                None => return,
            }
        }
    }
}
