//! Atomic registers in every interleaving of small instances. Each of their rules is broken on purpose, and some interleaving shows it.

use expect_test::{Expect, expect};
use quorate_checker::Faults;
use quorate_checker::models::abd::{AbdRole, Shape, cast};
use quorate_model::Pid;
use quorate_protocols::abd::{Mutant, Quorums, Request};

use crate::support::explored::{self, faults};

use Request::{List, Read, Write};

/// Also checks that from every state, every request can still be answered.
fn holds(shape: &Shape, faults: Faults, expected: Expect) {
    explored::holds(&cast(shape).can_always_answer(), faults, expected);
}

/// Explores `shape` with every process altered. The rule that it breaks must be refuted.
fn refuted(shape: Shape, faults: Faults, alter: fn(AbdRole) -> AbdRole, expected: Expect) {
    explored::refuted(&cast(&shape.altered(alter)), faults, expected);
}

/// Three storages, and two clients on nodes without a storage.
fn two_clients(first: Vec<Request<u32, u64>>, second: Vec<Request<u32, u64>>) -> Shape {
    Shape::new(3, vec![(4, first), (5, second)])
}

fn one_writes() -> Shape {
    two_clients(vec![Write(0, Some(7))], vec![Read(0), Read(0)])
}

fn two_write() -> Shape {
    two_clients(vec![Write(0, Some(7)), Read(0)], vec![Write(0, Some(8)), Read(0)])
}

/// Lists up to `count_max` registers.
fn list(count_max: u64) -> Request<u32, u64> {
    List { from: 0, until: None, count_max }
}

/// One client writes two registers and deletes the first of them, and the other client lists one register.
fn one_deletes() -> Shape {
    two_clients(vec![Write(0, Some(7)), Write(1, Some(8)), Write(0, None)], vec![list(1)])
}

#[test]
fn one_client_writes_and_another_lists() {
    holds(
        &two_clients(vec![Write(0, Some(7)), Write(1, Some(8))], vec![list(2)]),
        faults(),
        expect!["holds: 51686 states, 224775 transitions, depth 33"],
    );
    #[cfg(feature = "proofs")]
    holds(
        &two_clients(vec![Write(0, Some(7)), Write(1, Some(8))], vec![list(2), list(2)]),
        faults(),
        expect!["holds: 964113 states, 4735966 transitions, depth 44"],
    );
}

#[test]
fn one_client_deletes_and_another_lists_in_pages() {
    holds(
        &two_clients(vec![Write(0, Some(7)), Write(0, None)], vec![list(1)]),
        faults(),
        expect!["holds: 41708 states, 177599 transitions, depth 33"],
    );
    #[cfg(feature = "proofs")]
    holds(&one_deletes(), faults(), expect!["holds: 897833 states, 4585566 transitions, depth 44"]);
}

#[test]
fn one_client_writes_and_another_reads() {
    holds(&one_writes(), faults(), expect!["holds: 10945 states, 41298 transitions, depth 33"]);
}

#[test]
fn a_storage_crashes_while_one_client_writes_and_another_reads() {
    let faults = faults().crashes(1).crash_only([Pid::storage(1, 0)]);
    holds(&one_writes(), faults, expect!["holds: 87712 states, 361041 transitions, depth 44"]);
}

#[test]
fn two_clients_write_at_once() {
    holds(
        &two_clients(vec![Write(0, Some(7))], vec![Write(0, Some(8)), Read(0)]),
        faults(),
        expect!["holds: 56378 states, 237650 transitions, depth 33"],
    );
    #[cfg(feature = "proofs")]
    holds(&two_write(), faults(), expect!["holds: 1403144 states, 6894417 transitions, depth 44"]);
}

/// A client writes and reads, and the disk of a storage is lost at any moment.
fn one_loses() -> (Shape, Faults) {
    let shape = Shape::new(3, vec![(4, vec![Write(0, Some(7)), Read(0)])]).losing();
    (shape, faults().disk_losses(1, [Pid::storage(1, 0)]))
}

#[test]
fn a_storage_loses_its_disk_during_a_write() {
    let (shape, faults) = one_loses();
    holds(&shape, faults, expect!["holds: 145919 states, 692048 transitions, depth 43"]);
}

/// A storage that has moved on to a configuration, and was copied from, still knows that configuration after a crash.
#[test]
fn a_storage_loses_its_disk_and_another_crashes() {
    let shape = Shape::new(3, vec![(4, vec![Write(0, Some(7))])]).losing();
    let faults = faults().disk_losses(1, [Pid::storage(1, 0)]).crashes(1).crash_only([Pid::storage(2, 0)]);
    holds(&shape, faults, expect!["holds: 610846 states, 2987190 transitions, depth 45"]);
}

#[test]
fn a_storage_moves_during_a_write() {
    let shape = Shape::new(3, vec![(4, vec![Write(0, Some(7)), Read(0)])]).moving();
    holds(&shape, faults(), expect!["holds: 56055 states, 233340 transitions, depth 43"]);
}

#[test]
fn without_the_write_back_a_second_read_can_go_back() {
    refuted(
        one_writes(),
        faults(),
        |role| role.breaking(Mutant::OmitsWriteBack),
        expect!["refuted in 11 steps: what is answered is on the disks of a write quorum"],
    );
}

