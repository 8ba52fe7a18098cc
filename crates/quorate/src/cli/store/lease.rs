//! `quorate lease`: keys that are deleted when nobody renews their lease any more.

use std::time::Duration;

use anyhow::bail;
use quorate_cluster_client::{Session, whole_seconds};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::lease_client::LeaseClient;
use quorate_node::parse;
use quorate_timing::duration::some_seconds;

use crate::cli::shared::{Line, Remote, until_ctrl_c};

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
        LeaseCommand::Grant { ttl } => {
            let request = pb::LeaseGrantRequest { ttl: whole_seconds(ttl), id: 0 };
            let answer =
                remote.call(async |node| LeaseClient::new(node).lease_grant(remote.request(request)).await).await?;
            remote.output.say(&answer, format!("lease {:x} granted with {} s", answer.id, answer.ttl))
        }
        LeaseCommand::Revoke(LeaseArg { lease }) => {
            let request = pb::LeaseRevokeRequest { id: lease };
            let answer =
                remote.call(async |node| LeaseClient::new(node).lease_revoke(remote.request(request)).await).await?;
            remote.output.say(&answer, format!("lease {lease:x} revoked"))
        }
        LeaseCommand::KeepAlive { lease, once } => until_ctrl_c(keep_alive(remote, lease.lease, once)).await,
        LeaseCommand::Show(LeaseArg { lease }) | LeaseCommand::Ttl(LeaseArg { lease }) => {
            let request = pb::LeaseTimeToLiveRequest { id: lease, keys: true };
            let send = async |node| LeaseClient::new(node).lease_time_to_live(remote.request(request)).await;
            let answer = remote.call(send).await?;
            if answer.ttl < 0 {
                bail!("there is no lease {lease:x}");
            }
            remote.output.print(&answer, || {
                let head = format!("lease {lease:x}: {} s left of {} s", answer.ttl, answer.granted_ttl);
                std::iter::once(head.into()).chain(answer.keys.iter().map(|key| Line::key(key))).collect()
            })
        }
        LeaseCommand::List => {
            let send =
                async |node| LeaseClient::new(node).lease_leases(remote.request(pb::LeaseLeasesRequest {})).await;
            let answer = remote.call(send).await?;
            let ids = answer.leases.iter().map(|lease| format!("{:x}", lease.id).into());
            remote.output.print(&answer, || ids.collect())
        }
    }
}

async fn keep_alive(remote: &Remote, lease: i64, once: bool) -> anyhow::Result<()> {
    let mut session = Session::new(&remote.cluster());
    loop {
        let answer = session.keep_alive(lease).await?;
        if answer.ttl <= 0 {
            bail!("lease {lease:x} is gone: it ran out or was revoked");
        }
        remote.output.say(&answer, format!("lease {lease:x} renewed: {} s", answer.ttl))?;
        if once {
            return Ok(());
        }
        let third = Duration::from_millis(answer.ttl.unsigned_abs() * 1000 / 3);
        tokio::time::sleep(third).await;
    }
}
