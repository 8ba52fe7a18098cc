//! The bytes of messages between nodes and of records. Tags are on disks and on the wire, so no tag is ever used again for something else.

use quorate_model::{DecodeError, Machine, Reader, Wire, decode_count, wire_enum, wire_struct};

use super::message::{Base, Item, Order, Outcome, PeerMessage, Record, ReplicaMeta, Vote};

wire_enum! { Order<C>, "order",
    1 => Command(command),
    2 => Members(next),
}

// An item has the bytes of an optional entry.
wire_enum! { Item<C>, "boolean",
    0 => Nothing,
    1 => Entry(entry),
}

wire_struct!(Vote<C> { ballot, item });

// An outcome has the bytes of an optional answer.
wire_enum! { Outcome<A>, "boolean",
    0 => Changed,
    1 => Answer(answer),
}

wire_struct!(Base<A, S> { index: decode_count, members, ballot, state });
wire_struct!(ReplicaMeta<A> { members, ballot, sessions });

fn decode_slot(input: &mut Reader) -> Result<u64, DecodeError> {
    match decode_count(input)? {
        0 => Err(DecodeError::Malformed("slot: they are counted from 1")),
        slot => Ok(slot),
    }
}

// 8 was a snapshot in one piece.
impl<M: Machine<Command: Wire>> Wire for PeerMessage<M> {
    wire_enum! { "consensus message",
        1 => Propose { entry },
        2 => Prepare { ballot, applied: decode_count },
        3 => Promise { ballot, applied: decode_count, votes },
        4 => Refused { ballot, higher },
        5 => Accept { ballot, first: decode_slot, items },
        6 => Voted { ballot, index: decode_count, applied: decode_count },
        7 => Chosen { ballot, index: decode_count },
        9 => Confirm { ballot, round: decode_count },
        10 => Confirmed { ballot, round: decode_count },
        11 => ReadIndex { operation },
        12 => ReadIndexReply { operation, index: decode_count },
        13 => Nudge { applied: decode_count },
        14 => Held { ballot, index: decode_count, applied: decode_count },
        15 => Recall { nonce, applied: decode_count },
        16 => Recalled { promised, nonce, votes },
        17 => Offer { index: decode_count },
        18 => Fetch { index: decode_count, at },
        19 => Page { index: decode_count, at, page, next },
        20 => Relay(bytes),
        21 => Renew { ballot, round: decode_count, term },
        22 => Renewed { ballot, round: decode_count, term },
        23 => HandOver { ballot, heir },
    }

    /// The messages that renew a leader's lease must not queue behind entries.
    fn is_urgent(&self) -> bool {
        matches!(
            self,
            Self::Confirm { .. }
                | Self::Confirmed { .. }
                | Self::Renew { .. }
                | Self::Renewed { .. }
                | Self::HandOver { .. }
        )
    }
}

// 4 was a base whose sessions had the answers of all clients.
impl<M: Machine<Command: Wire, Snapshot: Wire>> Wire for Record<M> {
    wire_enum! { "consensus record",
        1 => Epoch(epoch: decode_count),
        2 => Promised(ballot),
        3 => Voted { ballot, first: decode_slot, items },
        5 => Recalled { promised, votes },
        6 => Base(base),
        7 => Term(term),
    }
}
