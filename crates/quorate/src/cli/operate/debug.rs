//! `quorate debug bundle`: what all nodes know about themselves, as one file.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use flate2::read::GzDecoder;
use quorate_command_line::{Remote, aside, new_file};
use quorate_gateway::v1::{BUNDLE_MANIFEST, BUNDLE_PATH, Manifest, Missing, bundle_name};
use quorate_node::folder;
use quorate_runtime::clock;
use serde_json::json;
use tokio::time::timeout;

use super::snapshot::bar;

/// How much longer than `--timeout` the node may be silent, since it waits for other nodes itself.
const COLLECTING_MAX: Duration = Duration::from_secs(10);
const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// Helps to find out what is wrong.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate debug bundle                   # makes quorate-debug-TIME.tar.gz
  quorate debug bundle outage.tar.gz

Any node answers, also one without a majority. The file has no values, passwords, tokens or private keys.
It does name hosts, folders, keyspaces, users and workflows.")]
pub enum DebugCommand {
    /// Collect the events, logs, metrics, flight recorders and configurations of all nodes in one archive.
    Bundle {
        /// The file, which must not exist; by default quorate-debug-TIME.tar.gz.
        #[arg(value_parser = folder::named)]
        file: Option<PathBuf>,
    },
}

/// Runs `quorate debug`.
pub async fn debug(remote: &Remote, DebugCommand::Bundle { file }: DebugCommand) -> anyhow::Result<()> {
    let file = file.unwrap_or_else(|| format!("{}.tar.gz", bundle_name(clock::wall_ms())).into());
    let mut part = new_file::part_of(&file)?;
    let bytes = download(remote, part.as_file_mut()).await?;
    let manifest = manifest_of(part.path()).context("the node has sent a damaged bundle: ask another node")?;
    new_file::keep(part, &file)?;
    for Missing { path, reason } in &manifest.missing {
        aside(&format!("warning: {path} is missing: {reason}"));
    }
    let nodes = Vec::from_iter(manifest.nodes.iter().map(u32::to_string)).join(", ");
    let said = format!("{} has {bytes} bytes, with the files of these nodes: {nodes}", file.display());
    let answer = json!({ "file": file, "file_bytes": bytes, "nodes": manifest.nodes, "missing": manifest.missing });
    remote.output.say(&answer, said)
}

/// Returns how many bytes it has written.
async fn download(remote: &Remote, out: &mut File) -> anyhow::Result<u64> {
    let progress = bar(0, "{spinner} collecting from all nodes: {bytes} in {elapsed}");
    progress.enable_steady_tick(TICK_INTERVAL);
    let mut body = match remote.cluster().download(BUNDLE_PATH).await {
        Err(error) if error.is_unknown_route() => bail!("the node's release makes no debug bundles: ask a newer node"),
        body => body?,
    };
    loop {
        let piece = timeout(remote.timeout + COLLECTING_MAX, body.chunk()).await;
        let piece = piece.context("the node fell silent: ask another node")?;
        let Some(piece) = piece.context("the bundle broke off: ask another node")? else { break };
        out.write_all(&piece).context("cannot write the bundle")?;
        progress.inc(piece.len() as u64);
    }
    Ok(progress.position())
}

/// Reads the whole archive, and so checks it.
fn manifest_of(path: &Path) -> anyhow::Result<Manifest> {
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(path)?));
    let mut manifest = None;
    for entry in archive.entries()? {
        let entry = entry?;
        if entry.path()?.ends_with(BUNDLE_MANIFEST) {
            manifest = Some(serde_json::from_reader(entry)?);
        }
    }
    io::copy(&mut archive.into_inner(), &mut io::sink())?; // the checksum is at the very end
    manifest.context("it has no manifest")
}
