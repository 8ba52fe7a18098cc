//! Remote procedure calls between the adapters of two nodes. They renew leases, which is not replicated, and compare stores. An RPC may be
//! lost; the sender repeats it then.

use std::collections::HashMap;
use std::time::Duration;

use quorate_kv::{Answer, LeaseId};
use quorate_model::{Instant, wire_enum, wire_struct};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{LeaseTime, Refusal};

/// How many answers may wait for the next confirmation. Further ones are dropped, and their requests are sent again.
const UNCONFIRMED_MAX: usize = 1 << 16;

/// How often a head without a lease has its place confirmed, so that the leases of clients end although nobody asks about them.
const CONFIRM_EVERY: Duration = Duration::from_millis(250);

/// Identifies a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct PeerRpcId {
    /// The node that sent the request.
    pub node: u32,
    /// The number that this node gave to the request.
    pub number: u64,
}

/// The content of an RPC.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerRpcBody {
    /// Renew this lease.
    KeepAlive(LeaseId),
    /// The answer: the lease lasts for this many milliseconds from when you sent the request; `None` if it does not exist.
    KeptAlive(Option<i64>),
    /// How long does this lease have left?
    Remaining(LeaseId),
    /// The answer; `None` if the lease does not exist.
    RemainingIs(Option<LeaseTime>),
    /// At this index of the log, the sender's store had this hash.
    Holds(u64, u64),
    /// The sender has followed the log of a default keyspace by consensus to its end, and could vote.
    CaughtUp,
}

/// A request to the adapter on another node, or the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerRpc {
    /// The request that this is, or that it answers.
    pub id: PeerRpcId,
    /// The content.
    pub body: PeerRpcBody,
}

/// Answers that wait until a command, which is proposed after them, confirms that this node was the head when it gave them.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed {
    /// Those for which no command is proposed yet.
    waiting: Answers,
    /// The outcome of the command in flight, and the answers that it confirms.
    in_flight: Option<(oneshot::Receiver<Outcome>, Answers)>,
    /// When the last command was proposed.
    began: Instant,
    /// When this node was certainly the head, by the last command that was applied, until the lessor takes that.
    pub proven_at: Option<Instant>,
    /// How long the last two commands took.
    took: [Duration; 2],
}

type Answers = HashMap<PeerRpcId, PeerRpcBody>;
type Outcome = Result<Answer, Refusal>;

impl Unconfirmed {
    pub fn add(&mut self, answer: PeerRpc) {
        if self.waiting.len() < UNCONFIRMED_MAX {
            self.waiting.insert(answer.id, answer.body);
        }
    }

    /// Where to send the outcome of a command that the caller proposes now; `None` if no command is needed. If the caller has been
    /// `unsure_since` some time whether it may end leases, one is needed now and then although no answer waits.
    pub fn begin(&mut self, unsure_since: Option<Instant>, now: Instant) -> Option<oneshot::Sender<Outcome>> {
        let is_due = unsure_since.is_some_and(|since| now - since.max(self.began) >= CONFIRM_EVERY);
        if (self.waiting.is_empty() && !is_due) || self.in_flight.is_some() {
            return None;
        }
        self.began = now;
        let (sender, receiver) = oneshot::channel();
        self.in_flight = Some((receiver, std::mem::take(&mut self.waiting)));
        Some(sender)
    }

    /// The answers whose command is applied. If it was refused, they are dropped.
    pub fn take_confirmed(&mut self, now: Instant) -> Answers {
        let outcome = self.in_flight.as_mut().map(|(outcome, _)| outcome.try_recv());
        if matches!(outcome, Some(Err(TryRecvError::Empty))) {
            return Answers::new();
        }
        let answers = self.in_flight.take().filter(|_| matches!(outcome, Some(Ok(Ok(_)))));
        let Some((_, answers)) = answers else { return Answers::new() };
        self.proven_at = Some(self.began);
        self.took = [self.took[1], now - self.began];
        answers
    }

    /// How long a confirmation usually takes; a single stall does not count.
    pub fn usual_time(&self) -> Duration {
        self.took[0].min(self.took[1])
    }

    /// All answers, since the node knows otherwise that it is the head.
    pub fn take_all(&mut self, now: Instant) -> Answers {
        let mut answers = std::mem::take(&mut self.waiting);
        answers.extend(self.in_flight.iter_mut().flat_map(|(_, answers)| answers.drain()));
        self.take_confirmed(now);
        answers
    }
}

wire_struct!(PeerRpc { id, body });
wire_struct!(LeaseTime { granted_ms, remaining_ms });
wire_struct!(PeerRpcId { node, number });

wire_enum! { PeerRpcBody, "note",
    1 => KeepAlive(lease),
    2 => KeptAlive(term),
    3 => Remaining(lease),
    4 => RemainingIs(time),
    5 => Holds(index, hash),
    6 => CaughtUp,
}

#[cfg(test)]
mod tests {
    use quorate_model::Wire;

    use super::*;

    #[test]
    fn an_rpc_is_its_id_a_tag_and_its_fields() {
        let rpc = PeerRpc { id: PeerRpcId { node: 2, number: 77 }, body: PeerRpcBody::KeepAlive(LeaseId(-5)) };
        let parts = [2_u32.to_bytes(), 77_u64.to_bytes(), vec![1].into(), (-5_i64).to_bytes()];
        assert_eq!(rpc.to_bytes(), parts.concat());
    }

    #[test]
    fn each_rpc_is_decoded_from_its_bytes() {
        let id = PeerRpcId { node: 2, number: 77 };
        for body in [
            PeerRpcBody::KeepAlive(LeaseId(-5)),
            PeerRpcBody::KeptAlive(None),
            PeerRpcBody::Remaining(LeaseId(i64::MAX)),
            PeerRpcBody::RemainingIs(Some(LeaseTime { granted_ms: 60, remaining_ms: 3 })),
            PeerRpcBody::Holds(9, u64::MAX),
            PeerRpcBody::CaughtUp,
        ] {
            let rpc = PeerRpc { id, body };
            assert_eq!(PeerRpc::from_bytes(rpc.to_bytes()), Ok(rpc));
        }
    }
}
