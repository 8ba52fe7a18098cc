//! Feature levels: which messages, records and commands a cluster may use.
//!
//! A cluster is upgraded node by node, so for a while some nodes know less than others. Nothing that one node may not know is sent to it
//! or written to a log. Therefore each new message, record, command, or way to treat an old command belongs to a level. When a node
//! connects to another, its first message says which levels its build supports. The cluster's level is in the `_system` log, and is
//! raised when all nodes support the next one. It never falls.
//!
//! | level | what the cluster may use from then on                  |
//! |-------|--------------------------------------------------------|
//! | 0     | what releases without levels know                      |
//! | 1     | the level of each keyspace's log; bounded work of commands; range tombstones; keyspaces that rest; comparisons |
//! | 2     | requests on the port for nodes                          |
//! | 3     | users and roles; tickets and certificates of nodes; etcd's indexes after a range tombstone |
//! | 4     | two-phase commit among keyspaces; internal keyspaces, and grants on workflows |
//! | 5     | least copies of a chain; leases that follow round trips; reads without a lease; joiners that keep their entries; |
//! |       | marks of commits, resuming from them, and probes of a joiner |
//! |       | settings in the cluster; announcements of the term; range tombstones for leases and for large values |
//! | 6     | a join is offered to one epoch of its node              |
//! | 7     | the second version of executions and their agendas; rosters of two-phase commit; timelines of PostgreSQL |
//! | 8     | nodes fetch each other's events; requests for names of keys, histories and what leases hold; |
//! |       | watchers that skip inner keyspaces |
//! | 9     | nodes ask each other about themselves; all that `/v1` and live traces need from other nodes |
//! | 10    | the third version of executions, which have mocked responses |
//! | 11    | tasks of workflows that change services and read verdicts |
//! | 12    | zones of nodes in the `_system` log, weights and pins of keyspaces, and shifts |
//! | 13    | roles of nodes; rates of requests, quotas of users, and the sizes of keyspaces |
//! | 14    | a new keyspace avoids nodes that are down |
//! | 15    | links that go around a broken path; the condition of a node in its requests for leases; the picture of troubles; a lead that is handed over; the serial numbers of users; the fourth version of executions |
//! |       | a default keyspace of the kind `consensus`: its founding, reports of its voters, takeovers and expiries of leases |
//! |       | nodes forward renewals of leases, alarms, checksums, compactions of keyspaces and reads of versions |
//! |       | a removal can be taken back; the copies that restored keyspaces had |

/// The highest level that this build supports. It supports all below, too.
pub const LEVEL_MAX: u32 = 15;
