//! Our own protocol for workers: its order, its budgets, and what becomes of claims that reach no worker.

use super::*;

fn wish(reports: Vec<Report>, tasks_max: usize) -> Exchange {
    Exchange { reports, activities: vec![ACTIVITY.to_owned()], tasks_max, ..Exchange::default() }
}

fn result(assignment: &Assignment) -> Report {
    Report { token: assignment.task.token.clone(), progress: Progress::Succeeded("{}".to_owned()), decision: None }
}

fn heartbeat(assignment: &Assignment) -> Report {
    Report { progress: Progress::Running, ..result(assignment) }
}

async fn take(herd: &Herd, tasks_max: usize) -> Vec<Assignment> {
    herd.exchanges.exchange(Exchange { wait: PATIENCE, ..wish(Vec::new(), tasks_max) }).await.assignments
}

/// An engine without a driver, so that only workers use the store, and the executions of so many tasks each.
async fn started(count: usize, tasks: usize) -> (Arc<MemoryCluster>, Herd) {
    let cluster = Arc::new(MemoryCluster::default());
    let herd = Herd::new(cluster.clone(), None, PATIENCE);
    let program = sequence(&vec![task(json!({})); tasks]);
    for name in 0..count {
        start(&herd, name, &program).await;
    }
    costs(&cluster);
    (cluster, herd)
}

/// The reads, writes and written bytes since the last call.
pub(super) fn costs(cluster: &MemoryCluster) -> [usize; 3] {
    let all: Vec<_> = lock(&cluster.stores).values().map(|store| std::mem::take(&mut *lock(&store.costs))).collect();
    [0, 1, 2].map(|kind| all.iter().map(|costs| costs[kind]).sum())
}

#[tokio::test]
async fn a_round_of_results_and_claims_costs_one_write_for_each_shard_and_no_read() {
    let (cluster, herd) = started(16, 10).await;
    let mut assignments = take(&herd, 16).await;
    for _ in 0..10 {
        let answer = herd.exchanges.exchange(wish(assignments.iter().map(result).collect(), 16)).await;
        assert_eq!(answer.receipts, [Receipt::Accepted; 16]);
        assignments = answer.assignments;
    }
    let [reads, writes, bytes] = costs(&cluster);
    println!("160 tasks by exchanges: {reads} reads, {writes} writes, {bytes} bytes");
    assert_eq!((reads, writes), (0, 2 * 11));

    let (cluster, polled) = started(16, 10).await;
    for _ in 0..160 {
        succeed(&polled, &claim(&polled).await, "{}").await.expect("the task is open");
    }
    let [reads, writes, polled_bytes] = costs(&cluster);
    println!("160 tasks by polls: {reads} reads, {writes} writes, {polled_bytes} bytes");
    assert!(bytes < polled_bytes * 3 / 4);
    let mut histories = Vec::new();
    for herd in [&herd, &polled] {
        let mut history = events(herd, &ended(herd, 0).await, 1, false, 1000).await;
        for event in &mut history {
            event["timestamp"].take();
        }
        histories.push(history);
    }
    assert_eq!(histories[0].len(), 52);
    assert_eq!(histories[0], histories[1]);
}

#[tokio::test]
async fn a_task_that_waits_comes_before_the_one_that_a_result_makes_due() {
    let (_, herd) = started(3, 2).await;
    let (mut assignments, mut order) = (take(&herd, 1).await, Vec::new());
    while let [assignment] = &assignments[..] {
        order.push(assignment.task.token[..32].to_owned());
        assignments = herd.exchanges.exchange(wish(vec![result(assignment)], 1)).await.assignments;
    }
    assert_eq!(order, [0, 1, 2, 0, 1, 2].map(|name| layout::Id::of(arn(name)).to_string()));
}

#[tokio::test]
async fn a_result_claims_no_task_of_another_activity_and_counts_once() {
    let (_, [herd]) = engines(PATIENCE).await;
    start(&herd, "a", &sequence(&[task(json!({})), task(json!({"Resource": format!("{ACTIVITY}-other")}))])).await;
    let report = result(&take(&herd, 1).await[0]);
    let forged =
        Report { token: format!("{}{}{}", &report.token[..32], "0".repeat(32), &report.token[64..]), ..report.clone() };
    let answer = herd.exchanges.exchange(wish(vec![forged, report.clone(), report], 5)).await;
    assert_eq!(answer.receipts, [Receipt::Gone, Receipt::Accepted, Receipt::Gone]);
    assert!(answer.assignments.is_empty());
}

