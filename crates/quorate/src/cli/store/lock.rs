//! `quorate lock`: runs a command while a lock is held, and stops the command when the lock is lost.
//!
//! When the lock may not be used any more, the command and all processes that it started are told to end (TERM). They are killed before
//! anybody else can have the lock. The lock is given back only after all of them have ended, and they die if `quorate lock` does.

use std::ffi::OsString;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use http::Method;
use quorate_client::api::{ClaimRow, LOCKS_PATH, LockRow, encoded, path_of};
use quorate_client::{Client, Lock, LockOptions, Loss, WhenCutOff};
use quorate_command_line::{Line, Remote, aside, end_like, say};
use quorate_gateway::v1::LockPage;
use quorate_job::{Job, StopSignals};
use quorate_timing::duration;
use tokio::sync::oneshot;

/// The environment variable with the leases of all locks around this one. With it, the cluster detects clients that wait for each other in
/// a ring.
const WITHIN_VARIABLE: &str = "QUORATE_WITHIN";
/// How long a command has to end after it was told to.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long before anybody else can have the lock its command is killed.
const KILL_MARGIN: Duration = Duration::from_millis(10);

/// The shortest time that a lock can last.
const DURATION_MIN: Duration = Duration::from_millis(200);

/// Parses the duration of a lock.
///
/// # Errors
/// When the text is no duration, or one too short for a holder to renew its lock.
pub(super) fn lock_duration(text: &str) -> Result<Duration, String> {
    let lasts = duration::parse(text)?;
    if lasts < DURATION_MIN { Err("a lock lasts 200ms or longer".to_owned()) } else { Ok(lasts) }
}

/// Runs a command while a lock is held, or shows locks.
#[derive(clap::Args, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(after_help = "Examples:
  quorate lock jobs/nightly -- ./backup.sh           waits for the lock, runs it, gives the lock back
  quorate lock jobs/nightly --wait 0s -- ./backup.sh   fails at once if somebody has it
  quorate lock db --shared -- ./report.sh            as many as like, and nobody alone
  quorate lock jobs/nightly                          holds it until Ctrl-C
  quorate lock show jobs/nightly                     who has it, who waits, for how long
  quorate lock break jobs/nightly --reason 'its machine burnt down'
  quorate lock break jobs/nightly --reason stuck --fence 17   only if that holder still has it

The command finds in its environment:
  QUORATE_LOCK    the name of the lock
  QUORATE_FENCE   for `quorate put --fence`, and HTTP's `quorate-fence`: what is written with it is refused once the lock is lost
  QUORATE_LEASE   keys with this lease go when the lock does

When no node answers for so long that somebody else may get the lock, the command is told to end (TERM) after four fifths of the duration,
and killed at its end.")]
pub struct LockArgs {
    #[command(subcommand)]
    command: Option<LockCommand>,
    #[command(flatten)]
    wanted: Option<Wanted>,
}

#[derive(clap::Args, Debug)]
struct Wanted {
    /// The name of the lock. It is cheapest in the keyspace of the keys that it protects.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Share the lock with others that also use --shared.
    #[arg(long)]
    shared: bool,
    /// How long the lock lasts when the cluster hears nothing from this machine; at least 200ms.
    #[arg(long, default_value = "10s", value_parser = lock_duration)]
    duration: Duration,
    /// What happens to the lock then: the next one gets it, or nobody does until it is given back or broken.
    #[arg(long, value_enum, default_value_t)]
    when_cut_off: CutOff,
    /// How long to wait for the lock; by default as long as it takes.
    #[arg(long, value_parser = duration::parse)]
    wait: Option<Duration>,
    /// What the lock is for; shown to those who wait.
    #[arg(long)]
    reason: Option<String>,
    /// The command to run.
    #[arg(last = true, value_name = "COMMAND")]
    run: Vec<OsString>,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, Default)]
enum CutOff {
    /// The next one gets it after the duration.
    #[default]
    Release,
    /// It stays, until its holder gives it back or somebody breaks it.
    Block,
}

