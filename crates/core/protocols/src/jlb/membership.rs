//! The rules by which machines join the fleet, leave it, and join it again. The daemon of a machine applies them to the stored fleet before
//! each compare-and-set, and the checker applies them in its control log.
//!
//! | question                                  | rule                                                          |
//! |-------------------------------------------|---------------------------------------------------------------|
//! | [`standing`]: must a process join?        | unless the fleet has it in its epoch, with all its roles      |
//! | [`may_join`]: may it join now?            | a host only after it has heard the very fleet that lacks it   |
//! | [`may_remove`]: may it remove another?    | unless it has lost a role itself, and has not heard of it     |
//! | [`roles_after_removal`]: what is removed? | the suspected roles, and only from the suspected epoch        |
//!
//! Rejected: letting a host join once it has heard of any removal. A join whose answer was lost is tried again, and may meet a second removal
//! of which the host has not heard.

use super::{FleetMachine, Mutant, Options};
use crate::gossip::Roles;

/// One process of a machine, with roles: those that it runs, that a fleet gives it, or that it is suspected in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tenure {
    /// Differs for each start of the process.
    pub epoch: u64,
    /// The roles.
    pub roles: Roles,
}

impl From<&FleetMachine> for Tenure {
    fn from(machine: &FleetMachine) -> Self {
        Self { epoch: machine.epoch, roles: machine.roles }
    }
}

/// What a fleet says about a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    /// The fleet has it, with all its roles.
    Member,
    /// The fleet gives its roles to another process at the same address, such as the one before a restart.
    OtherEpoch,
    /// The fleet lacks one of its roles: it has not joined yet, or was taken for dead.
    Absent,
}

/// The standing of the process `own`, in a fleet that has `listed` at its address.
#[must_use]
pub fn standing(own: Tenure, listed: Option<Tenure>) -> Standing {
    match listed.filter(|listed| listed.roles.has(own.roles)) {
        Some(listed) if listed.epoch == own.epoch => Standing::Member,
        Some(_) => Standing::OtherEpoch,
        None => Standing::Absent,
    }
}

/// Whether `own` may add itself to the fleet of `revision`, which has `listed` at its address. Its processes have `heard` an earlier revision,
/// or this one.
///
/// This is step 5 of the [argument](super): trackers have forgotten the flows of a removed host, so the host must give them up before it is
/// back. A fleet does not say since when it lacks a host, so only this very revision is sure to be later than the last removal.
#[must_use]
pub fn may_join(own: Tenure, listed: Option<Tenure>, revision: u64, heard: u64, options: &Options) -> bool {
    let is_host = |tenure: Tenure| tenure.roles.has(Roles::HOST_AGENT);
    let becomes_host = is_host(own) && !listed.is_some_and(is_host);
    !becomes_host || heard >= revision || options.breaks(Mutant::JoinsUnheard)
}

/// Whether a machine may remove another one. The fleet has `listed` at its own address, and had `heard` there when the suspicion arose.
///
/// A machine that was taken for dead meanwhile was probably cut off, and then the others only seemed silent.
#[must_use]
pub fn may_remove(listed: Option<Tenure>, heard: Option<Tenure>) -> bool {
    listed.is_some_and(|listed| heard.is_none_or(|heard| listed.roles.has(heard.roles)))
}

/// The roles that a suspect keeps, or `None` if the suspicion changes nothing. A machine that keeps no role leaves the fleet.
#[must_use]
pub fn roles_after_removal(suspected: Tenure, listed: Option<Tenure>) -> Option<Roles> {
    // A suspicion may be late, and says nothing about the process that has started since.
    let listed = listed.filter(|listed| listed.epoch == suspected.epoch)?;
    let kept = Roles(listed.roles.0 & !suspected.roles.0);
    (kept != listed.roles).then_some(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: Tenure = Tenure { epoch: 1, roles: Roles::HOST_AGENT };
    const TRACKER: Tenure = Tenure { epoch: 1, roles: Roles::TRACKER };
    const BOTH: Tenure = Tenure { epoch: 1, roles: Roles::HOST_AGENT.and(Roles::TRACKER) };
    const RESTARTED: Tenure = Tenure { epoch: 2, ..BOTH };

    #[test]
    fn a_process_is_a_member_only_in_its_epoch_and_with_all_its_roles() {
        let standings = [Some(BOTH), Some(RESTARTED), Some(HOST), None].map(|listed| standing(BOTH, listed));
        assert_eq!(standings, [Standing::Member, Standing::OtherEpoch, Standing::Absent, Standing::Absent]);
    }

    #[test]
    fn a_host_that_has_heard_only_of_an_earlier_removal_may_not_join() {
        // It was removed in revision 2, joined in 3, and was removed again in 4.
        let may_join = |own, listed, heard| may_join(own, listed, 4, heard, &Options::default());
        assert_eq!([2, 3, 4].map(|heard| may_join(HOST, None, heard)), [false, false, true]);
        assert!(!may_join(BOTH, Some(TRACKER), 2));
        assert!(may_join(BOTH, Some(HOST), 2) && may_join(TRACKER, None, 2), "neither has flows to give up");
    }

    #[test]
    fn a_machine_that_has_lost_a_role_unknowingly_removes_nobody() {
        assert_eq!([Some(BOTH), Some(HOST), None].map(|listed| may_remove(listed, Some(BOTH))), [true, false, false]);
    }

    #[test]
    fn a_removal_takes_only_the_suspected_roles_of_the_suspected_epoch() {
        let kept = [BOTH, TRACKER, HOST, RESTARTED].map(|listed| roles_after_removal(TRACKER, Some(listed)));
        assert_eq!(kept, [Some(Roles::HOST_AGENT), Some(Roles::default()), None, None]);
    }
}