#[test]
fn versions_that_do_not_name_their_writer_let_two_writes_both_win() {
    refuted(
        two_write(),
        faults(),
        |role| role.breaking(Mutant::WritesWithoutName),
        expect!["refuted in 28 steps: registers are atomic"],
    );
}

#[test]
fn a_storage_that_goes_back_to_an_older_version_is_refuted() {
    refuted(
        two_write(),
        faults(),
        |role| role.breaking(Mutant::GoesBack),
        expect!["refuted in 15 steps: what is answered is on the disks of a write quorum"],
    );
}

#[test]
fn without_the_write_back_a_second_list_can_go_back() {
    refuted(
        two_clients(vec![Write(0, Some(7))], vec![list(2), list(2)]),
        faults(),
        |role| role.breaking(Mutant::OmitsWriteBack),
        expect!["refuted in 11 steps: what is answered is on the disks of a write quorum"],
    );
}

#[test]
fn a_storage_that_omits_deleted_registers_from_lists_is_refuted() {
    refuted(
        Shape::new(3, vec![(4, vec![Write(0, Some(7)), Write(0, None), list(1)])]),
        faults(),
        |role| role.breaking(Mutant::HidesDeleted),
        expect!["refuted in 27 steps: registers are atomic"],
    );
}

/// One storage fills its page with a register that another storage knows to be deleted, and the second storage lacks the next register.
#[test]
fn a_list_beyond_the_end_of_a_page_is_refuted() {
    refuted(
        one_deletes(),
        faults(),
        |role| role.breaking(Mutant::ListsBeyondEnds),
        expect!["refuted in 23 steps: registers are atomic"],
    );
}

fn refuted_by_a_loss(alter: fn(AbdRole) -> AbdRole, expected: Expect) {
    let (shape, faults) = one_loses();
    refuted(shape, faults, alter, expected);
}

#[test]
fn a_storage_that_answers_before_it_has_copied_is_refuted() {
    refuted_by_a_loss(
        |role| role.breaking(Mutant::AnswersBeforeCopy),
        expect!["refuted in 21 steps: registers are atomic"],
    );
}

#[test]
fn a_storage_that_copies_from_one_other_is_refuted() {
    refuted_by_a_loss(
        |role| role.breaking(Mutant::CopiesFromFew),
        expect!["refuted in 19 steps: what is answered is on the disks of a write quorum"],
    );
}

/// The lost disk had stored a write. Another storage stores that write after it was copied from. Both together are no quorum of one
/// configuration.
#[test]
fn a_storage_that_accepts_an_old_configuration_is_refuted() {
    refuted_by_a_loss(
        |role| role.breaking(Mutant::AcceptsOldConfigurations),
        expect!["refuted in 15 steps: what is answered is on the disks of a write quorum"],
    );
}

#[test]
fn a_client_that_counts_answers_across_configurations_is_refuted() {
    refuted_by_a_loss(
        |role| role.breaking(Mutant::KeepsRounds),
        expect!["refuted in 28 steps: what is answered is on the disks of a write quorum"],
    );
}

#[test]
fn quorums_that_do_not_intersect_are_refuted() {
    let shape = Shape::new(2, vec![(4, vec![Write(0, Some(7)), Read(0)])]).with(Quorums::unchecked(1, 1));
    refuted(shape, faults(), |role| role, expect!["refuted in 8 steps: registers are atomic"]);
}

/// A client crashes when its write has reached some storages, and gives its next write the same name.
#[test]
fn a_client_that_forgets_its_epoch_is_refuted() {
    refuted(
        Shape::new(2, vec![(4, vec![Write(0, Some(7)), Write(0, Some(8)), Read(0), Read(0)])]),
        faults().crashes(1).crash_only([Pid::client(4, 0)]),
        |role| role.breaking(Mutant::ForgetsEpoch),
        expect!["refuted in 18 steps: what is answered is on the disks of a write quorum"],
    );
}

/// Reads ask one storage, writes store on both.
fn reads_ask_one(writes: Vec<Request<u32, u64>>) -> Shape {
    let quorums = Quorums::new(1, 2, 2).expect("they meet");
    Shape::new(2, vec![(1, writes), (2, vec![Read(0), Read(0)])]).with(quorums)
}

#[test]
fn reads_of_one_storage_hold() {
    holds(
        &reads_ask_one(vec![Write(0, Some(7))]),
        faults(),
        expect!["holds: 4859 states, 15629 transitions, depth 27"],
    );
    #[cfg(feature = "proofs")]
    {
        let shape = reads_ask_one(vec![Write(0, Some(7)), Write(0, Some(8))]);
        holds(&shape, faults(), expect!["holds: 318325 states, 1423716 transitions, depth 36"]);
        holds(&shape, faults().crashes(1), expect!["holds: 8834300 states, 43886523 transitions, depth 51"]);
    }
}

#[test]
fn a_client_that_confirms_a_write_before_it_is_stored_is_refuted() {
    refuted(
        reads_ask_one(vec![Write(0, Some(7)), Write(0, Some(8))]),
        faults(),
        |role| role.breaking(Mutant::ConfirmsTooEarly),
        expect!["refuted in 8 steps: what is answered is on the disks of a write quorum"],
    );
}
