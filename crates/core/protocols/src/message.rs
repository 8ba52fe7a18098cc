//! The two kinds of message in a protocol: local ones, and those between nodes. Only the second kind needs an encoding.

use core::fmt::{self, Debug};

use quorate_model::{DecodeError, Reader, Wire, Writer};

/// A message of a protocol with the local messages `L` and the messages between nodes `P`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message<L, P> {
    /// A message that never leaves its node.
    Local(L),
    /// A message from one node to another, or to itself.
    Peer(P),
}

// Without the name of the variant, since traces and diagrams are full of messages.
impl<L: Debug, P: Debug> Debug for Message<L, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(message) => message.fmt(f),
            Self::Peer(message) => message.fmt(f),
        }
    }
}

impl<L, P> From<L> for Message<L, P> {
    fn from(message: L) -> Self {
        Self::Local(message)
    }
}

impl<L, P: Wire> Wire for Message<L, P> {
    /// A local message has no bytes. If it is sent to another node by mistake, that node fails to decode it.
    fn encode(&self, out: &mut Writer) {
        match self {
            Self::Local(_) => {}
            Self::Peer(message) => message.encode(out),
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        P::decode(input).map(Self::Peer)
    }

    fn is_urgent(&self) -> bool {
        matches!(self, Self::Peer(message) if message.is_urgent())
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::Wire;

    use crate::gossip::{LocalMessage, Message};

    #[test]
    fn a_local_message_has_no_bytes_and_cannot_be_decoded() {
        let bytes = Message::Local(LocalMessage::Leave).to_bytes();
        assert!(bytes.is_empty());
        assert!(Message::from_bytes(bytes).is_err());
    }
}
