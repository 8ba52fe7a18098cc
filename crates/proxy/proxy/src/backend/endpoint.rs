//! Where the connections to a target go, and what is known about a target that is given by name.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::{Notify, watch};

/// The addresses of one machine, in the order in which they are tried: one, or one of each family.
pub(crate) type Machine = Vec<SocketAddr>;

/// The far end of a target's connections.
#[derive(Clone)]
pub(crate) enum Endpoint {
    Ip(SocketAddr),
    Unix(PathBuf),
    /// One of the machines that a name stands for.
    Named(Arc<Name>, Machine),
    /// Stands in for the machines of a name until a lookup has succeeded, so that requests have a target to wait or fail at.
    Unresolved(Arc<Name>),
}

/// A target's `host:port` whose host is a name.
pub(crate) struct Name {
    pub address: String,
    pub found: watch::Sender<Found>,
    /// Notified when one of its machines cannot be reached, which may mean that the name has moved.
    pub doubt: Notify,
}

/// What the lookups of a name have found. It is the default until the first one has ended.
#[derive(Default, PartialEq)]
pub(crate) struct Found {
    /// From the latest lookup that succeeded, sorted.
    pub machines: Vec<Machine>,
    /// Why the latest lookup failed.
    pub failure: Option<String>,
}

impl Endpoint {
    /// The addresses that are known without waiting.
    pub fn addresses(&self) -> &[SocketAddr] {
        match self {
            Self::Ip(address) => std::slice::from_ref(address),
            Self::Named(_, machine) => machine,
            Self::Unix(_) | Self::Unresolved(_) => &[],
        }
    }

    /// The addresses to try in turn. Only the first lookup of a name is waited for.
    pub async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let Self::Unresolved(name) = self else { return Ok(self.addresses().to_vec()) };
        let mut found = name.found.subscribe();
        let found = found.wait_for(|found| *found != Found::default()).await.map_err(io::Error::other)?;
        match &found.failure {
            Some(why) if found.machines.is_empty() => Err(io::Error::new(io::ErrorKind::HostUnreachable, why.clone())),
            _ => Ok(found.machines.concat()),
        }
    }

    /// Whether connections go to the same addresses, in whichever order they are tried.
    pub fn is_same_as(&self, other: &Self) -> bool {
        let (own, others) = (self.addresses(), other.addresses());
        own.len() == others.len() && own.iter().all(|address| others.contains(address))
    }

    /// The address that tells it from the other machines of its name.
    pub fn machine(&self) -> Option<SocketAddr> {
        if let Self::Named(_, machine) = self { machine.iter().min().copied() } else { None }
    }

    pub fn name(&self) -> Option<&Name> {
        match self {
            Self::Named(name, _) | Self::Unresolved(name) => Some(name),
            Self::Ip(_) | Self::Unix(_) => None,
        }
    }

    /// Whether it stands in for a name that has not been looked up yet, or whose machines are about to replace it.
    pub fn is_provisional(&self) -> bool {
        let has_failed = |found: &Found| found.machines.is_empty() && found.failure.is_some();
        matches!(self, Self::Unresolved(name) if !has_failed(&name.found.borrow()))
    }

    /// Has its name, if it has one, looked up again soon.
    pub fn doubt(&self) {
        if let Some(name) = self.name() {
            name.doubt.notify_one();
        }
    }
}
