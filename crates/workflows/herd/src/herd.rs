//! Puts the roles of one node's engine together. Each role gets only the lower roles that it uses.

use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_jsonata::Sandbox;
use tokio::sync::Semaphore;

use crate::activities::Activities;
use crate::admission::Admission;
use crate::backfill::Backfill;
use crate::board::Board;
use crate::calls::Calls;
use crate::catalog::Catalog;
use crate::children::Children;
use crate::count::Counter;
use crate::driver::Driver;
use crate::exchange::Exchanges;
use crate::expiry::Expiry;
use crate::host::Evaluator;
use crate::monitor::Monitor;
use crate::operations::Operations;
use crate::outages::Pulse;
use crate::outbox::Outbox;
use crate::outcomes::Outcomes;
use crate::placement::Placement;
use crate::places::Places;
use crate::policies::Policies;
use crate::pollers::Pollers;
use crate::program::Programs;
use crate::queues::{Queues, Wakers};
use crate::record_cache::{self, RecordCache};
use crate::records::Records;
use crate::runner::Runners;
use crate::search::Search;
use crate::step::{BACKGROUND_STEPS_MAX, Steps, Turns};
use crate::store::{Shard, Shards};
use crate::timekeeper::Timekeeper;
use crate::tokens::Tokens;
use crate::unused::EmptyStore;
use crate::{Cluster, Tasks};

/// The engine of one node. Clones share its roles.
#[derive(Clone)]
pub struct Herd(Arc<Roles>);

/// What a [`Herd`] consists of: first what the node has given it, then the roles, from the lowest to the highest.
pub struct Roles {
    /// The cluster, as this node sees it.
    pub cluster: Arc<dyn Cluster>,
    pub(crate) shards: Arc<Shards>,
    /// Tells the time of this node and of each execution.
    pub time: Arc<Timekeeper>,
    /// Gives the interpreter its randomness and JSONata.
    pub evaluator: Arc<Evaluator>,
    /// Finds the shard of an execution, and adds shards.
    pub placement: Arc<Placement>,
    /// Reads and parses the programs of executions.
    pub programs: Arc<Programs>,
    /// Reads executions and their histories.
    pub records: Arc<Records>,
    /// Starts executions, and commits their steps.
    pub steps: Arc<Steps>,
    /// Reads and writes the documents of the API.
    pub catalog: Arc<Catalog>,
    /// Knows the limits and retentions of single state machines and activities.
    pub policies: Arc<Policies>,
    /// Lists executions.
    pub search: Arc<Search>,
    /// Counts executions.
    pub counter: Arc<Counter>,
    /// Finds task tokens in texts.
    pub tokens: Arc<Tokens>,
    /// Tells how many executions run, how they end, and which of them need a person.
    pub monitor: Arc<Monitor>,
    /// Knows when workers last polled at this node.
    pub pollers: Arc<Pollers>,
    /// Hands tasks to workers that poll, and takes their answers.
    pub activities: Arc<Activities>,
    /// Serves the workers that use our own protocol.
    pub exchanges: Arc<Exchanges>,
    queues: Arc<Queues>,
    /// Keeps the table of operations that have an id or resources.
    pub operations: Arc<Operations>,
    calls: Arc<Calls>,
    /// Enforces those limits.
    pub admission: Arc<Admission>,
    /// Delivers status events and spans.
    pub outbox: Arc<Outbox>,
    /// Removes executions that have ended.
    pub expiry: Arc<Expiry>,
    /// Follows all shards, and leads those whose head this node is.
    pub driver: Arc<Driver>,
}

