//! `RUSTC_BOOTSTRAP=1 cargo fuzz run requests -s none`
//!
//! Decodes requests of etcd's API in both encodings, with a cap on memory. The first three bytes choose a piece of the rest, and how often
//! it is repeated, so that a short input stands for a long request.
#![no_main]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use quorate_etcd_messages::decode::{self, Allowance};
use quorate_etcd_messages::etcdserverpb::{MemberAddRequest, TxnRequest, WatchRequest};

const REQUEST_BYTES_MAX: usize = 2 << 20;
/// What decoding may take: so much, and so many times the length of the request.
const FREE_BYTES: usize = 32 << 20;
const FACTOR: usize = 16;

static USED: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

struct Counting;

// SAFETY: it passes each call on to the system's allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        PEAK.fetch_max(USED.fetch_add(layout.size(), Relaxed) + layout.size(), Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        USED.fetch_sub(layout.size(), Relaxed);
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [start, length, doublings, rest @ ..] = input else { return };
    let (before, rest) = rest.split_at(usize::from(*start).min(rest.len()));
    let (piece, after) = rest.split_at(usize::from(*length).min(rest.len()));
    let count = (1 << (doublings % 21)).min(REQUEST_BYTES_MAX / piece.len().max(1));
    let request = [before, &piece.repeat(count), after].concat();
    let used = USED.load(Relaxed);
    PEAK.store(used, Relaxed);
    drop(decode::protobuf::<TxnRequest>(request.clone().into()));
    drop(decode::protobuf::<WatchRequest>(request.clone().into()));
    drop(decode::protobuf::<MemberAddRequest>(request.clone().into()));
    drop(decode::json::<TxnRequest>(&request, Allowance::USUAL));
    drop(decode::json::<WatchRequest>(&request, Allowance::USUAL));
    let taken = PEAK.load(Relaxed) - used;
    assert!(taken <= FREE_BYTES + FACTOR * request.len(), "{} bytes have taken {taken}", request.len());
});
