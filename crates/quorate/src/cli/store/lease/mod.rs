//! `quorate lease`: keys that are deleted when nobody renews their lease any more.
//!
//! The commands use `/v1/leases`. `etcd` has the same commands on etcd's API, for JSON and for etcd itself.

mod etcd;

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, StatusCode};
use quorate_cluster_client::{Error, Repeat, Session};
use quorate_command_line::{Line, Output, Remote, aside, emit, until_ctrl_c};
use quorate_control::swami::DEFAULT;
use quorate_gateway::v1::{GrantedLease, LEASES_PATH, LeasePage, LeasedKey, NewLease, ShownLease};
use quorate_node::parse;
use quorate_timing::duration::some_seconds;
use serde::de::{DeserializeOwned, IgnoredAny};

/// How many leases or keys one request asks for.
const PAGE_LEN: u32 = 1_000;

/// Works with leases.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate lease grant 30
  quorate put greeting hello --lease 694d7550
  quorate lease keep-alive 694d7550
  quorate lease revoke 694d7550")]
pub enum LeaseCommand {
    /// Make a lease.
    Grant {
        /// How long it lasts without renewal, like 30s or 30, in whole seconds; the node raises it to 2.
        #[arg(value_parser = some_seconds, allow_negative_numbers = true)]
        ttl: Duration,
    },
    /// End a lease and delete its keys.
    Revoke(LeaseArg),
    /// Renew a lease until Ctrl-C, at whichever node answers.
    KeepAlive {
        #[command(flatten)]
        lease: LeaseArg,
        /// Renew once.
        #[arg(long)]
        once: bool,
    },
    /// Show how long a lease has left, and its keys.
    Show(LeaseArg),
    /// List all leases.
    List,
    /// The earlier name of `show`.
    Ttl(LeaseArg),
}

#[derive(clap::Args, Debug)]
pub struct LeaseArg {
    /// The lease, in hexadecimal.
    #[arg(value_parser = |text: &str| parse::lease(text).map(|lease| lease.0))]
    lease: i64,
}

/// Runs `quorate lease`.
///
/// # Errors
/// When no node answers, or there is no such lease.
pub async fn lease(remote: &Remote, command: LeaseCommand) -> anyhow::Result<()> {
    match command {
        LeaseCommand::Grant { ttl } => either(remote, grant(remote, ttl), etcd::grant(remote, ttl)).await,
        LeaseCommand::Revoke(LeaseArg { lease }) => {
            either(remote, revoke(remote, lease), etcd::revoke(remote, lease)).await
        }
        LeaseCommand::KeepAlive { lease, once } => until_ctrl_c(keep_alive(remote, lease.lease, once)).await,
        LeaseCommand::Show(LeaseArg { lease }) | LeaseCommand::Ttl(LeaseArg { lease }) => {
            either(remote, show(remote, lease), etcd::show(remote, lease)).await
        }
        LeaseCommand::List => either(remote, list(remote), etcd::list(remote)).await,
    }
}

/// Runs a command on `/v1` if that can serve it, and else on etcd's API.
async fn either(
    remote: &Remote,
    on_v1: impl Future<Output = anyhow::Result<Lines>>,
    on_etcd: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    if remote.output == Output::Text
        && let Some(lines) = on_v1.await?
    {
        return Ok(emit(&lines)?);
    }
    on_etcd.await
}

/// What a command prints; `None` if the node cannot serve it in `/v1`.
type Lines = Option<Vec<Line>>;

async fn grant(remote: &Remote, term: Duration) -> anyhow::Result<Lines> {
    let wish = serde_json::to_vec(&NewLease { term_ms: term.as_millis().try_into().unwrap_or(u64::MAX) })?;
    let granted = remote.http_if_known(Method::POST, LEASES_PATH, wish.into(), Repeat::Never).await?;
    Ok(granted.map(|GrantedLease { lease, term_ms }| vec![granted_line(&lease, in_seconds(term_ms)).into()]))
}

async fn revoke(remote: &Remote, lease: i64) -> anyhow::Result<Lines> {
    let path = format!("{LEASES_PATH}/{lease:x}");
    let revoked: Option<IgnoredAny> = remote.http_if_known(Method::DELETE, &path, Bytes::new(), Repeat::Never).await?;
    Ok(revoked.map(|_| vec![revoked_line(lease).into()]))
}

