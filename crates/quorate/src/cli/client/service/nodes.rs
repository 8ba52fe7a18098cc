//! A connection to one node at a time, for commands that run for months.

use crate::cli::channel::Channel;
use crate::cli::client::{Target, refusal};

/// The nodes of `--endpoints`, of which one is in use.
pub(super) struct Nodes {
    pub target: Target,
    at: usize,
    channel: Option<Channel>,
}

impl Nodes {
    pub fn new(target: &Target) -> Self {
        Self { target: target.clone(), at: 0, channel: None }
    }

    /// The connection to the node in use.
    pub async fn channel(&mut self) -> anyhow::Result<Channel> {
        if let Some(channel) = &self.channel {
            return Ok(channel.clone());
        }
        let address = &self.target.endpoints[self.at];
        let channel = self.target.connect_to(address).await.map_err(|why| anyhow::anyhow!("{address}: {why:#}"))?;
        Ok(self.channel.insert(channel).clone())
    }

    /// Only the node in use, for a request that must not wait for a stalled one.
    pub fn current(&self) -> Target {
        Target { endpoints: self.target.endpoints.only(&self.target.endpoints[self.at]), ..self.target.clone() }
    }

    /// Turns to the next node. Starting with the first one again would stay with a node that accepts connections but is cut off.
    pub fn leave(&mut self) {
        self.channel = None;
        self.at = (self.at + 1) % self.target.endpoints.len();
    }
}

/// An error in one line.
pub(super) fn explained(error: &anyhow::Error) -> String {
    match error.downcast_ref::<tonic::Status>() {
        Some(status) if std::error::Error::source(status).is_some() => "the connection to the node broke".to_owned(),
        Some(status) => refusal(status),
        None => format!("{error:#}"),
    }
}
