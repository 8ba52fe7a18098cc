//! The adapter's part for the `_system` keyspace, in the loop of the default keyspace. It passes on requests to the `_system` log, founds
//! the cluster, keeps this node's address and zone up to date, and on the leader's node, proposes changes of the log's members, of the
//! feature level, and of the placement.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_control::swami::roles::NodeRoles;
use quorate_control::swami::{self, Addresses, Answer, Command, Founded, Query};
use quorate_events::{Kind, Notice};
use quorate_model::{Instant, NodeId, Pid};
use quorate_protocols::operation::LocalMessage;
use quorate_protocols::paxos::log::{self, NextMembers, Outcome, Request};
use quorate_runtime::clock;
use quorate_runtime::host::AdapterContext;
use quorate_runtime::net::Levels;

use super::super::{Cluster, Directory, DirectorySender, Own, Refusal, ReplyTo};
use super::decision_events::{self, DecisionEvents};
use super::placement::Placer;
use super::{Role, drains};

/// How long the adapter waits between two of its own requests to the log.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// After a change of the `_system` log's members, each node rewrites its own log. A write waits for all nodes of its chain, so the nodes
/// rewrite their logs one after the other, in the order of their numbers, with this interval.
const REWRITE_INTERVAL: Duration = Duration::from_millis(500);

/// The number of turns. With more nodes than this, some rewrite their logs at the same time.
const REWRITE_TURNS: u32 = 8;

/// How long links to removed nodes stay, so that these nodes can ask for the news and learn that they were removed.
const REMOVED_PEER_LINGER: Duration = Duration::from_secs(3);

/// How long a new cluster waits for all its founders before it raises its feature level without them.
const FOUNDERS_AWAITED_FOR: Duration = Duration::from_secs(10);

/// The nodes and the chain with which the cluster is founded. They are the same on all nodes that found it.
#[derive(Clone, Debug)]
pub struct Founding {
    /// All nodes.
    pub nodes: BTreeMap<NodeId, Addresses>,
    /// The members of the chain, head first.
    pub chain: Vec<NodeId>,
    /// The voters of the default keyspace, if it is of the kind `consensus` and so has no chain.
    pub voters: Option<Vec<NodeId>>,
    /// True until a majority of these nodes has agreed on them. Meanwhile this node serves no request.
    pub is_awaited: Arc<AtomicBool>,
    /// Whether this start of the node founds the cluster.
    pub is_new: bool,
    /// The zone of this node; empty if it names none.
    pub zone: String,
    /// What this node is for.
    pub node_roles: NodeRoles,
}

impl Founding {
    fn command(&self) -> Command {
        if let Some(voters) = &self.voters {
            return Command::FoundByConsensus { nodes: self.nodes.clone(), voters: voters.clone() };
        }
        let wanted_len = u32::try_from(self.chain.len()).unwrap_or(u32::MAX);
        let chains = [(0, Founded { wanted_len, members: self.chain.clone() })].into();
        Command::Found { nodes: self.nodes.clone(), chains }
    }
}

/// See the module.
pub(super) struct SystemAdapter {
    me: NodeId,
    founding: Founding,
    /// The token of the adapter's own request that waits for its answer. There is one at a time.
    own_token: Option<u64>,
    own_request_due: Instant,
    /// The token of the adapter's request to found the cluster, and when it was sent.
    founding_request: Option<(u64, Instant)>,
    /// The token of the adapter's request for other members of the log, and the event for its success. This node may not lead then.
    members_request: Option<(u64, Notice)>,
    /// The members that the log should get next, and the first round of `Confirm` after that became so.
    members_wanted: Option<(Vec<NodeId>, u64)>,
    /// When this adapter founded the cluster, if it was the one whose request did.
    founded_at: Option<Instant>,
    /// The revision of the state, and the slot of the last change of the log's members, that the links were last updated from.
    known_version: (u64, u64),
    peers: BTreeMap<NodeId, String>,
    /// Until when `peers` keeps nodes that were removed.
    removed_peers_until: Option<Instant>,
    /// The slot of the last change of the `_system` log's members that stands at the start of this node's own log.
    log_starts_with: Option<u64>,
    /// The slot of the newest such change, and when it is this node's turn to rewrite its log for it.
    rewrite_turn: (u64, Instant),
    /// The nodes that gossip reaches.
    reachable: BTreeSet<NodeId>,
    callers: HashMap<u64, ReplyTo<Result<Outcome<Answer>, Refusal>>>,
    token_next: u64,
    /// Where the other loops of this node read the decisions.
    directory: DirectorySender,
    /// The feature levels that the nodes support.
    levels: Arc<Levels>,
    decision_events: DecisionEvents,
    placer: Placer,
    /// The node that has last led the log, as far as this node knows.
    leader: Option<NodeId>,
}

