//! A node forgets the executions for which nobody comes to it.

use super::*;
use crate::layout::Id;
use crate::record_cache::GENERATION_TIME;
use crate::time::{VirtualTime, sleep};

#[tokio::test]
async fn a_record_is_cached_for_one_to_two_generations() {
    let _time = VirtualTime::begin();
    let clock = async {
        loop {
            tokio::task::yield_now().await;
            VirtualTime::advance();
        }
    };
    let test = async {
        let (_, [herd]) = engines(PATIENCE).await;
        let is_cached = |name| lock(&herd.0.records).take(Id::of(&arn(name))).is_some();
        for name in ["soon", "late"] {
            start(&herd, name, &sequence(&[task(json!({}))])).await;
        }
        sleep(GENERATION_TIME * 3 / 2).await;
        assert!(is_cached("soon"));
        sleep(GENERATION_TIME).await;
        assert!(!is_cached("late"));
    };
    tokio::select! {
        () = test => {}
        () = clock => {}
    }
}
