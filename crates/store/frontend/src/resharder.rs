//! The resharder: when the number of shards of a hashed keyspace changes, the leader of its first shard moves keys
//! between the shards. If that node fails, the next leader continues (`mounts/reshard` explains how, and why that is
//! safe).
//!
//! The resharder reaches each shard with ordinary requests, which are forwarded to the node that has the shard.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_control::swami::{self, ReshardStep};
use quorate_kv::share::{Copied, Leaving, Page};
use quorate_kv::{Answer, Command, Done, LeaseId, Refused, Reshard};
use quorate_protocols::paxos::log::Request as LogRequest;
use tokio::sync::watch;

use super::reads::read_offloaded;
use super::{Call, Error, Frontend, Reply, Request, ReshardRequest, Shard};
use quorate_node::keyspace::Directory;
use quorate_node::mounts::{Shards, reshard};

/// About how many bytes are moved in one request.
const PAGE_BYTES: usize = 256 << 10;
/// How much larger than a client's request a resharder's request may be: by one value, and by the remembered answer to
/// a command with an operation id.
pub const BYTES_MAX: usize = 4 << 20;
/// The pause before the resharder checks again whether there are keys to move, or repeats a step that failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Moves keys whenever this node leads the first shard of a keyspace that changes, until the node shuts down.
pub async fn run(frontend: Frontend, mut directory: watch::Receiver<Directory>) {
    let mut last_error = String::new();
    loop {
        let state = directory.borrow_and_update().state.clone();
        for name in state.resharding.keys() {
            if leads(&frontend, name).await
                && let Err(error) = move_keys(&frontend, &mut directory, name).await
                && last_error != error.to_string()
            {
                last_error = error.to_string();
                tracing::info!("the shards of {name} do not have their keys yet, and are asked again: {last_error}");
            }
        }
        if state.resharding.is_empty() {
            if directory.changed().await.is_err() {
                return;
            }
        } else {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Whether this node is the leader of the first shard.
async fn leads(frontend: &Frontend, name: &str) -> bool {
    let is_first = |shard: quorate_model::hash::Shard| shard.index == 0;
    let mounts = frontend.mounts.all();
    let first = mounts.iter().find(|mount| mount.called() == name && mount.shard.is_some_and(is_first));
    let Some(keyspace) = first.and_then(|mount| mount.keyspace()) else { return false };
    keyspace.status().await.is_ok_and(|status| status.serving && status.head == frontend.cluster.member_id)
}

async fn move_keys(frontend: &Frontend, directory: &mut watch::Receiver<Directory>, name: &str) -> Result<(), Error> {
    let claim = decide(frontend, name, ReshardStep::Claim).await?;
    let known = directory.wait_for(|directory| directory.state.revision >= claim).await;
    let state = known.map_err(|_| Error::Stopped)?.state.clone();
    let resharding = state.resharding.get(name).copied().filter(|resharding| resharding.claim == claim);
    let resharding = resharding.ok_or(Error::ReshardedByAnother)?;
    let shards = state.keyspaces.iter().filter(|(_, keyspace)| keyspace.called() == name);
    let mut numbers: Vec<_> = shards.filter_map(|(number, keyspace)| Some((keyspace.shard?.index, *number))).collect();
    numbers.sort_unstable();
    let numbers = numbers.into_iter().map(|(_, number)| number).collect();
    reshard::run(&Resharder { frontend, name, claim, numbers }, resharding).await
}

async fn decide(frontend: &Frontend, name: &str, step: ReshardStep) -> Result<u64, Error> {
    match frontend.decide(LogRequest::Command(swami::Command::Reshard(name.to_owned(), step))).await? {
        swami::Answer::Done { revision } => Ok(revision),
        swami::Answer::Refused(refusal) => {
            tracing::debug!(%refusal, "the `_system` log refused a step of the resharder of {name}");
            Err(Error::ReshardedByAnother)
        }
        _ => Err(Error::UnexpectedReply),
    }
}

/// One attempt to move the keys of a keyspace.
struct Resharder<'f> {
    frontend: &'f Frontend,
    name: &'f str,
    claim: u64,
    /// The number of each shard's keyspace, by its index.
    numbers: Vec<u32>,
}

impl Resharder<'_> {
    async fn ask(&self, shard: u32, request: ReshardRequest) -> Result<Reply, Error> {
        let number = *self.numbers.get(shard as usize).ok_or(Error::NoLeader)?;
        let shard = Shard { number, count: self.numbers.len() as u32 };
        self.frontend.answer_or_forward(&Call::of_node(), Request::Reshard(shard, request)).await
    }
}

impl Shards for Resharder<'_> {
    type Error = Error;

    async fn order(&self, shard: u32, order: Reshard) -> Result<bool, Error> {
        let Reply::Resharded(answer) = self.ask(shard, ReshardRequest::Order(self.claim, order)).await? else {
            return Err(Error::UnexpectedReply);
        };
        match answer.outcome? {
            Done::Resharded { is_swept } => Ok(is_swept),
            _ => Err(Error::UnexpectedReply),
        }
    }

    async fn leaving(&self, leaving: Leaving, copied: Copied) -> Result<Page, Error> {
        match self.ask(leaving.from.index, ReshardRequest::Leaving(leaving, copied)).await? {
            Reply::Leaving(page) => Ok(page),
            _ => Err(Error::UnexpectedReply),
        }
    }

    async fn decide(&self, step: ReshardStep) -> Result<(), Error> {
        decide(self.frontend, self.name, step).await.map(drop)
    }
}

impl Frontend {
    /// Handles a resharder's request to a shard on this node.
    pub(super) async fn serve_resharder(&self, shard: Shard, request: &ReshardRequest) -> Result<Reply, Error> {
        let mounts = self.mounts.all();
        let mount = mounts.iter().find(|mount| mount.number == shard.number && mount.shard.is_some());
        let frontend = self.for_mount(mount.ok_or(Error::NoLeader)?)?;
        match request.clone() {
            ReshardRequest::Order(claim, step) => frontend.reshard(claim, step).await.map(Reply::Resharded),
            ReshardRequest::Leaving(leaving, copied) => {
                let view = frontend.view_to_copy().await?;
                let page = read_offloaded(&view, move |view| view.leaving(leaving, &copied, PAGE_BYTES)).await?;
                Ok(Reply::Leaving(page?))
            }
        }
    }

    async fn reshard(&self, claim: u64, mut step: Reshard) -> Result<Answer, Error> {
        let answer = self.keyspace.propose(Command::Reshard { claim, step: step.clone() }).await?;
        let Reshard::Take { held, gone, .. } = &mut step else { return Ok(answer) };
        if answer.outcome != Err(Refused::LeaseNotFound) {
            return Ok(answer);
        }
        let leases: BTreeSet<_> = held.iter().map(|kv| kv.lease).filter(|lease| *lease != LeaseId(0)).collect();
        for lease in leases {
            if !self.create_lease_shadow(lease).await? {
                // The lease has ended, and its keys are about to be deleted in their old shard. So they are deleted
                // here, too.
                gone.extend(held.extract_if(.., |kv| kv.lease == lease).map(|kv| kv.key));
            }
        }
        Ok(self.keyspace.propose(Command::Reshard { claim, step }).await?)
    }
}
