//! The commands that run nodes.

pub mod dev_node;
pub mod serve;
