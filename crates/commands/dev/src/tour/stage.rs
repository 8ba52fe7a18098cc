//! What a step of the tour can do. A claim is a sentence and a test of a real answer. The first claim that fails ends its step.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{bail, ensure};
use quorate_client::Client;
use quorate_gateway::v1::{KEYSPACES_PATH, KeyspaceList, KeyspaceRow};
use quorate_kv::Revision;
use quorate_model::NodeId;
use quorate_node::keyspace::is_counted_by;
use tokio::time::{Instant, sleep, timeout};

use super::steps::{Step, another_node};
use super::{Evidence, StepReport, Tour};
use crate::control::Change;
use crate::demo::program::{Outcome, Program};

/// How long something may take to become true.
const PATIENCE: Duration = Duration::from_secs(45);
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// The longest that a step takes, besides the time for which its fault lingers.
const STEP_TIME_MAX: Duration = Duration::from_secs(180);
/// Evidence has so many of the last lines of an answer.
const ANSWER_LINES_MAX: usize = 30;

/// A claim has failed, and its evidence is recorded.
#[derive(Debug, thiserror::Error)]
#[error("a claim has failed")]
struct Refuted;

/// One run of a step.
pub struct Stage {
    tour: Rc<Tour>,
    at: usize,
    /// The node that serves the user. No fault hits it, and commands ask it first unless they name another one.
    pub home: u32,
    pub program: Program,
    pub shop: SocketAddr,
    /// Differs from run to run, so that no claim is true because of an earlier run.
    pub mark: String,
    linger: Duration,
    began: Instant,
}

impl Stage {
    pub fn new(tour: Rc<Tour>, at: usize, home: u32, shop: SocketAddr, linger: Duration) -> Self {
        // The node after `home`, which faults prefer, is asked last.
        let order = [home, another_node(another_node(home)), another_node(home)];
        let program =
            tour.demo.program.at(&order.map(|node| tour.demo.cluster.endpoints()[node as usize - 1].as_str()));
        let mark = format!("{:04x}", rand::random::<u16>());
        Self { tour, at, home, program, shop, mark, linger, began: Instant::now() }
    }

    /// Takes the step on a cluster without faults. If it fails, the last evidence says why.
    pub async fn perform(&self, step: &Step) -> anyhow::Result<()> {
        let performing = async {
            let _ = self.tour.orders.give(Change::Heal(None), self.home).await; // it fails only while `dev` stops
            let is_locked_out = self.tour.demo.is_locked_out().await?;
            ensure!(!is_locked_out, "the commands of the tour have no login: turn authentication off");
            self.until_settled().await?;
            (step.perform)(self).await
        };
        let outcome = timeout(STEP_TIME_MAX + self.linger, performing).await.unwrap_or_else(|late| Err(late.into()));
        if let Some(error) = outcome.as_ref().err().filter(|error| !error.is::<Refuted>()) {
            self.record("The step can be taken", Some(false), "", &format!("{error:#}"));
        }
        outcome
    }

    /// Waits until all chains have recovered from earlier faults. If one does not, a claim may tell.
    async fn until_settled(&self) -> anyhow::Result<()> {
        let is_whole =
            |keyspace: &KeyspaceRow| keyspace.wanted_nodes.is_none_or(|len| keyspace.nodes.len() >= len as usize);
        until(async || self.keyspaces().await, |all| all.iter().all(is_whole)).await.map(drop)
    }

    async fn keyspaces(&self) -> anyhow::Result<Vec<KeyspaceRow>> {
        let cluster = self.tour.demo.cluster.only(self.address_of(self.home));
        Ok(cluster.get_json::<KeyspaceList>(KEYSPACES_PATH).await?.keyspaces)
    }

    /// Runs a command, without evidence.
    pub async fn run(&self, line: &str) -> anyhow::Result<Outcome> {
        self.program.run(line).await
    }

    /// Runs a command that has to succeed, and says what for.
    pub async fn act(&self, says: &str, line: &str) -> anyhow::Result<()> {
        let outcome = self.run(line).await?.required()?;
        self.show(says, &outcome);
        Ok(())
    }