#[derive(clap::Subcommand, Debug)]
enum LockCommand {
    /// List locks, and who has them.
    List {
        /// Those whose names begin with this.
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Show who has a lock and who waits for it.
    Show {
        /// Its name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
    /// Take a lock from its holder. That is noted, and shown with the lock.
    Break {
        /// Its name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Why.
        #[arg(long)]
        reason: String,
        /// Only from the holder with this fence, which `quorate lock show` prints; may be repeated for a shared lock.
        #[arg(long = "fence", value_name = "FENCE", value_delimiter = ',')]
        fences: Vec<u64>,
    },
}

/// Runs `quorate lock`.
///
/// # Errors
/// When the lock is not given or lost, no node answers, or the command cannot be run.
pub async fn lock(remote: &Remote, args: LockArgs) -> anyhow::Result<()> {
    match (args.command, args.wanted) {
        (Some(LockCommand::List { prefix }), _) => {
            let all = list(remote, &prefix).await?;
            for keyspace in &all.unreached {
                aside(&format!("keyspace {keyspace} did not answer, so its locks are missing"));
            }
            remote.output.print(&all, || all.list.locks.iter().flat_map(lines).collect())
        }
        (Some(LockCommand::Show { name }), _) => {
            let row: LockRow = remote.http_get(&path_of(&name)).await?;
            remote.output.print(&row, || lines(&row))
        }
        (Some(LockCommand::Break { name, reason, fences }), _) => {
            let fences: Vec<_> = fences.iter().map(u64::to_string).collect();
            let condition = if fences.is_empty() { String::new() } else { format!("&fence={}", fences.join(",")) };
            let path = format!("{}?break={}{condition}", path_of(&name), encoded(&reason));
            // A second break would hit the next holder.
            let row: LockRow = remote.http_once(Method::DELETE, &path, Bytes::new()).await?;
            remote.output.print(&row, || lines(&row))
        }
        (None, Some(wanted)) => hold(remote, wanted).await,
        (None, None) => bail!("say which lock: see `quorate lock --help`"),
    }
}

/// All locks with a prefix, with their whole queues.
async fn list(remote: &Remote, prefix: &str) -> anyhow::Result<LockPage> {
    let mut all = LockPage { next: Some(format!("{LOCKS_PATH}?prefix={}", encoded(prefix))), ..LockPage::default() };
    while let Some(path) = all.next.take() {
        let page: LockPage = remote.http_get(&path).await?;
        for mut lock in page.list.locks {
            if page.omitted.contains_key(&lock.name) {
                lock = remote.http_get(&path_of(&lock.name)).await?;
            }
            all.list.locks.push(lock);
        }
        all.unreached.extend(page.unreached);
        all.next = page.next;
    }
    Ok(all)
}

/// The lines that describe a lock.
fn lines(row: &LockRow) -> Vec<Line> {
    let now_ms = quorate_runtime::clock::wall_ms();
    let claim = |claim: &ClaimRow, what: &str| {
        let owner =
            if claim.says.owner.is_empty() { format!("lease {}", claim.lease) } else { claim.says.owner.clone() };
        let reason = if claim.says.reason.is_empty() { String::new() } else { format!(" ({})", claim.says.reason) };
        let since = claim.says.since_ms.map(|since| now_ms.saturating_sub(since) / 1_000);
        let since = since.map(|since| format!(", for {since} s")).unwrap_or_default();
        let left = claim.left_ms.map(|left| format!(", {left} ms left unless renewed")).unwrap_or_default();
        let shared = if claim.shared { " with others" } else { "" };
        format!("  {what}{shared}: {owner}{reason}{since}{left}, fence {}", claim.fence)
    };
    let mut out = vec![row.name.clone()];
    out.extend(row.holders.iter().map(|holder| claim(holder, "held")));
    out.extend(row.waiters.iter().map(|waiter| claim(waiter, "waits")));
    if row.holders.is_empty() {
        out.push("  nobody has it".to_owned());
    }
    if let Some(broken) = &row.broken {
        let ago = now_ms.saturating_sub(broken.at_ms) / 1_000;
        out.push(format!("  taken from {} {ago} s ago: {}", broken.owner, broken.reason));
    }
    out.into_iter().map(Line::from).collect()
}

/// Names this process to clients that wait.
fn owner() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("{host}:{}", std::process::id())
}

/// A client for locks.
pub(super) fn client(remote: &Remote) -> Client {
    Client::new(remote.endpoints.iter().cloned()).secured(remote.endpoints.credentials.security())
}

async fn hold(remote: &Remote, wanted: Wanted) -> anyhow::Result<()> {
    if wanted.name == "ls" && wanted.run.is_empty() {
        aside("this takes a lock named ls. `quorate lock list` lists locks");
    }
    let client = client(remote);
    let mut options = client.lock(wanted.name).duration(wanted.duration).owner(owner());
    if let CutOff::Block = wanted.when_cut_off {
        options = options.when_cut_off(WhenCutOff::Block);
    }
    if wanted.shared {
        options = options.shared();
    }
    if let Some(wait) = wanted.wait {
        options = options.wait(wait);
    }
    if let Some(reason) = wanted.reason {
        options = options.reason(reason);
    }
    if let Ok(lease) = std::env::var(WITHIN_VARIABLE) {
        options = options.within(lease);
    }
    run_while_held(&client, options, &wanted.run).await
}

/// Waits for a lock, and runs a command while it is held. Before the program ends, the cluster has heard that the lock is given back.
pub(super) async fn run_while_held(client: &Client, options: LockOptions, run: &[OsString]) -> anyhow::Result<()> {
    let mut signals = StopSignals::new()?;
    let lock = tokio::select! {
        lock = options.acquire() => Some(lock),
        () = signals.next() => None,
    };
    let done = match lock {
        Some(Ok(lock)) => run_under(lock, run, signals.next()).await,
        Some(Err(refused)) => Err(refused.into()),
        None => Ok(None),
    };
    client.settled().await;
    done?.map_or(Ok(()), end_like)
}

/// Runs a command while a lock is held, and returns how the command ended. Without a command, holds the lock until Ctrl-C.
async fn run_under(
    lock: Lock,
    run: &[OsString],
    ended: impl Future<Output = ()>,
) -> anyhow::Result<Option<ExitStatus>> {
    let (failed, failure) = oneshot::channel();
    lock.on_failure(move |loss| {
        let _ = failed.send(loss); // the command may have ended
    });
    let lost = |loss| {
        anyhow!(match loss {
            Loss::Unreachable => "the lock is lost: no node answered for too long. Somebody else may have it",
            Loss::Taken =>
                "the lock is lost: it ran out, or was broken (`quorate lock show`). Somebody else may have it",
        })
    };
    if run.is_empty() {
        say!("{} is held with fence {}", lock.name(), lock.fence().unwrap_or_default());
        tokio::select! {
            () = ended => {}
            Ok(loss) = failure => return Err(lost(loss)),
        }
        lock.unlock().await;
        return Ok(None);
    }
    let mut job = start(&lock, run)?;
    tokio::select! {
        status = job.wait() => {
            let status = status?;
            match lock.finish().await {
                Err(loss) if status.success() => Err(lost(loss)), // it was lost while the command ran, but nobody heard of it in time
                _ => Ok(Some(status)),
            }
        }
        () = ended => {
            job.stop(lock.until_others().saturating_sub(KILL_MARGIN).min(STOP_TIMEOUT)).await?;
            lock.unlock().await;
            bail!("the command was stopped")
        }
        Ok(loss) = failure => {
            job.stop(lock.until_others().saturating_sub(KILL_MARGIN)).await?;
            Err(lost(loss))
        }
    }
}

fn start(lock: &Lock, run: &[OsString]) -> anyhow::Result<Job> {
    let mut command = quorate_job::command(run);
    let around = std::env::var(WITHIN_VARIABLE).map(|leases| leases + ",").unwrap_or_default();
    command.env(WITHIN_VARIABLE, around + lock.lease());
    command.env("QUORATE_LOCK", lock.name()).env("QUORATE_LEASE", lock.lease());
    command.env("QUORATE_FENCE", format!("{}@{}", lock.fence().unwrap_or_default(), lock.key()));
    Job::start(&mut command).with_context(|| format!("cannot run {}", run[0].to_string_lossy()))
}
