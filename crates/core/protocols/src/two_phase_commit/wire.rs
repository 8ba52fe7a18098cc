//! The messages and records of two-phase commit as bytes.

use quorate_model::{Wire, wire_enum};

use super::{Message, Outcome, Record, Vote};

impl Wire for Outcome {
    wire_enum! { "outcome", 1 => Commit, 2 => Abort, }
}

impl Wire for Vote {
    wire_enum! { "vote", 1 => Yes, 2 => No, }
}

impl Wire for Message {
    wire_enum! { "message of a commit",
        1 => Begin, 2 => Answered(outcome), 3 => Prepare, 4 => Voted(vote), 5 => Propose(outcome), 6 => Decided(outcome),
        7 => Finish(outcome), 8 => Finished, 9 => Inquire,
    }
}

impl Wire for Record {
    wire_enum! { "record of a commit", 1 => Began, 2 => Prepared, 3 => Ended(outcome), 4 => Decided(run, outcome), }
}
