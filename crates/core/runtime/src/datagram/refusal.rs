//! Why a datagram was refused. Anybody can send one, so refusals are only counted, and never logged.

/// See the module. The datagram had no effect, and its sender gets no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// It is too short, too long, or does not begin with our magic bytes.
    NotOurs,
    /// It has another version of the format than this build uses.
    Version,
    /// It belongs to another cluster.
    OtherCluster,
    /// It was sent to another node.
    OtherReceiver,
    /// It names this node as its sender.
    OwnName,
    /// The ring has no such key.
    UnknownKey,
    /// It does not authenticate: it was changed on the way, or its sender does not have the key.
    Forged,
    /// It was accepted before, or is older than the replay window.
    Replayed,
    /// It comes from an earlier epoch of its sender.
    EarlierEpoch,
    /// The limit of senders is reached.
    TooManySenders,
    /// It authenticates, but its payload is not a message.
    Malformed,
}

impl Refusal {
    /// The name of each variant in metrics, in their order.
    pub const NAMES: [&str; Self::Malformed as usize + 1] = [
        "not_ours",
        "version",
        "other_cluster",
        "other_receiver",
        "own_name",
        "unknown_key",
        "forged",
        "replayed",
        "earlier_life",
        "crowded",
        "malformed",
    ];
}