impl SystemAdapter {
    pub fn new(me: NodeId, founding: Founding, directory: DirectorySender, levels: Arc<Levels>) -> Self {
        let others = founding.nodes.iter().filter(|(node, _)| **node != me);
        let peers = others.map(|(node, addresses)| (*node, addresses.peer.clone())).collect();
        Self {
            me,
            placer: Placer::new(me, founding.zone.clone()),
            founding,
            own_token: None,
            own_request_due: Instant::default(),
            founding_request: None,
            members_request: None,
            members_wanted: None,
            founded_at: None,
            known_version: (0, 0),
            peers,
            removed_peers_until: None,
            log_starts_with: None,
            rewrite_turn: (0, Instant::default()),
            reachable: BTreeSet::new(),
            callers: HashMap::new(),
            // Requests of an earlier epoch may still be answered, so no token is ever used twice.
            token_next: clock::wall_ms() << 20,
            directory,
            levels,
            decision_events: DecisionEvents::at_start(),
            leader: None,
        }
    }

    /// Whether this node still waits for a majority of the founders.
    pub fn awaits_founders(&self) -> bool {
        self.founding.is_awaited.load(Ordering::Relaxed)
    }

    /// The newest decisions that the other loops of this node can read.
    pub fn published(&self) -> Arc<swami::State> {
        Arc::clone(&self.directory.borrow().state)
    }

    fn outside(&self) -> Pid {
        Pid::outside(self.me.0, 0)
    }

    /// Sends a request of the adapter's own.
    fn request_own(&mut self, request: Request<Command, Query>, cx: &mut AdapterContext<'_, Role>) {
        self.own_request_due = cx.now + RETRY_DELAY;
        self.own_token = self.request(request, cx);
    }

    fn request(&mut self, request: Request<Command, Query>, cx: &mut AdapterContext<'_, Role>) -> Option<u64> {
        let token = self.token_next;
        self.token_next += 1;
        let client = Pid::client(self.me.0, SYSTEM_KEYSPACE);
        let sent = cx.push(self.outside(), client, swami::Message::from(LocalMessage::Ask { token, request }));
        sent.is_ok().then_some(token)
    }

    /// Passes on a request of a gateway.
    pub fn on_request(
        &mut self,
        request: Request<Command, Query>,
        sender: ReplyTo<Result<Outcome<Answer>, Refusal>>,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        // Queries pass, so that the node learns that there are no users, and can tell its status.
        if self.awaits_founders() && !matches!(request, Request::Query(_)) {
            return drop(sender.send(Err(Refusal::NotMember)));
        }
        // The other nodes do not listen to a removed node, and any of them can answer this request.
        let was_removed = |state: &swami::State| state.revision > 0 && !state.nodes.contains_key(&self.me);
        let published = self.published();
        if log_of(self.me, cx).is_some_and(|log| was_removed(newer(&published, log))) {
            return drop(sender.send(Err(Refusal::Removed)));
        }
        match self.request(request, cx) {
            Some(token) => drop(self.callers.insert(token, sender)),
            None => drop(sender.send(Err(Refusal::Busy))),
        }
    }

