//! A node as a pod of a StatefulSet. All pods have one command line and one file, and each finds out by itself which node it is.
//!
//! | file | what |
//! |------|------|
//! | `arrival` | before the node starts: it founds the cluster, joins it, returns to it, or restores it |
//! | `departure` | after the StatefulSet was scaled down: the node leaves the cluster before it stops |
//! | `kubernetes` | the requests to Kubernetes' API |
//! | `volume` | the marks that a pod leaves in the data folder |
//!
//! Rejected: an operator, which is one more program to run and to upgrade; hooks and init containers, which need a shell in the image.

mod arrival;
mod departure;
mod kubernetes;
mod volume;

use std::time::Duration;

use anyhow::Context as _;
use quorate_node::config::MemberConfig;
use quorate_node::responder::FOUNDER_COUNT;

pub(crate) use arrival::arrive;
pub(crate) use departure::until_stopped;

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
/// The pause before a pod asks Kubernetes or other pods again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// What the command line says about the pods of a cluster.
#[derive(Clone, Debug)]
pub struct StatefulSet {
    /// The name of the StatefulSet whose first pods found the cluster. Pods of other StatefulSets only join.
    pub name: String,
    /// The domain of the headless service, in which each pod has its host name.
    pub domain: String,
    /// The cluster from whose newest backup this one begins.
    pub restore_from: Option<String>,
    /// Whether the first pod founds the cluster without the next two.
    pub begins_alone: bool,
}

/// This pod.
#[derive(Clone, Debug)]
pub(crate) struct Pod {
    pub founders: StatefulSet,
    /// The name of its own StatefulSet.
    set: String,
    /// Its place in that, from 0.
    ordinal: u32,
}

impl Pod {
    /// The pod that has this machine's host name.
    pub fn here(founders: StatefulSet) -> anyhow::Result<Self> {
        Self::named(&rustix::system::uname().nodename().to_string_lossy(), founders)
    }

    fn named(host: &str, founders: StatefulSet) -> anyhow::Result<Self> {
        let name = host.split('.').next().unwrap_or_default();
        let parsed =
            name.rsplit_once('-').and_then(|(set, ordinal)| Some((set.to_owned(), ordinal.parse::<u16>().ok()?)));
        let (set, ordinal) = parsed.with_context(|| {
            format!("the host name `{host}` is not that of a pod of a StatefulSet, like {}-0", founders.name)
        })?;
        Ok(Self { founders, set, ordinal: ordinal.into() })
    }

    fn is_founder(&self) -> bool {
        self.set == self.founders.name && self.ordinal < FOUNDER_COUNT
    }

    fn member(&self, set: &str, ordinal: u32, id: u32) -> MemberConfig {
        let host = format!("{set}-{ordinal}.{}", self.founders.domain);
        MemberConfig { id, name: None, client: format!("{host}:{CLIENT_PORT}"), peer: format!("{host}:{PEER_PORT}") }
    }

    /// This pod's number, and the founders with this pod. The number of any other pod than a founder holds only until it has entered.
    fn first_members(&self) -> (u32, Vec<MemberConfig>) {
        let founders = (0..FOUNDER_COUNT).map(|ordinal| self.member(&self.founders.name, ordinal, ordinal + 1));
        if self.is_founder() {
            let count = if self.founders.begins_alone && self.ordinal == 0 { 1 } else { FOUNDER_COUNT };
            return (self.ordinal + 1, founders.take(count as usize).collect());
        }
        let id = FOUNDER_COUNT + 1;
        (id, founders.chain([self.member(&self.set, self.ordinal, id)]).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_three_pods_of_one_set_are_founders() {
        let set = StatefulSet {
            name: "my-db".into(),
            domain: "nodes.ns.svc".into(),
            restore_from: None,
            begins_alone: false,
        };
        let me = |host| {
            let pod = Pod::named(host, set.clone()).ok()?;
            let (id, members) = pod.first_members();
            Some((pod.is_founder(), id, members.into_iter().find(|member| member.id == id)?.peer))
        };
        assert_eq!(me("my-db-2"), Some((true, 3, "my-db-2.nodes.ns.svc:2380".into())));
        assert_eq!(me("my-db-0.nodes.ns.svc"), Some((true, 1, "my-db-0.nodes.ns.svc:2380".into())));
        assert_eq!(me("my-db-10"), Some((false, 4, "my-db-10.nodes.ns.svc:2380".into())));
        assert_eq!(me("my-db-workflows-0"), Some((false, 4, "my-db-workflows-0.nodes.ns.svc:2380".into())));
        assert_eq!([me("laptop"), me("my-db"), me("my-db-4294967295")], [None, None, None]);
    }
}
