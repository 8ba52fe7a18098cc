//! Lists and counts: what they answer, and how many keys they read for it.

use quorate_kv::{Op, Span};
use quorate_model::Feature;

use super::*;
use crate::layout::Id;
use crate::record::Indexed;

const OLD_LEVEL: u32 = Feature::ThirdExecutions.level() - 1;

/// An engine that does nothing in the background, so that all reads are the test's.
fn idle_engine(level: u32) -> (Arc<MemoryCluster>, Herd) {
    let cluster = Arc::new(MemoryCluster::default());
    cluster.set_level(level);
    let herd = Herd::new(cluster.clone(), None, PATIENCE);
    herd.set_tasks(Arc::new(Echo::default()));
    (cluster, herd)
}

/// How many keys were read since the last call.
fn keys_read(cluster: &MemoryCluster) -> u64 {
    lock(&cluster.stores).values().map(|store| store.keys_read.swap(0, Ordering::Relaxed)).sum()
}

/// How many unindexed summaries, indexed ones, keys by status and keys by name there are.
fn list_keys(cluster: &MemoryCluster) -> [u64; 4] {
    let count = |first: &'static str| {
        lock(&cluster.stores).values().map(|store| lock(&store.kv).view().count(&Span::prefix(first.into()))).sum()
    };
    ["l", "t", "v", "n"].map(count)
}

fn named(prefix: &str) -> Filter {
    Filter { name_prefix: Some(prefix.to_owned()), ..Filter::default() }
}

fn with(status: Status) -> Filter {
    Filter { status: Some(status), ..Filter::default() }
}

fn summary(name: String, started: u64, status: Status) -> Summary {
    Summary {
        arn: arn(&name),
        name,
        machine_arn: "machine".to_owned(),
        version_arn: None,
        alias_arn: None,
        status,
        started,
        stopped: None,
        redrive_count: 0,
        redriven: None,
        error: None,
        labels: Default::default(),
    }
}

/// Writes what the starts of these executions write for lists at a level. Their machines are their groups.
async fn store_summaries(herd: &Herd, level: u32, summaries: &[Summary]) {
    let shards = herd.placement.shards().await.expect("the store answers");
    let version = Record::version_at(level);
    let writes = |summary: &Summary| -> Vec<Op> {
        let record =
            Record { id: Id::of(&summary.arn), group: Some(Id::of(&summary.machine_arn)), ..Record::default() };
        record.summary_writes(None, &Indexed { version, summary: summary.clone(), ..record.indexed() })
    };
    for (at, some) in summaries.chunks(7).enumerate() {
        let shard = &shards[at % shards.len()];
        shard.write(Vec::new(), some.iter().flat_map(writes).collect()).await.expect("the store answers");
    }
}

async fn all_pages(herd: &Herd, groups: &[&str], filter: &Filter, limit: usize) -> Vec<String> {
    let (mut names, mut cursor) = (Vec::new(), None);
    loop {
        let page;
        (page, cursor) =
            herd.search.executions(groups, filter, cursor.as_deref(), limit).await.expect("the store answers");
        names.extend(page.into_iter().map(|summary| summary.name));
        if cursor.is_none() {
            return names;
        }
    }
}

async fn counted(herd: &Herd, group: Option<&str>, filter: &Filter) -> Tally {
    let (tally, cursor) = herd.counter.count(group, filter, None).await.expect("the store answers");
    assert_eq!(cursor, None);
    tally
}

async fn backfill(herd: &Herd) -> usize {
    let mut count = 0;
    for shard in herd.placement.shards().await.expect("the store answers") {
        count += herd.driver.backfill.backfill(shard).await.expect("the store answers").count;
    }
    count
}

async fn stop(herd: &Herd, name: impl std::fmt::Display) {
    let stopped = herd.steps.apply(&arn(name), Input::Stop { error: None, cause: None }).await;
    assert!(matches!(stopped, Ok(Some(Ok(_)))));
}

