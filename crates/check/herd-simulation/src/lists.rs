//! The claims about lists.
//!
//! | claim | is checked when |
//! |-------|-----------------|
//! | an execution has one summary, exactly the keys in indexes that its version has, and all agree with its record | it takes a step |
//! | the pages of a search have each execution once that existed when the search began | a user has read them |

use std::collections::{BTreeMap, BTreeSet};

use quorate_herd::time::sleep;
use quorate_herd::{Record, Summary};
use quorate_kv::{KeyValue, Range, Span};
use quorate_states_language::execution::Version;
use serde_json::{Value, json};

use crate::Guarantee;
use crate::machines::machine_arn;
use crate::world::{State, World};

/// How many searches a history has, and the longest pause before each, in milliseconds.
const SEARCH_COUNT: usize = 3;
const PAUSE_MS_MAX: u64 = 8_000;
/// The first bytes of the keys of unindexed summaries, of indexed ones, and of the indexes by status and by name, in `herd/layout`.
pub const UNINDEXED: u8 = b'l';
const INDEXED: u8 = b't';
pub const BY_STATUS: u8 = b'v';
const BY_NAME: u8 = b'n';

/// What the steps so far have put into lists.
#[derive(Default)]
pub struct Listed {
    /// The executions that have a summary, by ARN, with their machines.
    machines: BTreeMap<String, String>,
    /// Those that have ended without indexes.
    unindexed: BTreeSet<String>,
}

impl State {
    /// A step has been committed. `stored` is the record as JSON.
    pub fn judge_lists(&mut self, record: &Record, stored: &Value) {
        let (Some(group), Some(id)) = (id_in(&stored["group"]), id_in(&stored["id"])) else { return };
        let described = record.execution.describe();
        let start = &described.start;
        self.listed.machines.insert(start.arn.clone(), start.machine_arn.clone());
        let place = [&(!described.started).to_be_bytes()[..], &id].concat();
        let key = |first: u8, middle: &[u8]| [&[first][..], &group, middle, &place].concat();
        let status = described.status.name().as_bytes()[0].to_ascii_lowercase();
        let version: Version = serde_json::from_value(stored["version"].clone()).unwrap_or_default();
        let has_ended = described.stopped.is_some();
        let expected = if version < Version::THIRD {
            if has_ended {
                self.listed.unindexed.insert(start.arn.clone());
            }
            vec![key(UNINDEXED, &[])]
        } else {
            if self.listed.unindexed.remove(&start.arn) && has_ended {
                self.log.reach("indexed after its end");
            }
            let name = format!("{}\0", start.name.to_ascii_lowercase());
            let by_status = key(BY_STATUS, &[status, u8::from(described.redrive_count > 0)]);
            vec![key(INDEXED, &[]), by_status, key(BY_NAME, name.as_bytes())]
        };
        let found = self.list_keys(group, id);
        let agrees = |summary: Summary| {
            (summary.status, summary.stopped, summary.redrive_count)
                == (described.status, described.stopped, described.redrive_count)
        };
        let has_keys = found.iter().map(|kv| &kv.key[..]).eq(expected.iter().map(Vec::as_slice));
        if !has_keys || !serde_json::from_slice(&found[0].value).is_ok_and(agrees) {
            let reason = format!("{} is {}, and has {found:?}", self.judge.name(&start.arn), described.status.name());
            self.log.refute(Guarantee::Lists, reason);
        }
    }

    /// The keys that all shards have in the lists of a group for one execution.
    fn list_keys(&self, group: [u8; 16], id: [u8; 16]) -> Vec<KeyValue> {
        let mut found = Vec::new();
        for first in [UNINDEXED, INDEXED, BY_STATUS, BY_NAME] {
            let range = Range::of(Span::prefix([&[first][..], &group].concat().into()));
            for shard in &self.shards {
                let all = shard.kv.view().range(&range).expect("the present revision can be read");
                found.extend(all.kvs.into_iter().filter(|kv| kv.key.ends_with(&id)));
            }
        }
        found
    }
}

/// A user pages through the executions of the outermost machine, while they change and get their indexes.
pub async fn browse(world: &World) {
    for _ in 0..SEARCH_COUNT {
        sleep(world.millis(0..PAUSE_MS_MAX)).await;
        let machine = machine_arn(&world.state().judge.outermost);
        let existing = world.state().listed.machines.clone();
        let Some(found) = search(world, &machine).await else { continue };
        for (arn, _) in existing.iter().filter(|(_, its)| **its == machine) {
            let count = found.iter().filter(|one| one["executionArn"] == **arn).count();
            if count != 1 {
                world.state().log.refute(Guarantee::Lists, format!("{arn} is listed {count} times"));
            }
        }
    }
}

/// `None` if a page got no answer.
async fn search(world: &World, machine: &str) -> Option<Vec<Value>> {
    let mut request = json!({"stateMachineArn": machine, "maxResults": 2});
    let mut found = Vec::new();
    loop {
        let mut page = world.ask("ListExecutions", &request).await?.ok()?;
        found.append(page["executions"].as_array_mut()?);
        request["nextToken"] = page["nextToken"].take();
        if request["nextToken"].is_null() {
            return Some(found);
        }
    }
}

fn id_in(digits: &Value) -> Option<[u8; 16]> {
    u128::from_str_radix(digits.as_str()?, 16).ok().map(u128::to_be_bytes)
}
