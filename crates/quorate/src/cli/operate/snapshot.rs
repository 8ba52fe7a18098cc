//! `quorate snapshot`: all keyspaces, users and roles as a file. `etcdctl snapshot save` writes the same file.

use std::fs::File;
use std::io::{BufReader, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::{ProgressBar, ProgressStyle};
use quorate_backup::{Backup, Checksum, Destination, SavedKeyspace, Snapshot, Totals};
use quorate_cluster_client::SnapshotStream;
use quorate_command_line::new_file::{self, part_of};
use quorate_command_line::{Output, Remote, aside, say};
use quorate_etcd::WITHOUT_KEYSPACE;
use quorate_etcd_messages::etcdserverpb::kv_client::KvClient;
use quorate_etcd_messages::etcdserverpb::{PutRequest, SnapshotRequest};
use quorate_gateway::v1::{KEYSPACES_PATH, KeyspaceList};
use quorate_node::config::{CONFIG_NAME, Config};
use quorate_node::recovery::{Bump, NewCluster, Restored};
use quorate_node::{folder, snapshot};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;

/// How long a node may take to assemble a snapshot, before it sends the first byte.
const ASSEMBLY_MAX: Duration = Duration::from_secs(3_600);
const PUTS_AT_ONCE: usize = 32;

/// Saves a cluster as a file, looks at such a file, and begins a new cluster with it.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate snapshot save backup.db            # or: etcdctl snapshot save backup.db
  quorate snapshot show backup.db
  quorate snapshot schedule                  # how scheduled backups go
  quorate snapshot list                      # with --config, no node has to run
  quorate snapshot fetch backup.db --config /etc/quorate.toml   # the newest of them
  quorate snapshot restore backup.db --config /etc/quorate.toml --new-cluster orders-2 \\
      --bump-revision 1000000000 --mark-compacted

The file has all keyspaces, users and roles. etcd's tools accept it, and see the default keyspace.")]
pub enum SnapshotCommand {
    /// Save what the cluster holds now.
    Save {
        /// The file, which must not exist.
        #[arg(value_parser = folder::named)]
        file: PathBuf,
        /// Leave out the keys of these keyspaces, for example because their nodes are down.
        #[arg(long, value_name = "KEYSPACE", value_delimiter = ',')]
        without: Vec<String>,
    },
    /// Check a file, and say what it holds.
    Show {
        /// The file.
        #[arg(value_parser = folder::named)]
        file: PathBuf,
    },
    /// Show the schedule of each node's backups, and how its last attempt ended.
    Schedule,
    /// List the scheduled backups, oldest first.
    List {
        /// A configuration with the cluster's name and the destination of its backups. With it, no node has to run.
        #[arg(long, value_parser = folder::named)]
        config: Option<PathBuf>,
        /// The node whose destination is listed; by default the first one that has a schedule.
        #[arg(long, conflicts_with = "config", value_parser = quorate_command_line::node_number)]
        node: Option<u32>,
    },
    /// Copy a scheduled backup to a file, and check it. No node has to run.
    Fetch {
        /// The file, which must not exist.
        #[arg(value_parser = folder::named)]
        file: PathBuf,
        /// A configuration with the cluster's name and the destination of its backups.
        #[arg(long, value_parser = folder::named)]
        config: PathBuf,
        /// The backup, as `list` names it; by default the newest.
        #[arg(long)]
        name: Option<String>,
    },
    /// Make the data folder of a node from a file: a new cluster begins with that node, and others join it.
    Restore {
        /// The file.
        #[arg(value_parser = folder::named)]
        file: PathBuf,
        /// The configuration of the node. Its data folder must be empty or missing.
        #[arg(long, value_parser = folder::named)]
        config: PathBuf,
        /// The name of the new cluster; needed if the configuration lists other nodes, which may come back, or schedules backups.
        #[arg(long, value_name = "NAME")]
        new_cluster: Option<String>,
        #[command(flatten)]
        bump: Bump,
    },
    /// Put the saved values of a keyspace of the kind `quorum` or `gossip` into the running cluster, over what is there.
    Load {
        /// The file.
        #[arg(value_parser = folder::named)]
        file: PathBuf,
        /// The keyspace's name in the file.
        #[arg(long)]
        keyspace: String,
    },
    /// The earlier name of `show`.
    Status {
        /// The file.
        #[arg(value_parser = folder::named)]
        file: PathBuf,
    },
}

/// Runs `quorate snapshot`.
///
/// # Errors
/// When the file exists already or is no snapshot, the folder is not empty, or no node answers. Nothing is left half done.
pub async fn run(remote: &Remote, command: SnapshotCommand) -> anyhow::Result<()> {
    let output = remote.output;
    match command {
        SnapshotCommand::Save { file, without } => save(remote, &file, &without).await,
        SnapshotCommand::Show { file } | SnapshotCommand::Status { file } => {
            Contents::of(&file).with_context(|| format!("cannot read {}", file.display()))?.print(&file, output)
        }
        SnapshotCommand::Load { file, keyspace } => load(remote, &file, &keyspace).await,
        SnapshotCommand::Schedule => super::backups::schedule(remote).await,
        SnapshotCommand::List { config: None, node } => list(&super::backups::list(remote, node).await?, output),
        SnapshotCommand::List { config: Some(config), .. } => {
            let (_, backups) = spawn_blocking(move || backups(&config)).await??;
            list(&backups, output)
        }
        SnapshotCommand::Fetch { file, config, name } => {
            spawn_blocking(move || fetch(&file, &config, name, output)).await?
        }
        SnapshotCommand::Restore { file, config, new_cluster, bump } => {
            restore(&file, &config, new_cluster, bump, output)
        }
    }
}

/// Saves the snapshot of a Quorate or etcd server.
async fn save(remote: &Remote, file: &Path, without: &[String]) -> anyhow::Result<()> {
    let mut out = part_of(file)?;
    let channel = remote.cluster().connect().await?;
    let mut request = tonic::Request::new(SnapshotRequest {});
    for name in without {
        request.metadata_mut().append(WITHOUT_KEYSPACE, name.parse().context("--without takes names of keyspaces")?);
    }
    let progress = download_counter();
    let mut parts = SnapshotStream::open(channel, request, ASSEMBLY_MAX).await?;
    while let Some(part) = parts.next().await? {
        out.write_all(&part.blob).context("cannot write the snapshot")?;
        progress(part.blob.len() as u64, part.remaining_bytes);
    }
    drop(progress); // the bar disappears before the result is printed
    keep(out, file, remote.output)
}

fn keep(part: NamedTempFile, file: &Path, output: Output) -> anyhow::Result<()> {
    let contents = Contents::of(part.path())?;
    new_file::keep(part, file)?;
    contents.print(file, output)
}

fn backups(path: &Path) -> anyhow::Result<(Destination, Vec<Backup>)> {
    let config = Config::read(path)?;
    let missing = || format!("{} has no `to` in [backup]: say there where the backups are", path.display());
    let destination = config.backup.destination(&config.cluster)?.with_context(missing)?;
    let backups = destination.list().context("cannot list the backups")?;
    Ok((destination, backups))
}

fn list(backups: &[Backup], output: Output) -> anyhow::Result<()> {
    let line = |backup: &Backup| format!("{}  {} bytes", backup.name, backup.bytes).into();
    output.print(&json!({ "backups": backups }), || backups.iter().map(line).collect())
}

fn fetch(file: &Path, config: &Path, name: Option<String>, output: Output) -> anyhow::Result<()> {
    let (mut part, (destination, backups)) = (part_of(file)?, backups(config)?);
    let Some(backup) = backups.iter().rfind(|backup| name.as_ref().is_none_or(|name| *name == backup.name)) else {
        bail!(
            "there is no such backup: `quorate snapshot list` shows those of the cluster that the configuration names"
        );
    };
    let cannot_fetch = || format!("cannot fetch {}; --name takes another one", backup.name);
    destination.fetch(backup, &mut bytes_bar(backup.bytes).wrap_write(&mut part)).with_context(cannot_fetch)?;
    keep(part, file, output).with_context(cannot_fetch)
}

/// Holds all values in memory, as the nodes of such a keyspace do.
async fn load(remote: &Remote, file: &Path, name: &str) -> anyhow::Result<()> {
    let opened = File::open(file).and_then(|file| Snapshot::open(file, Checksum::Required));
    let mut snapshot = opened.with_context(|| format!("cannot read {}", file.display()))?;
    let (mut shards, mut puts) = (snapshot.keyspaces()?, Vec::new());
    shards.retain(|saved| saved.wish.name == name && saved.totals.is_some() && !saved.is_on_log());
    if shards.is_empty() {
        bail!("the file has no keyspace {name} of the kind `quorum` or `gossip`: see `quorate snapshot show`");
    }
    let KeyspaceList { keyspaces, .. } = remote.http_get(KEYSPACES_PATH).await?;
    let prefix = String::from_utf8_lossy(&shards[0].wish.prefix).into_owned();
    if !keyspaces.iter().any(|row| row.prefix == prefix) {
        bail!("the cluster has no keyspace with the prefix {prefix}: create it first");
    }
    for saved in shards {
        snapshot.values(saved.number, |key, _, value| {
            puts.push(PutRequest { key, value, ..PutRequest::default() });
            Ok(())
        })?;
    }
    let client = KvClient::new(remote.cluster().connect().await?);
    let (keys, count) = (puts.len(), versions_counter());
    let sent = stream::iter(puts).map(async |put| client.clone().put(put).await.map(|_| count()));
    sent.buffer_unordered(PUTS_AT_ONCE).try_collect::<()>().await?;
    remote.output.say(&json!({ "keys": keys }), format!("{keys} keys were written"))
}

/// What a checked file holds.
struct Contents {
    file_bytes: u64,
    is_first_format: bool,
    keyspaces: Vec<SavedKeyspace>,
    users: usize,
    roles: usize,
}

impl Contents {
    fn of(path: &Path) -> anyhow::Result<Self> {
        let file = File::open(path)?;
        let (file_bytes, is_first_format) = (file.metadata()?.len(), snapshot::is_first_format(&file));
        if is_first_format {
            let quorate_kv::Outline { revision, keys, leases, .. } = snapshot::check(BufReader::new(file))?;
            let keyspaces =
                vec![SavedKeyspace::default_on(1, Some(Totals { revision, keys, leases, ..Totals::default() }))];
            return Ok(Self { file_bytes, is_first_format, keyspaces, users: 0, roles: 0 });
        }
        let mut snapshot = Snapshot::open(file, Checksum::Required)?;
        let (keyspaces, auth) = (snapshot.keyspaces()?, snapshot.auth()?);
        snapshot.settings()?; // a restore needs them
        for keyspace in &keyspaces {
            snapshot.history(keyspace.number, |_| Ok(()))?;
            snapshot.values(keyspace.number, |_, _, _| Ok(()))?;
        }
        Ok(Self { file_bytes, is_first_format, keyspaces, users: auth.users.len(), roles: auth.roles.len() })
    }

    fn print(&self, file: &Path, output: Output) -> anyhow::Result<()> {
        let Self { file_bytes, users, roles, .. } = self;
        let Totals { revision, keys, leases, .. } = self.keyspaces[0].totals.unwrap_or_default();
        if self.is_first_format {
            aside("warning: the first release wrote this snapshot, so it holds only the default keyspace");
        }
        if output == Output::Json {
            let keyspaces = self.keyspaces.iter().map(|SavedKeyspace { name, wish, totals, .. }| {
                let (prefix, Totals { revision, keys, .. }) = (String::from_utf8_lossy(&wish.prefix), totals.unwrap_or_default());
                json!({ "name": name, "prefix": prefix, "replication": wish.replication.name(), "nodes": wish.node_count,
                    "left_out": totals.is_none(), "revision": revision.0, "keys": keys })
            });
            let answer = json!({ "file": file, "file_bytes": file_bytes, "revision": revision.0, "keys": keys, "leases": leases,
                "users": users, "roles": roles, "keyspaces": keyspaces.collect::<Vec<_>>() });
            say!("{answer}");
            return Ok(());
        }
        say!("{} is intact: revision {}, {keys} keys, {leases} leases, {file_bytes} bytes", file.display(), revision.0);
        for saved in &self.keyspaces[1..] {
            let holds = match saved.totals {
                None => "LEFT OUT".to_owned(),
                Some(totals) if saved.is_on_log() => format!("revision {}, {} keys", totals.revision.0, totals.keys),
                Some(totals) => format!("{} keys", totals.keys),
            };
            say!("keyspace {} ({}): {holds}", saved.name, saved.wish.replication.name());
        }
        if users + roles > 0 {
            say!("{users} users, {roles} roles");
        }
        Ok(())
    }
}

fn restore(file: &Path, path: &Path, new_cluster: Option<String>, bump: Bump, output: Output) -> anyhow::Result<()> {
    let config = Config::read(path)?;
    let is_alone = config.members.len() == 1;
    let cluster = match new_cluster {
        Some(name) if !name.is_empty() && (is_alone || name != config.cluster) => name,
        None if is_alone => config.cluster.clone(),
        _ => bail!(
            "{} lists other nodes, which may come back and take this one for theirs: name the new cluster with --new-cluster",
            path.display()
        ),
    };
    if cluster == config.cluster && config.backup.to.is_some() {
        bail!("the new cluster's backups would displace those of {cluster}: give it another name with --new-cluster");
    }
    let restored = NewCluster::begin(&config, &cluster, bump)?.restore(file, Checksum::Required, &versions_counter());
    let restored = restored.with_context(|| format!("cannot restore {}", file.display()))?;
    if bump.bump_revision.is_none() {
        aside(
            "warning: later revisions and fences will be used again. If clients remember any, restore with --bump-revision",
        );
    }
    report(&restored, &config, path, &cluster, output)
}

/// Says what a new data folder holds, and how to go on. `path` is that of `config`.
pub(super) fn report(
    restored: &Restored,
    config: &Config,
    path: &Path,
    cluster: &str,
    output: Output,
) -> anyhow::Result<()> {
    let started_with = config.data.join(CONFIG_NAME);
    if output == Output::Json {
        let mut answer = serde_json::to_value(restored)?;
        (answer["new_cluster"], answer["config"]) = (cluster.into(), started_with.display().to_string().into());
        say!("{answer}");
        return Ok(());
    }
    let Restored { revision, keys, users, .. } = restored;
    say!("{} holds revision {revision} with {keys} keys, and {users} users", config.data.display());
    if !restored.keyspaces.is_empty() {
        say!("Other keyspaces: {}", restored.keyspaces.join(", "));
        say!(
            "They get their copies back as nodes join, except those of the kind `quorum`: see docs/operate/recovery.md"
        );
    }
    if !restored.elsewhere.is_empty() {
        say!("Keys that begin with {} are not in this snapshot", restored.elsewhere.join(", "));
    }
    super::recover::say_next(config, path, cluster, &started_with)
}

/// Counts the versions that were loaded, on standard error if that is a terminal.
pub(super) fn versions_counter() -> impl Fn() {
    let counter = bar(0, "{human_pos} versions loaded in {elapsed}");
    move || counter.inc(1)
}

/// Shows a download. It is told the bytes of each part, and those that remain.
pub(super) fn download_counter() -> impl Fn(u64, u64) {
    let bar = bytes_bar(0);
    move |bytes, remaining_bytes| {
        bar.inc(bytes);
        bar.set_length(bar.position().saturating_add(remaining_bytes));
    }
}

fn bytes_bar(length: u64) -> ProgressBar {
    bar(length, "{bytes} of {total_bytes}, {bytes_per_sec}, {eta} left")
}

/// The bar disappears when it is dropped.
pub(super) fn bar(length: u64, template: &str) -> ProgressBar {
    let bar =
        ProgressBar::new(length).with_style(ProgressStyle::with_template(template).expect("a template that is right"));
    bar.tick();
    bar
}
