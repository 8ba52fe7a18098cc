//! Feature levels: which messages, records and commands a cluster may use.
//!
//! A cluster is upgraded node by node, so for a while some nodes know less than others. Nothing that one node may not know is sent to it
//! or written to a log. Therefore each new message, record, command, or way to treat an old command is a [`Feature`] with a level. When a
//! node connects to another, its first message says which levels its build supports. The cluster's level is in the `_system` log, and is
//! raised when all nodes support the next one. It never falls. All features of one release share a level.
//!
//! A feature that changes stored data stays for ever, since old logs are replayed at their own levels. A feature that changes only messages
//! can go once [`LEVEL_OF_PREVIOUS_RELEASE`] has reached its level: every node that is let in then understands them.

/// The highest level that this build supports. It supports all below, too.
pub const LEVEL_MAX: u32 = 15;

/// A node whose build supports less is refused, whichever level the cluster has.
pub const LEVEL_OF_PREVIOUS_RELEASE: u32 = 14;

/// What a feature changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    /// What logs and stores hold, or what a command in a log means.
    StoredData,
    /// Only what nodes send to each other.
    Messages,
}

macro_rules! features {
    ($(#[doc = $description:literal] $name:ident: $level:literal, $changes:ident;)*) => {
        /// Something that a cluster uses only when all its nodes know it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature { $(#[doc = $description] $name,)* }

        impl Feature {
            /// All features, by level.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The level from which the cluster uses it.
            #[must_use]
            pub const fn level(self) -> u32 {
                match self { $(Self::$name => $level,)* }
            }

            /// Whether it changes stored data or only messages.
            #[must_use]
            pub const fn changes(self) -> Changes {
                match self { $(Self::$name => Changes::$changes,)* }
            }

            /// Its sentence in the manual.
            #[must_use]
            pub const fn description(self) -> &'static str {
                match self { $(Self::$name => $description.trim_ascii(),)* }
            }
        }
    };
}

features! {
    /// The `_system` log and each keyspace's log hold a level of their own.
    StoredLevels: 1, StoredData;
    /// A transaction whose conditions look at more than 128 MiB is refused, and the memory for operation ids is bounded.
    BoundedCommands: 1, StoredData;
    /// A deletion of many keys keeps no other request waiting.
    RangeTombstones: 1, StoredData;
    /// Keyspaces sleep while nobody uses them.
    Sleep: 1, StoredData;
    /// Members compare what they hold.
    Comparisons: 1, StoredData;
    /// Users and roles.
    Users: 3, StoredData;
    /// Tickets for new nodes, and the cluster's own CA.
    Tickets: 3, StoredData;
    /// Changes after a deletion of many keys are numbered as in etcd.
    EtcdIndexes: 3, StoredData;
    /// Transactions over several keyspaces.
    TwoPhaseCommit: 4, StoredData;
    /// Workflows, with their internal keyspaces and their grants.
    Workflows: 4, StoredData;
    /// Chains keep their least copies, leases follow round trips, reads need no lease, and a member that returns receives only what it missed.
    LeastCopies: 5, StoredData;
    /// The members of a consensus log agree on the length of the leader's lease.
    PaxosTerms: 5, StoredData;
    /// The cluster holds settings, instead of the nodes' files.
    ClusterSettings: 5, StoredData;
    /// The end of a lease with many keys, and a deletion of large values, keep no other request waiting.
    LeaseTombstones: 5, StoredData;
    /// A joiner that loses its disk is never admitted in place of the disk that had caught up.
    JoinOffers: 6, Messages;
    /// Executions have a version, and parents wait for their children.
    SecondExecutions: 7, StoredData;
    /// A commit records which server prepared each branch, and the timelines of PostgreSQL.
    PreparedServers: 7, StoredData;
    /// Executions have indexes, and may have mocked responses.
    ThirdExecutions: 10, StoredData;
    /// Tasks wait for jobs.
    Jobs: 10, StoredData;
    /// Workflows can get more shards.
    MoreShards: 10, StoredData;
    /// Tasks assume roles of AWS, also for their compensation.
    TaskRoles: 10, StoredData;
    /// A `Map` reads a dataset of any size from S3.
    StreamedMapRuns: 10, StoredData;
    /// Tasks change services and read verdicts, as rollouts do.
    ServiceTasks: 11, StoredData;
    /// Zones and rebalancing.
    Zones: 12, StoredData;
    /// Nodes have roles.
    NodeRoles: 13, StoredData;
    /// Rates of requests, and quotas of users.
    Tenants: 13, StoredData;
    /// A new keyspace avoids nodes that are down.
    AvoidingDownNodes: 14, StoredData;
    /// Messages go around broken links, unfit nodes leave their chains, distant members follow, and a node stops without a pause.
    Mesh: 15, StoredData;
    /// Founders can choose `consensus` for the default keyspace.
    DefaultConsensus: 15, StoredData;
    /// The removal of a node can be taken back.
    RevocableRemovals: 15, StoredData;
    /// Restored keyspaces spread to as many nodes as they had.
    RestoredCopies: 15, StoredData;
    /// A new user differs from a deleted one with the same name.
    UserSerials: 15, StoredData;
    /// Sagas go on after their pivot; `AtMostOnce`; heartbeats of undos.
    FourthExecutions: 15, StoredData;
    /// etcd's calls add and promote learners, and resize the default chain. Nodes publish their names and URLs.
    EtcdMembers: 15, StoredData;
    /// The cluster holds the limits of requests.
    RequestLimits: 15, StoredData;
    /// A store keeps long values in files of their own.
    LongValues: 15, StoredData;
    /// A busy log is cut without writing its newest entries again.
    BasesAhead: 15, StoredData;
    /// Nodes pass on renewals of leases, alarms, checksums, compactions and reads of versions.
    RoutedRequests: 15, Messages;
}

impl Feature {
    /// Whether a cluster or a log at `level` uses it.
    #[must_use]
    pub const fn is_on(self, level: u32) -> bool {
        level >= self.level()
    }
}

/// As in "this needs feature level 7".
impl core::fmt::Display for Feature {
    fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(formatter, "feature level {}", self.level())
    }
}
