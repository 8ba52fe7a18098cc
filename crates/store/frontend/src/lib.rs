//! The frontend serves one request from any API, in the store's own types. The APIs (`etcd`, `gateway`) translate to and
//! from these types. Each gateway thread has one [`Frontend`], which is only a list of roles.
//!
//! ```text
//! etcd, gateway -> Keys, Watches, ... -> Gate -> Router -> Local -> Stores -> the keyspace's loop on this node
//!                                                       -> Peers -> the frontend of another node
//! ```
//!
//! Large public futures are boxed ([`Pending`]), since each calling crate would compile an `async fn` again. Those of a put and a get are not.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! serve versions                       # answers the frontends of other nodes; versions of a base
//! frontend                             # puts the roles together
//! keys elections                       # clients' reads and writes; the stream of an election's leaders
//! watch two_phase_commit               # clients' watches; transactions over several keyspaces
//! access internal alarms resharder     # the gate, and changes of users; the cluster's own keyspaces; alarms; moving keys between shards
//! route snapshot journals survey       # here or at another member; snapshots and scheduled backups; other nodes' events; questions to them
//! local removal                        # carries out each request at this node; removes a node that the others can do without
//! queueing                             # the steps of a wait for a lock or an election
//! stores peers auth tenants            # this node's keyspaces; other nodes; this node's copy of the users; rates and quotas
//! cluster hub                          # where keyspaces are, and whether there is a leader; the watchers of one keyspace
//! request compare_and_set              # all requests and replies; writes with conditions
//! limits declined stop                 # bounds on memory, threads and connections; "not here"; what a planned stop ends
//! error                                # all reasons to refuse a request
//! ```

mod access;
mod alarms;
pub mod auth;
mod cluster;
pub mod compare_and_set;
mod declined;
mod elections;
mod error;
mod frontend;
mod hub;
mod internal;
mod journals;
mod keys;
mod limits;
mod local;
pub mod peers;
mod queueing;
mod removal;
mod request;
mod resharder;
mod route;
mod serve;
pub mod snapshot;
mod stop;
mod stores;
mod survey;
mod tenants;
pub mod two_phase_commit;
mod versions;
mod watch;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use access::{Gate, LeaseKeys, TERM_MS_MIN, Users, reset_root_password};
pub use alarms::Alarms;
pub use cluster::{Cluster, Health, LeaderStatus, Leaderless, Member, Topology};
pub use declined::Declined;
pub use elections::{Elections, Observed};
pub use error::{Error, Pending};
pub use frontend::{Frontend, NodeParts, Roles};
pub use internal::{Internal, Internals};
pub use journals::Journals;
pub use keys::Keys;
pub use limits::{AnswerSender, Answers, Limits, MemoryPermit, RequestLimits, http2, offload, offload_message};
pub use removal::{RemovalError, Removals};
pub use request::{
    BranchRequest, Call, Checksum, Connection, Deleted, Events, Fits, Granted, History, HistoryRequest,
    InternalRequest, LeaderEvent, LeasedRequest, Listener, Listing, LockQueue, LockQueues, LockRequest, Maintenance,
    Name, Names, NamesRequest, Pages, RangeReply, RangeRequest, Reply, Request, ReshardRequest, Selection, Shard,
    StreamedRange, TurnRequest, TxnReply, VersionsFound, VersionsReply, VersionsRequest, WatchAnswer, WatchEnd,
    WatchRequest, WatchSpec, WholeRange, are_slow_to_encode, spans_of, typed,
};
pub use resharder::Resharder;
pub use serve::serve_nodes;
pub use stop::{LINGER, Stop};
pub use stores::{Store, Stores, after, message_bytes};
pub use survey::{Respondent, Survey, Unanswered};
pub use tenants::Tenants;
pub use versions::{Base, BaseError};
pub use watch::{WatchRequests, WatchStream, Watches};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
