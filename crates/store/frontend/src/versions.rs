//! Versions of a base, and the details that belong to each. `kv/versions` makes the transactions, and this module runs them until one
//! holds.

use bytes::Bytes;
use quorate_kv::version::{Moved, Version, Versions};
use quorate_kv::{Command, Put, Txn};

use crate::auth::Action;
use crate::error::Error;
use crate::frontend::Frontend;
use crate::request::{Call, Request, VersionsFound, VersionsReply, VersionsRequest};

/// How often to try while others change the base. Each failed try means that one of the others succeeded.
const TRIES_MAX: usize = 20;

/// Why a base was not read or changed. Each text is the name of the base.
#[derive(Debug, thiserror::Error)]
pub enum BaseError {
    /// The store has refused, or has not answered.
    #[error(transparent)]
    Store(#[from] Error),
    /// There is no such base.
    #[error("there is no base {0}: put one first")]
    Missing(String),
    /// The write was for an earlier version than this one.
    #[error("nothing was written: {0} is at version {newest}. Read that, and write for it if you still want to", newest = .1.0)]
    Moved(String, Version),
    /// This version was to be forgotten, too.
    #[error("{0} is at version {newest}, and the newest is never forgotten", newest = .1.0)]
    Newest(String, Version),
    /// No try succeeded.
    #[error("nothing was written: others change {0} all the time, or its key {0}/newest is damaged")]
    Busy(String),
}

/// A base, for a client whose permissions on all of its keys were checked.
pub struct Base<'f> {
    key: Bytes,
    /// Its name, for people.
    pub name: String,
    versions: Versions,
    frontend: &'f Frontend,
}

impl<'f> Base<'f> {
    /// Counts the request for rates and quotas: as the put of `value`, or else as a read. Its steps are then the node's own.
    pub async fn admitted(
        frontend: &'f Frontend,
        call: &Call,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Self, BaseError> {
        let base = Self::of(frontend, key)?;
        let span = base.versions.span();
        let put = value.map(|value| Command::Put(Put::new(span.start().clone(), value.clone())));
        frontend.gate.admit(call, put.as_ref().map_or(Action::Read(&span), Action::Command)).await?;
        Ok(base)
    }

    /// For a caller whose permissions are checked already.
    pub fn of(frontend: &'f Frontend, key: &Bytes) -> Result<Self, BaseError> {
        let versions = Versions::of(key.clone());
        frontend.topology.number_of(&versions.span())?; // all of its keys must be in one keyspace
        Ok(Self { key: key.clone(), name: String::from_utf8_lossy(key).into_owned(), versions, frontend })
    }

    /// Reads the base at a node that has it.
    pub async fn read(&self, request: VersionsRequest) -> Result<VersionsReply, BaseError> {
        Ok(self.frontend.gate.ask(&Call::of_node(), Request::Versions(self.key.clone(), request)).await?)
    }

    async fn newest(&self) -> Result<Option<Version>, BaseError> {
        Ok(self.read(VersionsRequest::Newest).await?.newest)
    }

    /// The newest version if it is in `seen`. Otherwise any version in `seen`, with which the write is refused.
    pub async fn newest_of(&self, seen: &[Version]) -> Result<Version, BaseError> {
        let newest = if seen.len() > 1 { self.newest().await? } else { None };
        Ok(newest.filter(|newest| seen.contains(newest)).unwrap_or(seen[0]))
    }

    async fn run(&self, txn: Txn) -> Result<Result<(), Moved>, BaseError> {
        let reply = self.frontend.keys.txn(&Call::of_node(), txn, false).await?;
        Ok(Versions::done(&reply.done))
    }

    /// Makes the next version. If `seen` is given, only on top of that version.
    pub async fn put(&self, seen: Option<Version>, value: Bytes) -> Result<Version, BaseError> {
        for _ in 0..TRIES_MAX {
            let VersionsReply { newest, found } = self.read(VersionsRequest::Base(None)).await?;
            if let Some(VersionsFound::Value(newest, there)) = found
                && there == value
            {
                return Ok(newest); // the value is the same, so there is no new version
            }
            if seen.is_some() && seen != newest {
                return Err(newest.map_or_else(|| self.missing(), |newest| BaseError::Moved(self.name.clone(), newest)));
            }
            if self.run(self.versions.put_base(newest, value.clone())).await?.is_ok() {
                return Ok(newest.map_or(Version(1), Version::next));
            }
        }
        Err(BaseError::Busy(self.name.clone()))
    }

    /// Writes a detail for `version`, or for the newest version if none is given.
    pub async fn put_detail(&self, name: &Bytes, version: Option<Version>, value: Bytes) -> Result<Version, BaseError> {
        let mut tried = match version {
            Some(version) => version,
            None => self.newest().await?.ok_or_else(|| self.missing())?,
        };
        for _ in 0..TRIES_MAX {
            match self.run(self.versions.put_detail(tried, name, value.clone())).await? {
                Ok(()) => return Ok(tried),
                Err(Moved { newest: None }) => return Err(self.missing()),
                Err(Moved { newest: Some(newest) }) if version.is_none() => tried = newest,
                Err(Moved { newest: Some(newest) }) => {
                    let there = self.read(VersionsRequest::Detail(name.clone(), version)).await?.found;
                    let is_done = there == Some(VersionsFound::Value(tried, value)); // the client sent the request twice
                    return if is_done { Ok(tried) } else { Err(BaseError::Moved(self.name.clone(), newest)) };
                }
            }
        }
        Err(BaseError::Busy(self.name.clone()))
    }

    /// Forgets the versions before `oldest`, and their details.
    pub async fn forget(&self, oldest: Version) -> Result<(), BaseError> {
        if let Err(Moved { newest }) = self.run(self.versions.forget(oldest)).await? {
            return Err(newest.map_or_else(|| self.missing(), |newest| BaseError::Newest(self.name.clone(), newest)));
        }
        while let Some(VersionsFound::Sweep(sweep)) = self.read(VersionsRequest::Sweep).await?.found {
            self.run(sweep).await?.ok(); // a sweep has no conditions that could fail
        }
        Ok(())
    }

    /// The error for a base that has no version.
    #[must_use]
    pub fn missing(&self) -> BaseError {
        BaseError::Missing(self.name.clone())
    }
}