impl Herd {
    /// An engine that touches the cluster only when somebody uses workflows. Executions are kept for `retention` after their end.
    #[must_use]
    pub fn new(cluster: Arc<dyn Cluster>, sandbox: Option<Sandbox>, retention: Duration) -> Self {
        let shards = Arc::new(Shards::new(cluster.clone()));
        let board = Arc::<Board>::default();
        let pulse = Arc::<Pulse>::default();
        let cache = Arc::<Mutex<RecordCache>>::default();
        let outcomes = Arc::<Outcomes>::default();
        let time = Arc::new(Timekeeper {
            cluster: cluster.clone(),
            board: board.clone(),
            pulse: pulse.clone(),
            clock: Mutex::default(),
        });
        let evaluator = Arc::new(Evaluator { cluster: cluster.clone(), sandbox });
        let placement = Arc::new(Placement { cluster: cluster.clone(), shards: shards.clone(), board: board.clone() });
        let programs =
            Arc::new(Programs { shards: shards.clone(), evaluator: evaluator.clone(), cache: Mutex::default() });
        let records = Arc::new(Records {
            shards: shards.clone(),
            board: board.clone(),
            placement: placement.clone(),
            cache: cache.clone(),
        });
        let catalog = Arc::new(Catalog { shards: shards.clone() });
        let policies = Arc::new(Policies { catalog: catalog.clone(), known: Mutex::default() });
        let steps = Arc::new(Steps {
            cluster: cluster.clone(),
            shards: shards.clone(),
            board: board.clone(),
            time: time.clone(),
            evaluator: evaluator.clone(),
            placement: placement.clone(),
            programs: programs.clone(),
            policies: policies.clone(),
            records: records.clone(),
            cache,
            outcomes: outcomes.clone(),
            turns: Turns::default(),
            background: Semaphore::new(BACKGROUND_STEPS_MAX),
        });
        let search = Arc::new(Search { placement: placement.clone() });
        let counter = Arc::new(Counter { placement: placement.clone() });
        let tokens = Arc::new(Tokens { board: board.clone(), records: records.clone() });
        let monitor = Arc::new(Monitor {
            cluster: cluster.clone(),
            board: board.clone(),
            time: time.clone(),
            records: records.clone(),
            outcomes,
        });
        let pollers = Arc::new(Pollers { board: board.clone(), time: time.clone(), seen: Mutex::default() });
        let activities = Arc::new(Activities {
            cluster: cluster.clone(),
            board: board.clone(),
            placement: placement.clone(),
            steps: steps.clone(),
            pollers: pollers.clone(),
        });
        let exchanges = Arc::new(Exchanges {
            cluster: cluster.clone(),
            board: board.clone(),
            placement: placement.clone(),
            steps: steps.clone(),
            pollers: pollers.clone(),
        });
        let queues = Arc::new(Queues { shards: shards.clone(), records: records.clone(), wakers: Wakers::default() });
        let operations = Arc::new(Operations {
            shards: shards.clone(),
            time: time.clone(),
            records: records.clone(),
            queues: queues.clone(),
        });
        let children = Arc::new(Children { records: records.clone(), steps: steps.clone() });
        let tasks = Arc::<OnceLock<_>>::default();
        let calls = Arc::new(Calls {
            cluster: cluster.clone(),
            pulse: pulse.clone(),
            operations: operations.clone(),
            children,
            tasks: tasks.clone(),
            places: Places::default(),
        });
        let runners = Arc::new(Runners {
            shards: shards.clone(),
            board: board.clone(),
            pulse,
            time: time.clone(),
            programs: programs.clone(),
            steps: steps.clone(),
            calls: calls.clone(),
        });
        let backfill = Arc::new(Backfill { cluster: cluster.clone(), steps: steps.clone() });
        let admission = Arc::new(Admission {
            board: board.clone(),
            time: time.clone(),
            policies: policies.clone(),
            records: records.clone(),
            steps: steps.clone(),
        });
        let outbox =
            Arc::new(Outbox { cluster: cluster.clone(), time: time.clone(), tasks, deliveries: Default::default() });
        let expiry = Arc::new(Expiry {
            cluster: cluster.clone(),
            shards: shards.clone(),
            time: time.clone(),
            records: records.clone(),
            policies: policies.clone(),
            outbox: outbox.clone(),
            retention,
        });
        let driver = Arc::new(Driver {
            cluster: cluster.clone(),
            shards: shards.clone(),
            board,
            time: time.clone(),
            placement: placement.clone(),
            runners,
            backfill,
            expiry: expiry.clone(),
            admission: admission.clone(),
            outbox: outbox.clone(),
            leads: false.into(),
            running: Semaphore::new(0),
            terms: Arc::default(),
        });
        Self(Arc::new(Roles {
            cluster,
            shards,
            time,
            evaluator,
            placement,
            programs,
            records,
            steps,
            catalog,
            policies,
            search,
            counter,
            tokens,
            monitor,
            pollers,
            activities,
            exchanges,
            queues,
            operations,
            calls,
            admission,
            outbox,
            expiry,
            driver,
        }))
    }

    /// An engine on the same cluster that finds nothing, creates no shard, and refuses to write. It must not be run.
    #[must_use]
    pub fn unused(&self) -> Self {
        let unused = Self::new(Arc::clone(&self.cluster), None, Duration::ZERO);
        unused.shards.set(vec![Shard::new(0, Arc::new(EmptyStore))]);
        unused
    }

    /// Says what carries out tasks. Only the first call counts, and it must come before [`Herd::run`].
    pub fn set_tasks(&self, tasks: Arc<dyn Tasks>) {
        self.calls.tasks.get_or_init(|| tasks);
    }

    /// Drives all executions that this node is responsible for, until the future is dropped.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.driver.until_shards_are_open().await;
            tokio::join!(
                self.driver.drive_shards(),
                self.time.keep_pulse(),
                self.policies.refresh_regularly(),
                self.monitor.watch_concerns(),
                self.queues.wake_waiters(),
                record_cache::age_regularly(&self.records.cache)
            );
        })
    }
}

impl Deref for Herd {
    type Target = Roles;

    fn deref(&self) -> &Roles {
        &self.0
    }
}
