//! Answers for a node that has no data yet, so that the members of a migration can compare their files before any of them imports one.

use std::sync::Arc;

use quorate_runtime::net::{Net, NetConfig, Security};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::config::Config;
use crate::keyspace::Message;
use crate::question::encode;
use crate::registration::{Claim, Offer};

/// Gives an offer as the answer to each question, until it is dropped.
pub struct Offering {
    _net: Net<Message>,
    _answering: JoinSet<()>,
}

impl Offering {
    /// Begins to answer on the node's port for other nodes.
    #[must_use]
    pub fn start(config: &Config, security: Security, peers: TcpListener, offer: Offer) -> Self {
        let settings = NetConfig { security, ..NetConfig::new(config.cluster.clone(), config.node_id(), [].into()) };
        let net = Net::<Message>::start(settings, peers, Arc::default());
        let (exchange, answer, mut answering) = (net.exchange(), encode(&Claim::Offers(offer)), JoinSet::new());
        answering.spawn(async move {
            loop {
                let _ = exchange.next_question().await.answer.send(Ok(answer.clone())); // the asker may be gone
            }
        });
        Self { _net: net, _answering: answering }
    }
}
