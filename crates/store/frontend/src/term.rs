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

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_model::NodeId;
use tokio::time::{Instant, timeout_at};

use crate::Frontend;

/// From this feature level on, all nodes understand announcements.
const LEVEL: u32 = 5;
/// How long an announcement may delay calls. It covers a new connection and a request at round trips of 300 ms.
const ANSWER_WITHIN: Duration = Duration::from_millis(1_500);
/// The pause before a member is asked again whose connection is not open yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

impl Frontend {
    /// The term for the headers of etcd's API. A call awaits [`Frontend::announce_term`] before it begins.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.leases.announced_term()
    }

    /// Whether [`Frontend::announce_term`] has nothing to do.
    #[must_use]
    pub fn is_term_announced(&self) -> bool {
        self.leases.term() <= self.term()
    }

    /// Returns when this node has announced the term that it knows now.
    pub async fn announce_term(&self) {
        let known = self.leases.term();
        if known <= self.term() {
            return;
        }
        if self.mounts.directory().borrow().state.level < LEVEL {
            return self.leases.on_announced_term(known);
        }
        let turn = Arc::clone(&self.announcing).lock_owned().await;
        if known > self.term() {
            let frontend = self.clone();
            // A task of its own completes the announcement, even if each client gives up earlier.
            let announcing = tokio::spawn(async move {
                frontend.announce_to_all().await;
                drop(turn);
            });
            let _ = announcing.await; // it fails only when the node stops
        }
    }

    async fn announce_to_all(&self) {
        let until = Instant::now() + ANSWER_WITHIN;
        // The chain's member may hear before the directory does that a node has left.
        let own = timeout_at(until, self.leases.own()).await.ok().and_then(Result::ok);
        let is_member = |node: NodeId| own.as_ref().is_none_or(|own| own.acts_on.is_member(node));
        let state = Arc::clone(&self.mounts.directory().borrow().state);
        loop {
            let term = self.leases.term();
            let mut awaited = Vec::new();
            for node in state.nodes.keys().copied().filter(|node| *node != self.cluster.me()) {
                let frontend = self.clone();
                let told = tokio::spawn(async move { timeout_at(until, frontend.announce_to(node, term)).await });
                if is_member(node) {
                    awaited.push(async move {
                        tokio::select! {
                            _ = told => {}
                            () = self.until_left(0, node) => {}
                        }
                    });
                }
            }
            join_all(awaited).await;
            let known = self.leases.term();
            if known == term || Instant::now() >= until {
                return self.leases.on_announced_term(known);
            }
        }
    }

    /// Returns when `node` knows the term, or does not run: then it asks for the term when it starts.
    async fn announce_to(&self, node: NodeId, term: u64) {
        loop {
            match self.peers.exchange_terms(node, term).await {
                Some(known) => return self.leases.on_term(known),
                None if self.peers.may_reach(node) => tokio::time::sleep(RETRY_INTERVAL).await,
                None => return,
            }
        }
    }
}