    /// Shows an answer that is no claim.
    pub fn show(&self, says: &str, outcome: &Outcome) {
        self.record(says, None, &outcome.command, &outcome.printed);
    }

    /// Records a claim with the answer on which it rests, and fails unless it holds.
    pub fn claim(&self, says: &str, outcome: &Outcome, holds: impl Fn(&Outcome) -> bool) -> anyhow::Result<()> {
        let holds = holds(outcome);
        self.record(says, Some(holds), &outcome.command, &outcome.printed);
        if !holds {
            bail!(Refuted);
        }
        Ok(())
    }

    /// Claims something about the first answer of a command.
    pub async fn expect(&self, says: &str, line: &str, holds: impl Fn(&Outcome) -> bool) -> anyhow::Result<()> {
        self.claim(says, &self.run(line).await?, holds)
    }

    /// Claims that something becomes true within [`PATIENCE`].
    pub async fn expect_soon(
        &self,
        says: &str,
        look: impl AsyncFn() -> anyhow::Result<Outcome>,
        holds: impl Fn(&Outcome) -> bool,
    ) -> anyhow::Result<()> {
        let outcome = until(look, &holds).await?;
        self.claim(says, &outcome, holds)
    }

    /// Claims that an event of this run, among those that the flags select, has this text.
    pub async fn expect_event(&self, says: &str, flags: &str, text: &str) -> anyhow::Result<()> {
        let look = async || {
            let since_s = self.began.elapsed().as_secs() + 1;
            self.run(&format!("events {flags} --since {since_s}s --limit 4")).await
        };
        self.expect_soon(says, look, |events| events.says(text)).await
    }

    /// The members of a keyspace's chain, head first, once `are_right` holds or [`PATIENCE`] is over.
    pub async fn chain_when(&self, name: &str, are_right: impl Fn(&[u32]) -> bool) -> anyhow::Result<Vec<u32>> {
        let look = async || {
            let found = self.keyspaces().await?.into_iter().find(|keyspace| keyspace.name == name);
            let Some(keyspace) = found else { bail!("there is no keyspace {name}: start the demo again") };
            Ok(keyspace.nodes)
        };
        until(look, |members| are_right(members)).await
    }

    /// Waits until a node's own replica takes the writes to a key that gossips. A node that has just started passes them on for a while.
    /// If it never does, a claim may tell.
    pub async fn until_own_replica_writes(&self, node: u32, key: &str) -> anyhow::Result<()> {
        let client = Client::new([self.address_of(node)]);
        let write = async || Ok(client.put(key, self.mark.as_str()).await?);
        until(write, |revision| is_counted_by(NodeId(node), Revision(*revision))).await.map(drop)
    }

    /// The address for clients of a node.
    pub fn address_of(&self, node: u32) -> &str {
        &self.tour.demo.cluster.endpoints()[node as usize - 1]
    }

    /// Names the page of the console that shows what this run has made.
    pub fn link(&self, page: String) {
        self.change(|report| report.page = page);
    }

    /// Leaves things as they are for a while, if a person is watching.
    pub async fn linger(&self) {
        if !self.linger.is_zero() {
            self.record(&format!("It stays like this for {} s. Have a look", self.linger.as_secs()), None, "", "");
            sleep(self.linger).await;
        }
    }

    fn record(&self, says: &str, holds: Option<bool>, command: &str, answer: &str) {
        let lines = Vec::from_iter(answer.lines());
        let answer = lines[lines.len().saturating_sub(ANSWER_LINES_MAX)..].join("\n");
        let evidence = Evidence { says: says.to_owned(), holds, command: command.to_owned(), answer };
        self.change(|report| report.evidence.push(evidence));
    }

    fn change(&self, change: impl FnOnce(&mut StepReport)) {
        change(&mut self.tour.progress.borrow_mut().steps[self.at]);
    }
}

/// Looks until `holds`, or until [`PATIENCE`] is over. Returns what it saw last.
async fn until<T>(look: impl AsyncFn() -> anyhow::Result<T>, holds: impl Fn(&T) -> bool) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        let seen = look().await;
        if seen.as_ref().is_ok_and(&holds) || began.elapsed() > PATIENCE {
            return seen;
        }
        sleep(LOOK_INTERVAL).await;
    }
}
