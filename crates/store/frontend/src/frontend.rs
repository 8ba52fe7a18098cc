//! Puts the roles of one gateway thread together. Each role gets only the lower roles that it uses.

use std::ops::Deref;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_node::config::{Config, ETCD_VERSION};
use quorate_node::keyspace::{Keyspace, Message};
use quorate_node::membership::Membership;
use quorate_node::metrics::Metrics;
use quorate_node::mounts::Mounts;
use quorate_runtime::net::Exchange;

use crate::access::{Gate, Users};
use crate::alarms::Alarms;
use crate::auth::Auth;
use crate::cluster::{Cluster, LeaderStatus, Topology};
use crate::elections::Elections;
use crate::internal::Internals;
use crate::journals::Journals;
use crate::keys::Keys;
use crate::limits::Limits;
use crate::local::Local;
use crate::peers::{Peers, Term};
use crate::removal::Removals;
use crate::resharder::Resharder;
use crate::route::Router;
use crate::snapshot::{SharedSchedule, Snapshots};
use crate::stop::Stop;
use crate::stores::Stores;
use crate::survey::Survey;
use crate::tenants::Tenants;
use crate::two_phase_commit::Transactions;
use crate::watch::Watches;

/// The roles of one gateway thread. Clones share them.
#[derive(Clone)]
pub struct Frontend(Arc<Roles>);

/// What a [`Frontend`] consists of: first what the node has given it, then the roles, from the lowest to the highest.
pub struct Roles {
    /// The loop of the default keyspace, for its status and health. Clients' requests go through the roles.
    pub keyspace: Keyspace,
    /// All keyspaces except the default one.
    pub mounts: Mounts,
    /// The configured cluster, and this node's place in it.
    pub cluster: Cluster,
    /// What this gateway refuses as too large or too many.
    pub limits: Limits,
    /// The configuration with which the node started. Nothing if the keyspace stands alone.
    pub config: Option<Arc<Config>>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Which nodes are alive, as gossip reports it. Nothing if this node does not gossip.
    pub membership: Option<Membership>,
    /// The node's copy of the users; logins.
    pub auth: Arc<Auth>,
    /// The rates and quotas of keyspaces and users.
    pub tenants: Arc<Tenants>,
    /// Whether the node was told to stop.
    pub stop: Stop,

    /// Which keyspace has a key, and which nodes have a keyspace.
    pub topology: Arc<Topology>,
    /// Whether there is a leader.
    pub leader: Arc<LeaderStatus>,
    /// The connections to other nodes.
    pub peers: Arc<Peers>,
    /// The term for the headers of etcd's API.
    pub term: Term,
    /// The stores on this node. No API uses them, since a node that is no member could not answer then.
    pub stores: Arc<Stores>,
    /// Checks permissions, and answers requests about leases, locks and elections.
    pub gate: Arc<Gate>,
    /// Changes users and roles.
    pub users: Users,
    /// The keyspaces of the cluster's own systems.
    pub internals: Internals,
    /// Two-phase commit.
    pub transactions: Transactions,
    /// Gets, puts, deletions and transactions.
    pub keys: Keys,
    /// Observes elections.
    pub elections: Elections,
    /// Opens watch streams.
    pub watches: Watches,
    /// Lists, raises and lowers alarms.
    pub alarms: Alarms,
    /// Snapshots and scheduled backups.
    pub snapshots: Snapshots,
    /// Removes nodes.
    pub removals: Removals,
    /// Moves keys between shards.
    pub resharder: Resharder,
    /// Fetches the events of other nodes.
    pub journals: Journals,
    /// Asks other nodes about themselves.
    pub survey: Survey,
}

/// What a whole node adds to its default keyspace. The default is a keyspace that stands alone, without users.
#[derive(Clone, Default)]
pub struct NodeParts {
    /// The configuration with which the node started.
    pub config: Option<Arc<Config>>,
    /// How the node's scheduled backups go.
    pub schedule: SharedSchedule,
    /// The other keyspaces.
    pub mounts: Mounts,
    /// What gossip knows about which nodes are alive.
    pub membership: Option<Membership>,
    /// The users of the cluster. One gateway of the node must run [`Users::follow`].
    pub auth: Arc<Auth>,
    /// The rates and quotas. One gateway of the node must run [`Tenants::follow`].
    pub tenants: Arc<Tenants>,
    /// Reaches the node ports of other nodes.
    pub exchange: Option<Exchange<Message>>,
    /// Whether the node was told to stop.
    pub stop: Stop,
}

