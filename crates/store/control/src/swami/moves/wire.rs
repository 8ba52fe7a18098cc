//! The encoding of moves. Tags are on disks and on the wire, so a tag is never reused.

use quorate_model::{wire_enum, wire_struct};

use super::{Move, Stage, Step};

wire_struct!(Move { to, at, stage });

wire_enum! { Stage, "stage of a move",
    1 => Joining,
    2 => Copying(lacking),
    3 => Electing(ready),
    4 => Passing(chain),
    5 => Given(chain),
    6 => Yielded(chain),
}

wire_enum! { Step, "step of a move",
    1 => Took { node, nonce },
    2 => Holds(node),
    3 => Votes(nodes),
    4 => Line(chain),
    5 => Left(node),
    6 => Yields(node),
}
