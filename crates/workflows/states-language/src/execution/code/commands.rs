//! Takes a decision, and follows its commands to their outcomes. The rules are those of the parent module.
//!
//! The root has a fork, whose children are the commands. A child's index is its command's number.
//!
//! | the command | its branch |
//! |-------------|------------|
//! | is under way, or holds a lock | runs |
//! | has failed, and no decision has named that | is halted, so that a redrive can try it again |
//! | has succeeded, was cancelled, or its failure was named | is gone |

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use serde_json::json;

use super::decision::Ending;
use super::{COMMANDS_MAX, Code, Decision, Outcome};
use crate::definition::{Declared, Kind};
use crate::execution::branch::{Branch, BranchId, Phase, ROOT, Stage, Text, text};
use crate::execution::event::Details;
use crate::execution::fault::{Fault, Origin, RUNTIME};
use crate::execution::recovery::Aborts;
use crate::execution::run::Run;
use crate::execution::{Basis, Execution, Mutant, Refusal, Shelf, Spooled, Status, Step};

impl Execution {
    /// Applies [`Input::Decide`](crate::execution::Input::Decide).
    pub(in crate::execution) fn on_decision(
        &mut self,
        basis: Basis,
        decision: &Decision,
        step: &mut Step,
    ) -> Result<(), Refusal> {
        if !self.may_decide(basis, decision) {
            return Err(Refusal::TaskGone);
        }
        let flaw = self.flaw_of(decision);
        if flaw.is_some() && matches!(basis, Basis::Result(_)) {
            return Err(Refusal::TaskGone); // the decision task will bring the same, and park
        }
        let names = if flaw.is_none() && decision.end.is_none() { self.declare(decision) } else { Vec::new() };
        let states = self.declared_states();
        let mut run = Run::new(self, step, &states);
        match flaw {
            Some(flaw) => run.park_code(&format!("The code has made a decision that is not valid: {flaw}.")),
            None => run.decide(decision, names),
        }
        run.proceed();
        Ok(())
    }

    /// Rules 2 and 4.
    fn may_decide(&self, basis: Basis, decision: &Decision) -> bool {
        let (Some(code), Some(root)) = (&self.code, self.branches.get(&ROOT)) else { return false };
        let is_next = code.last == decision.after || self.breaks(Mutant::TakesAnyDecision);
        let Some(attempt) = root.attempt().filter(|_| is_next) else { return false };
        match basis {
            Basis::Task(task) => attempt.task == task && attempt.stage != Stage::Offered,
            Basis::Result(command) => {
                let has_succeeded = code.unseen.iter().any(|it| it.command == command && it.output.is_some());
                let discards = |it: &Outcome| decision.end.is_some() || decision.cancels.contains(&it.command);
                let overtakes = code.unseen.iter().any(|it| it.command != command && discards(it));
                has_succeeded && !overtakes && decision.outcomes == [command] && decision.build == code.build
            }
        }
    }

    fn flaw_of(&self, decision: &Decision) -> Option<String> {
        let code = self.code.as_ref()?;
        let fork = self.branch(ROOT).fork.as_ref()?;
        let mut unseen: BTreeSet<_> = code.unseen.iter().map(|outcome| outcome.command).collect();
        if let Some(command) = decision.outcomes.iter().find(|command| !unseen.remove(command)) {
            return Some(format!("it names an outcome of the command {command}, which has none"));
        }
        if decision.end.is_some() {
            return None;
        }
        let cancels: BTreeSet<_> = decision.cancels.iter().copied().collect();
        let stays = |child: &&BranchId| !cancels.contains(&(self.branch(**child).index as u64));
        if fork.running.iter().filter(stays).count() + decision.commands.len() > COMMANDS_MAX {
            return Some(format!("more than {COMMANDS_MAX} commands would be open"));
        }
        let has_undo = |it: &Arc<Declared>| matches!(&it.state.kind, Kind::Task(task) if task.compensate.is_some());
        let undoable = &decision.commands[decision.states.iter().position(has_undo).filter(|_| self.has_pivoted)?];
        Some(format!("'{}' has an undo, but comes after the pivot, from which on nothing is undone", undoable.name))
    }

    /// Stores the states of commands, and returns their names.
    fn declare(&mut self, decision: &Decision) -> Vec<String> {
        let code = self.code_mut();
        let commands = (code.commands..).zip(&decision.commands).zip(&decision.states);
        commands.map(|((number, command), state)| code.declare(&command.name, state, number)).collect()
    }
}

impl Run<'_, '_> {
    /// Gives a new execution its first run.
    pub fn create_code(&mut self, build: &str) {
        let run = self.default_operation_id(ROOT);
        let code = Code { build: build.into(), last: run.clone(), run, has_more: true, ..Code::default() };
        self.execution.code = Some(Box::new(code));
    }

    /// Carries out the state of the root: at the start, and after a redrive.
    pub fn run_code(&mut self) {
        let root = self.execution.branch_mut(ROOT);
        let after = root.previous;
        let fork = root.fork.get_or_insert_default();
        (fork.resuming, fork.after) = (mem::take(&mut fork.halted), after);
        let code = self.execution.code_mut();
        code.unseen.retain(|outcome| outcome.output.is_some()); // rule 6
        code.has_more = true;
        self.continue_code();
    }

