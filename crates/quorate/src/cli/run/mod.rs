//! The commands that run nodes.

pub mod dev;
pub mod serve;
