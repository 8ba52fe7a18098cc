//! One node: opens its data folder, runs a loop for each keyspace, and knows the other members. It serves no API.
//!
//! Start at [`node`], which opens and runs the first loop.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! recovery sampler                       # makes a new cluster from one folder or a snapshot; measures the main figures
//! mounts node                            # runs a loop for each keyspace; opens and runs the first loop
//! repair responder diagnosis             # replaces a damaged folder with data of other nodes; answers their questions; why one is silent
//! peer_tls                               # certificates for other nodes, the cluster's own CA, tickets
//! bootstrap metrics snapshot membership  # what a node knows before its log opens; counters; old snapshots; gossip
//! question                               # what a node asks another one outside of links
//! registration settings                  # adds a node to the `_system` log; tells that log what the node's file says
//! keyspace                               # handles and adapters of the loops that own the data
//! memory                                 # the budget that all keyspaces share
//! config
//! anchor figures files folder hex parse
//! ```

pub mod anchor;
pub mod bootstrap;
pub mod config;
pub mod diagnosis;
pub mod figures;
pub mod files;
pub mod folder;
pub mod hex;
pub mod keyspace;
pub mod membership;
pub mod memory;
pub mod metrics;
pub mod mounts;
pub mod node;
pub mod parse;
pub mod peer_tls;
mod question;
pub mod recovery;
pub mod registration;
pub mod repair;
pub mod responder;
pub mod sampler;
pub mod settings;
pub mod snapshot;
