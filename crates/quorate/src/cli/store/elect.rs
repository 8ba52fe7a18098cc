//! `quorate elect`: waits to become the leader of an election, or observes who leads. etcd's clients take part in the same elections.

use std::ffi::OsString;
use std::time::Duration;

use anyhow::bail;
use clap::builder::NonEmptyStringValueParser;
use quorate_etcd_messages::v3electionpb::LeaderRequest;
use quorate_etcd_messages::v3electionpb::election_client::ElectionClient;

use super::lock::{client, lock_duration, run_while_held};
use crate::cli::shared::{Line, RETRY_PAUSE, Remote};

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
    let Some(value) = args.value else { return observe(remote, args.name).await };
    let client = client(remote);
    let lead = client.lock(args.name).duration(args.duration).value(value);
    run_while_held(&client, lead, &args.run).await
}

async fn observe(remote: &Remote, name: String) -> anyhow::Result<()> {
    let mut silent = 0;
    loop {
        let request = LeaderRequest { name: name.clone().into() };
        let mut leaders = ElectionClient::new(remote.connect().await?).observe(request).await?.into_inner();
        loop {
            let leader = tokio::select! {
                leader = leaders.message() => leader,
                _ = tokio::signal::ctrl_c() => return Ok(()),
            };
            let Ok(Some(leader)) = leader else { break }; // the loop goes on with another node
            silent = 0;
            remote.output.print(&leader, || leader.kv.iter().map(|kv| Line::key(&kv.value)).collect())?;
        }
        silent += 1;
        if remote.timeout < RETRY_PAUSE * silent {
            bail!("no node tells who leads");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