#[tokio::test]
async fn a_search_reads_about_as_many_keys_as_it_returns() {
    let (cluster, herd) = idle_engine(Feature::ThirdExecutions.level());
    let mut all = Vec::from_iter((0..5_000).map(|at| summary(format!("job-{at}"), at, Status::Succeeded)));
    all[3].status = Status::Failed;
    all[4].status = Status::Running;
    all[5].redrive_count = 1;
    store_summaries(&herd, Feature::ThirdExecutions.level(), &all).await;
    let any = Filter::default;
    // Beside two keys for each execution, a search may read the number of shards.
    let searches = [
        (with(Status::Failed), 1, 4),
        (with(Status::Running), 1, 4),
        (with(Status::Aborted), 0, 2),
        (Filter { is_redriven: Some(true), ..any() }, 1, 4),
        (Filter { since: Some(100), until: Some(109), ..any() }, 10, 12),
        (Filter { since: Some(100), until: Some(109), ..with(Status::Succeeded) }, 10, 22),
        (Filter { name_exact: Some("job-1".to_owned()), ..any() }, 1, 4),
        (named("JOB-1234"), 1, 4),
        (named("job-123"), 11, 24),
        (named("other"), 0, 2),
        // Each of the two shards offers a page.
        (any(), 20, 44),
        (with(Status::Succeeded), 20, 65),
        // Old executions, and more than a page.
        (named("job-12"), 20, 180),
        // Each name matches, so the newest executions are the answer.
        (named("job-"), 20, 220),
    ];
    for (filter, count, keys_max) in searches {
        keys_read(&cluster);
        let (page, _) = herd.search.executions(&["machine"], &filter, None, 20).await.expect("the store answers");
        let keys = keys_read(&cluster);
        assert!(page.len() == count && keys <= keys_max, "{filter:?} finds {} with {keys} keys", page.len());
    }
    for (filter, count, keys_max) in
        [(any(), 4_998, 6), (Filter { since: Some(4_000), ..any() }, 1_000, 6), (named("job-123"), 11, 28)]
    {
        for group in [None, Some("machine")] {
            assert_eq!(counted(&herd, group, &filter).await["machine"]["SUCCEEDED"], count);
            let keys = keys_read(&cluster);
            assert!(keys <= keys_max, "{filter:?} counts with {keys} keys");
        }
    }
}

#[tokio::test]
async fn searches_and_counts_cost_the_same_among_ten_times_the_executions() {
    const MIDDLE: u64 = 10_000;
    let any = Filter::default;
    let filters = [
        any(),
        with(Status::Failed),
        with(Status::Succeeded),
        with(Status::Running),
        Filter { since: Some(MIDDLE), until: Some(MIDDLE + 13), ..any() }, // seven in each shard
        Filter { until: Some(MIDDLE), ..with(Status::Succeeded) },
        Filter { name_exact: Some("rare-3".to_owned()), ..any() },
        named("rare"),
    ];
    // For each filter, the reads and the keys of a search and of a count.
    let costs_among = async |count: u64| {
        let (cluster, herd) = idle_engine(Feature::ThirdExecutions.level());
        let times = MIDDLE - count / 2..MIDDLE + count / 2;
        let mut all = Vec::from_iter((0..10).map(|at| summary(format!("rare-{at}"), at, Status::Failed)));
        all.extend(times.map(|at| summary(format!("job-{at}"), at, Status::Succeeded)));
        store_summaries(&herd, Feature::ThirdExecutions.level(), &all).await;
        let spent = || (super::exchanges::costs(&cluster)[0], keys_read(&cluster));
        let mut costs = Vec::new();
        for filter in &filters {
            spent();
            herd.search.executions(&["machine"], filter, None, 20).await.expect("the store answers");
            let search = spent();
            counted(&herd, Some("machine"), filter).await;
            costs.push([search, spent()]);
        }
        costs
    };
    assert_eq!(costs_among(500).await, costs_among(5_000).await);
}

#[tokio::test]
async fn indexes_give_the_same_answers_as_a_scan_whatever_share_is_indexed() {
    let statuses = [Status::Succeeded, Status::Failed, Status::Succeeded, Status::Running, Status::Aborted];
    let groups = ["a", "b", "c"];
    let draw = |at: u64| {
        let dice = |what: &str, sides: usize| Id::of(format!("{what}{at}")).short() as usize % sides;
        let name = format!("{}{at}", ["job-", "Job-", "é", "j"][dice("name", 4)]);
        let machine_arn = groups[dice("group", 8).saturating_sub(5)].to_owned();
        let redrive_count = dice("redrive", 6).saturating_sub(3) as u64;
        Summary { machine_arn, redrive_count, ..summary(name, dice("time", 100) as u64, statuses[dice("status", 5)]) }
    };
    let any = Filter::default;
    let filters = [
        any(),
        with(Status::Failed),
        Filter { is_redriven: Some(true), ..any() },
        Filter { is_redriven: Some(false), since: Some(20), until: Some(70), ..with(Status::Succeeded) },
        Filter { since: Some(70), until: Some(20), ..any() },
        Filter { name: Some("B-1".to_owned()), ..with(Status::Running) },
        Filter { name_exact: Some(draw(7).name), ..any() },
        Filter { status: Some(Status::Aborted), until: Some(50), ..named("j") },
        named("jOb-1"),
        named("é"),
    ];
    for unindexed in [0, 5, 120, 240] {
        let (_, herd) = idle_engine(Feature::ThirdExecutions.level());
        let mut all = Vec::from_iter((0..240).map(draw));
        store_summaries(&herd, OLD_LEVEL, &all[..unindexed]).await;
        store_summaries(&herd, Feature::ThirdExecutions.level(), &all[unindexed..]).await;
        all.sort_by_key(|one| (!one.started, Id::of(&one.arn)));
        for filter in &filters {
            let wanted = Vec::from_iter(all.iter().filter(|one| filter.accepts(one)));
            let names = Vec::from_iter(wanted.iter().map(|one| one.name.clone()));
            for limit in [3, 1_000] {
                assert_eq!(all_pages(&herd, &groups, filter, limit).await, names, "{filter:?}, {unindexed}");
            }
            let mut tally = Tally::new();
            for one in wanted {
                *tally.entry(one.machine_arn.clone()).or_default().entry(one.status.name()).or_default() += 1;
            }
            assert_eq!(counted(&herd, None, filter).await, tally, "{filter:?}, {unindexed}");
            tally.retain(|machine, _| machine == "b");
            assert_eq!(counted(&herd, Some("b"), filter).await, tally, "{filter:?}, {unindexed}");
        }
    }
}