    /// Handles an answer of the log's client, or an explanation of the swami.
    pub fn on_message(&mut self, message: swami::Message) {
        let message = match message {
            swami::Message::Log(log::Message::Local(message)) => message,
            swami::Message::Explained(explanation) => return self.decision_events.on_explanation(explanation),
            _ => return, // a message for a process
        };
        let (token, answer) = match message {
            LocalMessage::Answered { token, answer } => (token, Ok(Outcome::Answer(answer))),
            LocalMessage::MembersChanged { token } => (token, Ok(Outcome::Changed)),
            LocalMessage::Busy { token } => (token, Err(Refusal::Busy)),
            LocalMessage::Executed { token } => (token, Err(Refusal::Unknown)), // executed, but its result was not kept
            LocalMessage::Unfit { token, .. } => (token, Err(Refusal::Unfit)),
            _ => return, // a message for a process
        };
        if let Some((_, sent_at)) = self.founding_request.take_if(|(asked, _)| *asked == token)
            && let Ok(Outcome::Answer(answer)) = &answer
        {
            self.founded_at = matches!(answer, Answer::Done { .. }).then_some(sent_at);
            self.own_request_due = sent_at; // the level follows at once, since the chain keeps no least copies before it
        }
        if let Some((_, notice)) = self.members_request.take_if(|(asked, _)| *asked == token)
            && matches!(answer, Ok(Outcome::Changed))
        {
            notice.record();
        }
        self.own_token = self.own_token.filter(|own| *own != token);
        if let Some(sender) = self.callers.remove(&token) {
            let _ = sender.send(answer);
        }
    }

    /// Does everything that is due.
    pub fn tick(&mut self, cx: &mut AdapterContext<'_, Role>) {
        self.callers.retain(|_, sender| !sender.is_closed());
        let Some(log) = log_of(self.me, cx) else { return };
        let is_founded = log.machine().state().revision > 0;
        let is_member = log.members().nodes().contains(&self.me);
        // The roles and the zone come first, since a new node gets work once it has an address for clients.
        let news = self.placer.news(log.machine().state(), &self.founding);
        let news = news.or_else(|| self.address_change(log.machine().state()));
        if self.own_token.is_none() && cx.now >= self.own_request_due {
            if is_member && !is_founded {
                let command = self.founding.command();
                self.request_own(Request::Command(command), cx);
                self.founding_request = self.own_token.map(|token| (token, cx.now));
            } else if let Some(command) = news {
                self.request_own(Request::Command(command), cx);
            } else if !is_member {
                // Members do not send decisions to other nodes. A node that is no member learns them from the answers to its own queries.
                self.request_own(Request::Query(Query::Since(u64::MAX)), cx);
            }
        }
        self.replace_member(cx);
        self.raise_feature_level(cx);
        self.rebalance(cx);
        self.notice_leader(cx);
        self.update_peers(cx);
    }

    /// Records that this node has become the leader of the log, and so the one that decides on the members of chains.
    fn notice_leader(&mut self, cx: &AdapterContext<'_, Role>) {
        let Some(status) = log_of(self.me, cx).map(log::Node::status) else { return };
        let leader = status.promised.node;
        if leader.0 == 0 || (leader == self.me && !status.leads) {
            return; // no leader is known
        }
        let earlier = self.leader.replace(leader);
        if leader == self.me && earlier != Some(leader) {
            let reason = match earlier {
                Some(earlier) => format!("node {} fell silent or gave up the lead, and a majority agreed", earlier.0),
                None => "no node did, and a majority agreed".to_owned(),
            };
            let message = format!("node {} decides on the members of all chains", leader.0);
            Notice::new(Kind::LeaderChanged, message).node(leader.0).because(reason).record();
        }
    }

    /// The command that registers this node's new addresses, if its configuration has changed since they were registered.
    fn address_change(&self, state: &swami::State) -> Option<Command> {
        let (known, configured) = (&state.nodes.get(&self.me)?.addresses, self.founding.nodes.get(&self.me)?);
        let is_taken =
            state.nodes.iter().any(|(node, other)| *node != self.me && other.addresses.peer == configured.peer);
        let keeps_peer = is_taken || is_only_here(&configured.peer, &known.peer);
        let peer = if keeps_peer { &known.peer } else { &configured.peer };
        let next = Addresses { peer: peer.clone(), client: configured.client.clone() };
        (next != *known).then(|| Command::Update(self.me, next))
    }

