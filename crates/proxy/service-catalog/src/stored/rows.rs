//! The services as `/v1/services` and the commands show them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Service;
#[cfg(doc)]
use crate::Target;

/// The answer to `GET /v1/services`.
#[derive(Serialize, Deserialize, Debug, JsonSchema)]
pub struct ServiceList {
    /// All services, by name.
    pub services: Vec<ServiceRow>,
}

/// A service in an answer of `/v1/services`.
#[derive(Serialize, Deserialize, Clone, Debug, JsonSchema)]
pub struct ServiceRow {
    /// Its name.
    pub name: String,
    /// The revision of its settings.
    pub revision: u64,
    /// A [`Service`] without targets. Defaults are left out.
    // Plain JSON, so that a client of an earlier release can show it.
    #[schemars(with = "Service")]
    pub settings: Value,
    /// Its targets, by address.
    pub targets: Vec<TargetRow>,
    /// What is wrong with its keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// Its settings that have no effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A target in an answer of `/v1/services`.
#[derive(Serialize, Deserialize, Clone, Debug, JsonSchema)]
pub struct TargetRow {
    /// See [`Target::address`].
    pub address: String,
    /// See [`Target::weight`].
    pub weight: u32,
    /// See [`Target::group`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// See [`Target::connections_max`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections_max: Option<u32>,
    /// See [`Target::draining`].
    pub draining: bool,
    /// Whether it is used only while the other targets of its group cannot be.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub backup: bool,
    /// See [`Target::health_port`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_port: Option<u16>,
    /// The revision of its key.
    pub revision: u64,
    /// The lease that it disappears with, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

/// The answer to a change.
#[derive(Serialize, Deserialize, Debug, JsonSchema)]
#[schemars(rename = "ServiceChanged")]
pub struct Changed {
    /// The revision of the change.
    pub revision: u64,
    /// False after a dry run, and if there was nothing to delete.
    pub changed: bool,
    /// The settings that have no effect after the change: those of its service, and those of others that had one before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
