//! One page of the names in a keyspace or shard, and of the history of a key.
//!
//! A listing by a delimiter reads the first key of each prefix, and then searches for the first key after that prefix. So its work grows
//! with the answer, and not with the keys below it. A search has to look at every key, and ends its page when it has read enough.

use std::ops::ControlFlow;
use std::slice;

use bytes::Bytes;
use quorate_kv::budget::LOOK_COST;
use quorate_kv::{KeyValue, Range, Refused, Span};
use quorate_node::keyspace::View;

use crate::declined::Declined;
use crate::error::Error;
use crate::request::{
    HISTORY_BYTES_MAX, History, HistoryRequest, Listing, NAMES_BYTES_MAX, Name, Names, NamesRequest, Reply, Selection,
    event_bytes,
};
use crate::stores::{Backend, RegisterStore, Stores, beyond, read_offloaded, rest_from};

/// What the keys that one page looks at may cost; see [`quorate_kv::budget`]. That is about 100,000 short keys.
const PAGE_COST_MAX: usize = 16 << 20;
/// To compare this many bytes costs as much as to read one.
const COMPARED_PER_COST: usize = 8;
/// How often a quorum of registers is asked for one page.
const REGISTER_READS_MAX: usize = 16;

pub(super) async fn names(stores: &Stores, request: &NamesRequest) -> Result<Reply, Declined> {
    let NamesRequest { listing, span, shard } = request;
    let shard_count = shard.map_or(1, |shard| shard.count.max(1) as usize);
    let page = Page {
        listing: listing.clone(),
        unread: Some(span.clone()),
        cost_left: PAGE_COST_MAX / shard_count,
        bytes_left: NAMES_BYTES_MAX / shard_count,
        found: Names::default(),
    };
    let store = match stores.backend_in(*shard, span)? {
        Backend::Store(store) => store,
        Backend::Registers(registers) => return page.read_registers(&registers).await.map(Reply::Names),
    };
    let view = stores.view(&store, slice::from_ref(span)).await?;
    if shard.is_some_and(|shard| !shard.is_answered_by(&view)) {
        return Err(Error::KeysMoved.into());
    }
    Ok(Reply::Names(read_offloaded(&view, move |view| page.read(view)).await??))
}

/// A page of names that is being filled.
struct Page {
    listing: Listing,
    /// The keys that are still to be looked at; `None` when the page is complete.
    unread: Option<Span>,
    cost_left: usize,
    bytes_left: usize,
    found: Names,
}

impl Page {
    fn read(mut self, view: &View) -> Result<Names, Refused> {
        while let Some(span) = self.unread.take() {
            view.walk(&Range::of(span.clone()), |kv| self.on_key(&span, kv))?;
        }
        Ok(self.found)
    }

    async fn read_registers(mut self, registers: &RegisterStore) -> Result<Names, Declined> {
        for _ in 0..REGISTER_READS_MAX {
            let Some(span) = self.unread.take() else { break };
            let (kvs, next) = registers.page(&span).await?;
            self.unread = Some(span.clone());
            for kv in kvs {
                if self.unread.as_ref().is_some_and(|unread| unread.contains(&kv.key)) {
                    let _ = self.on_key(&span, kv); // the keys that it skips have been read already
                }
            }
            self.unread = self.unread.take().zip(next).and_then(|(unread, next)| rest_from(&unread, &next));
        }
        if let Some(unread) = self.unread {
            self.found.next = Some(unread.start().clone());
        }
        Ok(self.found)
    }

    /// Takes the next key of `span`. Breaks off if the key after it is not wanted, and then sets what is unread.
    fn on_key(&mut self, span: &Span, kv: KeyValue) -> ControlFlow<()> {
        let (folded, is_selected) = (self.listing.folded(&kv.key), self.listing.selects(&kv.key));
        // A key from a disk shares its memory with values.
        let name = || Bytes::copy_from_slice(folded.unwrap_or(&kv.key));
        let is_full = self.found.names.len() >= self.listing.len_max as usize || self.bytes_left == 0;
        if self.cost_left == 0 || (is_selected && is_full) {
            (self.found.next, self.unread) = (Some(name()), None);
            return ControlFlow::Break(());
        }
        self.cost_left = self.cost_left.saturating_sub(self.cost_of(&kv));
        if !is_selected {
            return ControlFlow::Continue(());
        }
        let name = name();
        self.bytes_left = self.bytes_left.saturating_sub(name.len());
        if folded.is_some() {
            self.unread = beyond(span, &name);
            self.found.names.push(Name::Prefix(name, None));
            return ControlFlow::Break(());
        }
        let value_bytes = kv.value.len() as u64;
        self.found.names.push(Name::Key(KeyValue { key: name, value: Bytes::new(), ..kv }, value_bytes));
        ControlFlow::Continue(())
    }

    fn cost_of(&self, kv: &KeyValue) -> usize {
        let compared = match &self.listing.selection {
            Selection::All => 0,
            Selection::Level(text) | Selection::Search(text) => kv.key.len() * text.len(),
        };
        LOOK_COST + kv.key.len() + kv.value.len() + compared / COMPARED_PER_COST
    }
}

pub(super) async fn history(stores: &Stores, request: &HistoryRequest) -> Result<Reply, Declined> {
    let spans = [Span::Key(request.key.clone())];
    let store = stores.store_of(&spans)?;
    store.check_is_on_log()?;
    let view = stores.view(&store, &spans).await?;
    let request = request.clone();
    Ok(Reply::History(read_offloaded(&view, move |view| read_history(view, &request)).await?))
}

fn read_history(view: &View, request: &HistoryRequest) -> History {
    let (mut changes, mut bytes, mut more) = (Vec::new(), 0, false);
    for change in view.changes_of(&request.key, request.before) {
        more = changes.len() >= request.len_max as usize || bytes >= HISTORY_BYTES_MAX;
        if more {
            break;
        }
        bytes += event_bytes(&change);
        changes.push(change);
    }
    History { revision: view.revision(), compacted: view.compacted(), changes, more }
}
