//! Carries out a request with this node's own stores. The request has been authorized, and nothing here asks another node.
//!
//! [`Local::answer`] lists all requests. `queue` is what both `locks` and `elections` are built on, and each other file is named after its
//! requests.

mod alarms;
mod branches;
mod browse;
mod elections;
mod internal;
mod keys;
mod leases;
mod locks;
mod maintenance;
mod queue;
mod reshard;
mod users;
mod versions;

use std::future::ready;
use std::sync::Arc;

use futures_util::{FutureExt as _, TryFutureExt as _};

use crate::auth::Auth;
use crate::cluster::{LeaderStatus, Topology};
use crate::declined::Declined;
use crate::error::Pending;
use crate::queueing::{self, Steps};
use crate::request::{Call, Reply, Request};
use crate::stop::Stop;
use crate::stores::Stores;
pub(crate) use queue::Queue;
use queue::Waiter;

/// Carries out requests at this node; see the module.
#[derive(Clone)]
pub(crate) struct Local {
    pub stores: Arc<Stores>,
    pub topology: Arc<Topology>,
    pub leader: Arc<LeaderStatus>,
    pub auth: Arc<Auth>,
    pub stop: Stop,
}

impl Local {
    /// Carries out any request.
    pub fn answer<'a>(&'a self, call: &'a Call, request: &'a Request) -> Pending<'a, Reply, Declined> {
        if let Err(declined) = self.check_leader(call) {
            return ready(Err(declined)).boxed();
        }
        let Self { stores, topology, auth, .. } = self;
        // One boxed future for each request: a single future for all would be as large as the largest.
        match request {
            Request::Range(range) => self.range(call, range).map_ok(Reply::Range).boxed(),
            Request::Read(txn, serializable) => self.read(txn, *serializable).map_ok(Reply::Read).boxed(),
            Request::Change(command) => {
                self.change(call, command).map_ok(|(revision, done, _)| Reply::Changed(revision, done)).boxed()
            }
            Request::GrantLease { id, term_ms, prolongs } => leases::grant(stores, *id, *term_ms, *prolongs).boxed(),
            Request::RevokeLease(lease) => leases::revoke(stores, topology, *lease).boxed(),
            Request::TimeToLive(lease, with_keys) => leases::time_to_live(stores, topology, *lease, *with_keys).boxed(),
            Request::RenewLease(lease) => leases::renew(topology, *lease).boxed(),
            Request::Leases => leases::list(stores).boxed(),
            Request::Leased(number, request) => leases::answer(stores, *number, request).boxed(),
            Request::Names(request) => browse::names(stores, request).boxed(),
            Request::History(request) => browse::history(stores, request).boxed(),
            Request::Lock(request) => queueing::lock(self, call, request).boxed(),
            Request::Turn(request) => locks::turn(stores, Waiter { call, stop: &self.stop }, request).boxed(),
            Request::Unlock(key) => locks::unlock(stores, key).boxed(),
            Request::Campaign { name, lease, value } => queueing::campaign(self, call, name, *lease, value).boxed(),
            Request::Proclaim(place, value) => elections::proclaim(stores, place, value).boxed(),
            Request::Leader(name) => elections::leader(stores, name).boxed(),
            Request::Resign(place) => elections::resign(stores, place).boxed(),
            Request::Reshard(shard, request) => reshard::answer(stores, *shard, request).boxed(),
            Request::Branch(number, request) => branches::answer(stores, *number, request).boxed(),
            Request::Internal(number, request) => internal::answer(stores, call, *number, request).boxed(),
            Request::Maintain(number, request) => maintenance::answer(stores, *number, *request).boxed(),
            Request::Versions(name, request) => versions::answer(stores, name, request).boxed(),
            Request::RefreshUsers => users::refresh(auth, topology).boxed(),
            Request::CheckLease(check) => users::check_lease(stores, auth, check).boxed(),
            Request::CorruptAlarms(number) => alarms::list_corrupt(stores, *number).boxed(),
            Request::LowerAlarm(number, alarm) => alarms::lower(stores, *number, *alarm).boxed(),
        }
    }

    /// A client that requires a leader is not served by a node that knows none, but another member may know one.
    fn check_leader(&self, call: &Call) -> Result<(), Declined> {
        self.leader.check(call).map_err(|_| Declined::NotHere)
    }
}

impl Steps for Local {
    fn topology(&self) -> &Topology {
        &self.topology
    }

    fn take<'a>(&'a self, call: &'a Call, step: &'a Request) -> Pending<'a, Reply, Declined> {
        self.answer(call, step)
    }
}
