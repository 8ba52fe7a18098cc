//! The swami process. [`super`] has its message table and its safety argument.

mod explain;
mod observe;
mod picture;
mod renewals;
mod sleep;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use quorate_model::{Context, Event, Feature, Instant, NodeId, Pid, Process, Service};

use super::decide::{Decision, Observed, decide, decide_keeping};
use super::monitor::{ChainMonitor, PendingChange, Repeated};
use super::patience::Patience;
use super::picture::{Harm, Picture, Trouble, Unfit};
use super::refusal::Refusal;
use super::system::{Answer, Chain, Command, Query, State};
use super::{Gossip, Message, Mutant, Timer};
use quorate_protocols::chain::Change;
use quorate_protocols::chain::membership;
use quorate_protocols::operation::{EpochBegan, LocalMessage, Request};
use quorate_protocols::paxos::log::{self, Lease};

/// The longest pause between two attempts of a request to the log, in terms of a lease.
const REPEAT_TERMS_MAX: u32 = 16;

/// How often the swami of a node in trouble asks its member of the log to let another one lead.
const STEP_ASIDE_EVERY: Duration = Duration::from_secs(1);

/// Decides which nodes are in each chain, and grants their leases. See [`super`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Swami {
    /// The client of the `_system` log on this node.
    log: Pid,
    lease: Lease,
    mutant: Option<Mutant>,
    /// Durable: how often this process has started.
    epoch: u64,
    /// How many requests the swami has sent to the log in this epoch.
    request_count: u64,
    suspected: BTreeSet<NodeId>,
    /// Tracks how punctual the nodes are. Without it, the swami removes a node as soon as its lease has expired.
    patience: Option<Patience>,
    /// When the swami last asked its member of the log to let another one lead.
    stepped_aside: Option<Instant>,
    /// The process that hears why the swami proposes a change.
    observer: Option<Pid>,
    phase: Phase,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Phase {
    /// This swami does not lead.
    Idle,
    /// This swami leads, and waits for the state that answers its `TakeOver`.
    TakingOver { until: Instant, request: Repeated },
    /// This swami leads and knows the state.
    Deciding(Box<Deciding>),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Deciding {
    /// The end of the lead. No other swami decides before then.
    until: Instant,
    state: State,
    monitors: BTreeMap<u32, ChainMonitor>,
    /// The chains of sleeping keyspaces. The swami does not change them.
    asleep: BTreeSet<u32>,
    /// The unfit nodes of each chain, as it was judged last.
    unfit: BTreeMap<u32, BTreeMap<NodeId, Unfit>>,
    /// The picture that was proposed and is not in the state yet, and since when; and the earliest time for the next proposal.
    proposed: Option<(Picture, Instant)>,
    publishes_at: Instant,
    mutant: Option<Mutant>,
}

impl Swami {
    /// A swami that sends its requests to `log`. `lease` gives the term of the leases that it grants, and the margin that it waits before
    /// it treats a lease as expired. The margin must cover the drift between any two clocks.
    #[must_use]
    pub fn new(log: Pid, lease: Lease) -> Self {
        Self {
            log,
            lease,
            mutant: None,
            epoch: 0,
            request_count: 0,
            suspected: BTreeSet::new(),
            patience: None,
            stepped_aside: None,
            observer: None,
            phase: Phase::Idle,
        }
    }

    /// Makes the swami wait longer for nodes that were slow recently, at most for `max`.
    #[must_use]
    pub fn patient(mut self, max: Duration) -> Self {
        self.patience = Some(Patience::new(max, self.lease.term * 2 / 3));
        self
    }

    /// Makes a [patient](Self::patient) swami wait at least for `min`, also for nodes that were always punctual.
    #[must_use]
    pub fn waiting_at_least(mut self, min: Duration) -> Self {
        if let Some(patience) = &mut self.patience {
            patience.set_own_min(min);
        }
        self
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(mut self, mutant: Mutant) -> Self {
        self.mutant = Some(mutant);
        if let Some(patience) = &mut self.patience {
            patience.reports.mutant = Some(mutant);
        }
        self
    }

    /// Whether this swami believes that it is the one that decides.
    #[must_use]
    pub fn decides(&self) -> bool {
        matches!(self.phase, Phase::Deciding(_))
    }

    /// When the lead of this swami ends, on its own clock. No other swami leads before then.
    #[must_use]
    pub fn leads_until(&self) -> Option<Instant> {
        match &self.phase {
            Phase::Idle => None,
            Phase::TakingOver { until, .. } => Some(*until),
            Phase::Deciding(deciding) => Some(deciding.until),
        }
    }

    fn breaks(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// The lease that nodes are granted.
    fn lease(&self) -> Lease {
        let drift_per_million = if self.breaks(Mutant::IgnoresDrift) { 0 } else { self.lease.drift_per_million };
        Lease { drift_per_million, ..self.lease }
    }

    /// Sends a request to the log, under a token that is unique across epochs.
    fn ask(&mut self, request: Request<Command, Query>, cx: &mut Context<'_, Self>) -> Repeated {
        self.request_count += 1;
        let token = (self.epoch << 32) + self.request_count;
        cx.send(self.log, LocalMessage::Ask { token, request }.into());
        Repeated { token, asked: cx.now, pause: self.lease.term }
    }

    /// Sends a request again, since it may have been lost with the log's client.
    fn ask_again(
        &mut self,
        before: Repeated,
        request: Request<Command, Query>,
        cx: &mut Context<'_, Self>,
    ) -> Repeated {
        if self.breaks(Mutant::AsksAnew) {
            return self.ask(request, cx);
        }
        cx.send(self.log, LocalMessage::Ask { token: before.token, request }.into());
        Repeated { asked: cx.now, pause: (before.pause * 2).min(self.lease.term * REPEAT_TERMS_MAX), ..before }
    }

    /// Steps down if the lead has ended. Runs before every event, so the swami acts only while it leads.
    fn check_lead(&mut self, cx: &mut Context<'_, Self>) {
        let is_over = |until: Instant| until <= cx.now && !self.breaks(Mutant::OutlivesItsRight);
        if self.leads_until().is_some_and(is_over) {
            self.phase = Phase::Idle;
            cx.stop(Timer::Look);
        }
    }

    /// Restarts all timeouts if this swami was paused: it could not receive renewals, so the silence of a node proves nothing.
    fn check_pause(&mut self, cx: &Context<'_, Self>) {
        if self.breaks(Mutant::TrustsItsPause) {
            return;
        }
        if let Some(patience) = &mut self.patience
            && patience.step(cx.now)
            && let Phase::Deciding(deciding) = &mut self.phase
        {
            deciding.monitors.values_mut().for_each(|monitor| monitor.restart_timeouts(cx.now));
        }
    }

    /// The log member of this node reports that it leads until `until`.
    fn on_leads(&mut self, until: Instant, cx: &mut Context<'_, Self>) {
        match &mut self.phase {
            _ if until <= cx.now => {} // too late
            Phase::Idle => self.take_over(until, cx),
            Phase::TakingOver { until: known, .. } => *known = until.max(*known),
            Phase::Deciding(deciding) => deciding.until = until.max(deciding.until),
        }
    }

    /// Asks the log to take over, for the first time in this lead or once more.
    fn take_over(&mut self, until: Instant, cx: &mut Context<'_, Self>) {
        let request = if self.breaks(Mutant::TakesNothingOver) {
            Request::Query(Query::Since(u64::MAX))
        } else {
            Request::Command(Command::TakeOver)
        };
        let request = match self.phase {
            Phase::TakingOver { request: before, .. } => self.ask_again(before, request, cx),
            Phase::Idle | Phase::Deciding(_) => self.ask(request, cx),
        };
        self.phase = Phase::TakingOver { until, request };
        cx.set(Timer::Look, request.pause..request.pause * 2);
    }

    /// Starts to decide on the state that the takeover returned.
    fn start_deciding(&mut self, until: Instant, state: State, cx: &mut Context<'_, Self>) {
        if let Some(patience) = &mut self.patience {
            patience.take_over(&state.picture, cx.now);
        }
        // All leases of earlier leads have expired.
        let patience = self.patience.as_ref();
        let mut monitors = BTreeMap::<u32, ChainMonitor>::new();
        for (number, chain) in &state.chains {
            monitors.entry(*number).or_default().learn(chain, |node| {
                let since = patience.map(|patience| patience.silent_since(*number, node));
                (since, patience.and_then(|patience| patience.last_renewal(*number, node)))
            });
        }
        let asleep = asleep(&state);
        let (unfit, proposed, publishes_at) = (state.picture.unfit.clone(), None, cx.now);
        let deciding = Deciding { until, state, monitors, asleep, unfit, proposed, publishes_at, mutant: self.mutant };
        self.phase = Phase::Deciding(Box::new(deciding));
        self.on_look(cx);
    }

    fn on_answered(&mut self, token: u64, answer: Answer, cx: &mut Context<'_, Self>) {
        self.follow_sleep(&answer, cx.now);
        match (&mut self.phase, answer) {
            (Phase::TakingOver { until, request }, Answer::Everything(state)) if request.token == token => {
                let until = *until;
                self.start_deciding(until, *state, cx);
            }
            (Phase::Deciding(deciding), Answer::Everything(state)) => deciding.learn_all(*state, cx.now),
            (Phase::Deciding(deciding), answer) => {
                let is_asked =
                    |monitor: &ChainMonitor| monitor.pending.is_some_and(|pending| pending.request.token == token);
                let found = deciding.monitors.iter_mut().find(|(_, monitor)| is_asked(monitor));
                let Some((number, monitor)) = found else { return }; // no news, or a stale answer
                let number = *number;
                let asked = monitor.pending.take();
                if let Answer::Changed(chain) | Answer::Refused(Refusal::Moved(chain)) = answer {
                    if let Some(node) = asked.and_then(|asked| asked.change.removed()) {
                        // Tell the removed node at once, because the links to it may be closed soon.
                        send(node, number, monitor.news_for(node, &chain.configuration, deciding.state.level), cx);
                    }
                    deciding.learn(number, *chain, cx.now);
                    self.send_configuration(number, cx);
                    self.decide_one(number, cx);
                }
            }
            _ => {} // a stale answer
        }
    }

    /// The periodic check: repeats unanswered messages, decides on every chain that is awake, and asks for a newer state.
    fn on_look(&mut self, cx: &mut Context<'_, Self>) {
        let Phase::Deciding(deciding) = &mut self.phase else {
            if let Phase::TakingOver { until, .. } = self.phase {
                self.take_over(until, cx);
            }
            return;
        };
        if let Some(patience) = &mut self.patience {
            patience.follow(&deciding.state);
        }
        let since = deciding.state.revision;
        let numbers = deciding.state.chains.keys().copied().filter(|number| !deciding.asleep.contains(number));
        for number in numbers.collect::<alloc::vec::Vec<_>>() {
            self.send_configuration(number, cx);
            self.retry_change(number, cx);
            self.decide_one(number, cx);
        }
        self.publish_picture(cx);
        self.ask(Request::Peek(Query::Since(since)), cx);
        self.schedule_look(cx);
    }

    /// Schedules the next check for when the next node times out, and at most a third of a term from now.
    fn schedule_look(&self, cx: &mut Context<'_, Self>) {
        let Phase::Deciding(deciding) = &self.phase else { return };
        let awake = deciding.monitors.iter().filter(|(number, _)| !deciding.asleep.contains(number));
        let ends = awake
            .filter_map(|(number, monitor)| monitor.next_timeout(self.timeouts(deciding, *number, cx.now), cx.now));
        let next = ends.chain([self.lease.term / 3]).min().unwrap_or(self.lease.term / 3);
        cx.set(Timer::Look, next..next);
    }

    /// Sends the chain's configuration to the nodes that do not act on it yet.
    fn send_configuration(&self, number: u32, cx: &mut Context<'_, Self>) {
        let Phase::Deciding(deciding) = &self.phase else { return };
        let (Some(chain), Some(monitor)) = (deciding.state.chains.get(&number), deciding.monitors.get(&number)) else {
            return;
        };
        for node in monitor.behind(&chain.configuration) {
            send(node, number, monitor.news_for(node, &chain.configuration, deciding.state.level), cx);
        }
    }

    /// Repeats a change that the log has not answered. If the first attempt was applied, the revision check refuses the second.
    fn retry_change(&mut self, number: u32, cx: &mut Context<'_, Self>) {
        let Phase::Deciding(deciding) = &self.phase else { return };
        let Some(pending) = deciding.monitors.get(&number).and_then(|monitor| monitor.pending) else { return };
        let PendingChange { request, change, expected } = pending;
        if cx.now - request.asked >= request.pause {
            let command = Command::Change { chain: number, change, expected };
            let request = self.ask_again(request, Request::Command(command), cx);
            self.set_pending(number, PendingChange { request, ..pending });
        }
    }

    fn change(&mut self, number: u32, change: Change, expected: u64, cx: &mut Context<'_, Self>) {
        let request = self.ask(Request::Command(Command::Change { chain: number, change, expected }), cx);
        self.set_pending(number, PendingChange { request, change, expected });
    }

    fn set_pending(&mut self, number: u32, pending: PendingChange) {
        if let Phase::Deciding(deciding) = &mut self.phase {
            deciding.monitors.entry(number).or_default().pending = Some(pending);
        }
    }

    /// Decides what to do about one chain, and does it.
    fn decide_one(&mut self, number: u32, cx: &mut Context<'_, Self>) {
        let unfit = self.judge(number, cx.now);
        let Some(observed) = self.observed(number, unfit, cx.now) else { return };
        if is_worst_placed(cx.me.node, &observed) {
            self.step_aside(cx);
        }
        let Phase::Deciding(deciding) = &mut self.phase else { return };
        let state = &deciding.state;
        let (Some(chain), Some(monitor)) = (state.chains.get(&number), deciding.monitors.get_mut(&number)) else {
            return;
        };
        let (revision, configuration) = (chain.revision, &chain.configuration);
        let is_deserted = configuration.members().iter().all(|member| !observed.there.contains(member));
        if is_deserted && self.mutant != Some(Mutant::ReprievesNobody) {
            monitor.reprieve(); // it may be the only one that is left
        }
        let decision = match self.mutant {
            Some(Mutant::IgnoresLeastCopies) => decide_keeping(1, state, number, &observed),
            _ => decide(state, number, &observed),
        };
        match (decision, self.mutant) {
            (Some(Decision::Change(Change::Lead(_))), Some(Mutant::KeepsDeadTail)) => {}
            (Some(Decision::Change(Change::Vacate(node))), Some(Mutant::VacatesWithoutHolding)) => {
                self.change(number, Change::Leave(node), revision, cx);
            }
            (Some(Decision::Change(change)), _) => {
                if let Some(node) = change.removed()
                    && configuration.is_member(node)
                    && observed.retired != Some(node)
                {
                    assert!(
                        self.mutant.is_some() || !monitor.may_hold_lease(node, self.lease.bound(), cx.now),
                        "a swami must not remove a member whose lease may still be valid: the member could serve stale reads"
                    );
                }
                if let (Some(node), Some(patience)) = (change.removed(), &mut self.patience)
                    && !observed.may_serve.contains(&node)
                {
                    patience.reports.on_lapsed(number, node, self.lease.term * 2 / 3, cx.now);
                }
                self.explain(number, change, &observed, cx);
                self.change(number, change, revision, cx);
            }
            (Some(Decision::Retire(node)), _) => {
                monitor.retire(node, revision);
                send(node, number, membership::Message::Retire { revision }, cx);
            }
            (Some(Decision::Invite), _) if Feature::LeastCopies.is_on(state.level) => {
                monitor.invited_since.get_or_insert(cx.now);
                let prefix_len = configuration.prefix_len();
                send(configuration.tail(), number, membership::Message::Invite { prefix_len }, cx);
            }
            _ => {} // nothing to do yet; below the level, a tail needs no invitation
        }
    }

    /// Asks our member of the log to let another one lead, because every decision waits for the disk and the links of our node.
    fn step_aside(&mut self, cx: &mut Context<'_, Self>) {
        if self.stepped_aside.is_none_or(|at| cx.now - at >= STEP_ASIDE_EVERY) {
            self.stepped_aside = Some(cx.now);
            cx.send(Pid { service: Service::Consensus, ..cx.me }, LocalMessage::StepAside.into());
        }
    }
}

impl Deciding {
    /// Adopts this state of a chain, unless the known one is newer.
    fn learn(&mut self, number: u32, chain: Chain, now: Instant) {
        let known = self.state.chains.get(&number);
        if known.is_none_or(|known| known.revision <= chain.revision) {
            let monitor = self.monitors.entry(number).or_default();
            if self.mutant != Some(Mutant::ReusesSignOfLife) {
                monitor.spend_signs_of_life(&chain.configuration);
            }
            monitor.learn(&chain, |_| (Some(now), None));
            let is_same_join = known.is_some_and(|known| known.configuration.has_same_joiner(&chain.configuration));
            if !is_same_join && chain.configuration.joiner().is_some() && Feature::JoinOffers.is_on(self.state.level) {
                monitor.open_offer();
            }
            self.state.chains.insert(number, chain);
        }
    }

    /// Adopts this state, unless the known one is newer. Restarts the timeouts of the chains that woke up.
    fn learn_all(&mut self, mut state: State, now: Instant) {
        if state.revision <= self.state.revision {
            return;
        }
        // A chain that we know at a newer revision stays as it is. A chain that `state` lacks was deleted.
        self.state.chains.retain(|number, _| state.chains.contains_key(number));
        self.monitors.retain(|number, _| state.chains.contains_key(number));
        for (number, chain) in core::mem::take(&mut state.chains) {
            self.learn(number, chain, now);
        }
        state.chains = core::mem::take(&mut self.state.chains);
        self.state = state;
        let before = core::mem::replace(&mut self.asleep, asleep(&self.state));
        for woken in before.difference(&self.asleep) {
            if let Some(monitor) = self.monitors.get_mut(woken) {
                monitor.restart_timeouts(now);
            }
        }
    }
}

/// Whether the disk or the links of `me` hold decisions up, and those of a majority of the chain do not. Distance does not count, since it
/// differs from chain to chain.
fn is_worst_placed(me: NodeId, observed: &Observed) -> bool {
    let is_troubled = |node: &&NodeId| {
        let holds_up =
            |unfit: &Unfit| unfit.harm() == Harm::Halt || (unfit.trouble == Trouble::SlowDisk && !unfit.is_over);
        observed.unfit.get(node).is_some_and(holds_up)
    };
    is_troubled(&&me) && 2 * observed.there.iter().filter(is_troubled).count() <= observed.there.len()
}

/// The chains whose keyspaces sleep.
fn asleep(state: &State) -> BTreeSet<u32> {
    state.chains.keys().copied().filter(|number| state.sleeps(*number)).collect()
}

fn send(node: NodeId, chain: u32, message: membership::Message, cx: &mut Context<'_, Swami>) {
    cx.send(Pid::chain(node.0, chain), Message::Membership(message));
}

impl Process for Swami {
    type Message = Message;
    type Timer = Timer;
    type Record = EpochBegan;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        self.check_lead(cx);
        self.check_pause(cx);
        match event {
            Event::Start => {
                let epoch = self.epoch + 1;
                cx.append(self, EpochBegan(epoch)); // requests wait until the epoch in their tokens is durable
            }
            Event::Message { message: Message::Log(log::Message::Local(message)), .. } => match message {
                LocalMessage::Leads { until } => self.on_leads(until, cx),
                LocalMessage::Answered { token, answer } => self.on_answered(token, answer, cx),
                _ => {} // the log is busy and the swami will retry, or the message is meant for the log
            },
            Event::Message { from, message: Message::Membership(message) } => self.on_membership(from, &message, cx),
            Event::Message { message: Message::Gossip(Gossip::Suspected(node)), .. } => {
                self.suspected.insert(node);
            }
            Event::Message { message: Message::Gossip(Gossip::Alive(node)), .. } => {
                self.suspected.remove(&node);
            }
            Event::Message { message: Message::Log(_) | Message::Explained(_), .. } => {} // meant for another process
            Event::Alarm(_) => self.on_look(cx),
        }
    }

    fn replay(&mut self, EpochBegan(epoch): EpochBegan) {
        self.epoch = self.epoch.max(epoch);
    }

    fn compact(&self) -> impl Iterator<Item = EpochBegan> {
        [EpochBegan(self.epoch)].into_iter()
    }
}
