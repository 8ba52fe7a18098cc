//! Balancing policies, queues and admission as pure state machines.
//!
//! A [`Balancer`] is told what the targets of one service are, what they answer, and what time it is. It says where each request goes, or
//! that the request must wait or be refused. It reads no clock and no random source, so the proxy and the simulation run the same code.
//! Every `now` is the time since a start that the caller chooses.
//!
//! | file           | what                                                              |
//! |----------------|-------------------------------------------------------------------|
//! | `balancer`     | one service: its groups, affinity and spillover                   |
//! | `wish`         | what a request asks for, and the answers                          |
//! | `place`        | the place of a request on a target                                |
//! | `queue`        | the surge queue, with a lane for each group and each tied target  |
//! | `pool`         | one group: the policies, backups and the panic threshold          |
//! | `stand_in`     | when one group takes the requests of another                      |
//! | `target`       | one target: whether it may have a request, and its slow start     |
//! | `ejection`     | takes a target out that keeps failing, and tries it again         |
//! | `peers`        | what the other targets answer well                                |
//! | `admission`    | what a target announces about itself                              |
//! | `peak_ewma`    | how slow a target has been lately                                 |
//! | `rendezvous`   | which target owns a key                                           |
//! | `tournament`   | finds the best or a random target in logarithmic time             |
//! | `retry_budget` | limits retries to a tenth of the requests                         |
//! | `simulation`   | many balancers before modelled targets, to compare the policies   |
#![no_std]
extern crate alloc;

mod admission;
mod balancer;
mod ejection;
mod peak_ewma;
mod peers;
mod place;
mod pool;
mod queue;
mod rendezvous;
mod retry_budget;
mod settings;
pub mod simulation;
mod stand_in;
mod target;
#[cfg(test)]
mod tests;
mod tournament;
mod wish;

use quorate_service_catalog::report::TargetState;
use quorate_service_catalog::{Outliers, Policy, Queue};

pub use admission::{Announcement, Announcer};
pub use balancer::Balancer;
pub use place::{GroupId, Place, Slot};
pub use queue::Waiter;
pub use retry_budget::RetryBudget;
pub use settings::{Settings, TargetSettings};
pub use target::{Health, Outcome, Status};
pub use wish::{Admitted, Refusal, Tie, Wish};
