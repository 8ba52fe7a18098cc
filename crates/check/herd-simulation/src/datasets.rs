//! The `ItemReader` and the `ResultWriter` of map runs. A dataset has the items 0, 1 and 2, in windows of one or two.
//!
//! | claim | is checked when |
//! |-------|-----------------|
//! | each item is the child with its number | the child starts |
//! | each item is in the results once, as succeeded, failed or pending | they are written |

use futures_util::TryStreamExt as _;
use quorate_herd::Spool;
use quorate_herd::time::sleep;
use quorate_states_language::execution::{CallFailure, Export, Reading, Shelf, Start};
use serde_json::{Value, json};

use crate::Guarantee;
use crate::node::Life;
use crate::world::State;

const ITEM_COUNT: u64 = 3;

/// Lets a distributed `Map` read its items from S3, and write its results there.
pub fn stream(map: &mut Value) {
    map["ItemReader"] = json!({"Resource": "arn:aws:states:::s3:getObject"});
    map["ResultWriter"] = json!({"Resource": "arn:aws:states:::s3:putObject"});
    map["ItemSelector"]["row.$"] = json!("$$.Map.Item.Value");
}

impl Life {
    pub async fn read_dataset(&self, reading: &Reading) -> Result<Value, CallFailure> {
        self.world.disturb_call(self.node);
        sleep(self.world.millis(1..100)).await;
        self.go_on().await;
        let has_faults = self.world.state().faults.are_active;
        if has_faults && self.world.one_in(20) {
            return Err(CallFailure::new("S3.SdkClientException", "no answer"));
        }
        let Some(from) = first_unread(reading) else { return Ok(json!({"Total": ITEM_COUNT, "Cursor": "0"})) };
        let until = ITEM_COUNT.min(from + 1 + self.world.below(2) as u64);
        let items: Vec<_> = (from..until).map(|item| item.to_string()).collect();
        Ok(json!({"Items": items, "Cursor": (from < until).then(|| until.to_string())}))
    }

    pub async fn write_results(&self, export: &Export, spool: &Spool) -> Result<Value, CallFailure> {
        self.world.disturb_call(self.node);
        sleep(self.world.millis(1..100)).await;
        self.go_on().await;
        let mut results: Vec<_> = export.aborted.iter().map(|result| result.clone().into_bytes()).collect();
        for shelf in [Shelf::Failed, Shelf::Succeeded] {
            let spooled: Vec<_> = spool.results(shelf).try_collect().await?;
            results.extend(spooled.into_iter().map(Vec::from));
        }
        let described = |result: &Vec<u8>| serde_json::from_slice::<Value>(result).unwrap_or_default();
        let row = |result| serde_json::from_str::<Value>(described(result)["Input"].as_str()?).ok()?["row"].as_u64();
        let mut rows: Vec<_> = results.iter().filter_map(row).collect();
        rows.extend(export.pending.iter().filter_map(|item| item.parse::<u64>().ok()));
        rows.extend(export.unread.as_ref().and_then(first_unread).unwrap_or(ITEM_COUNT)..ITEM_COUNT);
        rows.sort_unstable();
        let log = &mut self.world.state().log;
        log.reach("results written");
        if !rows.iter().copied().eq(0..ITEM_COUNT) {
            log.refute(Guarantee::Steps, format!("the results of {} have the items {rows:?}", export.map_run_arn));
        }
        Ok(json!({"Key": "manifest.json"}))
    }
}

impl State {
    pub fn judge_item(&mut self, start: &Start, input: &Value) {
        if let Some(row) = input["row"].as_u64().filter(|row| !start.name.ends_with(&format!("{row:08x}"))) {
            self.log.refute(Guarantee::Steps, format!("the child {} gets the item {row}", start.name));
        }
    }
}

fn first_unread(reading: &Reading) -> Option<u64> {
    reading.cursor.as_ref()?.parse().ok()
}
