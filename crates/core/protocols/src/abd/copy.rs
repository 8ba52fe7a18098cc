//! Copying: a storage with a new disk replaces one that was lost, or the storage of another node.
//!
//! | at      | event                          | does                          | sends                                     |
//! |---------|--------------------------------|-------------------------------|-------------------------------------------|
//! | new     | Start, alarm                   | answers no client             | the other storages: Copy, from the first key on |
//! | another | Copy, under its configuration  |                               | new: CopyReply, with as much as fits a message |
//! | new     | CopyReply of enough others     | stores all of it              | the others: Copy, from the least of the pages' ends |
//! | new     | the same, up to the last key   | appends that it has copied    |                                           |
//!
//! **Why nothing is lost.** Let a write quorum answer `Stored` to a write in one configuration. Then every disk that later replaces one of
//! that quorum has the write, or something newer, before it answers anybody:
//! 1. The new disk copies from so many others that one of them was in that quorum too
//!    ([`source_count`](super::Configuration::source_count)).
//! 2. This other storage answers `Copy` only when it has the configuration with the new disk, and has it on its own disk. From then on it
//!    accepts nothing under an older one. So it had stored the write before the new disk copied from it.
//! 3. If its own disk was replaced in the meantime, it copied before it answered, so the same argument holds for it. (Of several new disks,
//!    consider the one that finished first.)
//! 4. A client begins its rounds again in each configuration. So it never counts the reply of a lost disk together with replies that others
//!    gave after the new disk had copied from them.
//!
//! **Why no old quorum goes on.** A replaced storage that still runs may not know that it was replaced. But so many others know the new
//! configuration that the rest is no quorum of the old one, neither to read nor to write.
//!
//! The number of disks that are lost at once does not matter for this. If too few storages are left that have everything, the new ones wait
//! for ever: nobody knows what was lost with the others, and nobody claims that it was nothing.
//!
//! Rejected: an epoch in each reply, instead of a configuration that others decide on (Michael et al.). That needs nobody else, but each
//! quorum must be checked for replies that contradict each other, and a storage cannot move to another node.
//!
//! Source: Michael, Ports, Sharma and Szekeres, "Recovering Shared Objects Without Stable Storage", DISC 2017 (why counting replies is not
//! enough: point 4); Gilbert, Lynch and Shvartsman, "RAMBO", 2010 (registers whose configuration changes).

use alloc::collections::BTreeSet;
use core::time::Duration;

use quorate_model::{Context, NodeId, Pid, Service};

use super::message::{PeerMessage, Record, Timer};
use super::page::Page;
use super::storage::Storage;
use super::{Datum, Mutant};

/// How long a new storage waits for replies before it asks again: at least this, at most twice as long. Each request makes the other
/// storage prepare a whole page, which then waits for its disk, so requests must not come too often.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The progress of a new storage.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Copying<K> {
    /// Everything before this key is copied. `None` at the beginning.
    at: Option<K>,
    /// The storages that sent their registers from there on.
    answered: BTreeSet<NodeId>,
    /// The first key that is missing in one of their pages.
    next: Option<K>,
}

impl<K> Copying<K> {
    pub const fn from(at: Option<K>) -> Self {
        Self { at, answered: BTreeSet::new(), next: None }
    }
}

impl<K: Datum, V: Datum> Storage<K, V> {
    /// If the storage must copy, asks all others that have not sent their next page.
    pub(super) fn ask_to_copy(&self, cx: &mut Context<'_, Self>) {
        let Some(since) = self.since().filter(|_| !self.is_complete()) else { return };
        let others = self.configuration.storages.keys().filter(|node| **node != self.me);
        for node in others.filter(|node| !self.copying.answered.contains(node)) {
            let (configuration, at) = (self.configuration.number, self.copying.at.clone());
            let to = Pid { node: *node, service: Service::Storage, ..cx.me };
            cx.send(to, PeerMessage::Copy { configuration, since, at }.into());
        }
        cx.set(Timer::Retry, RETRY_AFTER..RETRY_AFTER * 2);
    }

    /// Another storage sends its registers from the key `at` on. A page that it sent before this storage restarted is as good.
    pub(super) fn on_copy_reply(
        &mut self,
        from: NodeId,
        since: u64,
        at: &Option<K>,
        page: Page<K, V>,
        cx: &mut Context<'_, Self>,
    ) {
        let is_awaited = !self.is_complete() && self.since() == Some(since) && *at == self.copying.at;
        if !is_awaited || !self.copying.answered.insert(from) {
            return;
        }
        for (key, held) in page.registers {
            self.store(key, held, cx);
        }
        self.copying.next = self.copying.next.take().into_iter().chain(page.next).min();
        let from_few = self.mutant == Some(Mutant::CopiesFromFew);
        if self.copying.answered.len() < self.configuration.source_count() && !from_few {
            return;
        }
        let next = self.copying.next.take();
        if next.is_none() {
            cx.append(self, Record::Copied { since });
            return cx.stop(Timer::Retry);
        }
        self.copying = Copying::from(next);
        self.ask_to_copy(cx);
    }
}
