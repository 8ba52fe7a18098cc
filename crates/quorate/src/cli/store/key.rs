//! `quorate key`: keys as files, and keys that spread evenly, also for other stores. Only the files need a node.

use std::io::BufRead;
use std::num::NonZeroU32;

use anyhow::{Context, bail};
use quorate_command_line::{Line, Remote};
use quorate_model::hash::{DIGITS_MAX, hashed, plain, shard};
use serde_json::json;

use super::key_file::{self, ExportArgs, ImportArgs};

/// Exports and imports keys. Makes hashed keys, and turns them back into plain ones.
#[derive(clap::Subcommand, Debug)]
pub enum KeyCommand {
    /// Print the keys with a prefix as JSON, which `quorate key import` reads.
    Export(ExportArgs),
    /// Show how a file differs from the store, and write the differences.
    Import(ImportArgs),
    /// Print each key behind the first digits of its hash, so that keys which begin alike spread evenly.
    #[command(after_help = "Examples:
  quorate key hash orders/2026-12-17/17
  aws s3 cp 17.pdf s3://archive/$(quorate key hash orders/2026-12-17/17)
  quorate key hash --shards 8 - < keys.txt | cut -f1 | sort | uniq -c     how many keys each shard would have

What it is good for: a store that splits its keys in their order, as object stores do, has all keys of one day in one place, which has all
the work of that day. Behind a hash they are everywhere.

What it costs: keys can be listed by database or date only behind each prefix, one after the other. So choose the prefix as short as it
will do: 1 digit makes 16 places, 2 make 256. And look whether you need it: S3 splits a hot place by itself by now, and answers 503 until it
has; a hashed prefix is for load that rises faster than that, and for stores that do not.

The hash is XXH3, the same in every release and on every machine. Of 9 shards instead of 8, the new one has one key in nine, and no other
key moves.")]
    Hash {
        /// The keys; `-` reads them from standard input, one a line.
        #[arg(required = true)]
        keys: Vec<String>,
        /// Print before each key which of so many shards has it, counted from 0.
        #[arg(long)]
        shards: Option<NonZeroU32>,
        /// How many hexadecimal digits stand before a key.
        #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=DIGITS_MAX as i64))]
        prefix_len: u8,
    },
    /// Print the plain keys of hashed ones.
    #[command(after_help = "Example:
  quorate key plain $(quorate key hash orders/2026-12-17/17)")]
    Plain {
        /// The hashed keys; `-` reads them from standard input, one a line.
        #[arg(required = true)]
        keys: Vec<String>,
    },
}

/// Runs `quorate key`.
///
/// # Errors
/// When a key cannot be read, or is not hashed.
pub async fn run(remote: &Remote, command: KeyCommand) -> anyhow::Result<()> {
    let output = remote.output;
    match &command {
        KeyCommand::Export(args) => key_file::export(remote, args).await,
        KeyCommand::Import(args) => key_file::import(remote, args).await,
        KeyCommand::Hash { keys, shards, prefix_len } => each(keys, |key| {
            let hashed = String::from_utf8(hashed(key.as_bytes(), (*prefix_len).into())).expect("digits before text");
            let shard = shards.map(|shards| shard(key.as_bytes(), shards));
            let mut answer = json!({ "key": key, "hashed": hashed });
            let mut line = hashed;
            if let Some(shard) = shard {
                answer["shard"] = shard.into();
                line = format!("{shard}\t{line}");
            }
            output.say(&answer, Line::Value(line.into()))
        }),
        KeyCommand::Plain { keys } => each(keys, |hashed| {
            let Some(key) = plain(hashed.as_bytes()) else {
                bail!("`{hashed}` is not a hashed key: what stands before its first slash is no hash of the rest");
            };
            let key = std::str::from_utf8(key).expect("a slash ends no letter");
            output.say(&json!({ "key": key, "hashed": hashed }), Line::Value(key.to_owned().into()))
        }),
    }
}

/// Calls `work` with each key. In place of `-`, calls it with each line of standard input.
fn each(keys: &[String], mut work: impl FnMut(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    for key in keys {
        if key == "-" {
            for line in std::io::stdin().lock().lines() {
                work(&line.context("cannot read the keys")?)?;
            }
        } else {
            work(key)?;
        }
    }
    Ok(())
}