    /// Updates the links to the other nodes, and publishes the decisions to the other loops of this node.
    fn update_peers(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let Some(log) = log_of(self.me, cx) else { return };
        let state = log.machine().state();
        let known = (state.revision, log.members().since());
        let is_over = self.removed_peers_until.is_some_and(|until| cx.now >= until);
        if state.revision == 0 || (known == self.known_version && !is_over) {
            return; // until the cluster is founded, the links are those of the configuration
        }
        self.known_version = known;
        let published = self.published();
        let state = newer(&published, log);
        let notices = self.decision_events.notices(&published, state, log.status().leads);
        // A removed node that is still a member of the log stays connected, because its vote may be needed to replace it as a member.
        let members = log.members().nodes();
        let is_needed = |node: &NodeId| state.nodes.contains_key(node) || members.contains(node);
        if is_over {
            self.peers.retain(|node, _| is_needed(node));
        }
        let some_removed = !self.peers.keys().all(is_needed);
        let until = || self.removed_peers_until.unwrap_or(cx.now + REMOVED_PEER_LINGER);
        self.removed_peers_until = some_removed.then(until);
        let others = state.nodes.iter().filter(|(node, _)| **node != self.me);
        self.peers.extend(others.map(|(node, registered)| (*node, registered.addresses.peer.clone())));
        let before =
            self.directory.send_replace(Directory { state: Arc::new(state.clone()), system: members.to_vec() });
        let drained = drains::notices(&before, &self.directory.borrow(), self.me, &self.reachable);
        cx.set_peers(&self.peers);
        notices.into_iter().chain(drained).for_each(Notice::record);
    }

    /// Whether this node should rewrite its own log, because the members of the `_system` log have changed and it is this node's turn.
    ///
    /// A node that starts again knows only the members with which its own log starts, until another node tells it the later ones. If all of
    /// the former were gone by then, it would find nobody to ask.
    pub fn wants_log_rewrite(&mut self, cx: &AdapterContext<'_, Role>) -> bool {
        let Some(log) = log_of(self.me, cx) else { return false };
        let since = log.members().since();
        if *self.log_starts_with.get_or_insert(since) == since {
            return false; // this includes a node that has just started
        }
        if self.rewrite_turn.0 != since {
            self.rewrite_turn = (since, cx.now + REWRITE_INTERVAL * (self.me.0 % REWRITE_TURNS));
        }
        cx.now >= self.rewrite_turn.1
    }

    /// The rewritten log starts with what this node knows now.
    pub fn on_log_rewrite(&mut self, cx: &AdapterContext<'_, Role>) {
        self.log_starts_with = log_of(self.me, cx).map(|log| log.members().since());
    }

    /// On the leader's node, proposes another node in the place of a member that has to go.
    fn replace_member(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let before = self.members_wanted.take();
        let may_ask = self.own_token.is_none() && cx.now >= self.own_request_due;
        let Some(log) = log_of(self.me, cx).filter(|log| log.status().leads) else { return };
        let by_answers_since = |since| {
            // A member that has lost its disk gossips, but has no vote yet.
            let can_vote = |node| !log.members().nodes().contains(&node) || log.is_confirmed_since(node, since);
            let is_reachable = |node| node == self.me || (self.reachable.contains(&node) && can_vote(node));
            log.machine().state().electorate(log.members().nodes(), is_reachable)
        };
        let Some(nodes) = by_answers_since(0) else { return };
        let since = before.filter(|(wanted, _)| *wanted == nodes).map_or(log.next_round(), |(_, since)| since);
        // Members may have failed just before the change was asked for, so it waits for answers from after that.
        if may_ask && by_answers_since(since).as_ref() == Some(&nodes) {
            let notice = decision_events::of_voters(log.members().nodes(), &nodes);
            let next = NextMembers { nodes, instead_of: Some(log.members().since()) };
            self.request_own(Request::Members(next), cx);
            self.members_request = self.own_token.map(|token| (token, notice));
        } else {
            self.members_wanted = Some((nodes, since));
        }
    }

    /// On the leader's node, proposes the next shift.
    fn rebalance(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let Some(log) = log_of(self.me, cx).filter(|log| log.status().leads) else {
            return self.placer.stop_rebalancing();
        };
        if self.own_token.is_none()
            && cx.now >= self.own_request_due
            && let Some(command) = self.placer.rebalance(log.machine().state(), &self.reachable, cx.now)
        {
            self.request_own(Request::Command(command), cx);
        }
    }

    /// The feature level of the cluster, as far as this node knows.
    pub fn level(&self, cx: &AdapterContext<'_, Role>) -> u32 {
        // After a restart the log learns its decisions anew, and needs the level for that. The published ones are from before the restart.
        let published = self.directory.borrow().state.level;
        log_of(self.me, cx).map_or(0, |log| log.machine().state().level).max(published)
    }

