//! `quorate recover`: shows what a stopped node holds, and begins a new cluster with that.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::bail;
use indicatif::ProgressBar;
use quorate_command_line::{Output, Table, emit, left, right, say};
use quorate_node::config::{CONFIG_NAME, Config};
use quorate_node::recovery::{Draft, Holding, KeyspaceSurvey, Survey};
use quorate_runtime::clock;
use quorate_timing::duration::approximate;

/// How often the progress bar moves.
const TICK: Duration = Duration::from_millis(100);
/// How much of a [`time`] is its date.
const DATE_LEN: usize = "2026-12-25".len();

/// Shows what a stopped node has, and begins a new cluster with it.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "For a cluster that does not come back because most of its nodes are gone for good. While a majority of them can be started
again, start them instead: nothing is lost then.

Examples:
  quorate recover --config /etc/quorate.toml                          # what the node has; nothing is changed
  quorate recover --config /etc/quorate.toml --new-cluster orders-2   # begin the cluster orders-2 with that

Run the first one on every node whose disk is left, and begin with the one that has the highest revision. The new cluster has this node
alone; others join it with `quorate node join` and empty folders. Its name differs from the old one, so that old nodes which come back
are refused. The old data is kept in the data folder, in before-NAME."
)]
pub struct RecoverArgs {
    /// The configuration of the node, which must not run.
    #[arg(long)]
    config: PathBuf,
    /// Begin a cluster of this name with what the node has. It must be a new name.
    #[arg(long, value_name = "NAME")]
    new_cluster: Option<String>,
    /// How to print.
    #[arg(long, short, short_alias = 'w', alias = "write-out", value_enum, default_value_t)]
    output: Output,
}

/// Runs `quorate recover`.
///
/// # Errors
/// When the node runs, its folder cannot be read, or the new one cannot be written. The old folder is as it was.
pub fn run(args: &RecoverArgs) -> anyhow::Result<()> {
    let config = Config::read(&args.config)?;
    if args.new_cluster.as_deref().is_some_and(|name| name.is_empty() || name == config.cluster) {
        bail!(
            "the new cluster needs a name of its own, other than {}: old nodes that come back would take it for theirs",
            config.cluster
        );
    }
    let suggested = format!("{}-{}-{}", config.cluster, config.node, time(now())[..DATE_LEN].replace('-', ""));
    let cluster = args.new_cluster.as_ref().unwrap_or(&suggested);
    let progress = ProgressBar::new_spinner(); // it is on standard error, and is shown only on a terminal
    progress.enable_steady_tick(TICK);
    let draft = Draft::new(&config, cluster, &|what| progress.set_message(format!("reading {what}")));
    progress.finish_and_clear();
    let draft = draft?;
    let survey = draft.survey.clone();
    if args.output == Output::Text {
        show(&survey)?;
    }
    let Some(cluster) = &args.new_cluster else {
        if args.output == Output::Json {
            say!("{}", serde_json::to_string(&survey)?);
            return Ok(());
        }
        say!("");
        say!("Nothing was changed. To begin a new cluster with this, under any name that is new:");
        say!("  quorate recover --config {} --new-cluster {suggested}", args.config.display());
        return Ok(());
    };
    let kept = draft.take_the_place(cluster)?;
    let started_with = config.data.join(CONFIG_NAME);
    if args.output == Output::Json {
        let mut answer = serde_json::to_value(&survey)?;
        answer["new_cluster"] = cluster.as_str().into();
        answer["config"] = started_with.display().to_string().into();
        answer["kept"] = kept.display().to_string().into();
        say!("{answer}");
        return Ok(());
    }
    say_next(&config, &args.config, cluster, &started_with)?;
    say!("The old data is in {}; remove it when you miss nothing.", kept.display());
    Ok(())
}