async fn show(remote: &Remote, lease: i64) -> anyhow::Result<Lines> {
    let mut lines = Vec::new();
    let mut next = Some(format!("{LEASES_PATH}/{lease:x}?limit={PAGE_LEN}"));
    while let Some(path) = next {
        let page: ShownLease = match get(remote, &path).await {
            Ok(Some(page)) => page,
            Ok(None) => return Ok(None),
            Err(error) if status_of(&error) == Some(StatusCode::NOT_FOUND) => bail!(no_lease(lease)),
            Err(error) => return Err(error),
        };
        ensure!(!page.unreached.contains(DEFAULT), "the default keyspace did not answer: try again");
        if lines.is_empty() {
            let left_s = page.row.left_ms.unwrap_or(0) / 1_000;
            lines.push(times_line(lease, left_s, in_seconds(page.row.term_ms)).into());
        }
        for keyspace in &page.unreached {
            aside(&format!("keyspace {keyspace} did not answer, so its keys are missing"));
        }
        for LeasedKey { key, key_base64 } in page.keys {
            let key = key.map_or_else(|| STANDARD.decode(key_base64.unwrap_or_default()), |key| Ok(key.into_bytes()));
            lines.push(Line::key(&key?));
        }
        next = page.next;
    }
    Ok(Some(lines))
}

async fn list(remote: &Remote) -> anyhow::Result<Lines> {
    let mut lines = Vec::new();
    let mut next = Some(format!("{LEASES_PATH}?limit={PAGE_LEN}&terms_only=true"));
    while let Some(path) = next {
        let Some(page) = get::<LeasePage>(remote, &path).await? else { return Ok(None) };
        lines.extend(page.leases.into_iter().map(|row| Line::from(row.lease)));
        next = page.next;
    }
    Ok(Some(lines))
}

async fn keep_alive(remote: &Remote, lease: i64, once: bool) -> anyhow::Result<()> {
    let mut session = Session::new(&remote.cluster());
    let mut uses_v1 = remote.output == Output::Text;
    loop {
        let renewed = if uses_v1 { renew(&mut session, lease).await? } else { None };
        uses_v1 = renewed.is_some();
        let term_s = match renewed {
            Some(term_s) => term_s,
            None => etcd::renew(remote, &mut session, lease).await?,
        };
        if once {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(term_s.unsigned_abs()) / 3).await;
    }
}

/// Renews a lease, says so, and returns its term in seconds; `None` if the node lacks the request.
async fn renew(session: &mut Session, lease: i64) -> anyhow::Result<Option<i64>> {
    let answer = match session.post(&format!("{LEASES_PATH}/{lease:x}/renew")).await {
        Err(error) if error.is_unknown_route() => return Ok(None),
        answer => answer?,
    };
    let renewed: GrantedLease = serde_json::from_slice(&answer).context("it answers what is not understood")?;
    let term_s = in_seconds(renewed.term_ms);
    emit(&[renewed_line(lease, term_s).into()])?;
    Ok(Some(term_s))
}

async fn get<T: DeserializeOwned>(remote: &Remote, path: &str) -> anyhow::Result<Option<T>> {
    remote.http_if_known(Method::GET, path, Bytes::new(), Repeat::Harmless).await
}

fn status_of(error: &anyhow::Error) -> Option<StatusCode> {
    error.downcast_ref::<Error>()?.http_status()
}

/// A term as etcd's API has it. That of a lock may be shorter than a second.
fn in_seconds(term_ms: i64) -> i64 {
    (term_ms / 1_000).max(1)
}

fn granted_line(lease: &str, term_s: i64) -> String {
    format!("lease {lease} granted with {term_s} s")
}

fn revoked_line(lease: i64) -> String {
    format!("lease {lease:x} revoked")
}

fn renewed_line(lease: i64, term_s: i64) -> String {
    format!("lease {lease:x} renewed: {term_s} s")
}

fn times_line(lease: i64, left_s: i64, term_s: i64) -> String {
    format!("lease {lease:x}: {left_s} s left of {term_s} s")
}

fn no_lease(lease: i64) -> String {
    format!("there is no lease {lease:x}")
}
