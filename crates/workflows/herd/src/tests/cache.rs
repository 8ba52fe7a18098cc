//! A node forgets the executions for which nobody comes to it.

use super::*;
use crate::layout::Id;
use crate::record_cache::GENERATION_TIME;
use crate::time::{VirtualTime, sleep};

#[tokio::test]
async fn a_record_and_its_parts_are_cached_for_one_to_two_generations() {
    let _time = VirtualTime::begin();
    let clock = async {
        loop {
            tokio::task::yield_now().await;
            VirtualTime::advance();
        }
    };
    let test = async {
        let (_, [herd]) = engines(PATIENCE).await;
        let (program, input) = (sequence(&[task(json!({}))]), json!("a".repeat(10_000)));
        start_with(&herd, "large", &program, &input).await;
        for name in ["soon", "late"] {
            start(&herd, name, &program).await;
        }
        let large = herd.records.load(&arn("large")).await.expect("the store answers").expect("it exists");
        let has_parts = || !lock(&herd.records.cache).parts(large.id, large.parts.keys().copied()).is_empty();
        let is_cached = |name| lock(&herd.records.cache).take(Id::of(arn(name))).is_some();
        sleep(GENERATION_TIME * 3 / 2).await;
        assert!(is_cached("soon"));
        assert!(has_parts());
        sleep(GENERATION_TIME).await;
        assert!(!is_cached("late"));
        assert!(!has_parts());
    };
    tokio::select! {
        () = test => {}
        () = clock => {}
    }
}
