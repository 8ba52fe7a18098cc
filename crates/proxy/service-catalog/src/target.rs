//! A server that receives a service's requests. It is written as its address alone, unless it has other settings.

use std::fmt;

use schemars::JsonSchema;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::text::is_default;
use crate::{Protocol, Service, check_name, check_target_address, socket_path};

/// The group of a target that names none.
pub const DEFAULT_GROUP: &str = "default";
/// The largest weight of a target or a group.
pub const WEIGHT_MAX: u32 = 10_000;

/// One target of a service.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
#[schemars(!remote)]
pub struct Target {
    /// An IP address or a [DNS name](../proxy/targets.md#names), and a port, or `unix:/path`; not the service's own `listen` address.
    pub address: String,
    /// Its share within its group, from 0 to 10,000. Default: `1`.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub weight: u32,
    /// Its group in [an experiment](../proxy/experiments.md). Default: `"default"`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub group: Option<String>,
    /// Its own limit. Default: the service's.
    #[serde(default, skip_serializing_if = "is_default")]
    pub connections_max: Option<u32>,
    /// It gets no new clients. Default: `false`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub draining: bool,
    /// It [stands by](../proxy/targets.md#backups) for the other targets of its group. Default: `false`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backup: bool,
    /// The port of its health check. Default: `health.port`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub health_port: Option<u16>,
}

impl Target {
    /// A target with the default settings.
    pub fn new(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            weight: 1,
            group: None,
            connections_max: None,
            draining: false,
            backup: false,
            health_port: None,
        }
    }

    /// The name of its group.
    pub fn group(&self) -> &str {
        self.group.as_deref().unwrap_or(DEFAULT_GROUP)
    }

    /// Checks the values.
    ///
    /// # Errors
    /// What is wrong, and what to write instead.
    pub fn check(&self) -> Result<(), String> {
        let address = &self.address;
        check_target_address(address)?;
        if self.health_port == Some(0) {
            return Err(format!("health_port of {address} is 0: write a port, or leave it out"));
        }
        if self.weight > WEIGHT_MAX {
            return Err(format!("the weight of {address} is too large: write at most {WEIGHT_MAX}"));
        }
        if self.connections_max == Some(0) {
            return Err(format!("connections_max of {address} is 0: write at least 1, or leave it out for no limit"));
        }
        check_name(self.group()).map_err(|why| format!("the group of {address}: {why}"))
    }

    /// Whether a service can reach and check this target.
    pub(crate) fn check_way(&self, service: &Service) -> Result<(), String> {
        let (address, is_socket) = (&self.address, socket_path(&self.address).is_some());
        if self.health_port.is_some() && service.health.is_none() {
            return Err(format!("health_port of {address} has no effect without a check: add `health`, or remove it"));
        }
        if is_socket && service.protocol == Protocol::Udp {
            return Err(format!("a udp service cannot reach {address}: give a host and a port"));
        }
        if is_socket && service.target_tls.as_ref().is_some_and(|tls| tls.server_name.is_none()) {
            return Err(format!("{address} has no name that TLS could verify: add target_tls.server_name"));
        }
        Ok(())
    }
}

/// The settings of a target whose address is given elsewhere.
pub enum TargetSettings {}

impl JsonSchema for TargetSettings {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "TargetSettings".into()
    }

    fn json_schema(schemas: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let mut schema = Target::json_schema(schemas);
        schema.remove("required");
        if let Some(members) = schema.get_mut("properties").and_then(serde_json::Value::as_object_mut) {
            members.shift_remove("address");
        }
        schema
    }
}

impl Serialize for Target {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        if *self == Self::new(&self.address) {
            output.serialize_str(&self.address)
        } else {
            Self::serialize(self, output)
        }
    }
}

impl<'de> Deserialize<'de> for Target {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = Target;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an address like \"10.0.0.1:80\", or a table with the key `address`")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Target, E> {
                check_target_address(text).map(|()| Target::new(text)).map_err(E::custom)
            }

            fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Target, A::Error> {
                Target::deserialize(serde::de::value::MapAccessDeserializer::new(table))
            }
        }
        input.deserialize_any(Either)
    }
}

fn one() -> u32 {
    1
}

fn is_one(weight: &u32) -> bool {
    *weight == 1
}
