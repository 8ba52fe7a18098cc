//! The table `[workflows]` of the nodes of `quorate dev`. Each start builds it from these, and later ones win:
//!
//! 1. The file of `--workflows`. Without that flag, the table of the last start, with any edits of a node's `quorate.toml`.
//! 2. `--unset`.
//! 3. `--set`, and the flags for single settings.
//!
//! Rejected: a file of kept settings beside the nodes' own, because errors tell the user to change the node's configuration.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use quorate_command_line::{aside, read_file};
use quorate_node::config::{CONFIG_BYTES_MAX, WorkflowsConfig};
use quorate_workflow_host::{Workflows, read_mock_file};
use toml::{Table, Value};

use super::databases;

/// What HTTP tasks may call unless `http_allowed` is given.
const LOOPBACK: [&str; 2] = ["http://127.0.0.1:*", "http://localhost:*"];
/// The settings that `--set` takes as TOML. All others are texts, also those that look like numbers.
const NOT_TEXTS: [&str; 10] = [
    "retention_ms",
    "stuck_after_ms",
    "stop_grace_ms",
    "shards",
    "http_allowed",
    "origins",
    "roles",
    "assume_machine_role",
    "remote_machines",
    "statuses",
];

/// The flags that change `[workflows]`.
#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Workflows (kept for later starts)")]
#[group(id = "workflow_settings", multiple = true)]
pub(super) struct Settings {
    /// Invoke functions at this URL, with Lambda's protocol and without a signature.
    #[arg(long, value_name = "URL")]
    lambda_endpoint: Option<String>,
    /// Call all of AWS's services at this URL, such as moto's; `aws` is AWS itself.
    #[arg(long, value_name = "URL")]
    aws_endpoint: Option<String>,
    /// The region of those calls.
    #[arg(long, value_name = "REGION")]
    aws_region: Option<String>,
    /// One more origin that HTTP tasks may call, such as `https://api.example`. May be repeated.
    #[arg(long, value_name = "ORIGIN")]
    http_allowed: Vec<String>,
    /// The twelve digits in the ARNs of new state machines and activities.
    #[arg(long, value_name = "DIGITS")]
    account_id: Option<String>,
    /// A file of mocked answers, in the format of Step Functions Local. Default: the variable `SFN_MOCK_CONFIG`.
    #[arg(long, value_name = "FILE")]
    mock_file: Option<PathBuf>,
    /// A PostgreSQL database that workflows may name, with its connection string. May be repeated.
    #[arg(long = "database", value_name = "NAME=URL")]
    databases: Vec<String>,
    /// Take the table `[workflows]` of this TOML file in place of all kept settings.
    #[arg(long = "workflows", value_name = "FILE")]
    file: Option<PathBuf>,
    /// Give any setting of that table, such as `aws.services.s3.endpoint=http://127.0.0.1:9000`. May be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Remove a kept setting or table, such as `lambda_endpoint`, `aws` or `databases.shop`. May be repeated.
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
}

impl Settings {
    /// The checked settings for this start. `node_files` are the nodes' configurations, which need not exist.
    pub fn resolve(&self, node_files: &[PathBuf]) -> anyhow::Result<WorkflowsConfig> {
        let (mut table, kept_in) = match &self.file {
            Some(file) => (read(file)?, None),
            None => kept(node_files)?,
        };
        for key in &self.unset {
            if remove(&mut table, key).is_none() {
                aside(&format!("quorate: --unset {key} changes nothing, since that is not set"));
            }
        }
        self.apply(&mut table)?;
        let checked = parse(table).and_then(|config| Workflows::check(&config).map(|()| config));
        let config = checked.map_err(|why| match kept_in {
            Some(file) => anyhow!("{why}. If that setting is kept in {}, remove it with --unset KEY", file.display()),
            None => anyhow!(why),
        })?;
        self.check_mock_file(&config)?;
        Ok(config)
    }

    /// Only a file that the flag names stops the start. One that is kept, or comes from the environment, may not be needed today.
    fn check_mock_file(&self, config: &WorkflowsConfig) -> anyhow::Result<()> {
        let Some(file) = &config.mock_file else { return Ok(()) };
        let Err(why) = read_mock_file(file) else { return Ok(()) };
        let message = format!("cannot use the mock file {}: {why}", file.display());
        if self.mock_file.is_some() {
            bail!(message);
        }
        aside(&format!("quorate: {message}. Until it is mended, no test case can start"));
        Ok(())
    }

    fn apply(&self, table: &mut Table) -> anyhow::Result<()> {
        for flag in &self.set {
            let (key, text) = flag.split_once('=').context("write --set KEY=VALUE, such as aws.region=eu-west-1")?;
            let is_text = !NOT_TEXTS.iter().any(|name| key.rsplit('.').next() == Some(name));
            let value = if is_text { Some(text.into()) } else { text.parse().ok() };
            let value =
                value.with_context(|| format!("--set {key} takes TOML: a number, true, or a list like [\"a\"]"))?;
            insert(table, key, value)?;
        }
        let texts = [
            ("lambda_endpoint", self.lambda_endpoint.clone()),
            ("aws.endpoint", self.aws_endpoint.clone()),
            ("aws.region", self.aws_region.clone()),
            ("account_id", self.account_id.clone()),
            ("mock_file", self.mock_file()?),
        ];
        for (key, text) in texts {
            if let Some(text) = text {
                insert(table, key, text.into())?;
            }
        }
        for (name, text) in databases::parse(&self.databases)? {
            within(table, "databases")?.insert(name, text.into());
        }
        let allowed = table.entry("http_allowed").or_insert_with(|| LOOPBACK.to_vec().into());
        let allowed = allowed.as_array_mut().context("`http_allowed` is a list of origins")?;
        for origin in self.http_allowed.iter().cloned().map(Value::from) {
            if !allowed.contains(&origin) {
                allowed.push(origin);
            }
        }
        anchor_paths(table, Path::new(""))
    }

