//! The commands that run nodes.

pub mod dev_node;
pub mod etcd;
pub mod serve;
