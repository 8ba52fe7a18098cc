//! The chain under every fault that the simulator has, over lists and over the real store. One seed is one history.

use std::time::Duration;

use quorate_checker::models::{Lists, chain, store};
use quorate_checker::simulate;
use quorate_checker::simulate::{Draw, Severity};
use quorate_protocols::chain::{Mutant, Node};

use crate::support::simulated::{MUTANT_SEEDS_MAX, first, found, holds, seeds};

fn lists(draw: &mut Draw) -> quorate_checker::Cast<chain::ListRole> {
    chain::cast(&chain::drawn(draw))
}

#[test]
fn lists_on_a_chain_hold_under_every_fault() {
    holds(&simulate(lists, &seeds(first(2_000))));
}

#[test]
fn the_store_on_a_chain_holds_under_every_fault() {
    holds(&simulate(store::drawn, &seeds(first(2_000))));
}

/// Members are back before the messages that they sent before their crash have arrived.
fn short_faults() -> Severity {
    Severity { faulty_max: Duration::from_millis(300), lasts_max: Duration::from_millis(10), ..Severity::default() }
}

/// A member must not mistake a late `Welcome` from before its successor's crash for one from after the crash. Otherwise, if the newer
/// `Welcome` is lost, the successor drops everything that it receives. One run in ten thousand shows this.
#[test]
fn lists_on_a_chain_hold_when_restarts_are_quicker_than_messages() {
    holds(&simulate(lists, &seeds(first(2_000)).severity(short_faults())));
}

type Alter = fn(Node<Lists>) -> Node<Lists>;

macro_rules! breaking {
    ($($mutant:ident),* $(,)?) => {
        [$((stringify!($mutant), (|node: Node<Lists>| node.breaking(Mutant::$mutant)) as Alter)),*]
    };
}

/// Each mutant breaks one rule. Only the explorer finds `TakesLateAnswers`: seeds too rarely deliver a reply after a restart, when the
/// member has sent a new `ReadIndex` with the same number.
#[test]
fn broken_members_are_found_by_seeds_too() {
    for (name, alter) in breaking![
        AcknowledgesBeforeDurable,
        ReadsUncommitted,
        IgnoresDirty,
        ForgetsSessions,
        ReordersOnResend,
        AppliesTwice,
        ReplaysOneOfBatch,
        TakesStaleForwards,
        OrdersBeforeJoined,
        AnswersBeforeBarrier,
        CommitsAtTailAlone,
        TakesWithoutSpace,
        StaysFull,
        OrdersWithoutBound,
    ] {
        let broken = |draw: &mut Draw| chain::cast(&chain::drawn(draw).altered(alter));
        let severity = if name == "TakesStaleForwards" { short_faults() } else { Severity::default() };
        found(name, simulate(broken, &seeds(0..MUTANT_SEEDS_MAX).severity(severity)));
    }
}
