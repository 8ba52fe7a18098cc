//! A message that has arrived, and how it is read from a frame.

use quorate_model::Pid;
use quorate_model::codec::{DecodeError, HEADER_BYTES, Reader, Wire};
use quorate_model::time::HybridTime;

/// A message that arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inbound<M> {
    /// The sender: a process of the node at the other end of the link.
    pub from: Pid,
    /// The receiver: a process of this node.
    pub to: Pid,
    /// The message.
    pub message: M,
    /// When it was sent, on the sender's hybrid clock.
    pub sent: HybridTime,
    /// Its size on the wire; 0 if it came from another host of this node.
    pub wire_bytes: usize,
}

/// Decodes the payload of a message frame.
///
/// # Errors
/// When the bytes are not a message.
pub fn decode_message<M: Wire>(payload: bytes::Bytes) -> Result<Inbound<M>, DecodeError> {
    let wire_bytes = HEADER_BYTES + payload.len();
    let mut reader = Reader::new(payload);
    let sent = HybridTime::decode(&mut reader)?;
    let from = Pid::decode(&mut reader)?;
    let to = Pid::decode(&mut reader)?;
    let message = M::decode(&mut reader)?;
    reader.end()?;
    Ok(Inbound { from, to, message, sent, wire_bytes })
}