#[tokio::test]
async fn executions_of_an_earlier_level_are_listed_before_during_and_after_the_backfill() {
    let (cluster, herd) = idle_engine(OLD_LEVEL);
    let (passes, waits) = (sequence(&[json!({ "Type": "Pass" })]), sequence(&[task(json!({}))]));
    start(&herd, "waits", &waits).await;
    for name in 0..150 {
        start(&herd, name, &passes).await;
    }
    assert_eq!((backfill(&herd).await, list_keys(&cluster)), (0, [151, 0, 0, 0]));
    let any = Filter::default();
    let names = all_pages(&herd, &["machine"], &any, 1_000).await;
    let tally = counted(&herd, None, &any).await;
    let (page, cursor) = herd.search.executions(&["machine"], &any, None, 10).await.expect("the store answers");
    assert_eq!(cursor, Some(format!("{}-{}", page[9].started, Id::of(&page[9].arn))), "as earlier releases write it");

    cluster.set_level(Feature::ThirdExecutions.level());
    cluster.lose_every(7);
    let fill = async {
        while list_keys(&cluster)[0] > 0 {
            backfill(&herd).await;
        }
    };
    let look = async {
        while list_keys(&cluster)[0] > 0 {
            assert_eq!(all_pages(&herd, &["machine"], &any, 40).await, names);
            assert_eq!(all_pages(&herd, &["machine"], &with(Status::Running), 2).await, ["waits"]);
            assert_eq!(all_pages(&herd, &["machine"], &named("14"), 2).await.len(), 11);
            assert_eq!(counted(&herd, None, &any).await, tally);
        }
    };
    timeout(PATIENCE, futures_util::future::join(fill, look)).await.expect("the backfill ends");
    cluster.lose_every(0);
    assert_eq!(list_keys(&cluster), [0, 151, 151, 151]);
    let (page, _) = herd.search.executions(&["machine"], &any, cursor.as_deref(), 1).await.expect("the store answers");
    assert_eq!(page[0].name, names[10]);

    // A node that has not heard of the level starts one more.
    cluster.set_level(OLD_LEVEL);
    start(&herd, "late", &waits).await;
    stop(&herd, "waits").await;
    cluster.set_level(Feature::ThirdExecutions.level());
    for left in [1, 0] {
        keys_read(&cluster);
        assert_eq!(all_pages(&herd, &["machine"], &with(Status::Running), 10).await, ["late"]);
        assert!(keys_read(&cluster) <= 4);
        assert_eq!(backfill(&herd).await, left);
    }
}

#[tokio::test]
async fn the_backfill_names_an_execution_that_it_cannot_read_and_indexes_the_others() {
    let (cluster, herd) = idle_engine(OLD_LEVEL);
    for name in 0..10 {
        start(&herd, name, &sequence(&[json!({ "Type": "Pass" })])).await;
    }
    let damaged = herd.records.load(&arn(3)).await.expect("the store answers").expect("it has started");
    let (shard, damage) = (herd.shards.at(damaged.shard), crate::store::put(crate::layout::record(damaged.id), "{"));
    shard.write(Vec::new(), vec![damage]).await.expect("the store answers");
    cluster.set_level(Feature::ThirdExecutions.level());
    assert_eq!(backfill(&herd).await, 9);
    let round = herd.driver.backfill.backfill(shard).await.expect("the store answers");
    assert_eq!((round.count, round.failure.map(|(id, _)| id)), (0, Some(damaged.id)));
}

#[tokio::test]
async fn an_end_a_redrive_and_a_removal_leave_no_stale_key() {
    for level in [OLD_LEVEL, Feature::ThirdExecutions.level()] {
        let (cluster, herd) = idle_engine(level);
        start(&herd, "one", &sequence(&[task(json!({}))])).await;
        cluster.set_level(Feature::ThirdExecutions.level());
        let is_only = async |status: Status, is_redriven| {
            assert_eq!(list_keys(&cluster), [0, 1, 1, 1]);
            let filter = Filter { is_redriven: Some(is_redriven), ..with(status) };
            assert_eq!(all_pages(&herd, &["machine"], &filter, 10).await, ["one"]);
        };
        stop(&herd, "one").await;
        is_only(Status::Aborted, false).await;
        assert!(matches!(herd.steps.redrive(&arn("one"), None).await, Ok(Some(Ok(_)))));
        is_only(Status::Running, true).await;
        stop(&herd, "one").await;
        is_only(Status::Aborted, true).await;
        herd.expiry.forget(&arn("one")).await.expect("the store answers");
        assert_eq!(list_keys(&cluster), [0; 4]);
    }
}
