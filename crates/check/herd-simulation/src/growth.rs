//! An operator adds shards during the faults, and users start one name at all nodes at once. Nodes hear of new shards late.
//!
//! | claim | is checked when |
//! |-------|-----------------|
//! | all steps of a name are in one shard, and belong to one start | a step is committed |
//! | a node finds and lists each execution that was committed before the request | it answers |

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use quorate_herd::Record;
use quorate_herd::time::sleep;
use serde_json::json;

use crate::Guarantee;
use crate::machines::machine_arn;
use crate::node::{Anybody, HOME, NODE_COUNT};
use crate::people::create_machine;
use crate::store::{FIRST_SHARD_COUNT, SHARD_COUNT};
use crate::world::{State, World};

const MACHINE: &str = "rival";
/// How many names are started after each request for shards.
const NAMES_AT_ONCE: usize = 3;
/// The longest pause before such a request, in milliseconds.
const PAUSE_MS_MAX: u64 = 5_000;

const REQUESTS: [Request; 3] = [Request::Start, Request::Describe, Request::List];

#[derive(Clone, Copy)]
enum Request {
    Start,
    Describe,
    List,
}

/// The shard of each execution and the prefix of its tokens, by its ARN.
#[derive(Default)]
pub struct Homes(BTreeMap<String, (usize, String)>);

impl State {
    pub fn judge_home(&mut self, shard: usize, record: &Record) {
        let start = record.execution.describe().start;
        let home = (shard, start.token_prefix);
        let first = self.homes.0.entry(start.arn.clone()).or_insert_with(|| home.clone());
        if *first != home {
            let reason = format!("{} is started in shard {}, and again in shard {shard}", start.arn, first.0);
            self.log.refute(Guarantee::Names, reason);
        }
        if shard >= FIRST_SHARD_COUNT {
            self.log.reach("a step in an added shard");
        }
    }
}

/// Half of the histories grow, in one step or in several. A request that fails is not always repeated.
pub async fn add_shards(world: &Arc<World>) {
    if world.one_in(2) {
        return;
    }
    create_machine(world, MACHINE, &json!({"StartAt": "End", "States": {"End": {"Type": "Succeed"}}})).await;
    let (mut count, mut names) = (FIRST_SHARD_COUNT, 0);
    while count < SHARD_COUNT {
        sleep(world.millis(0..PAUSE_MS_MAX)).await;
        count += 1 + world.below(SHARD_COUNT - count);
        // Any list tells a node of the new shards, so some rounds have only starts, or no lists.
        let requests = &REQUESTS[..=world.below(REQUESTS.len())];
        let rivals = join_all((names..names + NAMES_AT_ONCE).map(|name| compete(world, name, requests)));
        let growth = world.grow(world.below(NODE_COUNT), count);
        if world.one_in(2) {
            growth.await;
            rivals.await;
        } else {
            tokio::join!(growth, rivals);
        }
        names += NAMES_AT_ONCE;
    }
}

/// Each node gets some of these requests about one name.
async fn compete(world: &World, name: usize, requests: &[Request]) {
    let at_node = async |node| {
        for _ in 0..2 {
            sleep(world.millis(0..120)).await;
            match requests[world.below(requests.len())] {
                Request::Start => {
                    let start = json!({"stateMachineArn": machine_arn(MACHINE), "name": name.to_string()});
                    world.ask_node(node, "StartExecution", &start, Anybody::default()).await;
                }
                Request::Describe => describe(world, node, name).await,
                Request::List => list(world, node).await,
            }
        }
    };
    join_all((0..NODE_COUNT).map(at_node)).await;
}

async fn describe(world: &World, node: usize, name: usize) {
    let arn = format!("{HOME}:execution:{MACHINE}:{name}");
    let exists = world.state().homes.0.contains_key(&arn);
    let answer = world.ask_node(node, "DescribeExecution", &json!({"executionArn": arn}), Anybody::default()).await;
    if exists && matches!(answer, Some(Err(exception)) if exception.status < 500) {
        world.state().log.refute(Guarantee::Names, format!("node {node} does not find {arn}"));
    }
}

async fn list(world: &World, node: usize) {
    let prefix = format!("{HOME}:execution:{MACHINE}:");
    let known: Vec<_> = world.state().homes.0.keys().filter(|arn| arn.starts_with(&prefix)).cloned().collect();
    let request = json!({"stateMachineArn": machine_arn(MACHINE)});
    let Some(Ok(answer)) = world.ask_node(node, "ListExecutions", &request, Anybody::default()).await else { return };
    let listed = answer["executions"].as_array().expect("a list has executions");
    for arn in known {
        let times = listed.iter().filter(|execution| execution["executionArn"] == arn).count();
        if times != 1 {
            world.state().log.refute(Guarantee::Names, format!("node {node} lists {arn} {times} times"));
        }
    }
}
