//! The latest timeline that a database is known to have reached. A primary on an earlier one is an *old primary*: it gets no branch, and
//! is not believed about any.
//!
//! A node learns a timeline from each answer of a host, and exchanges what it knows with the decisions: when a host has become another
//! server, before it opens a connection for a branch, and before a branch is prepared. So the cluster knows a timeline before it commits there.
//!
//! Each name in the configuration has a record of its own, since a promoted copy of a server may serve as another database.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_frontend::Error;
use quorate_frontend::two_phase_commit::Kind;
use quorate_model::{Wire, wire_struct};

use crate::Shared;
use crate::origin::Server;

/// What a node knows about one database.
pub(crate) struct Timelines {
    /// Where the decisions have the same.
    key: Bytes,
    /// By the system identifier.
    latest: Mutex<BTreeMap<String, Latest>>,
}

/// The latest timeline of one system.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Latest {
    system: String,
    timeline: u32,
    /// The host that was seen on it.
    host: String,
    /// Where it forked, which a server tells only until it restarts.
    fork: Option<u64>,
}

impl Timelines {
    /// `reset` is the value of `timeline_reset` in the connection string. Each value begins without any knowledge.
    pub fn new(database: &str, reset: &str) -> Self {
        Self { key: Kind::Timelines.key(format!("{database}/{reset}").as_bytes()), latest: Mutex::default() }
    }

    /// Takes note of what a host has said.
    pub fn note(&self, server: &Server, host: String, fork: Option<u64>) {
        if !server.is_standby() {
            self.learn(Latest { system: server.system.clone(), timeline: server.timeline, host, fork });
        }
    }

    /// Fails for an old primary, with a text for people.
    pub fn check(&self, server: &Server) -> Result<(), String> {
        match self.lock().get(&server.system) {
            Some(Latest { timeline, host, .. }) if !server.is_standby() && server.timeline < *timeline => Err(format!(
                "it is an old primary on timeline {}, and gets no branch, since {host} was promoted to timeline {timeline}. \
                 Stop it, or make it a standby. To go back to it and give up all commits since the promotion, \
                 take the promoted server out of the connection string, and add `timeline_reset` with a new value",
                server.timeline
            )),
            _ => Ok(()),
        }
    }

    /// Where the timeline of this server forked, if its host has ever told.
    pub fn fork(&self, server: &Server, host: &str) -> Option<u64> {
        self.lock().get(&server.system).filter(|it| it.timeline == server.timeline && it.host == host)?.fork
    }

    /// All that this node knows.
    pub fn all(&self) -> Vec<Latest> {
        self.lock().values().cloned().collect()
    }

    fn learn(&self, news: Latest) {
        let mut latest = self.lock();
        if latest.get(&news.system).is_none_or(|known| news.rank() > known.rank()) {
            latest.insert(news.system.clone(), news);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Latest>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Latest {
    /// A total order, so that all nodes come to keep the same one. Of two forks the earlier wins, which vouches for fewer branches.
    fn rank(&self) -> (u32, Option<u64>, &str) {
        (self.timeline, self.fork.map(|fork| u64::MAX - fork), &self.host)
    }
}

impl Shared {
    /// Learns what the cluster knows about a database, and tells it the rest if the feature level allows that.
    pub async fn exchange(&self, timelines: &Timelines) -> Result<(), Error> {
        let decisions = self.decisions().await?;
        loop {
            let held = decisions.read(&timelines.key).await?;
            let stored = held.clone().map(Vec::<Latest>::from_bytes).transpose();
            let stored = stored?.unwrap_or_default();
            for latest in &stored {
                timelines.learn(latest.clone());
            }
            let known = timelines.all();
            if known == stored || !self.stores_rosters() {
                return Ok(());
            }
            if decisions.replace(&timelines.key, held, Some(known.to_bytes())).await? {
                return Ok(());
            }
        }
    }
}

wire_struct!(Latest { system, timeline, host, fork });