/// Prints how to go on with a new cluster that begins with one node.
pub fn say_next(config: &Config, path: &Path, cluster: &str, started_with: &Path) -> anyhow::Result<()> {
    say!("");
    say!("Cluster {cluster} begins with node {}. Start it:", config.node);
    say!("  quorate serve --config {}", started_with.display());
    if std::path::absolute(path).ok() != std::path::absolute(started_with).ok() {
        say!("If a service starts it with {}, put that configuration there first:", path.display());
        say!("  cp {} {}", started_with.display(), path.display());
    }
    say!("Then let other nodes join, each with an empty folder; if the cluster has users, add --user root:PASSWORD:");
    let scheme = if config.client_tls.is_required() { "https://" } else { "" };
    let endpoint = format!("{scheme}{}", config.me().client);
    if config.peer_tls.is_required() {
        say!("  quorate node ticket --endpoints {endpoint}");
        say!(
            "  quorate node join {} --ticket TICKET --data FOLDER --client HOST:PORT --peer HOST:PORT",
            config.me().peer
        );
        return Ok(());
    }
    say!("  quorate node join --endpoints {endpoint} --data FOLDER --client HOST:PORT --peer HOST:PORT");
    if !config.gossip_keys.is_empty() {
        say!("This cluster has gossip keys: add --gossip-keys-from, with a copy of {}", started_with.display());
    }
    Ok(())
}

fn show(survey: &Survey) -> anyhow::Result<()> {
    let age = Duration::from_secs(u64::try_from(now() - survey.last_write).unwrap_or(0));
    let (written, age) = (time(survey.last_write), approximate(age));
    say!("node {} of cluster {}, written to last at {written} UTC, {age} ago", survey.node, survey.cluster);
    let others = survey.nodes.iter().filter(|node| node.node != survey.node);
    let others: Vec<_> = others.map(|node| format!("{} ({})", node.node, node.peer)).collect();
    say!("other nodes that it knew: {}", if others.is_empty() { "none".to_owned() } else { others.join(", ") });
    say!("");
    let mut table = Table::new(&[
        left("keyspace"),
        left("replication"),
        left("nodes"),
        right("revision"),
        right("keys"),
        right("index"),
        left("this node has"),
    ]);
    for keyspace in &survey.keyspaces {
        let nodes: Vec<_> = keyspace.nodes.iter().map(ToString::to_string).collect();
        let (nodes, content) = (nodes.join(","), &keyspace.content);
        let what = match content.holding {
            Holding::Whole => "all that it was given until it stopped",
            Holding::Left => "what it had when the others let it go: later writes are missing",
            Holding::Before => {
                "what it had before it was copied to, which did not come to its end: later writes are missing"
            }
            Holding::Nothing => "nothing: it will begin empty",
        };
        let KeyspaceSurvey { name, replication, .. } = keyspace;
        table.row(&[name, replication, &nodes, &content.revision, &content.keys, &content.index, &what]);
    }
    emit(&table.lines())?;
    for keyspace in &survey.keyspaces {
        for warning in &keyspace.content.warnings {
            say!("warning: keyspace {}: {warning}", keyspace.name);
        }
    }
    say!("");
    say!(
        "WARNING: what other nodes acknowledged after this one stopped, or while it was cut off from them, is not here and will be lost."
    );
    say!("If another disk is left, run this there, too, and begin with the node that has the highest revision.");
    Ok(())
}

fn now() -> i64 {
    i64::try_from(clock::wall_ms() / 1_000).expect("the clock is no further than 64 bits of seconds")
}

/// A moment in seconds since 1970, as people write it.
fn time(seconds: i64) -> String {
    let stamp = quorate_states_language::time::text(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000));
    stamp[.."2026-12-25T18:00:00".len()].replace('T', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_written_as_people_write_them() {
        for (seconds, text) in [
            (0, "1970-01-01 00:00:00"),
            (951_782_400, "2000-02-29 00:00:00"),
            (951_868_799, "2000-02-29 23:59:59"),
            (1_798_761_599, "2026-12-31 23:59:59"),
            (4_107_542_400, "2100-03-01 00:00:00"),
        ] {
            assert_eq!(time(seconds), text);
        }
    }
}
