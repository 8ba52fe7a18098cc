//! This node's replica of the keyspace, as all roles of the adapter see it: its member of the log, its head, and the cluster's decisions.

use std::sync::Arc;

use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_control::swami::{self, State, Voters};
use quorate_events::{Kind, Notice};
use quorate_model::{Instant, Machine as _, NodeId, Pid, Wire};
use quorate_protocols::operation::Local;
use quorate_runtime::host::{AdapterContext, Busy};

use super::super::peer_rpc::PeerRpc;
use super::super::{Kv, Own, Signals};
use super::{AdapterOptions, KeyspaceSide, Member, OrderedBy, Role, SecondaryKeyspace, Standing, SystemAdapter};

/// See the module.
pub(super) struct Replica {
    pub options: AdapterOptions,
    pub signals: Arc<Signals>,
    /// Only in the default keyspace.
    pub system: Option<SystemAdapter>,
    /// Only in any other keyspace.
    pub secondary: Option<SecondaryKeyspace>,
    /// In a default keyspace by consensus: the voters that the `_system` log has recorded, as of the last tick. `None` before the founding.
    pub recorded_voters: Option<Voters>,
    /// In a log that is ordered by consensus: no other node leads before this time.
    pub leads_until: Instant,
}

impl Replica {
    pub fn new(options: AdapterOptions, side: KeyspaceSide, signals: Arc<Signals>) -> Self {
        let (system, secondary) = match side {
            KeyspaceSide::Default(founding, directory, levels) => {
                (Some(SystemAdapter::new(options.me, founding, directory, levels)), None)
            }
            KeyspaceSide::Secondary(secondary) => (None, Some(*secondary)),
        };
        Self { options, signals, system, secondary, recorded_voters: None, leads_until: Instant::default() }
    }

    /// Whether this is a default keyspace of the kind `consensus`.
    pub fn has_voters(&self) -> bool {
        self.system.is_some() && self.options.ordered_by == OrderedBy::Consensus
    }

    pub fn outside(&self) -> Pid {
        Pid::outside(self.options.me.0, self.options.keyspace)
    }

    pub fn member_pid(&self) -> Pid {
        self.options.ordered_by.member(self.options.me, self.options.keyspace)
    }

    pub fn member<'c>(&self, cx: &'c AdapterContext<'_, Role>) -> Member<'c> {
        let role = cx.process(self.member_pid()).expect("a node runs its member of the log");
        let chain = role.chain().map(Member::Chain);
        chain.or_else(|| role.consensus().map(Member::Consensus)).expect("it is a member of a log")
    }

    /// Sends a message to this node's member of the log.
    ///
    /// # Errors
    /// If too many messages are waiting.
    pub fn send_to_member(&self, message: Local<Kv>, cx: &mut AdapterContext<'_, Role>) -> Result<(), Busy> {
        cx.push(self.outside(), self.member_pid(), message)
    }

    /// Sends a message to this node's member of the `_system` log, if this loop runs it.
    pub fn send_to_system(&self, message: Local<swami::System>, cx: &mut AdapterContext<'_, Role>) -> Result<(), Busy> {
        let member = Pid::consensus(self.options.me.0, SYSTEM_KEYSPACE);
        if self.system.is_some() { cx.push(self.outside(), member, swami::Message::from(message)) } else { Ok(()) }
    }

    pub fn send_rpc(&self, rpc: PeerRpc, to: NodeId, cx: &mut AdapterContext<'_, Role>) {
        // An RPC that cannot leave is like one that is lost: it is sent again.
        let message = self.options.ordered_by.relay(rpc.to_bytes());
        let _ = cx.push(self.outside(), Pid::outside(to.0, self.options.keyspace), message);
    }

    /// The node that orders the log, as far as this node knows.
    pub fn head(&self, cx: &AdapterContext<'_, Role>) -> Option<NodeId> {
        let head = self.member(cx).head(self.options.me);
        if head != Some(self.options.me) && self.is_spare(cx) { self.recorded_leader() } else { head }
    }

    pub fn is_head(&self, cx: &AdapterContext<'_, Role>) -> bool {
        self.head(cx) == Some(self.options.me)
    }

    /// Whether this node is certainly the head, because its own lease has not run out.
    pub fn keeps_time(&self, cx: &AdapterContext<'_, Role>) -> bool {
        let is_sure = match self.member(cx) {
            Member::Chain(node) => !self.needs_lease() || !node.read_lease_left(cx.now).is_zero(),
            Member::Consensus(_) => cx.now < self.leads_until,
        };
        self.is_head(cx) && is_sure
    }

    /// Whether the member of the chain needs a lease to serve.
    pub fn needs_lease(&self) -> bool {
        self.secondary.as_ref().is_none_or(|secondary| !secondary.is_alone)
    }

    /// Whether this node is a spare of a default keyspace by consensus. A node that was away may not know from the keyspace's own log that
    /// it has left, so both logs must call it a voter.
    pub fn is_spare(&self, cx: &AdapterContext<'_, Role>) -> bool {
        if !self.has_voters() {
            return false;
        }
        let Member::Consensus(member) = self.member(cx) else { return false };
        let me = self.options.me;
        !member.members().contains(me)
            || self.recorded_voters.as_ref().is_some_and(|voters| !voters.nodes.contains(&me))
    }

    /// The leader that the `_system` log has recorded, if that is another node. A spare hears from no leader itself.
    fn recorded_leader(&self) -> Option<NodeId> {
        self.recorded_voters.as_ref()?.leader.filter(|leader| *leader != self.options.me)
    }

    /// The state of this node's member of the log.
    pub fn standing(&self, cx: &AdapterContext<'_, Role>) -> Standing {
        let standing = self.member(cx).standing();
        Standing { has_place: standing.has_place && !self.is_spare(cx), ..standing }
    }

    /// The index of the store's last checkpoint on disk.
    pub fn stored(&self, cx: &AdapterContext<'_, Role>) -> u64 {
        self.member(cx).machine().stored().unwrap_or(0)
    }

    /// The newest decisions of the cluster.
    pub fn decisions(&self) -> Arc<State> {
        match (&self.system, &self.secondary) {
            (Some(system), _) => system.published(),
            (None, Some(secondary)) => secondary.reporter.state(),
            (None, None) => Arc::default(),
        }
    }

    /// Whether this node is handing the keyspace over to another node, and accepts no new requests.
    pub fn hands_over(&self) -> bool {
        self.secondary.as_ref().is_some_and(|secondary| secondary.hands_over)
    }

    /// The status of this node's member of the chain; `None` if consensus orders the log.
    pub fn own(&self, cx: &AdapterContext<'_, Role>) -> Option<Own> {
        let Member::Chain(member) = self.member(cx) else { return None };
        Some(Own {
            status: member.status(),
            read_lease_left: if self.needs_lease() { Some(member.read_lease_left(cx.now)) } else { None },
            acts_on: member.configuration().clone(),
        })
    }

    /// A notice about this node's part in the keyspace. `what` follows the node's name.
    pub fn notice(&self, kind: Kind, what: &str) -> Notice {
        let me = self.options.me.0;
        Notice::new(kind, format!("node {me} {what}")).node(me).keyspace(&self.options.name)
    }
}
