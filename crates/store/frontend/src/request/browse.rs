//! Requests of people who look around: the names of keys, the history of one key, and what leases hold. Each answers with one page.

use bytes::Bytes;
use quorate_kv::{Event, KeyValue, LeaseId, Revision, Span};
use quorate_model::{wire_enum, wire_struct};

use super::Shard;

/// A page of names ends when they have this many bytes.
pub(crate) const NAMES_BYTES_MAX: usize = 256 << 10;
/// A page of a history ends when it has this many bytes.
pub(crate) const HISTORY_BYTES_MAX: usize = 1 << 20;

/// Which names to list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listing {
    /// What all of them begin with.
    pub prefix: Bytes,
    /// What is done with the rest of each name.
    pub selection: Selection,
    /// How many names a page may have.
    pub len_max: u32,
}

/// What a [`Listing`] does with the part of a name that follows its prefix. No text in here is empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Selection {
    /// Lists every key.
    All,
    /// Lists one level of a tree: all keys that are equal up to this delimiter are one [`Name::Prefix`].
    Level(Bytes),
    /// Lists the keys that have this text, whatever the case of its ASCII letters.
    Search(Bytes),
}

impl Listing {
    /// The prefix that stands for `name` in this listing, if one does.
    pub(crate) fn folded<'n>(&self, name: &'n [u8]) -> Option<&'n [u8]> {
        let Selection::Level(delimiter) = &self.selection else { return None };
        let rest = name.strip_prefix(&self.prefix[..])?;
        let at = rest.windows(delimiter.len().max(1)).position(|window| window == delimiter)?;
        Some(&name[..self.prefix.len() + at + delimiter.len()])
    }

    /// Whether `key` is listed, by itself or in a prefix.
    pub(crate) fn selects(&self, key: &[u8]) -> bool {
        let Selection::Search(text) = &self.selection else { return true };
        let rest = key.strip_prefix(&self.prefix[..]).unwrap_or_default();
        rest.windows(text.len().max(1)).any(|window| window.eq_ignore_ascii_case(text))
    }
}

/// Lists names in one keyspace or shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamesRequest {
    pub(crate) listing: Listing,
    pub(crate) span: Span,
    pub(crate) shard: Option<Shard>,
}

/// An entry of a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Name {
    /// A key whose value is left out, and the length of that value.
    Key(KeyValue, u64),
    /// What some keys begin with, and the name of the keyspace that has exactly this prefix.
    Prefix(Bytes, Option<String>),
}

impl Name {
    pub(crate) fn bytes(&self) -> &Bytes {
        match self {
            Self::Key(kv, _) => &kv.key,
            Self::Prefix(prefix, _) => prefix,
        }
    }
}

/// A page of a listing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Names {
    /// In the order of their bytes.
    pub names: Vec<Name>,
    /// The name at which the next page begins; `None` on the last one.
    pub next: Option<Bytes>,
}

/// Reads the changes of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistoryRequest {
    /// The key.
    pub key: Bytes,
    /// Only changes at lower revisions are read.
    pub before: Revision,
    /// How many changes a page may have.
    pub len_max: u32,
}

/// A page of the changes of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// The store's revision.
    pub revision: Revision,
    /// The revision up to which superseded versions are forgotten.
    pub compacted: Revision,
    /// Newest first.
    pub changes: Vec<Event>,
    /// Whether there are older ones.
    pub more: bool,
}

/// A question to one keyspace about its leases.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LeasedRequest {
    /// The leases from this id on, with their terms; at most so many.
    Terms(LeaseId, u32),
    /// All keys of a lease.
    AllKeys(LeaseId),
    /// A page of the keys of a lease from this key on; at most so many.
    Keys(LeaseId, Bytes, u32),
    /// The places in the queues of locks.
    Places {
        /// What their keys begin with.
        prefix: Bytes,
        /// The first name of a lock that counts.
        from: Bytes,
        /// Of how many locks, by their names.
        len_max: u32,
    },
    /// The same as [`LeasedRequest::Places`], as a page that is bounded in bytes.
    Queues {
        /// What their keys begin with.
        prefix: Bytes,
        /// The first name of a lock that counts.
        from: Bytes,
        /// Of how many locks at most.
        len_max: u32,
    },
}

wire_struct!(Listing { prefix, selection, len_max });
wire_struct!(NamesRequest { listing, span, shard });
wire_struct!(Names { names, next });
wire_struct!(HistoryRequest { key, before, len_max });
wire_struct!(History { revision, compacted, changes, more });

wire_enum! { Selection, "selection", 1 => All, 2 => Level(delimiter), 3 => Search(text), }

wire_enum! { Name, "name", 1 => Key(kv, value_bytes), 2 => Prefix(prefix, keyspace), }

wire_enum! { LeasedRequest, "question about leases",
    1 => Terms(from, len_max), 2 => AllKeys(lease), 3 => Keys(lease, from, len_max), 4 => Places { prefix, from, len_max },
    5 => Queues { prefix, from, len_max },
}
