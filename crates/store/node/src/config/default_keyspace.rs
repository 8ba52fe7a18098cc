//! The key `default_keyspace`: how the founders want the default keyspace to be replicated.

use quorate_control::swami::Replication;
use quorate_model::Feature;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Config;

/// The kinds that the default keyspace can have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DefaultKeyspace {
    /// A write is on the disks of all members, and each member answers reads by itself.
    #[default]
    Chain,
    /// A write is on the disks of a majority, as in etcd.
    Consensus,
}

impl DefaultKeyspace {
    /// The kind, as other keyspaces name it.
    #[must_use]
    pub fn replication(self) -> Replication {
        match self {
            Self::Chain => Replication::Chain,
            Self::Consensus => Replication::Consensus,
        }
    }

    /// What a file has to say for this kind. For a chain it says nothing, so that earlier releases can read it.
    #[must_use]
    pub fn setting_for(replication: Replication) -> Option<Self> {
        (replication == Replication::Consensus).then_some(Self::Consensus)
    }
}

impl Config {
    /// How the default keyspace is replicated, as far as this configuration says.
    #[must_use]
    pub fn default_replication(&self) -> Replication {
        self.default_keyspace.unwrap_or_default().replication()
    }

    pub(crate) fn check_default_keyspace(&self) -> Result<(), String> {
        let is_held_back = self.feature_level_max.is_some_and(|max| !Feature::DefaultConsensus.is_on(max));
        if is_held_back && self.default_replication() == Replication::Consensus {
            return Err(format!(
                "a default keyspace of the kind `consensus` needs {}: take `feature_level_max` out of the \
                 configuration",
                Feature::DefaultConsensus
            ));
        }
        Ok(())
    }
}
