//! `quorate import`: makes the data folder of a new cluster's first node from an etcd, or from its snapshot.

mod follow;

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use quorate_backup::{Checksum, Snapshot};
use quorate_command_line::{CredentialArgs, Output};
use quorate_etcd_import::Source;
use quorate_node::config::Config;
use quorate_node::folder;
use quorate_node::recovery::{Bump, NewCluster};
use quorate_node::snapshot::is_first_format;

use super::snapshot::{report, versions_counter};

/// What to import, and for which node.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  quorate import etcd.db --config /etc/quorate.toml
  quorate import --follow https://etcd:2379 --cacert ca.crt --user root:PASSWORD --config /etc/quorate.toml \\
      && quorate serve --config /var/lib/quorate/quorate.toml

Keys keep their revisions, versions, history and leases, and users their passwords.

With --follow, the command copies etcd and then keeps up with it. Stop etcd's writers, and type `cutover` or send SIGUSR1: it compares
HashKV, completes the folder and ends. Start the node, send the clients there, and let other nodes join. It never writes to etcd.")]
pub struct ImportArgs {
    /// A file from `etcdctl snapshot save`.
    #[arg(required_unless_present = "follow", value_parser = folder::named)]
    file: Option<PathBuf>,
    /// The address of one member of a running etcd.
    #[arg(long, value_name = "URL", conflicts_with_all = ["file", "skip_hash_check", "bump_revision", "mark_compacted"])]
    follow: Option<String>,
    /// The configuration of the node. Its data folder must be empty or missing.
    #[arg(long, value_parser = folder::named)]
    config: PathBuf,
    /// Accept a file without a checksum: `member/snap/db` of an etcd that was stopped in good order.
    #[arg(long)]
    skip_hash_check: bool,
    #[command(flatten)]
    bump: Bump,
    /// How to print.
    #[arg(long, short, short_alias = 'w', alias = "write-out", value_enum, default_value_t)]
    output: Output,
    #[command(flatten)]
    credentials: CredentialArgs,
}

impl std::fmt::Debug for ImportArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ImportArgs").field("file", &self.file).field("follow", &self.follow).finish_non_exhaustive()
    }
}

/// Runs `quorate import`.
///
/// # Errors
/// When the data folder is not empty, etcd or its file cannot be read, or the copy differs from etcd. The folder stays empty then.
pub async fn run(args: ImportArgs) -> anyhow::Result<()> {
    let config = Config::read(&args.config)?;
    let cluster = NewCluster::begin(&config, &config.cluster, args.bump)?;
    let restored = if let Some(url) = args.follow {
        let credentials = args.credentials.read(std::slice::from_ref(&url))?;
        follow::run(cluster, Source { url, credentials, staging: config.data.clone() }, args.output).await?
    } else {
        let file = args.file.unwrap_or_default();
        // A folder that etcdctl restored from our snapshot looks like ours until etcd has run on it. Its file has no checksum.
        if !args.skip_hash_check && File::open(&file).is_ok_and(is_of_quorate) {
            bail!("{} is a snapshot of Quorate: use `quorate snapshot restore`", file.display());
        }
        let checksum = if args.skip_hash_check { Checksum::Ignored } else { Checksum::Required };
        cluster
            .restore(&file, checksum, &versions_counter())
            .with_context(|| format!("cannot import {}", file.display()))?
    };
    report(&restored, &config, &args.config, &config.cluster, args.output)
}

fn is_of_quorate(file: File) -> bool {
    is_first_format(&file) || Snapshot::open(file, Checksum::Ignored).is_ok_and(|snapshot| !snapshot.is_of_etcd())
}
