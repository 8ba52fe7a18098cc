//! `quorate jlb rotate-secret`. Each step waits until all machines have the one before, so no two of them ever lack a common secret.
//!
//! | step | machines send with | and accept |
//! |------|--------------------|------------|
//! | 1 | the old secret | both |
//! | 2 | the new secret | both |
//! | 3 | the new secret | only that |
//!
//! A run that finds two secrets cannot know which is new. It waits until all machines send with the first, and takes that for the old one.

use std::time::Duration;

use anyhow::{bail, ensure};
use quorate_command_line::Remote;
use quorate_fleet::FleetStore;
use quorate_fleet_catalog::change::Changed;
use quorate_fleet_catalog::stored::{Secret, StoredFleet};
use tokio::time::{Instant, sleep};

use super::requests;

/// How long the machines get for one step.
const PATIENCE: Duration = Duration::from_secs(15);
/// Also lets the packets arrive that were sent before a step.
const POLL: Duration = Duration::from_millis(200);

pub(super) async fn rotate(remote: &Remote) -> anyhow::Result<()> {
    let mut fleet = requests::read(remote).await?;
    let (mut store, old, new) = (FleetStore::new(&remote.cluster()), fleet.secret.clone(), Secret::drawn());
    for (secret, other) in [(&old, Some(&new)), (&new, Some(&old)), (&new, None)] {
        wait_for_all(remote, fleet.revision).await?;
        let step = |stored: &mut StoredFleet| {
            if let Some((address, _)) = stored.machines.iter().find(|(_, machine)| !machine.process.greets) {
                bail!("{address} runs an earlier release, which cannot change its secret: upgrade it first");
            }
            // The step may have been written already, with its answer lost.
            let is_done = stored.secret == *secret && stored.other_secret.as_ref() == other;
            ensure!(is_done || stored.secrets().eq(fleet.secrets()), "another command is changing the secret");
            (stored.secret, stored.other_secret) = (secret.clone(), other.cloned());
            Ok(())
        };
        fleet = store.change(&fleet, &step).await?;
    }
    wait_for_all(remote, fleet.revision).await?;
    let said = format!("all {} machines have a new secret, and refuse the old one", fleet.machines.len());
    remote.output.say(&Changed { revision: fleet.revision }, said)
}

async fn wait_for_all(remote: &Remote, revision: u64) -> anyhow::Result<()> {
    let until = Instant::now() + PATIENCE;
    loop {
        let status = requests::status(remote).await?;
        let behind = status.machines.iter().find(|row| row.report.as_ref().is_none_or(|it| it.revision < revision));
        sleep(POLL).await;
        let Some(row) = behind else { return Ok(()) };
        let advice = "The fleet works as before. Mend or remove that machine, and run this again";
        ensure!(Instant::now() < until, "{} does not confirm revision {revision}. {advice}", row.address);
    }
}
