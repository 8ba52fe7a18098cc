//! The steps of the tour: what each says, does and claims. The console, the terminal and the tests all show these.

use std::cell::Cell;

use futures_util::future::{LocalBoxFuture, join_all};
use quorate_timing::duration;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant};

use super::holder::{self, Holder};
use super::stage::Stage;
use super::{State, StepReport};
use crate::demo::Visitor;
use crate::demo::program::Outcome;

/// The nodes of the demo.
const NODE_COUNT: u32 = 3;
/// So many visitors crowd the shop while the canary is out, each with this pause between two pages.
const CROWD: (usize, Duration) = (8, Duration::from_millis(10));
/// So many pages are asked for after the canary was taken back. With the canary, 20 of them would fail.
const PROBE_COUNT: usize = 400;
/// The longest that the canary is measured for one verdict.
const MEASURE_S_MAX: u32 = 32;

/// A step of the tour. See [`StepReport`] for its texts.
pub struct Step {
    pub name: &'static str,
    title: &'static str,
    story: &'static str,
    watch: &'static str,
    page: &'static str,
    pub perform: for<'s> fn(&'s Stage) -> LocalBoxFuture<'s, anyhow::Result<()>>,
}

impl Step {
    /// The step before it has run.
    pub fn report(&self) -> StepReport {
        StepReport {
            name: self.name.to_owned(),
            title: self.title.to_owned(),
            story: self.story.to_owned(),
            watch: self.watch.to_owned(),
            page: self.page.to_owned(),
            state: State::Waiting,
            evidence: Vec::new(),
        }
    }
}

pub const STEPS: [Step; 5] = [
    Step {
        name: "head",
        title: "Kill the head of a chain",
        story: "Each write to the keyspace orders enters at the head of a chain, and is acknowledged once all members have it on disk. \
                When the head dies, its lease runs out, the cluster removes it, and the next member is the head. No acknowledged \
                write is lost.",
        watch: "The chain of orders loses its first node, which then returns as the tail. The events say why.",
        page: "cluster",
        perform: |stage| Box::pin(kill_the_head(stage)),
    },
    Step {
        name: "cut",
        title: "Cut the network",
        story: "A node that is cut off cannot know what the others have written, so it must give no answer or risk an old one. Each \
                keyspace chooses: ledger uses consensus and waits for a majority until the request times out, and presence uses gossip \
                and answers.",
        watch: "One node leaves all chains, though its process runs. It takes about ten seconds until the events can tell a cut.",
        page: "events",
        perform: |stage| Box::pin(cut_the_network(stage)),
    },
    Step {
        name: "lock",
        title: "Pause the holder of a lock",
        story: "A process can stand still between its last look at a lock and its write. When it wakes up, another process has the lock. \
                Each grant therefore has a fence, and the cluster refuses a write whose fence is old.",
        watch: "The lock jobs/invoices passes from biller-1 to biller-2 when its time has run out.",
        page: "locks",
        perform: |stage| Box::pin(pause_a_holder(stage)),
    },
    Step {
        name: "saga",
        title: "Fail a saga",
        story: "The workflow order reserves an item, charges for it, and ships it. Each of the first two steps says how it is undone. \
                When shipping fails, Quorate undoes them, the last one first.",
        watch: "In the graph of the execution, Ship has failed, and Charge and Reserve are compensated.",
        page: "workflows?machine=order",
        perform: |stage| Box::pin(fail_a_saga(stage)),
    },
    Step {
        name: "canary",
        title: "Catch a bad canary",
        story: "A new release of the shop fails one request in five. The proxy gives it a quarter of the traffic, and compares it with \
                the old release. The verdict comes with a confidence interval, so a few unlucky requests cannot cause it.",
        watch: "The experiment of the service shop: the errors of each group, and the verdict.",
        page: "services?name=shop",
        perform: |stage| Box::pin(catch_a_canary(stage)),
    },
];

