//! Alarms. Each keyspace has its own, but clients know only one list for the cluster. That list has all alarms of the default keyspace,
//! and the CORRUPT alarms of the other keyspaces, which lower their NOSPACE alarms themselves.
//!
//! Health checks read the list. So reading it wakes no keyspace and keeps none awake (a keyspace with a CORRUPT alarm does not sleep), and
//! it leaves out a keyspace that does not answer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_kv::{Alarm, Revision, Txn};
use quorate_model::Feature;

use crate::cluster::Topology;
use crate::error::Pending;
use crate::request::{Maintenance, Request, TxnReply};
use crate::route::Router;

/// How long a keyspace other than the default one may take to list its alarms: a new connection, a request and a read, at round trips
/// of 300 ms. `etcdctl endpoint health` waits 5 s for the list.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// Chooses alarms.
type Filter<'f> = &'f (dyn Fn(&Alarm) -> bool + Sync);

/// The alarms of all keyspaces, as one list. Its callers have checked permissions.
pub struct Alarms {
    pub(crate) topology: Arc<Topology>,
    pub(crate) router: Arc<Router>,
}

impl Alarms {
    /// The raised alarms for which `is_wanted` holds, and the revision of the default keyspace.
    ///
    /// # Errors
    /// When the default keyspace does not answer.
    pub fn list<'a>(&'a self, is_wanted: Filter<'a>) -> Pending<'a, (Revision, Vec<Alarm>)> {
        Box::pin(async move {
            let (revision, mut alarms) = self.of_default().await?;
            let others = self.corrupt_keyspaces().await.into_iter().map(|(_, alarm)| alarm);
            let others: BTreeSet<_> = others.filter(|alarm| !alarms.contains(alarm)).collect();
            alarms.extend(others);
            alarms.retain(is_wanted);
            Ok((revision, alarms))
        })
    }

    /// The revision and the alarms of the default keyspace alone.
    fn of_default(&self) -> Pending<'_, (Revision, Vec<Alarm>)> {
        self.ask_default(Maintenance::Alarms)
    }

    /// The same for a node without a copy. Members of the previous release do not tell it their alarms, so it gets the revision alone then.
    pub fn of_a_member(&self) -> Pending<'_, (Revision, Vec<Alarm>)> {
        if Feature::RoutedRequests.is_on(self.topology.level()) {
            return self.of_default();
        }
        let read = self.router.ask(Request::Read(Txn::default(), false));
        Box::pin(async { read.await.map(|reply: TxnReply| (reply.revision, Vec::new())) })
    }

    /// Raises an alarm in the default keyspace, and returns it.
    pub fn raise(&self, alarm: Alarm) -> Pending<'_, (Revision, Vec<Alarm>)> {
        self.ask_default(Maintenance::RaiseAlarm(alarm))
    }

    /// Lowers the alarms for which `is_wanted` holds, in all keyspaces that have them, and returns them.
    ///
    /// # Errors
    /// See [`Error`](crate::Error). Some of the alarms may be lowered then.
    pub fn lower<'a>(&'a self, is_wanted: Filter<'a>) -> Pending<'a, (Revision, Vec<Alarm>)> {
        Box::pin(async move {
            let (mut revision, raised) = self.of_default().await?;
            let mut lowered = BTreeSet::new();
            for alarm in raised {
                if is_wanted(&alarm) {
                    let (after, gone) = self.ask_default(Maintenance::LowerAlarm(alarm)).await?;
                    revision = after;
                    lowered.extend(gone);
                }
            }
            for (number, alarm) in self.corrupt_keyspaces().await {
                if is_wanted(&alarm) {
                    lowered.extend(self.router.ask::<Vec<Alarm>>(Request::LowerAlarm(number, alarm)).await?);
                }
            }
            Ok((revision, lowered.into_iter().collect()))
        })
    }

    /// The CORRUPT alarms of all keyspaces but the default one, each with the number of its keyspace.
    async fn corrupt_keyspaces(&self) -> Vec<(u32, Alarm)> {
        let state = self.topology.state();
        let mut awake: Vec<u32> = state.keyspaces.keys().copied().collect();
        awake.retain(|number| !state.sleeps(*number) && self.topology.mounts.is_on_log(*number));
        let lists = awake.into_iter().map(|number| async move {
            match tokio::time::timeout(LIST_TIMEOUT, self.router.ask::<Vec<Alarm>>(Request::CorruptAlarms(number)))
                .await
            {
                Ok(Ok(alarms)) => alarms.into_iter().map(|alarm| (number, alarm)).collect(),
                Ok(Err(_)) | Err(_) => Vec::new(),
            }
        });
        join_all(lists).await.concat()
    }

    fn ask_default(&self, request: Maintenance) -> Pending<'_, (Revision, Vec<Alarm>)> {
        Box::pin(self.router.ask(Request::Maintain(0, request)))
    }
}
