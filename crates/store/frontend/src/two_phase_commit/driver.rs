//! The driver: hosts the [`Coordinator`] that the explorer checks, for one run. Each message of the coordinator becomes a call of
//! [`Branches`], and each result a message. The driver decides nothing.
//!
//! Each participant gets one call at a time, so an abort does not overtake the Prepare that it is meant to undo.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_model::{AlarmChange, Choose, Context, Event, Outbox, Pid, Process as _};
use quorate_protocols::two_phase_commit::{Coordinator, Message, Outcome, Timer, Vote};
use tokio::time::{Instant, sleep_until};

/// How long a participant may take to vote.
const VOTES_WITHIN: Duration = Duration::from_secs(10);
/// How long the driver waits for an outcome at all.
const OUTCOME_WITHIN: Duration = Duration::from_secs(20);
/// How long it then waits for participants that do not confirm the outcome. Recovery finishes their branches.
const FINISHED_WITHIN: Duration = Duration::from_secs(2);

const COORDINATOR: Pid = Pid::coordinator(0, 0);
const REGISTER: Pid = Pid::acceptor(0, 0);

/// The participants and the register of one run.
pub trait Branches: Sync {
    /// How many branches there are; at least one.
    fn count(&self) -> usize;

    /// Asks for a branch's vote. Called at most once for each branch.
    fn prepare(&self, index: usize) -> impl Future<Output = Vote> + Send;

    /// Proposes an outcome to the register, and returns the one that it holds; `None` if it did not answer.
    fn decide(&self, proposed: Outcome) -> impl Future<Output = Option<Outcome>> + Send;

    /// Ends a branch. Returns whether that is confirmed.
    fn finish(&self, index: usize, outcome: Outcome) -> impl Future<Output = bool> + Send;
}

/// Commits branches that have done their work, if they all can. Returns `None` if the outcome is unknown.
pub async fn commit(branches: &impl Branches) -> Option<Outcome> {
    drive(branches, Message::Begin).await
}

/// Ends branches that are in doubt: aborts their run, unless it has an outcome.
pub async fn resolve(branches: &impl Branches) -> Option<Outcome> {
    drive(branches, Message::Inquire).await
}

async fn drive(branches: &impl Branches, first: Message) -> Option<Outcome> {
    let count = branches.count();
    let participants = (0..count).map(|index| Pid::participant(index as u32, 0)).collect();
    let mut coordinator = Coordinator::new(participants, Some(REGISTER), VOTES_WITHIN);
    // For each participant, and last for the register: whether a call is under way, and the newest message that waits for its end.
    let mut links: Vec<(bool, Option<(Pid, Message)>)> = vec![(false, None); count + 1];
    let link_of = |pid: Pid| if pid == REGISTER { count } else { pid.node.0 as usize };
    let (mut outbox, mut calls) = (Outbox::new(), FuturesUnordered::new());
    let (mut alarm, mut gives_up_at) = (None, Instant::now() + OUTCOME_WITHIN);
    let mut event = Some(Event::Message { from: Pid::outside(0, 0), message: first });
    loop {
        if let Some(event) = event.take() {
            let known = coordinator.outcome();
            // The coordinator reads no clock and makes no choice.
            coordinator.on(event, &mut Context::new(COORDINATOR, Default::default(), &mut outbox, &mut First));
            assert!(outbox.unsynced().next().is_none(), "a coordinator with a register writes no record");
            assert!(known.is_none() || known == coordinator.outcome(), "the outcome of a run never changes");
            if known.is_none() && coordinator.outcome().is_some() {
                gives_up_at = Instant::now() + FINISHED_WITHIN;
            }
        }
        while let Some(change) = outbox.alarm_change() {
            alarm = if let AlarmChange::Set(_, after) = change { Some(Instant::now() + after.start) } else { None };
        }
        while let Some((to, message)) = outbox.release() {
            if let Message::Finish(outcome) = message {
                assert_eq!(Some(outcome), coordinator.outcome(), "a branch ends only as the register has decided");
            }
            if !matches!(message, Message::Answered(_)) {
                links[link_of(to)].1 = Some((to, message));
            }
        }
        if coordinator.is_done() {
            return coordinator.outcome();
        }
        for (is_busy, waiting) in links.iter_mut().filter(|(is_busy, _)| !is_busy) {
            if let Some((to, message)) = waiting.take() {
                *is_busy = true;
                calls.push(call(branches, to, message));
            }
        }
        tokio::select! {
            biased;
            Some((from, sent, answer)) = calls.next() => {
                let (is_busy, waiting) = &mut links[link_of(from)];
                assert!(*is_busy, "each participant gets one call at a time");
                *is_busy = false;
                waiting.take_if(|(_, message)| *message == sent && answer.is_some());
                event = answer.map(|message| Event::Message { from, message });
            }
            () = sleep_until(gives_up_at) => return coordinator.outcome(),
            () = sleep_until(alarm.unwrap_or(gives_up_at)), if alarm.is_some() => {
                (alarm, event) = (None, Some(Event::Alarm(Timer::Overdue)));
            }
        }
    }
}

/// Delivers a message. Returns its receiver, the message, and the answer if one came.
async fn call(branches: &impl Branches, to: Pid, message: Message) -> (Pid, Message, Option<Message>) {
    let index = to.node.0 as usize;
    let answer = match message {
        Message::Prepare => Some(Message::Voted(branches.prepare(index).await)),
        Message::Propose(outcome) => branches.decide(outcome).await.map(Message::Decided),
        Message::Finish(outcome) => branches.finish(index, outcome).await.then_some(Message::Finished),
        _ => None, // a coordinator sends nothing else
    };
    (to, message, answer)
}

struct First;

impl Choose for First {
    fn choose(&mut self, _: usize) -> usize {
        0
    }
}