async fn kill_the_head(stage: &Stage) -> anyhow::Result<()> {
    let (home, mark) = (stage.home, &stage.mark);
    let is_whole = |members: &[u32]| members.len() == NODE_COUNT as usize;
    let mut members = stage.chain_when("orders", is_whole).await?;
    if members.first() == Some(&home) {
        let other = another_node(home);
        let says = format!("Node {home} serves you, so node {other} becomes the head first");
        stage.act(&says, &format!("chain lead {other} --keyspace orders")).await?;
        members = stage.chain_when("orders", |members| is_whole(members) && members[0] == other).await?;
    }
    let is_ready = |_: &Outcome| is_whole(&members) && members[0] != home;
    stage.claim("The chain has three members", &drawn(&members), is_ready)?;
    let head = members[0];
    stage.act("A write is acknowledged", &format!("put orders/tour/before tea-{mark}")).await?;

    stage.act("The head is killed", &format!("fault kill {head}")).await?;
    let killed_at = Instant::now();
    let written = stage.run(&format!("put orders/tour/after cake-{mark}")).await?;
    let says = format!("The next write is acknowledged, after {} ms", killed_at.elapsed().as_millis());
    stage.claim(&says, &written, |put| put.has_succeeded)?;
    let members = stage.chain_when("orders", |members| !members.contains(&head)).await?;
    stage.claim("The chain has a new head", &drawn(&members), |_| !members.is_empty() && !members.contains(&head))?;
    let has_tea = |get: &Outcome| get.says(&format!("tea-{mark}"));
    stage.expect("The write from before is there", "get orders/tour/before", has_tea).await?;
    let flags = format!("--kind node.unreachable --node {head}");
    stage.expect_event("The events tell that it was a death", &flags, "its process has ended").await?;
    stage.linger().await;

    stage.act("The node starts again", &format!("fault heal {head}")).await?;
    let members = stage.chain_when("orders", is_whole).await?;
    stage.claim("It has joined the chain again", &drawn(&members), |_| is_whole(&members))?;
    let own_copy = format!("get orders/tour/after --serializable --endpoints {}", stage.address_of(head));
    let has_cake = |get: &Outcome| get.says(&format!("cake-{mark}"));
    stage.expect_soon("It has the write that it missed", async || stage.run(&own_copy).await, has_cake).await
}

async fn cut_the_network(stage: &Stage) -> anyhow::Result<()> {
    let (node, mark) = (another_node(stage.home), &stage.mark);
    let there = format!("--endpoints {}", stage.address_of(node));
    let (open, old) = (format!("open-{mark}"), format!("old-{mark}"));
    let opening = format!("put ledger/tour/balance {old} {there}");
    let says = format!("Before the cut, node {node} takes writes to the ledger");
    stage.expect_soon(&says, async || stage.run(&opening).await, |put| put.has_succeeded).await?;
    for side in [node, stage.home] {
        stage.until_own_replica_writes(side, "presence/tour/ready").await?;
    }
    stage.act("The shop's door is closed, says gossip", "put presence/tour/door closed").await?;

    stage.act(&format!("Node {node} is cut off"), &format!("fault cut {node}")).await?;
    let says = format!("Gossip takes a write at node {node}");
    stage.expect(&says, &format!("put presence/tour/door {open} {there}"), |put| put.has_succeeded).await?;
    stage.expect("It answers a read there", &format!("get presence/tour/door {there}"), |get| get.says(&open)).await?;
    stage
        .expect("The price: the other side has the old value", "get presence/tour/door", |get| get.says("closed"))
        .await?;
    let majority = format!("put ledger/tour/balance new-{mark}");
    let says = "Consensus goes on where the majority is";
    stage.expect_soon(says, async || stage.run(&majority).await, |put| put.has_succeeded).await?;
    let (read, write) = (format!("get ledger/tour/balance {there}"), format!("put ledger/tour/lonely {mark} {there}"));
    let (read, write) = tokio::join!(stage.run(&read), stage.run(&write));
    let says = format!("At node {node}, consensus has no majority, so a read gets an error and never the old balance");
    let is_unavailable = |asked: &Outcome| !asked.has_succeeded && asked.printed.contains("(Unavailable)");
    stage.claim(&says, &read?, is_unavailable)?;
    let says = "A write there is not acknowledged. After a timeout its outcome is unknown: it may still take effect";
    stage.claim(says, &write?, is_unavailable)?;
    let flags = format!("--kind node.unreachable --node {node}");
    stage.expect_event("The events tell that it is a cut", &flags, "nothing arrives from its machine").await?;
    stage.linger().await;

    stage.act("The network heals", &format!("fault heal {node}")).await?;
    let look = async || stage.run("get presence/tour/door").await;
    stage.expect_soon("Gossip brings the write to the other side", look, |get| get.says(&open)).await?;
    let look = async || stage.run(&format!("get ledger/tour/balance {there}")).await;
    stage.expect_soon(&format!("Node {node} has the new balance"), look, |get| get.says(&format!("new-{mark}"))).await
}

async fn pause_a_holder(stage: &Stage) -> anyhow::Result<()> {
    let [early, next, late] = ["biller-1", "biller-2", "biller-1, late"].map(|by| format!("{} by {by}", stage.mark));
    let is_written = |put: &Outcome| put.says("written");
    let mut first = Holder::start(&stage.program, "biller-1")?;
    stage.show("A process takes the lock", &first.acquired().await?);
    stage.claim("While it has the lock, it can write", &first.write(&early).await?, is_written)?;
    let mut second = Holder::start(&stage.program, "biller-2")?;
    let look = async || stage.run(&format!("lock show {}", holder::LOCK)).await;
    stage.expect_soon("A second process waits", look, |lock| lock.says("biller-1") && lock.says("biller-2")).await?;

    let says =
        format!("The first one is paused, for longer than the {} of its lock", duration::format(holder::DURATION));
    stage.show(&says, &first.pause());
    stage.show("The second one gets the lock", &second.acquired().await?);
    stage.claim("It writes", &second.write(&next).await?, is_written)?;
    stage.linger().await;

    stage.show("The first one wakes up, and goes on as if nothing had happened", &first.resume());
    stage.claim("Its late write is refused", &first.write(&late).await?, |put| put.says(holder::REFUSED))?;
    stage
        .expect("The key has the value of the second one", &format!("get {}", holder::KEY), |get| get.says(&next))
        .await?;
    second.finish().await
}

