//! The messages and records of two-phase commit as bytes.

use quorate_model::wire_enum;

use super::{Message, Outcome, Record, Vote};

wire_enum! { Outcome, "outcome", 1 => Commit, 2 => Abort, }

wire_enum! { Vote, "vote", 1 => Yes, 2 => No, }

wire_enum! { Message, "message of a commit",
    1 => Begin, 2 => Answered(outcome), 3 => Prepare, 4 => Voted(vote), 5 => Propose(outcome), 6 => Decided(outcome),
    7 => Finish(outcome), 8 => Finished, 9 => Inquire,
}

wire_enum! { Record, "record of a commit", 1 => Began, 2 => Prepared, 3 => Ended(outcome), 4 => Decided(run, outcome), }
