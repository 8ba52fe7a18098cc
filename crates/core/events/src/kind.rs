//! All kinds of events. Programs filter by their names, so a name never changes.

use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How much attention an event needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something changed as it should.
    Info,
    /// Something failed, and the cluster copes with it.
    Warning,
    /// Requests fail or wait, or a person has to act.
    Error,
}

impl Severity {
    /// The word for it in JSON and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

impl FromStr for Severity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = if text == "warn" { Self::Warning.name() } else { text }; // as the log calls it
        let found = [Self::Info, Self::Warning, Self::Error].into_iter().find(|severity| severity.name() == text);
        found.ok_or_else(|| format!("a severity is `info`, `warning` or `error`, not {text:?}"))
    }
}

macro_rules! kinds {
    ($(#[doc = $description:literal] $kind:ident $name:literal $severity:ident;)*) => {
        /// What an event is about.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Kind { $(#[doc = $description] $kind,)* }

        impl Kind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            /// Its group, a dot, and a word.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)* }
            }

            /// When it is recorded, for docs/operate/events.md.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self { $(Self::$kind => $description.trim_ascii(),)* }
            }

            /// The severity of its events.
            #[must_use]
            pub fn severity(self) -> Severity {
                match self { $(Self::$kind => Severity::$severity,)* }
            }
        }
    };
}

