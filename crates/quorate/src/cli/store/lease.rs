//! `quorate lease`: keys that are deleted when nobody renews their lease any more.

use std::time::Duration;

use anyhow::bail;
use quorate_cluster_client::{Session, whole_seconds};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::lease_client::LeaseClient;
use quorate_kv::LeaseId;
use quorate_node::parse;
use quorate_timing::duration::some_seconds;

use crate::cli::shared::{Line, Remote};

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
    Revoke {
        /// The lease, in hexadecimal.
        #[arg(value_parser = parse::lease)]
        lease: LeaseId,
    },
    /// Renew a lease until Ctrl-C, at whichever node answers.
    KeepAlive {
        /// The lease, in hexadecimal.
        #[arg(value_parser = parse::lease)]
        lease: LeaseId,
        /// Renew once.
        #[arg(long)]
        once: bool,
    },
    /// Show how long a lease has left, and its keys.
    Show {
        /// The lease, in hexadecimal.
        #[arg(value_parser = parse::lease)]
        lease: LeaseId,
    },
    /// List all leases.
    List,
    /// The earlier name of `show`.
    Ttl {
        /// The lease, in hexadecimal.
        #[arg(value_parser = parse::lease)]
        lease: LeaseId,
    },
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
        LeaseCommand::Revoke { lease: LeaseId(lease) } => {
            let request = pb::LeaseRevokeRequest { id: lease };
            let answer =
                remote.call(async |node| LeaseClient::new(node).lease_revoke(remote.request(request)).await).await?;
            remote.output.say(&answer, format!("lease {lease:x} revoked"))
        }
        LeaseCommand::KeepAlive { lease: LeaseId(lease), once } => tokio::select! {
            ended = keep_alive(remote, lease, once) => ended,
            _ = tokio::signal::ctrl_c() => Ok(()),
        },
        LeaseCommand::Show { lease: LeaseId(lease) } | LeaseCommand::Ttl { lease: LeaseId(lease) } => {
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
            remote
                .output
                .print(&answer, || answer.leases.iter().map(|lease| format!("{:x}", lease.id).into()).collect())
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
