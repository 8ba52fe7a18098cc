//! How a proxy asks targets whether they can serve.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::duration;
use crate::text::words;

/// An active health check.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[serde(default, deny_unknown_fields)]
pub struct Health {
    /// How to ask. Default: `http`.
    pub kind: HealthKind,
    /// The path of an HTTP check. Default: `/`.
    pub path: String,
    /// The time between two checks. Default: 2 s.
    #[serde(with = "duration")]
    pub interval: Duration,
    /// How long a check may take. Default: 2 s.
    #[serde(with = "duration")]
    pub timeout: Duration,
    /// After how many good checks in a row a target is healthy again. Default: 2.
    pub rise: u32,
    /// After how many bad checks in a row a target is unhealthy. Default: 3.
    pub fall: u32,
}

impl Default for Health {
    fn default() -> Self {
        let (interval, timeout) = (Duration::from_secs(2), Duration::from_secs(2));
        Self { kind: HealthKind::Http, path: "/".to_owned(), interval, timeout, rise: 2, fall: 3 }
    }
}

impl Health {
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.interval.is_zero() || self.timeout.is_zero() || self.rise == 0 || self.fall == 0 {
            return Err("interval, timeout, rise and fall must be more than 0".to_owned());
        }
        Ok(())
    }
}

/// The protocol of a health check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HealthKind {
    /// A GET request.
    Http,
    /// A connection.
    Tcp,
    /// The gRPC health checking protocol.
    Grpc,
}
words!(HealthKind { Http = "http", Tcp = "tcp", Grpc = "grpc" });

/// A program next to each target that answers with a line of HAProxy's agent check.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(deny_unknown_fields)]
pub struct Agent {
    /// Its port on the target's host.
    pub port: u16,
    /// The time between two questions. Default: 2 s.
    #[serde(default = "agent_interval", with = "duration")]
    pub interval: Duration,
}

impl Agent {
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.port == 0 || self.interval.is_zero() {
            return Err("port and interval must be more than 0".to_owned());
        }
        Ok(())
    }
}

fn agent_interval() -> Duration {
    Duration::from_secs(2)
}
