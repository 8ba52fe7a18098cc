//! Shards are added while engines that have not heard of them go on. These engines have no driver, so only a fence can tell them.

use super::exchanges::costs;
use super::*;
use crate::layout::Mark;

const COUNT: usize = 48;

async fn undriven(cluster: &Arc<MemoryCluster>) -> Herd {
    let herd = Herd::new(cluster.clone(), None, PATIENCE);
    herd.placement.shards().await.expect("the store answers");
    herd
}

async fn load(herd: &Herd, name: impl std::fmt::Display) -> Record {
    herd.records.load(&arn(name)).await.expect("the store answers").expect("it exists")
}

async fn records_by_shard(herd: &Herd) -> Vec<usize> {
    let mut counts = Vec::new();
    for shard in herd.placement.shards().await.expect("the store answers") {
        counts.push(shard.first(layout::records(), usize::MAX).await.expect("the store answers").len());
    }
    counts
}

#[tokio::test]
async fn engines_that_know_different_numbers_of_shards_start_each_name_once() {
    let (cluster, program) = (Arc::new(MemoryCluster::default()), sequence(&[task(json!({}))]));
    let mut herds = Vec::new();
    let operator = undriven(&cluster).await;
    for count in [2, 3, 7] {
        operator.placement.grow(count).await.expect("it grows");
        let some = join_all((0..COUNT).map(|_| undriven(&cluster))).await;
        herds.push(some);
    }
    cluster.lose_every(5);
    for name in 0..COUNT {
        let mut rivals: Vec<_> = herds.iter().map(|some| &some[name]).collect();
        rivals.rotate_left(name % 3);
        if name % 2 == 0 {
            start(rivals[0], name, &program).await;
        }
        join_all(rivals.into_iter().map(|herd| start(herd, name, &program))).await;
    }
    let counts = records_by_shard(&operator).await;
    assert_eq!(counts.iter().sum::<usize>(), COUNT);
    assert!(counts[3..].iter().sum::<usize>() > COUNT / 4, "{counts:?}");
}

#[tokio::test]
async fn an_engine_that_has_not_heard_of_new_shards_finds_and_lists_everything() {
    let (cluster, program) = (Arc::new(MemoryCluster::default()), sequence(&[task(json!({}))]));
    let readers = join_all((0..=COUNT).map(|_| undriven(&cluster))).await;
    let herd = undriven(&cluster).await;
    for name in 0..COUNT {
        herd.placement.grow(2 + name as u32 / 12).await.expect("it grows");
        start(&herd, name, &program).await;
    }
    for (name, reader) in readers[..COUNT].iter().enumerate() {
        let record = load(reader, name).await;
        assert_eq!(events(reader, &record, 1, false, 1).await[0]["type"], "ExecutionStarted");
    }
    let listed = readers[COUNT].search.executions(&["machine"], &Filter::default(), None, 100).await;
    assert_eq!(listed.expect("the store answers").0.len(), COUNT);
    assert!(records_by_shard(&herd).await.iter().all(|count| *count > 0));
}

#[tokio::test]
async fn a_start_costs_no_read_before_a_growth_and_none_once_the_strays_are_gone() {
    let (cluster, program) = (Arc::new(MemoryCluster::default()), sequence(&[json!({ "Type": "Pass" })]));
    let herd = undriven(&cluster).await;
    let mut next = 0;
    let mut reads_of_starts = async || {
        for round in 0..2 {
            costs(&cluster); // the first round stores the program, and reads the marks
            for name in (next + round * COUNT..).take(COUNT) {
                start(&herd, name, &program).await;
            }
        }
        next += 2 * COUNT;
        costs(&cluster)[0]
    };
    let clear = async || {
        let head = undriven(&cluster).await;
        let mut marks = Vec::new();
        for shard in head.placement.shards().await.expect("the store answers") {
            head.placement.clear(shard, 4, &mut layout::records()).await.expect("the store answers");
            marks.push(shard.mark(Mark::Cleared));
        }
        marks
    };
    assert_eq!(reads_of_starts().await, 0);
    herd.placement.grow(4).await.expect("it grows");
    assert_eq!(clear().await, [0, 0, 4, 4]);
    assert!((1..COUNT).contains(&reads_of_starts().await));
    for name in 0..2 * COUNT {
        herd.expiry.forget(&arn(name)).await.expect("the store answers");
    }
    assert_eq!(clear().await, [4; 4]);
    assert_eq!(reads_of_starts().await, 0);
    for name in 2 * COUNT..6 * COUNT {
        load(&herd, name).await;
    }
    assert_eq!(costs(&cluster)[0], 4 * COUNT);
}

/// A cluster in which the third shard cannot be opened so many times.
struct SlowCluster(MemoryCluster, AtomicUsize);

impl Cluster for SlowCluster {
    fn open<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Arc<dyn Store>, Error>> {
        if name == shard_name(2) && self.1.load(Ordering::Relaxed) > 0 {
            self.1.fetch_sub(1, Ordering::Relaxed);
            return Box::pin(async { Err(Error::Unavailable("it has no head".to_owned())) });
        }
        self.0.open(name)
    }

    fn add<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    fn until_exists<'a>(&'a self, name: &'a str) -> BoxFuture<'a, ()> {
        self.0.until_exists(name)
    }

    fn shard_count(&self) -> u32 {
        self.0.shard_count()
    }

    fn now(&self) -> u64 {
        self.0.now()
    }

    fn monotonic_ms(&self) -> u64 {
        self.0.monotonic_ms()
    }
}

#[tokio::test]
async fn a_growth_waits_for_a_shard_that_begins_slowly() {
    let herd = Herd::new(Arc::new(SlowCluster(MemoryCluster::default(), 3.into())), None, PATIENCE);
    herd.placement.grow(4).await.expect("it grows");
    assert_eq!(records_by_shard(&herd).await, [0; 4]);
}

#[tokio::test]
async fn shards_are_neither_removed_nor_added_before_the_upgrade() {
    let cluster = Arc::new(MemoryCluster::default());
    let herd = undriven(&cluster).await;
    cluster.set_level(9);
    for count in [0, 1, 3, SHARD_COUNT_MAX + 1] {
        assert!(matches!(herd.placement.grow(count).await, Err(Error::Refused(_))), "{count}");
    }
    assert_eq!(lock(&cluster.stores).len(), 2);
}