    /// Resumes halted commands in their order, and then lets the function go on. Nothing that follows a lock runs before it is held again.
    pub fn continue_code(&mut self) {
        loop {
            let execution = &*self.execution;
            let fork = execution.branch(ROOT).fork.as_ref().expect("the root of code has a fork");
            let relocks = |branch: &Branch| branch.was_granted && !matches!(branch.phase, Phase::Joining);
            if fork.running.iter().any(|child| relocks(execution.branch(*child))) {
                return self.suspend(ROOT, Phase::Joining);
            }
            let fork = self.execution.branch_mut(ROOT).fork_mut();
            let Some(child) = fork.resuming.pop_first() else { return self.offer_decision() };
            fork.running.insert(child);
            let after = fork.after;
            self.resume(child, after);
        }
    }

    /// `names` are those of the commands' states.
    fn decide(&mut self, decision: &Decision, names: Vec<String>) {
        self.wake(ROOT);
        let root = self.execution.branch_mut(ROOT);
        (root.phase, root.retries) = (Phase::Joining, Vec::new());
        let code = self.execution.code_mut();
        code.build.clone_from(&decision.build);
        if let Some(state) = &decision.state {
            code.shown = Some(state.as_str().into());
        }
        match &decision.end {
            None => self.go_on(decision, names),
            Some(Ending::Output(output)) => {
                self.remove_commands(decision);
                self.execution.code_mut().unseen.clear();
                self.leave_with(ROOT, output.as_str().into(), Vec::new(), None);
            }
            Some(Ending::Failure { error: Some(error), cause, uncaught: true }) if error == RUNTIME => {
                let cause = cause.as_deref().unwrap_or_default();
                self.park_code(&format!("The code has asked for something that cannot be done. {cause}"));
            }
            Some(Ending::Failure { error, cause, uncaught }) => {
                let origin =
                    if *uncaught || self.misses_pivot(decision) { Origin::Reported } else { Origin::FailState };
                let fault = Fault { origin, ..Fault::reported(error.clone(), cause.clone()) };
                self.end_state_span(ROOT, Some(fault.name()));
                self.end(Status::Failed, fault, self.execution.branch(ROOT).previous);
            }
            Some(Ending::Restart { input, build }) => {
                self.remove_commands(decision);
                self.restart(input.as_str().into(), build);
            }
        }
    }

    /// Rule 7.
    fn misses_pivot(&self, decision: &Decision) -> bool {
        let learns = |outcome: &Outcome| outcome.pivot && decision.outcomes.contains(&outcome.command);
        let knows = self.execution.code.as_ref().is_some_and(|code| code.knows_pivot || code.unseen.iter().any(learns));
        self.execution.has_pivoted && !knows
    }

    fn go_on(&mut self, decision: &Decision, names: Vec<String>) {
        let outcomes = self.take_outcomes(&decision.outcomes);
        let code = self.execution.code_mut();
        let (run, index, first) = (code.restarts, code.decisions, code.commands);
        code.last.clone_from(&decision.id);
        code.knows_pivot |= outcomes.iter().any(|outcome| outcome.pivot);
        (code.decisions, code.commands, code.has_more) = (index + 1, first + names.len() as u64, decision.more);
        let entry = Some(decision.entry(&outcomes));
        self.execution.spooled.push(Spooled::Entry { run, shelf: Shelf::Journal, index, entry });
        self.cancel_commands(&decision.cancels.iter().copied().collect());
        for ((number, command), name) in (first..).zip(&decision.commands).zip(names) {
            let child = self.execution.next_id();
            let root = self.execution.branch_mut(ROOT);
            root.fork_mut().running.insert(child);
            let branch =
                Branch { parent: Some(ROOT), index: number as usize, previous: root.previous, ..Branch::default() };
            self.execution.branches.insert(child, branch);
            self.enter(child, name, command.input.as_str().into());
        }
        self.offer_decision();
        // Only the root and the holders of locks wait in this phase, and nothing would end that.
        if self.execution.branches.values().all(|branch| matches!(branch.phase, Phase::Joining)) {
            self.park_code(
                "The code waits for something that is no command of its context, and so would wait for ever.",
            );
        }
    }

    /// Removes these outcomes, with the branches that have failed.
    fn take_outcomes(&mut self, commands: &[u64]) -> Vec<Outcome> {
        let unseen = &mut self.execution.code_mut().unseen;
        let take = |command: &u64| Some(unseen.remove(unseen.iter().position(|it| it.command == *command)?));
        let outcomes: Vec<_> = commands.iter().filter_map(take).collect();
        self.remove_branches(&outcomes.iter().filter(|it| it.output.is_none()).map(|it| it.command).collect());
        outcomes
    }

