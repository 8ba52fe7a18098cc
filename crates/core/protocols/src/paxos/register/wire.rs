//! The bytes of messages between nodes and of records. Tags are on disks and on the wire, so no tag is ever used again for something else.

use quorate_model::{Wire, wire_enum, wire_struct};

use super::message::{PeerMessage, Record, Vote};

impl<V: Wire> Wire for Vote<V> {
    wire_struct!(ballot, value);
}

impl<V: Wire> Wire for PeerMessage<V> {
    wire_enum! { "register message",
        1 => Prepare { ballot },
        2 => Promise { ballot, vote },
        3 => Accept { vote },
        4 => Refused { promised },
        5 => Voted { vote },
        6 => Chosen { value },
    }
}

impl<V: Wire> Wire for Record<V> {
    wire_enum! { "register record",
        1 => Began(ballot),
        2 => Promised(ballot),
        3 => Voted(vote),
    }
}
