//! All kinds of events. Programs filter by their names, so a name never changes.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// How much attention an event needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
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
    ($($kind:ident $name:literal $severity:ident;)*) => {
        /// What an event is about. docs/operate/events.md says when each kind is recorded.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Kind { $(#[doc = $name] $kind,)* }

        impl Kind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            /// Its group, a dot, and a word.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)* }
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
    NodeStarted "node.started" Info;
    NodeStopped "node.stopped" Info;
    NodeFailed "node.failed" Error;
    NodePaused "node.paused" Warning;
    NodeUnreachable "node.unreachable" Warning;
    NodeReachable "node.reachable" Info;
    NodeUnfit "node.unfit" Warning;
    NodeFit "node.fit" Info;
    NodeAdded "node.added" Info;
    NodeDraining "node.draining" Info;
    NodeDrained "node.drained" Info;
    NodeRestored "node.restored" Info;
    NodeLeaving "node.leaving" Info;
    NodeRemoved "node.removed" Info;
    MemberJoining "member.joining" Info;
    MemberJoined "member.joined" Info;
    MemberLeft "member.left" Warning;
    MemberRetired "member.retired" Info;
    LeaderChanged "leader.changed" Info;
    ChainResized "chain.resized" Info;
    ChainHeld "chain.held" Error;
    ChainReopened "chain.reopened" Info;
    KeyspaceCreated "keyspace.created" Info;
    KeyspaceDeleted "keyspace.deleted" Info;
    KeyspaceMoving "keyspace.moving" Info;
    KeyspaceMoved "keyspace.moved" Info;
    KeyspaceShifted "keyspace.shifted" Info;
    KeyspaceStalled "keyspace.stalled" Error;
    KeyspaceFailed "keyspace.failed" Error;
    KeyspaceDamaged "keyspace.damaged" Warning;
    KeyspaceResumed "keyspace.resumed" Info;
    DiskSlow "disk.slow" Warning;
    DiskFull "disk.full" Error;
    DiskFreed "disk.freed" Info;
    NetworkSlow "network.slow" Warning;
    NetworkRecovered "network.recovered" Info;
    NetworkDetour "network.detour" Warning;
    NetworkDirect "network.direct" Info;
    AlarmRaised "alarm.raised" Error;
    AlarmLowered "alarm.lowered" Info;
    BackupSaved "backup.saved" Info;
    BackupIncomplete "backup.incomplete" Warning;
    BackupFailed "backup.failed" Error;
    CertificateChanged "certificate.changed" Info;
    CertificateRefused "certificate.refused" Error;
    ClusterUpgraded "cluster.upgraded" Info;
    ClusterRebalancing "cluster.rebalancing" Info;
    ClusterVoters "cluster.voters" Info;
    CompensationParked "compensation.parked" Error;
    ExecutionStuck "execution.stuck" Warning;
    CommitReported "commit.reported" Error;
    CommitResolved "commit.resolved" Info;
    TargetEjected "target.ejected" Warning;
    TargetDown "target.down" Warning;
    TargetWithdrawn "target.withdrawn" Info;
    TargetBack "target.back" Info;
    TargetElected "target.elected" Info;
    ServiceUnavailable "service.unavailable" Error;
    ServiceAvailable "service.available" Info;
    ServiceRefused "service.refused" Error;
    ServiceAccepted "service.accepted" Info;
    ServiceCertified "service.certified" Info;
    ServiceUncertified "service.uncertified" Warning;
    JlbJoined "jlb.joined" Info;
    JlbRejoined "jlb.rejoined" Warning;
    JlbRemoved "jlb.removed" Warning;
    JlbLeft "jlb.left" Info;
    JlbDraining "jlb.draining" Info;
    JlbUndrained "jlb.undrained" Info;
    JlbSet "jlb.set" Info;
    JlbUnfit "jlb.unfit" Warning;
    JlbFit "jlb.fit" Info;
    JlbWithdrawn "jlb.withdrawn" Warning;
    JlbAnnounced "jlb.announced" Info;
}