kinds! {
    /// A node's process begins.
    NodeStarted "node.started" Info;
    /// A node's process gets a signal to stop.
    NodeStopped "node.stopped" Info;
    /// A node's process ends with an error.
    NodeFailed "node.failed" Error;
    /// The whole process did not run for 150 ms or more. Within 10 s, a further pause counts only if it is twice as long.
    NodePaused "node.paused" Warning;
    /// A node has lost its link to another one, or finds a new reason for that.
    NodeUnreachable "node.unreachable" Warning;
    /// A node has its link to another one again.
    NodeReachable "node.reachable" Info;
    /// Work [does not get through](half-failures.md) a node.
    NodeUnfit "node.unfit" Warning;
    /// The probation of an unfit node is over.
    NodeFit "node.fit" Info;
    /// An operator [adds a node](members.md).
    NodeAdded "node.added" Info;
    /// An operator drains a node.
    NodeDraining "node.draining" Info;
    /// A node that is drained holds no keyspace and has no vote any more, so it can be stopped.
    NodeDrained "node.drained" Info;
    /// An operator returns a node to service.
    NodeRestored "node.restored" Info;
    /// An operator removes a node.
    NodeLeaving "node.leaving" Info;
    /// The cluster forgets a node that was leaving.
    NodeRemoved "node.removed" Info;
    /// A node begins to copy a chain.
    MemberJoining "member.joining" Info;
    /// A node has caught up with a chain.
    MemberJoined "member.joined" Info;
    /// A node is taken out of a chain for a fault.
    MemberLeft "member.left" Warning;
    /// A node is taken out of a chain as planned.
    MemberRetired "member.retired" Info;
    /// A chain has a new head, a `consensus` keyspace a new leader, or another node decides on members.
    LeaderChanged "leader.changed" Info;
    /// A chain is to have another number of members.
    ChainResized "chain.resized" Info;
    /// Writes wait because a member has lost its data.
    ChainHeld "chain.held" Error;
    /// Those writes go on.
    ChainReopened "chain.reopened" Info;
    /// A keyspace or a shard is created.
    KeyspaceCreated "keyspace.created" Info;
    /// A keyspace or a shard is deleted.
    KeyspaceDeleted "keyspace.deleted" Info;
    /// A keyspace or a shard begins to move to other nodes.
    KeyspaceMoving "keyspace.moving" Info;
    /// It has arrived there.
    KeyspaceMoved "keyspace.moved" Info;
    /// The cluster [rebalances](zones.md#rebalancing) a chain, and why.
    KeyspaceShifted "keyspace.shifted" Info;
    /// A node refuses writes because a member is behind.
    KeyspaceStalled "keyspace.stalled" Error;
    /// A node does not serve a keyspace at all.
    KeyspaceFailed "keyspace.failed" Error;
    /// A node sets the damaged files of a keyspace aside, and gets a new copy. A damaged default keyspace is only in the log.
    KeyspaceDamaged "keyspace.damaged" Warning;
    /// A node serves a keyspace again that had stalled or failed.
    KeyspaceResumed "keyspace.resumed" Info;
    /// A node's disk keeps it out of a chain.
    DiskSlow "disk.slow" Warning;
    /// A node's disk has no room, or still none.
    DiskFull "disk.full" Error;
    /// It has room again.
    DiskFreed "disk.freed" Info;
    /// The round trip from one node to another has grown greatly and lastingly.
    NetworkSlow "network.slow" Warning;
    /// That round trip is short again.
    NetworkRecovered "network.recovered" Info;
    /// Messages between two nodes have gone through a third one for 2 s.
    NetworkDetour "network.detour" Warning;
    /// They go directly again.
    NetworkDirect "network.direct" Info;
    /// A keyspace or a user has reached its quota, or the members of a keyspace differ.
    AlarmRaised "alarm.raised" Error;
    /// That is over.
    AlarmLowered "alarm.lowered" Info;
    /// A [scheduled backup](backup.md) is complete.
    BackupSaved "backup.saved" Info;
    /// A scheduled backup [lacks keyspaces](backup.md#a-local-keyspace-whose-node-is-down), which it names.
    BackupIncomplete "backup.incomplete" Warning;
    /// A scheduled backup has failed.
    BackupFailed "backup.failed" Error;
    /// A node uses a new certificate.
    CertificateChanged "certificate.changed" Info;
    /// A node cannot use a new certificate.
    CertificateRefused "certificate.refused" Error;
    /// The cluster reaches a feature level.
    ClusterUpgraded "cluster.upgraded" Info;
    /// Rebalancing is switched on or off.
    ClusterRebalancing "cluster.rebalancing" Info;
    /// Other nodes keep the `_system` log.
    ClusterVoters "cluster.voters" Info;
    /// A [compensation](../workflows/compensation.md#parking) needs a person.
    CompensationParked "compensation.parked" Error;
    /// An execution has made [no progress](../workflows/compensation.md#stuck-executions) for a long time.
    ExecutionStuck "execution.stuck" Warning;
    /// A [branch of a commit](../workflows/commits-in-doubt.md) needs a person.
    CommitReported "commit.reported" Error;
    /// That branch has ended, or a person has resolved it.
    CommitResolved "commit.resolved" Info;
    /// A proxy stops using a target, because too many requests in a row failed.
    TargetEjected "target.ejected" Warning;
    /// A proxy stops using a target, because its [health checks](../proxy/health-and-dns.md) failed.
    TargetDown "target.down" Warning;
    /// A target's agent takes it out of service.
    TargetWithdrawn "target.withdrawn" Info;
    /// A target gets requests again.
    TargetBack "target.back" Info;
    /// A proxy hears that a target leads [the election](../proxy/elections.md) of its service.
    TargetElected "target.elected" Info;
    /// No target of a service works at a proxy.
    ServiceUnavailable "service.unavailable" Error;
    /// A target of that service works again.
    ServiceAvailable "service.available" Info;
    /// A proxy cannot put a service's configuration into force.
    ServiceRefused "service.refused" Error;
    /// That problem is gone.
    ServiceAccepted "service.accepted" Info;
    /// A proxy has got an [automatic certificate](../proxy/certificates.md).
    ServiceCertified "service.certified" Info;
    /// An attempt to get one has failed.
    ServiceUncertified "service.uncertified" Warning;
    /// The process of a machine of [JLB](../jlb/overview.md) has joined the fleet.
    JlbJoined "jlb.joined" Info;
    /// That process was removed while it ran, and is back.
    JlbRejoined "jlb.rejoined" Warning;
    /// A machine has taken roles from a silent one.
    JlbRemoved "jlb.removed" Warning;
    /// A tracker, an egress or a drained host stops, or an operator removes a machine.
    JlbLeft "jlb.left" Info;
    /// An operator drains a host.
    JlbDraining "jlb.draining" Info;
    /// An operator ends the drain of a host.
    JlbUndrained "jlb.undrained" Info;
    /// An operator changes the weight, the limit or the services of a host.
    JlbSet "jlb.set" Info;
    /// A host has wanted no new flows for 2 s, and why.
    JlbUnfit "jlb.unfit" Warning;
    /// That host wants them again.
    JlbFit "jlb.fit" Info;
    /// An ingress has withdrawn the route of an address, and why.
    JlbWithdrawn "jlb.withdrawn" Warning;
    /// That ingress has the route again.
    JlbAnnounced "jlb.announced" Info;
    /// An ingress has begun or ceased to answer for an address of its local network.
    JlbHeld "jlb.held" Info;
}