impl Frontend {
    /// The frontend of one gateway thread, for the node whose default keyspace is `keyspace`. All frontends of a process share `metrics`.
    #[must_use]
    pub fn new(keyspace: Keyspace, cluster: Cluster, limits: Limits, metrics: Arc<Metrics>, node: NodeParts) -> Self {
        let NodeParts { config, schedule, mounts, membership, auth, tenants, exchange, stop } = node;
        let topology = Arc::new(Topology {
            keyspace: keyspace.clone(),
            mounts: mounts.clone(),
            cluster: cluster.clone(),
            membership: membership.clone(),
            silent_links: exchange.as_ref().map(Exchange::silent_links),
            delays: exchange.as_ref().map(Exchange::delays),
            has_caught_up: false.into(),
            request_limits: limits.requests.clone(),
        });
        let leader = Arc::new(LeaderStatus::new(topology.clone(), metrics.clone()));
        let peers = Arc::new(Peers::new(topology.clone(), exchange));
        let stores = Arc::new(Stores::new(topology.clone(), metrics.clone(), limits.reads_by_key));
        let local = Local {
            stores: stores.clone(),
            topology: topology.clone(),
            leader: leader.clone(),
            auth: auth.clone(),
            stop: stop.clone(),
        };
        let router = Arc::new(Router::new(local, topology.clone(), peers.clone()));
        let gate = Arc::new(Gate {
            auth: auth.clone(),
            topology: topology.clone(),
            router: router.clone(),
            tenants: tenants.clone(),
        });
        let internals = Internals { topology: topology.clone(), stores: stores.clone(), router: router.clone() };
        let transactions = Transactions {
            topology: topology.clone(),
            router: router.clone(),
            internals: internals.clone(),
            metrics: metrics.clone(),
        };
        Self(Arc::new(Roles {
            users: Users { auth: auth.clone(), topology: topology.clone(), peers: peers.clone() },
            keys: Keys {
                gate: gate.clone(),
                router: router.clone(),
                topology: topology.clone(),
                leader: leader.clone(),
                transactions: transactions.clone(),
            },
            elections: Elections {
                gate: gate.clone(),
                topology: topology.clone(),
                leader: leader.clone(),
                stores: stores.clone(),
                peers: peers.clone(),
            },
            watches: Watches {
                gate: Arc::clone(&gate),
                auth: auth.clone(),
                topology: topology.clone(),
                leader: leader.clone(),
                stores: stores.clone(),
                peers: peers.clone(),
                progress_interval: limits.progress_interval,
            },
            alarms: Alarms { topology: topology.clone(), router: router.clone() },
            snapshots: Snapshots {
                topology: topology.clone(),
                peers: peers.clone(),
                metrics: metrics.clone(),
                staging: limits.staging.clone(),
                schedule,
            },
            removals: Removals { topology: topology.clone(), peers: peers.clone() },
            resharder: Resharder { topology: topology.clone(), router: router.clone() },
            journals: Journals::new(topology.clone(), peers.clone()),
            survey: Survey { peers: peers.clone() },
            term: Term::new(topology.clone(), peers.clone()),
            keyspace,
            mounts,
            cluster,
            limits,
            config,
            metrics,
            membership,
            auth,
            tenants,
            stop,
            topology,
            leader,
            peers,
            stores,
            gate,
            internals,
            transactions,
        }))
    }

    /// Runs the tasks that every gateway needs: reports changes to watchers, checks whether there is a leader, announces terms, and follows
    /// which keyspaces run on this node.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let follow_leader = async {
                tokio::select! {
                    () = self.leader.follow() => {}
                    () = self.term.follow() => {}
                }
            };
            tokio::join!(follow_leader, self.stores.run());
        })
    }
}

impl Roles {
    /// The version of etcd that clients are told.
    #[must_use]
    pub fn etcd_version(&self) -> &str {
        self.config.as_deref().map_or(ETCD_VERSION, Config::etcd_version)
    }

    /// Whether etcd's API calls this node a learner.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        let (state, me) = (self.topology.state(), self.cluster.me());
        state.nodes.contains_key(&me) && state.is_learner(me)
    }

    /// The quota of the default keyspace; 0 is none.
    #[must_use]
    pub fn quota_bytes(&self) -> u64 {
        self.mounts.quota_bytes().unwrap_or(self.limits.quota_bytes)
    }
}

impl Deref for Frontend {
    type Target = Roles;

    fn deref(&self) -> &Roles {
        &self.0
    }
}
