//! Chain: writes enter at the head, leave at the tail, and so have one order.
//!
//! | at     | event            | does                           | sends                                       |
//! |--------|------------------|--------------------------------|---------------------------------------------|
//! | client | Ask              | number it                      | own node: Order or Read                     |
//! | node   | Order            | nothing                        | head: Propose                               |
//! | head   | Propose          | order it, append               | next: Forward; once on disk, Durable        |
//! | middle | Forward          | append                         | next: Forward; once on disk, Durable        |
//! | tail   | Forward, Durable | append; commit what all have   | predecessor: Committed                      |
//! | node   | Committed        | apply                          | predecessor: Committed; own client: Applied |
//! | node   | Read             | nothing uncommitted touches it | own client: ReadDone                        |
//! | node   | Read             | something does                 | tail: ReadIndex; later ReadDone             |
//!
//! A member forwards an entry *before* it writes the entry to its own disk, and sends `Durable` afterwards. So the disks work in parallel,
//! and a put takes the time of one disk write, however long the chain is. `Durable` covers all members from the head to its sender. The
//! tail commits the entries that are durable there and on its own disk, that is, on every member. `Committed` then runs back to the head.
//! Each message waits only for the records of the entries that it covers, not for later ones ([`quorate_model::Context::send_without`]).
//!
//! **Why the logs never differ.** Only the head assigns indexes, and only when it knows that no member has an entry at that index. A member
//! that restarts first asks its successor for the entries that it lost (`Hello`, `Welcome`), and only then answers its own predecessor. So
//! the request runs to the tail and the answer comes back. Members recognize messages of an earlier epoch by their [`Stamp`], and drop
//! them.
//!
//! **Why any node may answer a read.** A committed write is in the log of every member. So if none of a member's uncommitted entries
//! affects a query, the member has applied every acknowledged write that does. Otherwise it asks the tail for the commit index, with one
//! request for all waiting reads. A tail that restarts has lost its commit index, so it answers only after it has committed again all
//! entries that it found in its log.
//!
//! **Why members may come and go.** Each message carries the length of the sender's configuration prefix, and only a node with the same
//! prefix accepts it. Proposals are the exception, since they claim nothing. A node that receives a longer prefix writes it to disk and
//! then adopts it.
//! 1. An entry that was committed under a prefix is on the disks of all its members, and so of all members that stay.
//! 2. A member that has adopted a new prefix acknowledges nothing more under the old one. So an entry that is not on its disk by then is
//!    never committed under the old prefix.
//! 3. A joiner is admitted only after it has caught up and the tail's commits wait for it, so all committed entries are on its disk too.
//! 4. Only a *read* can be stale, at a node that does not know that it was removed. Leases prevent that.
//!
//! See `node/configure`, `node/resume`, `node/copy` and `node/lease`. Rejected: admitting a joiner that still lacks committed entries, because the members
//! that have them could leave next. Also rejected: acknowledgements straight to and from the tail, which save a lone client a tenth of its
//! latency, but give the explorer 13 times as many states.
//!
//! Source: van Renesse and Schneider, "Chain Replication", OSDI 2004; Terrace and Freedman, "Object Storage on CRAQ", USENIX ATC 2009
//! (reads anywhere); Lee et al., "RIFL", SOSP 2015 (exactly once).

mod configuration;
mod link;
mod log;
pub mod membership;
mod message;
mod node;
mod wire;

pub use configuration::{Change, ChangeError, Configuration};
pub use link::Stamp;
pub use message::{Batch, Cursor, Entry, Mark, Message, Next, OperationId, PeerMessage, Record, Request, Timer};
pub use node::Mutant;
pub use node::{Fault, Node, NodeOptions, NodeStatus, Place};

use quorate_model::Service;

use crate::operation::{self, OrderedBy};
pub use crate::operation::{ClientBounds, LocalMessage, Sessions};

/// Marks a log that the head of a chain orders.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Head;

impl OrderedBy for Head {
    const MEMBER: Service = Service::Chain;
}

/// The process that takes requests on a node.
pub type Client<M> = operation::Client<M, Head>;

/// A process of the protocol: one type for all, so that one host can run them.
pub type Role<M> = operation::Role<Node<M>, Client<M>>;