    /// On the leader's node, raises the feature level as soon as all nodes support and agree to a higher one. The node that founded the
    /// cluster also raises it without founders that have never connected, because a chain at level 0 keeps no least copies.
    fn raise_feature_level(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let Some(log) = log_of(self.me, cx) else { return };
        let state = log.machine().state();
        self.levels.set_cluster(self.level(cx));
        let is_overdue = state.level == 0 && self.founded_at.is_some_and(|at| cx.now - at >= FOUNDERS_AWAITED_FOR);
        let is_our_turn = log.status().leads || is_overdue;
        if state.revision == 0 || !is_our_turn || self.own_token.is_some() || cx.now < self.own_request_due {
            return;
        }
        // A node that was registered and has never run does not count. If it supports too little, it is refused when it connects.
        let others = state.nodes.iter().filter(|(node, known)| **node != self.me && known.has_begun());
        let counted = others.map(|(node, _)| *node).filter(|node| !is_overdue || self.levels.knows(*node));
        let common = self.levels.common(counted.collect::<Vec<_>>()); // both take the lock of the levels
        if common > state.level {
            self.request_own(Request::Command(Command::Level(common)), cx);
        }
    }

    /// The members of the log, as far as this node knows.
    pub fn members(&self, cx: &AdapterContext<'_, Role>) -> Option<Vec<NodeId>> {
        Some(log_of(self.me, cx)?.members().nodes().to_vec())
    }

    /// Passes the news that gossip reaches a node, or does not, on to the swami.
    pub fn on_reachability(&mut self, node: NodeId, is_reachable: bool, cx: &mut AdapterContext<'_, Role>) {
        if is_reachable {
            self.reachable.insert(node);
        } else {
            self.reachable.remove(&node);
        }
        let news = if is_reachable { swami::Gossip::Alive(node) } else { swami::Gossip::Suspected(node) };
        let news = swami::Message::from(news);
        let _ = cx.push(self.outside(), Pid::swami(self.me.0, SYSTEM_KEYSPACE), news); // only a hint, which may be lost
    }

    /// The cluster, as far as this node knows.
    pub fn cluster(&self, own: Option<Own>, cx: &AdapterContext<'_, Role>) -> Option<Cluster> {
        let log = log_of(self.me, cx)?;
        let leader = log.status().promised.node;
        Some(Cluster {
            state: newer(&self.published(), log).clone(),
            system: log.members().nodes().to_vec(),
            has_lost_vote: !log.remembers() && log.members().nodes().contains(&self.me),
            swami: Some(leader).filter(|leader| leader.0 > 0),
            own,
            is_spare: false,
            founders: self.founding.nodes.keys().copied().collect(),
            awaits_founders: self.awaits_founders(),
        })
    }
}

/// Whether `address` works only on this machine, although other machines can use the `known` one.
fn is_only_here(address: &str, known: &str) -> bool {
    let host =
        |address: &str| address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']).to_owned();
    let is_local = |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_any = host(address).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    is_any || is_local(&host(address)) && !is_local(&host(known))
}

/// The newest decisions. Those that were published may be from this node's last epoch, and are then newer than those of the log until
/// another node says how far the log is committed.
fn newer<'s>(published: &'s swami::State, log: &'s log::Node<swami::System>) -> &'s swami::State {
    let decided = log.machine().state();
    if published.revision > decided.revision { published } else { decided }
}

fn log_of<'c>(me: NodeId, cx: &'c AdapterContext<'_, Role>) -> Option<&'c log::Node<swami::System>> {
    cx.process(Pid::consensus(me.0, SYSTEM_KEYSPACE))?.system()?.log()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_works_only_on_this_machine_is_not_registered() {
        for (address, known, is_only) in [
            ("10.0.0.2:1", "10.0.0.1:1", false),
            ("two:1", "10.0.0.1:1", false),
            ("127.0.0.1:1", "127.0.0.1:2", false),
            ("localhost:1", "10.0.0.1:1", true),
            ("[::1]:1", "one:1", true),
            ("0.0.0.0:1", "127.0.0.1:1", true),
            ("[::]:1", "10.0.0.1:1", true),
        ] {
            assert_eq!(is_only_here(address, known), is_only, "{address} {known}");
        }
    }
}