#[tokio::test]
async fn only_a_claim_without_a_report_is_offered_again() {
    let (_, [herd]) = engines(PATIENCE).await;
    for name in 0..2 {
        start(&herd, name, &sequence(&[task(json!({}))])).await;
    }
    let [kept, lost] = take(&herd, 2).await.try_into().expect("two tasks wait");
    assert_eq!(herd.exchanges.exchange(wish(vec![heartbeat(&kept)], 0)).await.receipts, [Receipt::Accepted]);
    let [again] = take(&herd, 2).await.try_into().expect("one task is offered again");
    assert_eq!((again.task.token, again.task.is_redelivered, lost.task.is_redelivered), (lost.task.token, true, false));

    let steps = herd.monitor.counts().steps;
    assert_eq!(herd.exchanges.exchange(wish(vec![heartbeat(&kept)], 0)).await.receipts, [Receipt::Accepted]);
    assert_eq!(herd.monitor.counts().steps, steps, "a heartbeat that moves no timer is not written");
}

#[tokio::test]
async fn an_exchange_that_is_dropped_at_any_moment_gives_its_task_back() {
    for turns in 0..12 {
        let (_, herd) = started(1, 1).await;
        let pause = async {
            for _ in 0..turns {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            () = pause => assert_eq!(take(&herd, 1).await.len(), 1),
            taken = take(&herd, 1) => assert_eq!(taken.len(), 1),
        }
    }
}

#[tokio::test]
async fn a_cached_record_does_not_refuse_what_another_node_has_made_possible() {
    let (cluster, herd) = started(1, 2).await;
    let first = take(&herd, 1).await;
    let other = Herd::new(cluster, None, PATIENCE);
    let second = other.exchanges.exchange(wish(vec![result(&first[0])], 1)).await.assignments;
    assert_eq!(herd.exchanges.exchange(wish(vec![result(&second[0])], 0)).await.receipts, [Receipt::Accepted]);
}

#[tokio::test]
async fn a_receipt_does_not_wait_for_a_claim_in_a_silent_shard() {
    let (cluster, herd) = started(16, 1).await;
    let first = take(&herd, 1).await;
    let is_in_first_shard = layout::Id::of(arn(0)).shard(2) == 0;
    for (name, store) in &*lock(&cluster.stores) {
        store.is_silent.store((name == store::FIRST_SHARD) != is_in_first_shard, Ordering::Relaxed);
    }
    // Only the tasks of the silent shard stay, since their claims do not end.
    let queue = [layout::Id::of(ACTIVITY)];
    for (id, task) in herd.records.board.take_oldest(&queue, 16, 0) {
        if (id.shard(2) == 0) != is_in_first_shard {
            herd.records.board.end_claim(Some(id.shard(2)), id, task);
        }
    }
    assert!(herd.pollers.queue(ACTIVITY).queued > 0);
    let answer =
        timeout(PATIENCE / 2, herd.exchanges.exchange(wish(vec![result(&first[0])], 1))).await.expect("it answers");
    assert_eq!(answer.receipts, [Receipt::Accepted]);
}

#[tokio::test]
async fn many_results_for_one_execution_are_spread_over_steps_of_bounded_size() {
    let (cluster, herd) = started(0, 1).await;
    let work = task(json!({"OutputPath": "$.n", "End": true}));
    let each = json!({"StartAt": "work", "States": {"work": work}});
    let items = json!({"Type": "Pass", "Result": vec![0; 16]});
    start(&herd, 0, &sequence(&[items, json!({"Type": "Map", "ItemProcessor": each})])).await;
    let output = json!({"n": 1, "rest": "x".repeat(200 << 10)}).to_string();
    let large = |assignment| Report { progress: Progress::Succeeded(output.clone()), ..result(assignment) };
    let mut reports: Vec<_> = take(&herd, 16).await.iter().map(large).collect();
    assert_eq!(reports.len(), 16);
    while !reports.is_empty() {
        let receipts = herd.exchanges.exchange(wish(reports.clone(), 0)).await.receipts;
        assert!(costs(&cluster)[2] < 1 << 20);
        assert!(receipts[0] == Receipt::Accepted && !receipts.contains(&Receipt::Gone), "{receipts:?}");
        reports.drain(..receipts.iter().filter(|receipt| **receipt == Receipt::Accepted).count());
    }
    assert_eq!(ended(&herd, 0).await.execution.status(), Status::Succeeded);
}

#[tokio::test]
async fn a_step_that_is_refused_or_loses_does_not_harm_those_that_share_its_write() {
    let (_, herd) = started(0, 1).await;
    let shard = herd.shards.first().await.expect("the store answers");
    let write = |key: &'static str, revision| {
        let condition = store::is_at(&key.into(), quorate_kv::Revision(revision));
        shard.write_step(condition, vec![store::put(key.into(), "")])
    };
    let outcomes = join_all([write("a", 0), write("b", 99)]).await;
    assert!(matches!(outcomes[..], [Ok(Some(_)), Ok(None)]), "{outcomes:?}");
    let outcomes = join_all([write("c", 0), write("c", 0), write("d", 0)]).await;
    assert!(matches!(outcomes[..], [Ok(Some(_)), Ok(None), Ok(Some(_))]), "{outcomes:?}");
}
