//! A single-node store in memory, behind the same [`Keyspace`] handle as a chain. One thread owns a `Kv` and answers the requests of
//! gateways in order. Leases expire through the same `Expiry` as in a chain.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use quorate_kv::{Answer, Command, Done, Expiry, Reply, Revision};
use quorate_model::Machine;
use quorate_node::keyspace::{Keyspace, KeyspaceEnd, KeyspaceRequest, Kv, LeaseTime, Signals, Status, View};
use quorate_storage::StoreOptions;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// How many requests may wait.
const ASKS_MAX: usize = 4_096;

/// Starts a store that reports `head` as its head; 0 means that it has no leader. The store stops when its last handle is dropped.
pub fn start(head: u64, patience: Duration) -> Keyspace {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let options = StoreOptions::default();
    let table = quorate_storage::Store::open(folder.path(), &options).and_then(|store| store.table("kv"));
    let kv = Kv::new(table.expect("an empty folder is a store"), 0);
    let (keyspace, end) = Keyspace::new(kv.view().clone(), ASKS_MAX, patience);
    let KeyspaceEnd { incoming, revisions, views, signals, .. } = end;
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        runtime.block_on(Store { kv, revisions, views, signals, index: 0, head }.run(incoming));
        drop(folder);
    });
    keyspace
}

struct Store {
    kv: Kv,
    revisions: watch::Sender<Revision>,
    views: watch::Sender<View>,
    signals: Arc<Signals>,
    index: u64,
    head: u64,
}

impl Store {
    async fn run(mut self, mut incoming: mpsc::Receiver<KeyspaceRequest>) {
        let started = Instant::now();
        let now = || quorate_model::Instant(u64::try_from(started.elapsed().as_nanos()).expect("500 years fit"));
        let mut expiry = Expiry::default();
        let mut batch = Vec::new();
        loop {
            let due = expiry.next().map_or(IDLE, |at| at.since(now()));
            match tokio::time::timeout(due, incoming.recv_many(&mut batch, ASKS_MAX)).await {
                Ok(0) => return,
                Ok(_) => {}
                Err(_) => {
                    for lease in expiry.due(now(), ASKS_MAX) {
                        self.apply(&Command::LeaseRevoke(lease), &mut expiry, now());
                    }
                }
            }
            let mut answers = Vec::new();
            for ask in batch.drain(..) {
                match ask {
                    KeyspaceRequest::Propose(command, answer) => {
                        answers.push((answer, self.apply(&command, &mut expiry, now())));
                    }
                    KeyspaceRequest::Read(_, answer) => {
                        let _ = answer.send(Ok(self.kv.view().clone().into()));
                    }
                    KeyspaceRequest::KeepAlive(lease, answer) => {
                        let _ = answer.send(Ok(expiry.renewed(lease, now())));
                    }
                    KeyspaceRequest::Remaining(lease, answer) => {
                        let time = self.kv.view().lease(lease).zip(expiry.remaining(lease, now()));
                        let time = time.map(|(granted_ms, left)| LeaseTime {
                            granted_ms,
                            remaining_ms: i64::try_from(left.as_millis()).expect("terms are bounded"),
                        });
                        let _ = answer.send(Ok(time));
                    }
                    KeyspaceRequest::Peek(answer) => {
                        let _ = answer.send(Ok(self.kv.view().clone()));
                    }
                    // This store has no cluster and no swami.
                    KeyspaceRequest::Observe
                    | KeyspaceRequest::Tick
                    | KeyspaceRequest::System(..)
                    | KeyspaceRequest::Cluster(_)
                    | KeyspaceRequest::Own(_)
                    | KeyspaceRequest::Reaches(..) => {}
                    KeyspaceRequest::Status(answer) => {
                        let _ = answer.send(Status {
                            head: self.head,
                            configuration: 1,
                            log_index: self.index,
                            applied_index: self.index,
                            serving: true,
                            has_part: true,
                            leaseless_for: Duration::ZERO,
                            is_current: true,
                        });
                    }
                }
            }
            // Publish the changes to watchers before any client gets its answer.
            self.revisions.send_replace(self.kv.view().revision());
            self.views.send_replace(self.kv.view().clone());
            self.signals.on_change(self.kv.view());
            for (answer, done) in answers {
                let _ = answer.send(Ok(done));
            }
        }
    }

    fn apply(&mut self, command: &Command, expiry: &mut Expiry, now: quorate_model::Instant) -> Answer {
        self.index += 1;
        let Reply::Done(answer) = self.kv.apply(self.index, command) else { unreachable!("a command is done") };
        match (&answer.outcome, command) {
            (Ok(Done::LeaseGranted(term_ms)), Command::LeaseGrant { id, .. }) => expiry.granted(*id, *term_ms, now),
            (Ok(_), Command::LeaseRevoke(id)) => expiry.revoked(*id),
            _ => {}
        }
        answer
    }
}

/// How long to wait when no lease will end.
const IDLE: Duration = Duration::from_secs(3600);
