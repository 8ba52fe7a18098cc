//! The stream of an election's leaders. The node that has the election's keys keeps its queue (`local/elections`).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_kv::lock::queue_of;
use quorate_kv::{EventKind, KeyValue, Revision, Span};

use crate::access::Gate;
use crate::auth::Action;
use crate::cluster::{LeaderStatus, Topology};
use crate::declined::Declined;
use crate::error::Error;
use crate::limits::{AnswerSender, Answers};
use crate::local::Queue;
use crate::peers::Peers;
use crate::request::{Call, LeaderEvent, WatchSpec};
use crate::stores::Stores;

/// The pause before an observer asks all members again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A stream of the leaders of an election.
pub type Observed = Answers<LeaderEvent, Error>;

/// Observes elections for clients.
#[derive(Clone)]
pub struct Elections {
    pub(crate) gate: Arc<Gate>,
    pub(crate) topology: Arc<Topology>,
    pub(crate) leader: Arc<LeaderStatus>,
    pub(crate) stores: Arc<Stores>,
    pub(crate) peers: Arc<Peers>,
}

impl Elections {
    /// Reports the leaders of an election and the values that they proclaim. Leaders that follow each other quickly may
    /// be skipped, but the newest one is always reported.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if the call requires a leader and there is none.
    pub fn observe(&self, call: &Call, name: Bytes) -> Result<Observed, Error> {
        self.leader.check(call)?;
        let (this, call) = (self.clone(), call.clone());
        Ok(Answers::of(|sender| async move {
            let checked = this.gate.authorize(&call, Action::ReadBelow(&name)).await?;
            let mut observer = Observer { sender, sent: None, elections: &this, call: &call, name: &name };
            let observing = observer.observe(&checked);
            tokio::select! {
                ended = observing => ended,
                error = this.gate.until_refused(&call, Action::ReadBelow(&name)) => Err(error),
            }
        }))
    }
}

/// Sends a client each leader of an election, and each value that the leader proclaims.
struct Observer<'o> {
    elections: &'o Elections,
    /// The client's call, which is checked again for each event.
    call: &'o Call,
    name: &'o [u8],
    sender: AnswerSender<LeaderEvent, Error>,
    /// The last event that was sent. When another node takes over, its stream begins with the same event, which is
    /// skipped.
    sent: Option<KeyValue>,
}

impl Observer<'_> {
    async fn send(&mut self, revision: Revision, leader: KeyValue) -> Result<(), Error> {
        if self.sent.as_ref() == Some(&leader) {
            return Ok(());
        }
        self.elections.gate.authorize(self.call, Action::ReadBelow(self.name)).await?;
        self.sent = Some(leader.clone());
        self.sender.send(LeaderEvent { revision, leader }).await
    }

    /// Observes the election wherever that is possible. While no member answers, this waits, unless the client requires a leader.
    async fn observe(&mut self, checked: &Call) -> Result<(), Error> {
        let name = Bytes::copy_from_slice(self.name);
        loop {
            match self.observe_locally(&name).await {
                // The errors are those of a node that is cut off.
                Err(Declined::NotHere | Declined::Refused(Error::NoLeader | Error::TimedOut))
                    if self.call.forwarded_for.is_none() => {}
                ended => return Ok(ended?),
            }
            match self.observe_at_members(checked, &name).await {
                Err(Error::NoLeader) if !self.call.requires_leader => tokio::time::sleep(RETRY_INTERVAL).await,
                ended => return ended,
            }
        }
    }

    /// Observes the election at the other members of its keyspace, one after the other, until none of them answers.
    async fn observe_at_members(&mut self, call: &Call, name: &Bytes) -> Result<(), Error> {
        let Elections { topology, peers, .. } = self.elections;
        let number = topology.number_of(&Span::prefix(queue_of(name)))?;
        let call = Call { forwarded_for: Some(number), ..call.clone() };
        let mut was_answered = true;
        while std::mem::take(&mut was_answered) {
            for peer in topology.others_with(number) {
                // A member that is paused or cut off does not end its stream.
                let opened = stream::once(peers.observe_at(&peer, &call, name));
                let mut events = pin!(opened.try_flatten().take_until(topology.until_left(number, peer.node)));
                while let Some(event) = events.next().await {
                    let LeaderEvent { revision, leader } = match event {
                        Ok(event) => event,
                        Err(error @ Error::Unsupported { .. }) => return Err(error),
                        Err(_) => break,
                    };
                    was_answered = true;
                    self.send(revision, leader).await?;
                }
            }
        }
        Err(Error::NoLeader)
    }

    /// Observes the election at this node.
    async fn observe_locally(&mut self, name: &[u8]) -> Result<(), Declined> {
        let Elections { topology, stores, .. } = self.elections;
        let prefix = queue_of(name);
        // The keys may have been moved to another keyspace before the watch in this one began. Then this watch would
        // never report anything.
        let has_moved = |queue: &Queue| -> Result<bool, Error> {
            Ok(topology.number_of(&Span::prefix(prefix.clone()))? != queue.store.number)
        };
        loop {
            let queue = Queue::named(stores, name)?;
            let (revision, first) = queue.first(name).await?;
            let subscription = queue.store.hub.open().await?;
            let Some(leader) = first else {
                // There is no leader. Wait until a client joins the queue, then check again.
                subscription
                    .create(WatchSpec { deletes: false, ..WatchSpec::after(Span::prefix(prefix.clone()), revision) });
                while !has_moved(&queue)? {
                    let answer = subscription.next().await?;
                    if answer.end.is_some() || !answer.events.is_empty() {
                        break;
                    }
                }
                continue;
            };
            let key = leader.key.clone();
            self.send(revision, leader).await?;
            subscription.create(WatchSpec::after(Span::Key(key), revision));
            'leads: while !has_moved(&queue)? {
                let answer = subscription.next().await?;
                if answer.end.is_some() {
                    break;
                }
                for event in answer.events {
                    if event.kind == EventKind::Delete {
                        break 'leads;
                    }
                    self.send(event.kv.mod_revision, event.kv).await?;
                }
            }
        }
    }
}