    fn mock_file(&self) -> anyhow::Result<Option<String>> {
        let variable = std::env::var_os("SFN_MOCK_CONFIG").filter(|path| !path.is_empty());
        self.mock_file.clone().or(variable.map(PathBuf::from)).map(text_of).transpose()
    }
}

/// The settings that differ from those of a plain `dev`, for the announcement. Values that may hold a secret are left out.
pub(super) fn summary(config: &WorkflowsConfig) -> Vec<String> {
    let mut parts = Vec::new();
    let texts = [
        ("account_id", config.account_id.clone()),
        ("lambda_endpoint", config.lambda_endpoint.as_deref().map(site)),
        ("aws.endpoint", config.aws.as_ref().and_then(|aws| aws.endpoint.as_deref()).map(site)),
        ("mock_file", config.mock_file.as_ref().map(|file| file.display().to_string())),
    ];
    for (key, text) in texts {
        if let Some(text) = text {
            parts.push(format!("{key} = {text}"));
        }
    }
    if config.http_allowed != LOOPBACK {
        parts.push(format!("http_allowed = {:?}", config.http_allowed));
    }
    parts.extend(config.aws.iter().flat_map(|aws| aws.services.keys()).map(|name| format!("aws.services.{name}")));
    parts.extend(config.connections.keys().map(|name| format!("connections.{name}")));
    parts.extend(config.databases.keys().map(|name| format!("databases.{name}")));
    parts
}

/// A URL without its path.
fn site(url: &str) -> String {
    url.split('/').take(3).collect::<Vec<_>>().join("/")
}

/// The table in the node's file that was changed last, and that file. `dev` writes the same table into all, so that is the edited one.
fn kept(node_files: &[PathBuf]) -> anyhow::Result<(Table, Option<&PathBuf>)> {
    let has_table = |file: &&PathBuf| read_file(file, CONFIG_BYTES_MAX).is_ok_and(|text| text.contains("[workflows"));
    let changed_at = |file: &&PathBuf| fs::metadata(file).and_then(|metadata| metadata.modified()).ok();
    let newest = node_files.iter().filter(has_table).max_by_key(changed_at);
    let table = newest.map(|file| read(file)).transpose()?;
    Ok((table.unwrap_or_default(), newest))
}

/// The table `[workflows]` of a file. An error does not quote the file, which may hold secrets.
fn read(file: &Path) -> anyhow::Result<Table> {
    let text = read_file(file, CONFIG_BYTES_MAX)?;
    let mut whole: Table = toml::from_str(&text).map_err(|error| {
        let before = text.get(..error.span().map_or(0, |span| span.start)).unwrap_or_default();
        anyhow!("{} is not valid: line {}: {}", file.display(), 1 + before.matches('\n').count(), error.message())
    })?;
    let Some(Value::Table(mut table)) = whole.remove("workflows") else {
        bail!("{} has no table [workflows]", file.display());
    };
    anchor_paths(&mut table, file.parent().unwrap_or(Path::new("")))?;
    Ok(table)
}

fn parse(table: Table) -> Result<WorkflowsConfig, String> {
    let flat = |error: toml::de::Error| error.to_string().trim_end().replace('\n', " ");
    table.try_into().map_err(|error| format!("the settings of workflows are not valid: {}", flat(error)))
}

/// Makes the paths absolute, because a later start may be in another folder.
fn anchor_paths(table: &mut Table, folder: &Path) -> anyhow::Result<()> {
    for (key, value) in table.iter_mut() {
        match (key.as_str(), value) {
            ("mock_file" | "ca_file" | "credentials_file", Value::String(path)) if !path.starts_with('~') => {
                *path = text_of(std::path::absolute(folder.join(&*path))?)?;
            }
            ("databases" | "connections", _) => {} // their keys are the user's own
            (_, Value::Table(inner)) => anchor_paths(inner, folder)?,
            _ => {}
        }
    }
    Ok(())
}

fn text_of(path: PathBuf) -> anyhow::Result<String> {
    path.into_os_string().into_string().map_err(|path| anyhow!("the path {} is not UTF-8", path.display()))
}

fn insert(table: &mut Table, key: &str, value: Value) -> anyhow::Result<()> {
    if let Some((first, rest)) = key.split_once('.') {
        return insert(within(table, first)?, rest, value);
    }
    table.insert(key.to_owned(), value);
    Ok(())
}

fn within<'t>(table: &'t mut Table, key: &str) -> anyhow::Result<&'t mut Table> {
    let inner = table.entry(key).or_insert_with(|| Table::new().into());
    inner.as_table_mut().with_context(|| format!("the setting `{key}` is no table"))
}

/// A name may have dots itself, as in `databases.shop.eu`.
fn remove(table: &mut Table, key: &str) -> Option<Value> {
    table.remove(key).or_else(|| {
        let (first, rest) = key.split_once('.')?;
        remove(table.get_mut(first)?.as_table_mut()?, rest)
    })
}
