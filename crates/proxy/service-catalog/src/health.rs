//! How a proxy asks targets whether they can serve.

use std::path::{Component, PathBuf};
use std::time::Duration;

use quorate_timing::duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Protocol;
use crate::text::{is_default, words};

/// The longest text in a check.
const TEXT_BYTES_MAX: usize = 1024;

/// An active health check.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table like { path = \"/health\" }")]
pub struct Health {
    /// `http`: `GET` has a status from 200 to 399. `tcp`: the connection opens. `grpc`: `grpc.health.v1.Health/Check` answers `SERVING`.
    /// Default: `http`; `tcp` for a TCP or UDP service, unless `path`, `host` or `status` is given; `tcp` with `send` or `expect`.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: Option<HealthKind>,
    /// The path and query of an HTTP check. Default: `/`.
    pub path: String,
    /// The `Host` of an HTTP or gRPC check. Default: `target_tls.server_name`, or the target's address.
    #[serde(skip_serializing_if = "is_default")]
    pub host: Option<String>,
    /// The only status with which an HTTP check passes. Default: any from 200 to 399.
    #[serde(skip_serializing_if = "is_default")]
    pub status: Option<u16>,
    /// The service that a gRPC check asks about. Default: the whole server.
    #[serde(skip_serializing_if = "is_default")]
    pub grpc_service: Option<String>,
    /// What a TCP check sends. Default: nothing.
    #[serde(skip_serializing_if = "is_default")]
    pub send: Option<String>,
    /// A text that the first 16 KiB of the answer to a TCP check must contain. Default: none.
    #[serde(skip_serializing_if = "is_default")]
    pub expect: Option<String>,
    /// [A program](../proxy/health-and-dns.md#run-a-program) that is run instead, and passes with the exit status 0. Default: none.
    #[serde(skip_serializing_if = "is_default")]
    pub command: Option<PathBuf>,
    /// The check has TLS of its own, in place of `target_tls`. Default: `false`.
    #[serde(skip_serializing_if = "is_default")]
    pub tls: bool,
    /// With `tls`: the authorities of the targets' certificates, whose names are not checked. Default: any certificate passes.
    #[serde(skip_serializing_if = "is_default")]
    pub ca: Option<PathBuf>,
    /// Another port on the target's host. Default: the target's own.
    #[serde(skip_serializing_if = "is_default")]
    pub port: Option<u16>,
    /// The pause between two checks, which varies by a tenth. Default: `2s`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub interval: Duration,
    /// How long a check may take. Default: `2s`.
    #[serde(with = "duration::stored")]
    #[schemars(with = "String")]
    pub timeout: Duration,
    /// So many successes in a row make it healthy again. Default: 2.
    pub rise: u32,
    /// So many failures in a row make a target unhealthy. Default: 3.
    pub fall: u32,
}

impl Default for Health {
    fn default() -> Self {
        let (interval, timeout) = (Duration::from_secs(2), Duration::from_secs(2));
        Self {
            kind: None,
            path: "/".to_owned(),
            host: None,
            status: None,
            grpc_service: None,
            send: None,
            expect: None,
            command: None,
            tls: false,
            ca: None,
            port: None,
            interval,
            timeout,
            rise: 2,
            fall: 3,
        }
    }
}

impl Health {
    /// How to ask the targets of a service with this protocol.
    pub fn kind_for(&self, protocol: Protocol) -> HealthKind {
        let means_http = protocol.is_http() || self.path != "/" || self.host.is_some() || self.status.is_some();
        self.kind.unwrap_or(if means_http && !self.converses() { HealthKind::Http } else { HealthKind::Tcp })
    }

    fn converses(&self) -> bool {
        self.send.is_some() || self.expect.is_some()
    }

    fn check_command(&self) -> Result<(), String> {
        let Some(command) = &self.command else { return Ok(()) };
        if command.is_relative() || command.components().any(|part| part == Component::ParentDir) {
            return Err(
                "command is the absolute path of a program. With a cluster, the proxy needs its folder in --check-dirs"
                    .to_owned(),
            );
        }
        let Self { port, interval, timeout, rise, fall, .. } = *self;
        if *self != (Self { command: self.command.clone(), port, interval, timeout, rise, fall, ..Self::default() }) {
            return Err(
                "a command is the whole check: beside it, write only port, interval, timeout, rise and fall".to_owned()
            );
        }
        Ok(())
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        if self.interval.is_zero() || self.timeout.is_zero() || self.rise == 0 || self.fall == 0 {
            return Err("interval, timeout, rise and fall must be more than 0".to_owned());
        }
        let is_made_of = |text: &str, signs: &str| {
            (1..=TEXT_BYTES_MAX).contains(&text.len())
                && text.chars().all(|sign| sign.is_ascii_alphanumeric() || signs.contains(sign))
        };
        self.check_command()?;
        let kind = self.kind_for(Protocol::Http);
        let wrong = [
            (
                self.converses() && kind != HealthKind::Tcp,
                "send and expect need kind = \"tcp\", which has no path: write the whole request in send",
            ),
            (
                [&self.send, &self.expect]
                    .into_iter()
                    .flatten()
                    .any(|text| !(1..=TEXT_BYTES_MAX).contains(&text.len())),
                "send and expect have 1 to 1024 bytes",
            ),
            (self.ca.is_some() && !self.tls, "ca needs tls = true"),
            (
                !self.path.starts_with('/') || !is_made_of(&self.path, "-._~!$&'()*+,;=:@/?%"),
                "path must look like /health?full=1: begin it with /, and percent-encode spaces and other signs",
            ),
            (
                self.host.as_ref().is_some_and(|host| !is_made_of(host, "-._:[]")),
                "host must look like example.com or example.com:8080",
            ),
            (
                self.grpc_service.as_ref().is_some_and(|name| name.len() > TEXT_BYTES_MAX),
                "grpc_service is too long: write at most 1024 bytes",
            ),
            (self.status.is_some_and(|status| !(200..600).contains(&status)), "status must be from 200 to 599"),
            (self.status.is_some() && kind != HealthKind::Http, "status needs kind = \"http\""),
            (self.port == Some(0), "port must be more than 0"),
            (self.path != "/" && kind != HealthKind::Http, "path needs kind = \"http\", which has no send or expect"),
            (self.host.is_some() && kind == HealthKind::Tcp, "host has no effect with kind = \"tcp\": remove it"),
            (self.grpc_service.is_some() && kind != HealthKind::Grpc, "grpc_service needs kind = \"grpc\""),
        ];
        wrong.into_iter().find(|(is_wrong, _)| *is_wrong).map_or(Ok(()), |(_, why)| Err(why.to_owned()))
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
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Agent {
    /// Its port on the target's host.
    pub port: u16,
    /// The time between two questions. Default: `2s`.
    #[serde(default = "agent_interval", with = "duration::stored")]
    #[schemars(with = "String")]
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
