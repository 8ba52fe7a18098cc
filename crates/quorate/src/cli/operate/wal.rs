//! `quorate wal`: inspects a write-ahead log without running a node on it.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use quorate_command_line::Output;
use quorate_runtime::wal::format::WalPosition;
use quorate_runtime::wal::inspect::{Row, Verdict, inspect, verify};
use quorate_runtime::wal::{Folder, segment_name};

/// Looks at a write-ahead log. Nothing is changed.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate wal verify /var/lib/quorate/log
  quorate wal inspect /var/lib/quorate/log --output json | head")]
pub enum WalCommand {
    /// Print every segment, batch and record.
    Inspect {
        /// The folder of the log: `log` in a node's data folder.
        folder: PathBuf,
    },
    /// Check everything, and say whether a node would start from it.
    Verify {
        /// The folder of the log: `log` in a node's data folder.
        folder: PathBuf,
    },
}

/// Runs `quorate wal`.
///
/// # Errors
/// When the folder is no log, cannot be read, or is damaged.
pub fn run(command: &WalCommand, output: Output) -> anyhow::Result<()> {
    match command {
        WalCommand::Inspect { folder } => {
            let disk = open(folder)?;
            let verdict = inspect(&disk, &mut |row, _| match print_row(&row, output) {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()), // the reader of our output has gone
            })?;
            print_verdict(&verdict, output)
        }
        WalCommand::Verify { folder } => print_verdict(&verify(&open(folder)?)?, output),
    }
}

/// Opens the folder, which has to exist: an inspection creates nothing.
fn open(folder: &Path) -> anyhow::Result<Folder> {
    if !folder.is_dir() {
        bail!("{} is not a folder: name the `log` folder in a node's data folder", folder.display());
    }
    let log = folder.join("log");
    if log.is_dir() {
        bail!("{} is a node's data folder: its log is {}", folder.display(), log.display());
    }
    Folder::open(folder).with_context(|| format!("cannot open {}", folder.display()))
}

fn print_row(row: &Row, output: Output) -> anyhow::Result<()> {
    let line = match row {
        Row::Segment { file, generation, is_base, .. } => {
            format!("segment {file}, generation {generation}{}", if *is_base { ", compacted start" } else { "" })
        }
        Row::Batch { place, batch, record_count, body_bytes, .. } => {
            format!("  batch {batch} at {}: {record_count} records, {body_bytes} bytes", at(place))
        }
        Row::Record { place, sequence, stream, payload_bytes } => {
            format!("    record {sequence} of {stream:#x} at {}: {payload_bytes} bytes", at(place))
        }
    };
    output.say(row, line)
}

fn at(place: &WalPosition) -> String {
    format!("{}:{}", segment_name(place.segment), place.offset)
}

fn print_verdict(verdict: &Verdict, output: Output) -> anyhow::Result<()> {
    output.print(verdict, || {
        let Verdict { node, cluster, segment_count, batch_count, record_count, payload_bytes, .. } = verdict;
        let counts = format!("{segment_count} segments, {batch_count} batches, {record_count} records");
        let mut lines =
            vec![format!("log of node {node} of cluster {cluster}: {counts}, {payload_bytes} bytes").into()];
        if let Some(torn) = &verdict.torn {
            let end = format!("{} bytes at {}:{}", torn.bytes, torn.file, torn.offset);
            lines.push(format!("torn end, never acknowledged; a node cuts it when it starts: {end}").into());
        }
        lines
    })?;
    match &verdict.damage {
        Some(damage) => bail!("{damage}"),
        None => Ok(()),
    }
}
