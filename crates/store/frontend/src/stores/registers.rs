//! Quorum registers as a key-value store with get, put and delete. Each key is atomic by itself. There is no revision
//! for all keys together, so each answer has the revision of its own keys: a lower bound for how many writes a key had
//! seen when it was written.

use bytes::Bytes;
use quorate_kv::{Delete, Done, Found, KeyValue, LeaseId, Put, Range, Revision, Span};
use quorate_logging::Stage;
use quorate_node::keyspace::{RegisterRequest, Registers};
use quorate_protocols::abd::{Page, Version, Versioned};

use super::capabilities::{Others, REGISTERS_CAN, takes_no_operation_ids, unsupported};
use crate::declined::Declined;
use crate::error::{Error, Pending};
use crate::request::{RangeReply, WholeRange, Written, typed};

/// How many keys are read in one request.
pub(crate) const PAGE_LEN: u64 = 1_000;

/// The registers of one keyspace; see the module.
pub(crate) struct RegisterStore {
    pub(super) name: String,
    pub(super) registers: Registers,
}

impl RegisterStore {
    /// The error for a request that registers do not support.
    pub fn unsupported(&self, others: Others) -> Error {
        unsupported(&self.name, "quorum", REGISTERS_CAN, others)
    }

    /// Refuses a request that has an operation id.
    fn check_id(&self, id: Option<&Bytes>) -> Result<(), Error> {
        if id.is_some() { Err(takes_no_operation_ids(&self.name, "quorum")) } else { Ok(()) }
    }

    /// Reads the keys of a range.
    pub fn range<'a>(&'a self, range: &'a Range) -> Pending<'a, RangeReply, Declined> {
        Box::pin(async move {
            let bounds = [
                range.revision,
                range.min_mod_revision,
                range.max_mod_revision,
                range.min_create_revision,
                range.max_create_revision,
            ];
            if bounds.iter().any(|bound| *bound != Revision(0)) || range.is_sorted() {
                return Err(self.unsupported(Others::All).into());
            }
            let limit = usize::try_from(range.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
            let mut found = Found::default();
            let mut newest = 1;
            self.visit(&range.span, |key, held| {
                newest = newest.max(held.version.counter);
                found.count += 1;
                if range.count_only {
                    return;
                }
                if found.kvs.len() < limit {
                    let value = if range.keys_only { Bytes::new() } else { held.value.unwrap_or_default() };
                    found.kvs.push(key_value(key, held.version, value));
                } else {
                    found.more = true;
                }
            })
            .await?;
            Ok(RangeReply::Whole(WholeRange { revision: Revision(newest), found, ..WholeRange::default() }))
        })
    }

    pub fn put<'a>(&'a self, id: Option<&'a Bytes>, put: &'a Put) -> Pending<'a, Written<Done>, Declined> {
        Box::pin(async move {
            self.check_id(id)?;
            if put.lease != LeaseId(0) || put.ignore_value || put.ignore_lease {
                return Err(self.unsupported(Others::OnLogs).into());
            }
            if put.prev_kv {
                return Err(self.unsupported(Others::All).into());
            }
            let revision = self.write(put.key.clone(), Some(put.value.clone())).await?;
            Ok((revision, Done::Put(None), None))
        })
    }

    /// Deletes keys one by one. Returns how many of them had a value when this began.
    pub fn delete<'a>(&'a self, id: Option<&'a Bytes>, delete: &'a Delete) -> Pending<'a, Written<Done>, Declined> {
        Box::pin(async move {
            self.check_id(id)?;
            if delete.prev_kv {
                return Err(self.unsupported(Others::All).into());
            }
            let mut keys = Vec::new();
            self.visit(&delete.span, |key, _| keys.push(key)).await?;
            let (mut newest, count) = (Revision(1), keys.len() as u64);
            for (done, key) in (0..).zip(keys) {
                newest = newest.max(match self.write(key, None).await {
                    // Some keys are deleted, so an error that promises "nothing was done" would be wrong.
                    Err(_) if done > 0 => return Err(Error::TimedOut.into()),
                    written => written?,
                });
            }
            Ok((newest, Done::Delete(count, Vec::new()), None))
        })
    }

    /// The first keys of an interval, and the key at which the next page begins.
    pub async fn page(&self, span: &Span) -> Result<(Vec<KeyValue>, Option<Bytes>), Declined> {
        let until = if let Span::Range(_, until) = span { Some(until.clone()) } else { None };
        let list = RegisterRequest::List { from: span.start().clone(), until, count_max: PAGE_LEN };
        let page: Page<Bytes, Bytes> = typed(self.registers.ask(list).await?)?;
        let kvs = page.registers.into_iter().filter_map(|(key, held)| Some(key_value(key, held.version, held.value?)));
        Ok((kvs.collect(), page.next))
    }

    async fn write(&self, key: Bytes, value: Option<Bytes>) -> Result<Revision, Declined> {
        let _stage = Stage::Write.enter();
        let version: Version = typed(self.registers.ask(RegisterRequest::Write(key, value)).await?)?;
        Ok(Revision(version.counter))
    }

    /// Calls `see` for each key of `span` that has a value, in order.
    async fn visit(&self, span: &Span, mut see: impl FnMut(Bytes, Versioned<Bytes>)) -> Result<(), Declined> {
        let _stage = Stage::Read.enter();
        let (mut from, until) = match span {
            Span::Key(key) => {
                let answer = self.registers.ask(RegisterRequest::Read(key.clone())).await?;
                let held: Versioned<Bytes> = typed(answer)?;
                if held.value.is_some() {
                    see(key.clone(), held);
                }
                return Ok(());
            }
            Span::Range(from, until) => (from.clone(), Some(until.clone())),
            Span::From(from) => (from.clone(), None),
        };
        loop {
            let list = RegisterRequest::List { from, until: until.clone(), count_max: PAGE_LEN };
            let page: Page<Bytes, Bytes> = typed(self.registers.ask(list).await?)?;
            page.registers.into_iter().for_each(|(key, held)| see(key, held));
            match page.next {
                Some(next) => from = next,
                None => return Ok(()),
            }
        }
    }
}

pub(crate) fn key_value(key: Bytes, version: Version, value: Bytes) -> KeyValue {
    let revision = Revision(version.counter);
    KeyValue {
        key,
        create_revision: revision,
        mod_revision: revision,
        version: version.counter,
        value,
        lease: LeaseId(0),
    }
}
