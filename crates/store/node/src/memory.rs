//! The memory budget: what all keyspaces of a node together keep in memory.
//!
//! | part | share | beyond it |
//! |------|-------|-----------|
//! | writes since the last checkpoint, in the log and in the store | three eighths | the keyspaces with most of them make a checkpoint |
//! | those of checkpoints that are being written | half as much is left for them | |
//! | what puts need to know of the keys of large stores | three sixteenths | a put searches the files |
//! | blocks that were read, and the present keys of small stores | an eighth | the cache drops the least used |
//! | entries that are kept for members that fall behind | an eighth, in equal parts | such a member gets a snapshot |
//!
//! A small store stays far below the budget: it makes checkpoints early, since merging them with its few files costs little.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_metrics::Page;
use quorate_protocols::chain::NodeOptions;
use quorate_storage::StoreOptions;

use crate::config::Bounds;

/// By default the budget is this part of what the process may use, within these bounds.
const DEFAULT_PART: u64 = 16;
const DEFAULT_BYTES_MIN: u64 = 64 << 20;
const DEFAULT_BYTES_MAX: u64 = 512 << 20;
/// A byte of the log takes about so many in memory until the next checkpoint.
const BYTES_PER_LOG_BYTE: u64 = 4;
/// A checkpoint is due when the log has grown by this part of the store, and at least by so many bytes, or by a third of a larger
/// `checkpoint_bytes`.
const STORE_PART: u64 = 8;
const GROWTH_BYTES_MIN: u64 = 12 << 20;
/// With a smaller part, a keyspace would spend its syncs on checkpoints and marks.
const PART_BYTES_MIN: u64 = 512 << 10;

/// The budget of one node.
pub struct MemoryBudget {
    bytes: u64,
    growth_bytes_min: u64,
    /// With the cache of all stores.
    pub(crate) store_options: StoreOptions,
    /// By how much all logs have grown since their last checkpoints.
    grown_bytes: AtomicU64,
    share_count: AtomicU64,
}

impl MemoryBudget {
    pub(crate) fn of(bounds: &Bounds) -> Arc<Self> {
        let bytes = bounds.memory_bytes.unwrap_or_else(|| default_bytes(process_bytes_max()));
        let store_options =
            StoreOptions::with_cache(bounds.cache_bytes.unwrap_or(bytes / 8)).with_heads(bytes / 16 * 3);
        let growth_bytes_min = GROWTH_BYTES_MIN.max(bounds.checkpoint_bytes / 3);
        Arc::new(Self { bytes, growth_bytes_min, store_options, grown_bytes: 0.into(), share_count: 0.into() })
    }

    /// The share of a loop that starts.
    pub(crate) fn share(self: &Arc<Self>) -> MemoryShare {
        self.share_count.fetch_add(1, Ordering::Relaxed);
        MemoryShare { budget: Arc::clone(self), grown_bytes: 0 }
    }

    pub(crate) fn put_metrics(&self, page: &mut Page) {
        page.gauge("quorate_memory_budget_bytes", "The memory for all keyspaces of this node.", self.bytes);
        page.gauge(
            "quorate_memory_cache_bytes",
            "What the cache of all stores holds.",
            self.store_options.cached_bytes(),
        );
        let heads = self.store_options.head_bytes();
        page.gauge(
            "quorate_memory_heads_bytes",
            "What is kept of the keys of large stores, so that puts need not search for them.",
            heads,
        );
        let writes = BYTES_PER_LOG_BYTE * self.grown_bytes.load(Ordering::Relaxed);
        page.gauge("quorate_memory_writes_bytes", "About what the writes since the last checkpoints take. A keyspace that starts or wakes counts its whole log.", writes);
    }
}

/// The part of the budget that one running keyspace has.
pub struct MemoryShare {
    budget: Arc<MemoryBudget>,
    grown_bytes: u64,
}

impl MemoryShare {
    /// By how much the keyspace's log has grown since its last checkpoint.
    pub(crate) fn grown_bytes(&self) -> u64 {
        self.grown_bytes
    }

