//! Listings of names over all keyspaces, and the history of a key.
//!
//! A listing asks one keyspace after the other, in the order of their keys, until its page is full. A keyspace whose whole prefix is folded
//! into one name is not asked: the top of a tree wakes no keyspace below it, and does not depend on one.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_control::swami::DEFAULT;
use quorate_kv::Span;
use quorate_node::mounts::Mount;

use super::Keys;
use super::shards::{following_moves, pieces, with_keyspace};
use crate::auth::Action;
use crate::error::{Error, Pending};
use crate::limits::{MemoryPermit, SHORT};
use crate::request::{
    Call, HISTORY_BYTES_MAX, History, HistoryRequest, Listing, NAMES_BYTES_MAX, Name, Names, NamesRequest, Request,
    Shard,
};
use crate::stores::{COPIES_IN_MEMORY, beyond, rest_from};

/// After this time a page asks no further keyspace.
const PAGE_TIME_MAX: Duration = Duration::from_millis(500);

impl Keys {
    /// A page of names from `from` on, and the memory that is reserved for it. A page may be short, or empty, although more follow.
    pub fn names<'a>(
        &'a self,
        call: &'a Call,
        listing: &'a Listing,
        from: &'a Bytes,
    ) -> Pending<'a, (Names, MemoryPermit)> {
        Box::pin(async move {
            let span = Span::prefix(listing.prefix.clone());
            self.gate.admit(call, Action::Read(&span)).await?;
            let permit = SHORT.take(COPIES_IN_MEMORY * NAMES_BYTES_MAX).await?;
            let Some(span) = rest_from(&span, from) else { return Ok((Names::default(), permit)) };
            Ok((following_moves(|| self.names_in_pieces(call, listing, &span)).await?, permit))
        })
    }

    /// A page of the changes of a key, and the memory that is reserved for it.
    pub fn history<'a>(&'a self, call: &'a Call, request: HistoryRequest) -> Pending<'a, (History, MemoryPermit)> {
        Box::pin(async move {
            self.gate.admit(call, Action::Read(&Span::Key(request.key.clone()))).await?;
            let permit = SHORT.take(COPIES_IN_MEMORY * HISTORY_BYTES_MAX).await?;
            Ok((self.router.ask(Request::History(request)).await?, permit))
        })
    }

    /// The parts of `span` whose keys are in the keyspace with this name, in their order.
    pub fn pieces_in(&self, span: &Span, keyspace: &str) -> Result<Vec<Span>, Error> {
        let mut own = Vec::new();
        for piece in pieces(self, span) {
            if self.mount_of(&piece)?.as_ref().map_or(DEFAULT, Mount::called) == keyspace {
                own.push(piece);
            }
        }
        Ok(own)
    }

    /// The keyspace of a piece; `None` for the default one.
    fn mount_of(&self, piece: &Span) -> Result<Option<Mount>, Error> {
        Ok(self.topology.mounts.holding([&Span::Key(piece.start().clone())])?)
    }

    async fn names_in_pieces(&self, call: &Call, listing: &Listing, span: &Span) -> Result<Names, Error> {
        let (began, mut names, mut bytes) = (Instant::now(), Vec::new(), 0);
        for (index, piece) in pieces(self, span).into_iter().enumerate() {
            let unread = match names.last() {
                Some(Name::Prefix(prefix, _)) => beyond(&piece, prefix),
                _ => Some(piece),
            };
            let Some(piece) = unread else { continue };
            if index > 0 && began.elapsed() > PAGE_TIME_MAX {
                return Ok(Names { names, next: Some(piece.start().clone()) });
            }
            let rest = Listing { len_max: listing.len_max - names.len() as u32, ..listing.clone() };
            let found = self.names_in(&rest, &piece).await;
            let found = found.map_err(|error| with_keyspace(self, call, &Span::Key(piece.start().clone()), error))?;
            for name in found.names {
                if names.len() >= listing.len_max as usize || bytes >= NAMES_BYTES_MAX {
                    return Ok(Names { names, next: Some(name.bytes().clone()) });
                }
                bytes += name.bytes().len();
                names.push(name);
            }
            if found.next.is_some() {
                return Ok(Names { names, next: found.next });
            }
        }
        Ok(Names { names, next: None })
    }

    /// The first names of a piece, from all shards if its keyspace is hashed.
    async fn names_in(&self, listing: &Listing, piece: &Span) -> Result<Names, Error> {
        if let Some(mount) = self.mount_of(piece)?
            && let Some(folded) = listing.folded(&mount.prefix)
        {
            let keyspace = (mount.prefix == folded).then(|| mount.called().to_owned());
            return Ok(Names { names: vec![Name::Prefix(Bytes::copy_from_slice(folded), keyspace)], next: None });
        }
        let ask = |shard| {
            let request = NamesRequest { listing: listing.clone(), span: piece.clone(), shard };
            self.router.ask::<Names>(Request::Names(Box::new(request)))
        };
        let shards = self.topology.mounts.shards(piece);
        if shards.is_empty() {
            return ask(None).await;
        }
        let count = shards.len() as u32;
        let asked: Vec<_> = shards.into_iter().map(|number| ask(Some(Shard { number, count }))).collect();
        Ok(merge(try_join_all(asked).await?))
    }
}

/// Merges the pages of shards. The result ends where the first of them ends, since the later names of that shard are unknown.
fn merge(pages: Vec<Names>) -> Names {
    let next = pages.iter().filter_map(|page| page.next.clone()).min();
    let mut names: Vec<_> = pages.into_iter().flat_map(|page| page.names).collect();
    names.retain(|name| next.as_ref().is_none_or(|next| name.bytes() < next));
    names.sort_by(|one, other| one.bytes().cmp(other.bytes()));
    names.dedup_by(|one, other| one.bytes() == other.bytes());
    Names { names, next }
}
