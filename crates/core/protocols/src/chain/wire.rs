//! The bytes of messages between nodes and of records. Tags are on disks and on the wire, so no tag is ever used again for something else.

use quorate_model::{Machine, Wire, decode_count, wire_enum, wire_struct};

use super::configuration::{Change, ChangeError};
use super::message::{Cursor, Mark, PeerMessage, Record};

impl<M: Machine<Command: Wire>> Wire for PeerMessage<M> {
    wire_enum! { "chain message",
        1 => Propose { configuration: decode_count, entry, needs_answer },
        2 => Nudge { stamp },
        3 => Hello { stamp, last: decode_count, committed: decode_count },
        4 => Welcome { stamp, last: decode_count, first: decode_count, entries },
        5 => Forward { stamp, first: decode_count, entries },
        6 => Durable { stamp, index: decode_count },
        7 => Committed { stamp, index: decode_count },
        8 => ReadIndex { stamp, nonce },
        9 => ReadIndexReply { stamp, nonce, index: decode_count },
        10 => Relay(bytes),
        11 => Membership(message),
        12 => Holds { stamp, index: decode_count },
        13 => Page { stamp, index: decode_count, at, page, next },
        14 => Fetch { stamp, index: decode_count, at },
        15 => Applied(answers),
        16 => Refused { operation, executed },
        17 => Identify { stamp, index: decode_count },
        18 => Identified { stamp, index: decode_count, operation },
        19 => Probe { stamp, sent },
        20 => Lacks { stamp, from },
        21 => Confirm { stamp, nonce },
        22 => Confirmed { stamp, nonce, for_joiner },
    }
}

wire_enum! { Cursor, "place in a log or a snapshot",
    1 => Log(index: decode_count),
    2 => Snapshot { index: decode_count, at },
}

wire_struct!(Mark { index: decode_count, operation });

impl<M: Machine<Command: Wire, Snapshot: Wire>> Wire for Record<M> {
    wire_enum! { "chain record",
        1 => Epoch(epoch: decode_count),
        2 => Entries { first: decode_count, entries },
        3 => Base { index: decode_count, state },
        4 => Configured(configuration),
        5 => CaughtUp(prefix_len: decode_count),
        6 => Committed(mark),
        7 => Resumed,
        8 => Discarded,
    }
}

wire_enum! { Change, "change of a chain",
    1 => Join(node),
    2 => Admit(node),
    3 => Leave(node),
    4 => Lead(node),
    5 => Vacate(node),
    6 => Reopen,
}

wire_enum! { ChangeError, "error of a change",
    1 => Present(node),
    2 => Joining(node),
    3 => Absent(node),
    4 => OnlyMember(node),
    5 => Leads(node),
}
