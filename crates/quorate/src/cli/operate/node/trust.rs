//! `quorate node ticket` and `quorate node ca`.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use http::Method;
use quorate_command_line::{Output, Remote, aside, say};
use quorate_gateway::v1::{AcceptedTicket, CaStatus, NewTicket};
use quorate_node::hex;
use quorate_node::peer_tls::Ticket;
use quorate_timing::duration::some_seconds;
use serde_json::json;

/// How often the progress of a change is read.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a ticket is valid.
#[derive(clap::Args, Debug)]
pub struct TicketArgs {
    /// How long the ticket is valid; one hour at most.
    #[arg(long, default_value = "1h", value_parser = some_seconds)]
    ttl: Duration,
}

/// Shows or replaces the CA.
#[derive(clap::Subcommand, Clone, Copy, Debug)]
pub enum CaCommand {
    /// Show the fingerprint of the CA, and for which nodes a change waits.
    Show,
    /// Change to a new CA, and wait until no node trusts the old one. Withdraws all tickets.
    Rotate,
}

pub(super) async fn ticket(remote: &Remote, args: &TicketArgs) -> anyhow::Result<()> {
    let mut ticket = Ticket::drawn();
    let new = NewTicket { digest: ticket.digest(), ttl_ms: args.ttl.as_millis().try_into().unwrap_or(u64::MAX) };
    let AcceptedTicket { authorities, expires_ms, peer } = remote.http(Method::POST, "/v1/tickets", Some(&new)).await?;
    let authorities = authorities.iter().map(|fingerprint| hex::decode(fingerprint)).collect::<Option<_>>();
    ticket.authorities = authorities.context("the node's answer is not understood: compare the releases")?;
    if remote.output == Output::Json {
        say!("{}", json!({ "ticket": ticket.to_string(), "expires_ms": expires_ms, "address": peer }));
    } else {
        say!("{ticket}");
        aside(&format!("It admits one node within {:?}. On the new machine:", args.ttl));
        aside(&format!("  quorate node join {peer} --ticket TICKET --data FOLDER --client HOST:2379 --peer HOST:2380"));
    }
    Ok(())
}

pub(super) async fn ca(remote: &Remote, command: CaCommand) -> anyhow::Result<()> {
    let status = match command {
        CaCommand::Show => remote.http_get("/v1/ca").await?,
        CaCommand::Rotate => rotate(remote).await?,
    };
    remote.output.say(&status, format!("CA {}: {}", status.authorities.join(" and "), progress(&status)))
}

/// Asks for a change and follows it. Gives up when it makes no progress for the timeout.
async fn rotate(remote: &Remote) -> anyhow::Result<CaStatus> {
    let _: serde_json::Value = remote.http(Method::POST, "/v1/ca/rotate", None::<&()>).await?;
    let (mut last, mut since) = (String::new(), Instant::now());
    loop {
        let status: CaStatus = remote.http_get("/v1/ca").await?;
        if status.stage == "settled" && status.waits_for.is_empty() {
            return Ok(status);
        }
        if progress(&status) != last {
            (last, since) = (progress(&status), Instant::now());
            aside(&last);
        }
        ensure!(
            since.elapsed() < remote.timeout,
            "the change of the CA is not complete ({last}): start or remove the nodes that it waits for, and it goes on by itself"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn progress(status: &CaStatus) -> String {
    match status.stage.as_str() {
        "due" if status.open_tickets > 0 => format!("due, waits for {} open tickets", status.open_tickets),
        stage if status.waits_for.is_empty() => stage.to_owned(),
        stage => format!("{stage}, waits for nodes {:?}", status.waits_for),
    }
}
