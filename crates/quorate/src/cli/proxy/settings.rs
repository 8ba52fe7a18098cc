//! The settings of a service on the command line: common ones as flags, any by `--set`, and all by a file.
//!
//! They become one JSON merge patch, so that the node alone decides what is valid, and this program can set what a newer node knows.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use quorate_service_catalog::FILE_BYTES_MAX;
use serde_json::{Value, json};

/// How many tables a key of `--set` may lead through.
const DEPTH_MAX: usize = 8;

/// The settings of a service.
#[derive(clap::Args, Debug)]
pub struct Settings {
    /// All settings, as TOML or JSON, with the keys of [services.NAME] in a proxy's file; `-` is standard input. Flags override it.
    #[arg(long)]
    pub(super) file: Option<PathBuf>,
    /// Makes it a site with these names, like example.com or *.example.com. Without --listen it has HTTPS on the proxies' own ports.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Where proxies listen, like 127.0.0.1:8080, or :8080 for all addresses.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    listen: Vec<String>,
    /// The targets, in place of all that have no lease.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    to: Vec<String>,
    /// What clients speak: http (the default), http2, tcp or udp.
    #[arg(long)]
    protocol: Option<String>,
    /// How a target is chosen: round-robin (the default), random, max-connections, least-connections, two-choices or hash.
    #[arg(long)]
    policy: Option<String>,
    /// What the policy `hash` hashes: client, path, header:NAME or cookie:NAME.
    #[arg(long, value_name = "KEY")]
    hash_by: Option<String>,
    /// What targets speak: http1 (the default), or http2 for gRPC.
    #[arg(long, value_name = "PROTOCOL")]
    target_protocol: Option<String>,
    /// The most requests that each proxy has in flight to each target.
    #[arg(long, visible_alias = "connections-max")]
    limit: Option<u32>,
    /// The health check: a path for HTTP, tcp or grpc.
    #[arg(long, value_name = "CHECK")]
    health: Option<String>,
    /// Serve TLS with these files, which are on the proxies' machines; may be repeated.
    #[arg(long, value_name = "CERT,KEY", value_parser = certificate)]
    certificate: Vec<Value>,
    /// A group of an experiment, with its share; may be repeated. Targets without a group are in `default`.
    #[arg(long, value_name = "NAME=WEIGHT", value_delimiter = ',', value_parser = group)]
    group: Vec<(String, u32)>,
    /// What keeps a client in its group: cookie:NAME or header:NAME.
    #[arg(long, value_name = "KEY")]
    sticky: Option<String>,
    /// Send all requests to the target that leads this election: see `quorate target register --campaign`.
    #[arg(long, value_name = "NAME")]
    election: Option<String>,
    /// Any setting, like queue.length_max=0, slow_start=30s or 'routes=[{path="/api",to="api"}]'; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = assignment)]
    set: Vec<(String, Value)>,
    /// Give a setting its default again, like health or groups.canary; may be repeated.
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Only check the change.
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl Settings {
    /// The settings as JSON, with `null` for those that get their default.
    pub(super) fn fields(&self) -> anyhow::Result<Value> {
        let mut fields = self.file.as_deref().map_or_else(|| Ok(json!({})), read_file)?;
        let flags = [
            ("hosts", json!(self.hosts)),
            ("listen", json!(self.listen)),
            ("targets", json!(self.to)),
            ("protocol", json!(self.protocol)),
            ("policy", json!(self.policy)),
            ("hash_by", json!(self.hash_by)),
            ("target_protocol", json!(self.target_protocol)),
            ("connections_max", json!(self.limit)),
            ("tls.certificates", json!(self.certificate)),
            ("sticky", json!(self.sticky)),
            ("election", json!(self.election)),
        ];
        for (key, value) in flags.into_iter().filter(|(_, value)| !value.is_null() && *value != json!([])) {
            assign(&mut fields, key, value)?;
        }
        if let Some(check) = &self.health {
            let (kind, path) = if check.starts_with('/') { ("http", json!(check)) } else { (&**check, Value::Null) };
            assign(&mut fields, "health.kind", kind.into())?;
            assign(&mut fields, "health.path", path)?;
        }
        for (name, weight) in &self.group {
            assign(&mut fields, &format!("groups.{name}"), json!(weight))?;
        }
        self.set.iter().try_for_each(|(key, value)| assign(&mut fields, key, value.clone()))?;
        self.unset.iter().try_for_each(|key| assign(&mut fields, key, Value::Null))?;
        Ok(fields)
    }
}

/// Sets a key like `queue.length_max`.
fn assign(fields: &mut Value, key: &str, value: Value) -> anyhow::Result<()> {
    if key.split('.').count() > DEPTH_MAX || key.split('.').any(str::is_empty) {
        bail!("`{key}` is no key like `retries` or `queue.length_max`");
    }
    let mut place = fields;
    for part in key.split('.') {
        if !place.is_object() && !place.is_null() {
            bail!("`{key}` leads into a setting that is no table: give that setting as a whole");
        }
        place = &mut place[part];
    }
    *place = value;
    Ok(())
}

fn read_file(path: &Path) -> anyhow::Result<Value> {
    let (text, path) = (quorate_command_line::read_file(path, FILE_BYTES_MAX)?, path.display());
    let fields: Value = if text.trim_start().starts_with('{') {
        serde_json::from_str(&text).with_context(|| format!("{path} is no JSON"))?
    } else {
        toml::from_str(&text).with_context(|| format!("{path} is no TOML"))?
    };
    // The failure of a command before a pipe must not reset a service.
    if text.trim().is_empty() {
        bail!("{path} is empty: for a service that has only defaults, write {{}}");
    }
    if fields.get("services").is_some() {
        bail!("{path} is the file of a proxy: give only the keys of one service, without the line [services.NAME]");
    }
    Ok(fields)
}

fn certificate(text: &str) -> Result<Value, &'static str> {
    let (cert, key) = text.split_once(',').ok_or("write both files, like /etc/web.pem,/etc/web.key")?;
    Ok(json!({ "cert": cert, "key": key }))
}

fn group(text: &str) -> Result<(String, u32), String> {
    let parts = text.split_once('=').and_then(|(name, weight)| Some((name, weight.parse().ok()?)));
    let (name, weight) = parts.ok_or("write a name and a whole number, like canary=10")?;
    Ok((super::service::name(name)?, weight))
}

/// The value is TOML, or else a text, so that `30s` needs no quotes.
fn assignment(text: &str) -> Result<(String, Value), &'static str> {
    let (key, value) = text.split_once('=').ok_or("write a key and a value, like retries=1")?;
    let table = toml::from_str::<Value>(&format!("value = {value}"));
    Ok((key.trim().to_owned(), table.map_or_else(|_| value.into(), |mut table| table["value"].take())))
}