    /// A signal that was taken for a command returns to the inbox, since the function has never had it.
    fn cancel_commands(&mut self, commands: &BTreeSet<u64>) {
        self.remove_branches(commands);
        let unseen = &mut self.execution.code_mut().unseen;
        let unwanted = unseen.extract_if(.., |outcome| commands.contains(&outcome.command));
        let signals: Vec<_> = unwanted.filter_map(|outcome| outcome.signal.zip(outcome.output)).collect();
        if !self.execution.breaks(Mutant::DropsCancelledSignals) {
            self.return_signals(signals);
        }
    }

    fn remove_branches(&mut self, commands: &BTreeSet<u64>) {
        if commands.is_empty() {
            return;
        }
        let is_meant = |branch: &Branch| branch.parent.is_some() && commands.contains(&(branch.index as u64));
        let children: Vec<_> =
            self.execution.branches.iter().filter(|(_, it)| is_meant(it)).map(|(id, _)| *id).collect();
        for child in children {
            let branch = self.execution.branch(child);
            if branch.was_granted {
                let details = Details::new().text("name", branch.state.as_str());
                self.emit(child, "TaskStateExited", details);
                self.end_state_span(child, None);
            }
            let aborts = if self.execution.branch(child).was_granted { Aborts::Untold } else { Aborts::Told };
            self.halt(child, aborts);
            self.execution.branches.remove(&child);
            let fork = self.execution.branch_mut(ROOT).fork_mut();
            fork.running.remove(&child);
            fork.halted.remove(&child);
        }
    }

    /// The function has ended, and cancels all whose outcome it has not had.
    fn remove_commands(&mut self, decision: &Decision) {
        self.take_outcomes(&decision.outcomes);
        let children = self.execution.branches.values().filter(|branch| branch.parent.is_some());
        let mut open: BTreeSet<_> = children.map(|branch| branch.index as u64).collect();
        open.extend(self.execution.code_mut().unseen.iter().map(|outcome| outcome.command));
        self.cancel_commands(&open);
    }

    /// Begins the next run. What the last one has done is confirmed, and its journal and its history are removed.
    fn restart(&mut self, input: Text, build: &str) {
        self.confirm_operations();
        self.execution.has_pivoted = false;
        self.end_state_span(ROOT, None);
        let forgotten_events = self.execution.events - self.step.events.len() as u64;
        let details = Details::new().data("input", &input).text("roleArn", self.execution.start.role_arn.as_str());
        let started = self.write(0, "ExecutionStarted", details);
        let root = self.execution.branch_mut(ROOT);
        root.previous = started;
        let state = root.state.clone();
        self.enter(ROOT, state, input.clone());
        let Code { restarts, shown, .. } = mem::take(self.execution.code_mut());
        self.execution.clear_spool(restarts);
        self.create_code(build);
        let code = self.execution.code_mut();
        (code.restarts, code.input, code.shown, code.forgotten_events) =
            (restarts + 1, Some(input), shown, forgotten_events);
        self.set_deadline();
    }

    /// A command has got its lock, and keeps it until it is cancelled. After a redrive, the function knows that already.
    pub fn hold_lock(&mut self, id: BranchId) {
        let branch = self.execution.branch_mut(id);
        branch.phase = Phase::Joining;
        if !mem::replace(&mut branch.was_granted, true) {
            let output = Some(text(&json!({"Fence": branch.lock.as_ref().and_then(|lock| lock.fence)})));
            self.add_outcome(id, Outcome { output, ..Outcome::default() });
        }
        self.continue_code();
    }

    pub fn on_command_succeeded(&mut self, id: BranchId, output: Text) {
        let pivot = matches!(&self.state(id).kind, Kind::Task(task) if task.is_pivot);
        self.add_outcome(id, Outcome { output: Some(output), pivot, ..Outcome::default() });
        self.execution.branch_mut(ROOT).fork_mut().running.remove(&id);
        self.execution.branches.remove(&id);
        self.continue_code();
    }

    pub fn on_command_failed(&mut self, id: BranchId, fault: Fault) {
        let fork = self.execution.branch_mut(ROOT).fork_mut();
        fork.running.remove(&id);
        fork.halted.insert(id);
        if self.execution.branch(id).was_granted {
            // The function counts on a lock that a redrive cannot get back.
            return self.end(Status::Failed, fault, self.execution.branch(id).previous);
        }
        self.add_outcome(id, Outcome { error: fault.error, cause: fault.cause.map(Text::from), ..Outcome::default() });
        self.continue_code();
    }

    /// The newest outcome is the payload of a signal with this name.
    pub fn note_signal(&mut self, command: u64, name: String) {
        let last = self.execution.code.as_mut().and_then(|code| code.unseen.last_mut());
        if let Some(outcome) = last.filter(|outcome| outcome.command == command) {
            outcome.signal = Some(name);
        }
    }

    fn add_outcome(&mut self, id: BranchId, outcome: Outcome) {
        let branch = self.execution.branch(id);
        let (command, previous) = (branch.index as u64, branch.previous);
        self.execution.branch_mut(ROOT).previous = previous;
        self.execution.code_mut().unseen.push(Outcome { command, ..outcome });
    }
}
