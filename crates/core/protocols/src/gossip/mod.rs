//! Gossip: each member tells a few others what it heard, and soon all know which members there are.
//!
//! | at          | event            | does                                        | sends                                  |
//! |-------------|------------------|---------------------------------------------|----------------------------------------|
//! | member      | a round is over  | suspects the target if it did not answer    | next target: Ping                      |
//! | target      | Ping             |                                             | sender: Ack                            |
//! | member      | no Ack in time   |                                             | a few others: PingRequest; target: Ping again |
//! | helper      | PingRequest      |                                             | target: Ping; sender: Ack or Nack      |
//! | member      | a suspicion lasted long enough | declares the suspect dead     | (a rumour)                             |
//! | member      | it is suspected itself | raises its own incarnation            | (a rumour)                             |
//! | member      | regularly        |                                             | one live member, one lost member: Compare |
//! | member      | Compare          | nothing if it has the same facts            | smaller parts: Compare; or Offer       |
//! | member      | Offer            | keeps greater facts                         | its own greater facts: Give            |
//! | member      | Give             | keeps greater facts                         |                                        |
//! | member      | Connected        |                                             | the member at the other end: Ping      |
//! | member      | Leave            | declares that it has left                   | some others: Ping                      |
//!
//! Rumours are part of Ping, Ack and PingRequest, so they cost no messages of their own. Each message fits a datagram. Messages may be
//! lost, duplicated, late and out of order.
//!
//! **Why it converges.** Facts about one member have an order: by incarnation, then alive < suspected < dead < left. Each member keeps the
//! greatest fact that it heard. So its facts only grow, and members that heard the same facts have the same ones. Rumours bring news to
//! nearly all members in a number of rounds that grows with the logarithm of their number, and stop by a statistical rule (`rumours`).
//! Comparisons bring what rumours missed (`member::exchange`): each pair of members that can reach each other, even if one holds the other
//! dead, compares again and again. After one comparison without losses, both have the greater of their facts. So when changes end, all
//! members get the same facts.
//!
//! **Why nobody holds a live and reachable member dead for ever.** Only the member itself raises its incarnation, which never goes back:
//! its epoch is on disk before it sends anything. A member that holds another one suspect or dead says so in its next message to it, and
//! regularly compares even with members that it holds dead. The other one then raises its incarnation above that, which overrules the wrong
//! fact everywhere. A member that restarts returns in the same way, with its next epoch.
//!
//! **Why one or two lost messages make nobody dead.** A member is suspected only after a round in which neither of two pings nor any helper
//! reached it. It is declared dead only if it does not refute the whole suspicion (`suspicion`). A member that receives badly notices it
//! not only by the silence of its target, and then waits longer (`health`).
//!
//! **How long dead members are remembered.** For [`Options::departed_for`] after a member hears of it, and at most
//! [`Options::departed_len_max`] of them. Until then no late message brings them back. Later, a member that was cut off all the time can,
//! until others find out again.
//!
//! No decision that must be correct depends on gossip: leases and configurations make those. Gossip finds members, and spreads what they
//! say about themselves.
//!
//! Source: Das, Gupta and Motivala, "SWIM: Scalable Weakly-consistent Infection-style Process Group Membership Protocol", DSN 2002; Dadgar,
//! Phillips and Currey, "Lifeguard", DSN 2018; Demers et al., "Epidemic Algorithms for Replicated Database Maintenance", PODC 1987.

mod fact;
mod health;
mod member;
mod member_table;
mod message;
mod profile;
pub mod push_pull;
mod rumours;
mod suspicion;
mod wire;

pub use fact::{Fact, Incarnation, Standing};
pub use health::Health;
pub use member::Mutant;
pub use member::{Member, Options};
pub use message::{LocalMessage, Message, News, Part, PeerMessage, Record, Timer};
pub use profile::{Addresses, EXTRA_BYTES_MAX, Profile, ProfileError, Roles, VERSION_BYTES_MAX, ZONE_BYTES_MAX};
