//! The channel of the cluster's client.

pub use quorate_cluster_client::Channel;
