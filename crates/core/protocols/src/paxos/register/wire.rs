//! The bytes of messages between nodes and of records. Tags are on disks and on the wire, so no tag is ever used again for something else.

use quorate_model::{wire_enum, wire_struct};

use super::message::{PeerMessage, Record, Vote};

wire_struct!(Vote<V> { ballot, value });

wire_enum! { PeerMessage<V>, "register message",
    1 => Prepare { ballot },
    2 => Promise { ballot, vote },
    3 => Accept { vote },
    4 => Refused { promised },
    5 => Voted { vote },
    6 => Chosen { value },
}

wire_enum! { Record<V>, "register record",
    1 => Began(ballot),
    2 => Promised(ballot),
    3 => Voted(vote),
}
