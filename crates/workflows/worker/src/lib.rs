//! The side of workflows that runs outside a node: a client of the Step Functions API (`client`), and the worker (`worker`), which runs a
//! command (`command`) for each task of an activity.

mod client;
mod command;
mod worker;

pub use client::{Call, CallError, Router, StepFunctions};
pub use command::is_program;
pub use worker::{Report, Reporter, WorkerSettings, run};
