//! `quorate version`: a base has versions, and a detail stays with the version of the base that it was written for.

use anyhow::Context;
use bytes::Bytes;
use http::{Method, Response, header};
use quorate_client::api::encoded;
use quorate_command_line::{Line, Output, Remote, emit};
use quorate_gateway::v1::VERSIONS_PATH;
use serde::Deserialize;
use serde_json::{Value, json};

use super::keys::value;

/// Writes and reads bases and details.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Example: prices change, but who has ordered pays what he saw.
  quorate version put-base prices 'tea 3.00'                      prices is at version 1
  quorate version put-detail prices order-17 '2 tea' --base 1
  quorate version put-base prices 'tea 3.50'                      prices is at version 2
  quorate version get prices order-17                             version 1: tea 3.00, 2 tea
  quorate version put-detail prices order-18 '1 tea' --base 1     refused, since prices is at version 2: look again, and say --base 2,
  quorate version put-detail prices order-18 '1 tea' --carry      or let it go along to whichever version is the newest
  quorate version get prices --base 1                             tea 3.00, for ever
  quorate version forget prices --before 2                        or until you say so

It all stands in plain keys, which `quorate get --prefix prices/` shows.")]
pub enum VersionCommand {
    /// Change a base: its next version is made, and the older ones stay as they are.
    PutBase {
        /// The base.
        name: String,
        /// Its new value; `-` or none reads it from standard input.
        value: Option<String>,
        /// Only if this is still the newest version.
        #[arg(long = "base", value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
        version: Option<u32>,
    },
    /// Write a detail for the newest version of a base.
    #[command(group(clap::ArgGroup::new("which").args(["version", "carry"]).required(true).multiple(true)))]
    PutDetail {
        /// The base.
        name: String,
        /// The detail.
        detail: String,
        /// Its value; `-` or none reads it from standard input.
        value: Option<String>,
        /// The version that you have read. If the base has a newer one, nothing is written.
        #[arg(long = "base", value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
        version: Option<u32>,
        /// If the base has a newer version, write the detail for that one.
        #[arg(long)]
        carry: bool,
    },
    /// Read a base; or a detail, with the base that it was written for.
    Get {
        /// The base.
        name: String,
        /// The detail.
        detail: Option<String>,
        /// As of this version; by default the newest that there is.
        #[arg(long = "base", value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
        version: Option<u32>,
    },
    /// List the versions of a base; or the details of one version.
    List {
        /// The base.
        name: String,
        /// Of which version to list the details.
        #[arg(long = "base", value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
        version: Option<u32>,
    },
    /// Forget old versions, with the details that were written for them.
    Forget {
        /// The base.
        name: String,
        /// The oldest version to keep.
        #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
        before: u32,
    },
}

/// One page of a list.
#[derive(Deserialize)]
struct Page {
    #[serde(default)]
    versions: Vec<u32>,
    #[serde(default)]
    details: Vec<String>,
    more: bool,
}

/// Runs `quorate version`.
pub async fn version(remote: &Remote, command: VersionCommand) -> anyhow::Result<()> {
    match command {
        VersionCommand::PutBase { name, value: given, version } => {
            let query = version.map(|version| format!("version={version}")).unwrap_or_default();
            let done = remote.http_bytes(Method::PUT, &path(&name, &query), value(given)?).await?;
            print_done(remote, &done, |version| format!("{name} is at version {version}"))
        }
        VersionCommand::PutDetail { name, detail, value: given, version, carry } => {
            let which = version.filter(|_| !carry).map_or("carry".to_owned(), |version| format!("version={version}"));
            let query = format!("detail={}&{which}", encoded(&detail));
            let done = remote.http_bytes(Method::PUT, &path(&name, &query), value(given)?).await?;
            print_done(remote, &done, |version| format!("{detail} is written for version {version} of {name}"))
        }
        VersionCommand::Get { name, detail, version } => get(remote, &name, detail.as_deref(), version).await,
        VersionCommand::List { name, version } => list(remote, &name, version).await,
        VersionCommand::Forget { name, before } => {
            let path = path(&name, &format!("before={before}"));
            remote.http_bytes(Method::DELETE, &path, Bytes::new()).await?;
            remote.output.say(&json!({ "oldest": before }), format!("{name} begins with version {before}"))
        }
    }
}

async fn get(remote: &Remote, name: &str, detail: Option<&str>, version: Option<u32>) -> anyhow::Result<()> {
    let read = async |query: String| remote.http_bytes(Method::GET, &path(name, &query), Bytes::new()).await;
    let mut query = version.map(|version| format!("version={version}")).unwrap_or_default();
    let detail = match detail {
        None => None,
        Some(detail) => {
            let found = read(format!("detail={}&{query}", encoded(detail))).await?;
            // A version never changes, so this is the base that the detail was written for.
            query = format!("version={}", version_of(&found)?);
            Some(found.into_body())
        }
    };
    let base = read(query).await?;
    let version = version_of(&base)?;
    if remote.output == Output::Text {
        let mut lines = vec![format!("version {version}").into(), Line::Value(base.into_body())];
        lines.extend(detail.map(Line::Value));
        return Ok(emit(&lines)?);
    }
    let text = |bytes: Bytes| {
        String::from_utf8(bytes.into()).context("it is no text, which JSON cannot hold: read it without --output json")
    };
    let mut found = json!({ "version": version, "base": text(base.into_body())? });
    if let Some(detail) = detail {
        found["detail"] = text(detail)?.into();
    }
    Ok(emit(&[found.to_string().into()])?)
}

async fn list(remote: &Remote, name: &str, version: Option<u32>) -> anyhow::Result<()> {
    let what = version.map_or("list=versions".to_owned(), |version| format!("list=details&version={version}"));
    let mut after = String::new();
    loop {
        let page: Page = remote.http_get(&path(name, &format!("{what}{after}"))).await?;
        let names: Vec<Value> = match version {
            None => page.versions.into_iter().map(Value::from).collect(),
            Some(_) => page.details.into_iter().map(Value::from).collect(),
        };
        let line = |name: &Value| match (remote.output, name) {
            (Output::Text, Value::String(name)) => name.clone().into(),
            _ => name.to_string().into(),
        };
        emit(&names.iter().map(line).collect::<Vec<_>>())?;
        match names.last() {
            Some(Value::String(last)) if page.more => after = format!("&after={}", encoded(last)),
            Some(last) if page.more => after = format!("&after={last}"),
            _ => return Ok(()),
        }
    }
}

fn print_done(remote: &Remote, done: &Response<Bytes>, text: impl FnOnce(u32) -> String) -> anyhow::Result<()> {
    let answer: Value = serde_json::from_slice(done.body())?;
    remote.output.say(&answer, text(version_of(done)?))
}

/// The version that an answer is about.
fn version_of(answer: &Response<Bytes>) -> anyhow::Result<u32> {
    let tag = answer.headers().get(header::ETAG).and_then(|tag| tag.to_str().ok());
    tag.and_then(|tag| tag.trim_matches('"').parse().ok())
        .context("the answer names no version: is the node of another one?")
}

fn path(name: &str, query: &str) -> String {
    format!("{VERSIONS_PATH}{}?{query}", encoded(name))
}
