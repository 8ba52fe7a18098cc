//! What a node asks another one on the port for nodes, outside of links. Questions and answers are JSON; `responder` answers them.

use quorate_model::NodeId;
use quorate_runtime::net::{self, AskError, Security, Stream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::{Config, Secret};
use crate::registration::Newcomer;

/// See the module.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Has the cluster decided that this node has run? The answer is a `bool`.
    HasRun(u32),
    /// Can you read this range of keys, written as in etcd's API? The answer is a `bool`.
    Serves { key: Vec<u8>, range_end: Vec<u8> },
    /// What is the secret of the CA with this fingerprint? The answer is a `Secret`.
    SecretOf(String),
    /// Register this node for the secret of a ticket. The answer is an `Admission`.
    Join(Secret, Newcomer),
    /// Register this pod of a StatefulSet, whose certificate names its host. The answer is a `Welcome`.
    Enter {
        cluster: String,
        newcomer: Newcomer,
        /// The peer address of a pod that is to get its number first.
        after: Option<String>,
    },
    /// Which of the registered nodes has these addresses? The answer is a `Claim`.
    Claim(Newcomer),
}

impl Question {
    /// Asks the node `to` at `address`, as the node of `config`.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        config: &Config,
        security: &Security,
        to: NodeId,
        address: &str,
    ) -> Result<T, AskError> {
        decode(&security.ask(&config.cluster, config.node_id(), to, address, encode(self)).await?)
    }

    /// Asks whichever node of the cluster of `config` is at `address`.
    pub async fn ask_unnumbered<T: DeserializeOwned>(
        &self,
        config: &Config,
        security: &Security,
        address: &str,
    ) -> Result<T, AskError> {
        decode(&security.ask_unnumbered(&config.cluster, address, encode(self)).await?)
    }

    /// Asks as a stranger.
    pub async fn ask_on<T: DeserializeOwned>(&self, stream: Stream) -> Result<T, AskError> {
        decode(&net::ask(stream, encode(self)).await?)
    }
}

pub(crate) fn encode(value: &impl Serialize) -> bytes::Bytes {
    serde_json::to_vec(value).expect("plain fields can be written").into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, AskError> {
    serde_json::from_slice(bytes)
        .map_err(|_| AskError::Refused("a message is not understood: compare the releases".into()))
}
