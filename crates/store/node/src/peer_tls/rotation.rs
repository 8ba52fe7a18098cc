//! A node's part in a change of the cluster's own CA. `control/swami/trust` has the stages.
//!
//! | the `_system` log says | this node |
//! |------------------------|-----------|
//! | nothing of a CA | proposes the one that it has |
//! | that a change is due | draws a secret and proposes its fingerprint; the first proposal wins |
//! | a later step than this node's | fetches missing secrets from other nodes over TLS, stores them, and uses them |
//! | this node's step | confirms it, once its links are replaced |

use anyhow::bail;
use futures_util::{StreamExt as _, stream};
use quorate_control::swami::trust::{Ca, Stage, TrustCommand};
use quorate_control::swami::{Command, State};
use quorate_model::Feature;
use quorate_protocols::paxos::log::Request;
use quorate_runtime::clock;
use quorate_runtime::net::AskError;
use tokio::sync::watch;

use super::own_ca::fingerprint;
use super::{CaRing, PeerTls};
use crate::config::{Config, Secret};
use crate::keyspace::{Directory, Keyspace};
use crate::membership::Membership;
use crate::question::Question;

/// How many nodes are asked for a secret at once.
const ASKED_COUNT_MAX: usize = 4;

/// The node that proposed the next CA has restarted before anybody stored its secret.
#[derive(Debug, thiserror::Error)]
#[error("no node has the new CA: another one takes its place as soon as no ticket is open")]
struct SecretLost;

/// See the module.
pub(super) struct Rotation<'a> {
    pub tls: &'a PeerTls,
    pub config: Config,
    pub keyspace: Keyspace,
    pub directory: watch::Receiver<Directory>,
    pub membership: Membership,
}

impl Rotation<'_> {
    /// Does what the table says.
    pub async fn step(&self) -> anyhow::Result<()> {
        let Directory { state, system, .. } = self.directory.borrow().clone();
        let me = self.config.node_id();
        // Until TLS is required, nothing shows that the other nodes were given the same secret.
        let takes_part =
            Feature::Tickets.is_on(state.level) && state.nodes.contains_key(&me) && self.tls.security().requires_tls();
        let Some(ring) = self.tls.secrets().ca.filter(|_| takes_part) else { return Ok(()) };
        let now_ms = clock::wall_ms();
        // A removed node must keep its links for as long as it votes.
        let may_change = state.trust.may_change_ca(now_ms) && system.iter().all(|node| state.nodes.contains_key(node));
        let keeps_ca = self.config.peer_tls.keep_ca == Some(true);
        let is_due = |ca: &Ca| if keeps_ca { ca.is_change_requested } else { state.is_ca_change_due() };
        let command = match &state.trust.ca {
            None => TrustCommand::Adopt(fingerprint(ring.issuing)),
            Some(ca) if ca.step < ring.step => return Ok(()), // this node's log is catching up
            Some(ca) if may_change && is_due(ca) => self.change(ca.step, now_ms),
            Some(ca) if ca.step > ring.step => match self.follow(ca, &state).await {
                Err(error) if may_change && ca.stage != Stage::Settled && error.is::<SecretLost>() => {
                    self.change(ca.step, now_ms)
                }
                followed => return followed,
            },
            // In the next stage, the others may close all links that are not replaced yet.
            Some(_) if self.tls.security().is_replacing_links() => return Ok(()),
            Some(ca) if !ca.confirmed.contains(&me) || is_stalled(ca, &state) => TrustCommand::Confirm(ca.step, me),
            Some(_) => return Ok(()),
        };
        let _ = self.keyspace.system(Request::Command(Command::Trust(command))).await; // the next step repeats it if need be
        Ok(())
    }

    /// Proposes a new CA at `step`. Its secret stays the same, since an unanswered proposal may still win.
    fn change(&self, step: u64, now_ms: u64) -> TrustCommand {
        let earlier = self.tls.0.proposed.borrow().filter(|(at, _)| *at == step);
        let secret = earlier.map_or_else(Secret::drawn, |(_, secret)| secret);
        self.tls.0.proposed.send_replace(Some((step, secret)));
        TrustCommand::Change { step, next: fingerprint(secret), now_ms }
    }

    async fn follow(&self, ca: &Ca, state: &State) -> anyhow::Result<()> {
        let mut secrets = Vec::new();
        for wanted in ca.trusted() {
            secrets.push(self.fetch(wanted, state).await?);
        }
        let ring = CaRing { step: ca.step, issuing: secrets[0], other: secrets.get(1).copied() };
        self.tls.change(move |source| source.set_ring(ring)).await?;
        self.membership.set_keys(&self.tls.gossip_keys()).await
    }

    async fn fetch(&self, wanted: &str, state: &State) -> anyhow::Result<Secret> {
        if let Some(secret) = self.tls.secret_of(wanted) {
            return Ok(secret);
        }
        let question = Question::SecretOf(wanted.to_owned());
        let others = state.nodes.iter().filter(|(node, _)| node.0 != self.config.node);
        let asked =
            others.map(|(node, known)| question.ask(&self.config, self.tls.security(), *node, &known.addresses.peer));
        let mut answers = stream::iter(asked).buffer_unordered(ASKED_COUNT_MAX);
        let mut is_lost = true;
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(secret) if fingerprint(secret) == wanted => return Ok(secret),
                Err(AskError::Refused(_)) => {}
                _ => is_lost = false,
            }
        }
        if is_lost {
            return Err(SecretLost.into());
        }
        bail!("no node that answers has the new CA: start or remove the nodes that are down")
    }
}

/// Whether the only nodes that had not confirmed were removed, so that the stage needs one more confirmation to end.
fn is_stalled(ca: &Ca, state: &State) -> bool {
    ca.stage != Stage::Settled && state.nodes.keys().all(|node| ca.confirmed.contains(node))
}
