//! The value of the key that a running proxy keeps.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Where a running proxy gives its report.
#[derive(Serialize, Deserialize, Clone, Debug)]
pub struct RunningProxy {
    /// The name of its machine.
    pub host: String,
    /// Its admin address.
    pub admin: String,
    /// What `/report` demands.
    pub token: String,
    /// How far it has followed the services. Proxies of 0.2.0 do not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken: Option<Taken>,
}

/// Which changes of services a proxy has taken.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct Taken {
    /// It has taken or refused every change up to this revision.
    pub revision: u64,
    /// The services with the newest changes that it refuses, each with the revision of that change.
    pub refused: BTreeMap<String, u64>,
}