async fn fail_a_saga(stage: &Stage) -> anyhow::Result<()> {
    let order = format!("tour-{}", stage.mark);
    let input = format!(r#"{{"order": "{order}", "item": "teapot", "price_cents": 2900, "to": "the moon"}}"#);
    let start = format!("workflow start order '{input}' --name {order}");
    stage.act("Somebody orders a teapot to the moon", &start).await?;
    stage.link(format!("workflows?execution=order:{order}"));
    let look = async || stage.run(&format!("workflow show order:{order}")).await;
    let has_failed = |shown: &Outcome| shown.says("FAILED") && shown.says("Shipping.NoCarrier");
    stage.expect_soon("The execution fails, since no carrier goes there", look, has_failed).await?;

    let mut history = stage.run(&format!("workflow history order:{order}")).await?;
    history.command += " | grep -E 'TaskStateEntered|Failed'";
    let is_shown = |line: &&str| line.contains("TaskStateEntered") || line.contains("Failed");
    history.printed = Vec::from_iter(history.printed.lines().filter(is_shown)).join("\n");
    let order_of_steps = ["Reserve", "Charge", "Ship", "Charge (compensation)", "Reserve (compensation)"];
    stage.claim("The steps are undone, the last one first", &history, |shown| has_in_order(shown, &order_of_steps))?;
    // The newest change comes first.
    let was_undone = |changes: &Outcome| has_in_order(changes, &["delete", "put"]);
    stage
        .expect("The payment was made and taken back", &format!("history ledger/payments/{order}"), was_undone)
        .await?;
    stage.expect("So was the reservation", &format!("history orders/reservations/{order}"), was_undone).await
}

async fn catch_a_canary(stage: &Stage) -> anyhow::Result<()> {
    let release = "service update shop --group default=75 --group canary=25";
    stage.act("The canary gets a quarter of the requests", release).await?;
    let mut crowd = JoinSet::new();
    for _ in 0..CROWD.0 {
        crowd.spawn_local(Visitor::new(stage.shop).browse(CROWD.1));
    }
    // A busy machine needs longer for enough requests.
    let over_s = Cell::new(1);
    let look = async || {
        over_s.update(|over_s| MEASURE_S_MAX.min(2 * over_s));
        stage.run(&format!("service show shop --over {}s", over_s.get())).await
    };
    let is_worse = |shown: &Outcome| shown.says("canary against default: worse");
    let caught = stage.expect_soon("The verdict is that the canary is worse", look, is_worse).await;
    if caught.is_ok() {
        stage.linger().await;
    }
    drop(crowd);
    stage.act("The canary is taken back", "service update shop --group default=100 --group canary=0").await?;
    caught?;

    let probe = async || {
        let visits = (0..CROWD.0).map(async |_| failures_of(Visitor::new(stage.shop), PROBE_COUNT / CROWD.0).await);
        let failure_count: usize = join_all(visits).await.into_iter().sum();
        Ok(Outcome {
            command: format!("GET http://{}/, {PROBE_COUNT} times", stage.shop),
            has_succeeded: failure_count == 0,
            printed: format!("{failure_count} have failed"),
        })
    };
    stage.expect_soon("No request fails any more", probe, |visits| visits.has_succeeded).await
}

async fn failures_of(mut visitor: Visitor, visit_count: usize) -> usize {
    let mut failure_count = 0;
    for _ in 0..visit_count {
        failure_count += usize::from(!visitor.visit().await);
    }
    failure_count
}

/// The node after this one.
pub fn another_node(node: u32) -> u32 {
    node % NODE_COUNT + 1
}

/// The chain of `orders`, as evidence.
fn drawn(members: &[u32]) -> Outcome {
    let nodes = Vec::from_iter(members.iter().map(|node| format!("node {node}"))).join(" → ");
    Outcome { command: "GET /v1/keyspaces".to_owned(), has_succeeded: true, printed: format!("orders: {nodes}") }
}

/// Whether the answer has all of these texts, each in a later line than the one before.
fn has_in_order(outcome: &Outcome, texts: &[&str]) -> bool {
    let mut lines = outcome.printed.lines();
    outcome.has_succeeded && texts.iter().all(|text| lines.any(|line| line.contains(text)))
}
