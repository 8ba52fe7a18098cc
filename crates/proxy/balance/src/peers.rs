//! What the targets of a service have lately answered well. A bad answer is compared with that before it counts against its target.

use alloc::vec::Vec;
use core::time::Duration;

use crate::Slot;

/// How many pages are remembered.
const PAGES: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Peers {
    /// The latest success: its target, and its time.
    pub latest: Option<(Slot, Duration)>,
    /// Pages, each with the target that has served it last, and when. Empty until the first success.
    pages: Vec<Option<(u32, Slot, Duration)>>,
    /// A target that requests avoid until a peer has answered one, since nothing shows whether its peers would do better.
    pub suspect: Option<Slot>,
}

impl Peers {
    pub fn on_success(&mut self, slot: Slot, page: u32, now: Duration) {
        self.latest = Some((slot, now));
        if self.pages.is_empty() {
            self.pages.resize(PAGES, None);
        }
        self.pages[page as usize % PAGES] = Some((page, slot, now));
    }

    /// When a target other than `slot` has served this page, if it was the last to do so.
    pub fn served(&self, page: u32, slot: Slot) -> Option<Duration> {
        let (known, by, at) = (*self.pages.get(page as usize % PAGES)?)?;
        (known == page && by != slot).then_some(at)
    }
}