    pub(crate) fn on_growth(&mut self, bytes: u64) {
        self.grown_bytes += bytes;
        self.budget.grown_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn on_checkpoint(&mut self) {
        self.budget.grown_bytes.fetch_sub(std::mem::take(&mut self.grown_bytes), Ordering::Relaxed);
    }

    /// Whether the node has too many writes in memory, and this keyspace more than an equal part of what is allowed.
    pub(crate) fn is_exceeded(&self) -> bool {
        let all_max = self.budget.bytes / 8 * 3 / BYTES_PER_LOG_BYTE;
        self.budget.grown_bytes.load(Ordering::Relaxed) > all_max && self.grown_bytes > self.part_of(all_max)
    }

    /// Whether the writes are many for a store of this size.
    pub(crate) fn is_much_for(&self, store_bytes: u64) -> bool {
        self.grown_bytes > self.budget.growth_bytes_min.max(store_bytes / STORE_PART)
    }

    /// How many bytes of applied entries the keyspace may keep.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.part_of(self.budget.bytes / 8).min(NodeOptions::default().kept_weight_max as u64) as usize
    }

    /// The same while nobody writes.
    pub(crate) fn kept_bytes_at_rest(&self) -> usize {
        (self.kept_bytes() / 4).max(PART_BYTES_MIN as usize)
    }

    /// How many bytes all chains together may keep beyond the budget, while nodes that have left may return.
    pub(crate) fn all_kept_for_absent_bytes(&self) -> usize {
        usize::try_from(self.budget.bytes.saturating_mul(2)).unwrap_or(usize::MAX)
    }

    fn part_of(&self, bytes: u64) -> u64 {
        PART_BYTES_MIN.max(bytes / self.budget.share_count.load(Ordering::Relaxed))
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.on_checkpoint();
        self.budget.share_count.fetch_sub(1, Ordering::Relaxed);
    }
}

fn default_bytes(process_bytes_max: Option<usize>) -> u64 {
    process_bytes_max.map_or(u64::MAX, |max| max as u64 / DEFAULT_PART).clamp(DEFAULT_BYTES_MIN, DEFAULT_BYTES_MAX)
}

/// How much memory the process may use: the limit of its control groups, that of `ulimit -m`, or the memory of the machine.
#[must_use]
pub fn process_bytes_max() -> Option<usize> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let allowed = groups.lines().filter_map(group_bytes_max).min();
    let machine = std::fs::read_to_string("/proc/meminfo").ok();
    let machine = machine.as_deref().and_then(|text| text.strip_prefix("MemTotal:"));
    let machine = machine.and_then(|rest| rest.split_whitespace().next()?.parse::<usize>().ok()).map(|kib| kib << 10);
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let resident =
        limits.lines().find_map(|line| line.strip_prefix("Max resident set")?.split_whitespace().next()?.parse().ok());
    allowed.into_iter().chain(resident).chain(machine).min()
}

/// The lowest limit of a control group and its ancestors. `line` is a line of `/proc/self/cgroup`.
fn group_bytes_max(line: &str) -> Option<usize> {
    let (root, path, file) = match line.split(':').collect::<Vec<_>>()[..] {
        ["0", "", path] => ("/sys/fs/cgroup", path, "memory.max"),
        [_, "memory", path] => ("/sys/fs/cgroup/memory", path, "memory.limit_in_bytes"),
        _ => return None,
    };
    let group = Path::new(root).join(path.trim_start_matches('/'));
    let allowed = |group: &Path| std::fs::read_to_string(group.join(file)).ok()?.trim().parse().ok();
    group.ancestors().take_while(|group| group.starts_with(root)).filter_map(allowed).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyspaces_borrow_from_each_other_and_the_largest_gives_way() {
        let budget = MemoryBudget::of(&Bounds { memory_bytes: Some(64 << 20), ..Bounds::default() });
        let (mut large, mut small) = (budget.share(), budget.share());
        large.on_growth(5 << 20);
        assert!(!large.is_exceeded());
        small.on_growth(2 << 20);
        assert_eq!((large.is_exceeded(), small.is_exceeded(), large.kept_bytes()), (true, false, 4 << 20));
        drop(small);
        assert_eq!((large.is_exceeded(), large.kept_bytes()), (false, 8 << 20));
    }
}
