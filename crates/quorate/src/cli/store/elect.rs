//! `quorate elect`: waits to become the leader of an election, or observes who leads. etcd's clients take part in the same elections.

use std::ffi::OsString;
use std::time::Duration;

use anyhow::bail;
use clap::builder::NonEmptyStringValueParser;
use quorate_client::failover::PAUSE_MAX;
use quorate_command_line::{Line, Remote, until_ctrl_c};
use quorate_etcd_messages::v3electionpb::LeaderRequest;
use quorate_etcd_messages::v3electionpb::election_client::ElectionClient;

use super::lock::{client, lock_duration, run_while_held};

/// Leads when it is its turn, or observes who does.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate elect primary db1:5432 -- ./run-as-primary.sh   runs it while this leads; the environment is as in `quorate lock`
  quorate elect primary db1:5432                          leads until Ctrl-C
  quorate elect primary                                   prints each leader as it comes")]
pub struct ElectArgs {
    /// The name of the election.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// The value that others see while this leads. Without it, this only observes.
    value: Option<String>,
    /// How long this still leads when the cluster hears nothing from it; at least 200ms.
    #[arg(long, default_value = "10s", value_parser = lock_duration)]
    duration: Duration,
    /// A command to run while this leads.
    #[arg(last = true, value_name = "COMMAND", requires = "value")]
    run: Vec<OsString>,
}

/// Runs `quorate elect`.
///
/// # Errors
/// When the lead is lost, or no node answers.
pub async fn elect(remote: &Remote, args: ElectArgs) -> anyhow::Result<()> {
    let Some(value) = args.value else { return until_ctrl_c(observe(remote, args.name)).await };
    let client = client(remote);
    let lead = client.lock(args.name).duration(args.duration).value(value);
    run_while_held(&client, lead, &args.run).await
}

async fn observe(remote: &Remote, name: String) -> anyhow::Result<()> {
    let request = LeaderRequest { name: name.into() };
    let mut silent = 0;
    loop {
        let mut leaders = remote.call(async |node| ElectionClient::new(node).observe(request.clone()).await).await?;
        while let Ok(Some(leader)) = leaders.message().await {
            silent = 0;
            remote.output.print(&leader, || leader.kv.iter().map(|kv| Line::key(&kv.value)).collect())?;
        }
        // The stream has ended, so another node is asked. Nodes may take it and end it at once, again and again.
        silent += 1;
        if remote.timeout < PAUSE_MAX * silent {
            bail!("no node tells who leads");
        }
        tokio::time::sleep(PAUSE_MAX).await;
    }
}
