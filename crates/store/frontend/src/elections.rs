//! Elections: the leader is the client with the first place in a [queue](super::queue). The value of its key is what it
//! proclaims.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use quorate_kv::lock::{Claim, Place, holder, queue_of};
use quorate_kv::{Command, Done, EventKind, KeyValue, LeaseId, Revision, Span};
use quorate_model::{Wire, wire_struct};

use super::answers::{AnswerSender, Answers};
use super::auth::Action;
use super::queue::Withdraw;
use super::{Call, Error, Frontend, Reply, Request, WatchSpec};

/// The pause before an observer asks all members again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A new leader, or a new value that the leader proclaims.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderEvent {
    /// The store's revision.
    pub revision: Revision,
    /// The leader's key.
    pub leader: KeyValue,
}

impl Wire for LeaderEvent {
    wire_struct!(revision, leader);
}

/// A stream of the leaders of an election.
pub type Observed = Answers<LeaderEvent, Error>;

impl Frontend {
    /// Waits until the owner of the lease leads an election. If `lease` is 0, the node grants a new lease.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn campaign(
        &self,
        call: &Call,
        name: Bytes,
        lease: LeaseId,
        value: Bytes,
    ) -> Result<(Revision, Place), Error> {
        let lease = self.lease_or_new(call, lease).await?;
        match self.answer_or_forward(call, Request::Campaign { name, lease, value }).await? {
            Reply::Holds(revision, place) => Ok((revision, place)),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Replaces the value that the leader with this place proclaims.
    ///
    /// # Errors
    /// [`Error::ElectionNotLeader`] if the place is gone; see [`Error`].
    pub async fn proclaim(&self, call: &Call, place: Place, value: Bytes) -> Result<Revision, Error> {
        match self.answer_or_forward(call, Request::Proclaim(place, value)).await? {
            Reply::At(revision) => Ok(revision),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Reads the leader of an election.
    ///
    /// # Errors
    /// [`Error::ElectionNoLeader`] if the election has no leader; see [`Error`].
    pub async fn leader(&self, call: &Call, name: Bytes) -> Result<LeaderEvent, Error> {
        match self.answer_or_forward(call, Request::Leader(name)).await? {
            Reply::Leader(revision, leader) => Ok(LeaderEvent { revision, leader }),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Makes the leader with this place step down.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn resign(&self, call: &Call, place: Place) -> Result<Revision, Error> {
        match self.answer_or_forward(call, Request::Resign(place)).await? {
            Reply::At(revision) => Ok(revision),
            _ => Err(Error::UnexpectedReply),
        }
    }

    /// Reports the leaders of an election and the values that they proclaim. Leaders that follow each other quickly may
    /// be skipped, but the newest one is always reported.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if the call requires a leader and there is none.
    pub fn observe(&self, call: &Call, name: Bytes) -> Result<Observed, Error> {
        self.check_leader(call)?;
        let (here, call) = (self.clone(), call.clone());
        Ok(Answers::of(|sender| async move {
            let checked = here.authorize(&call, Action::ReadBelow(&name)).await?;
            let mut observer = Observer { sender, sent: None, frontend: &here, call: &call, name: &name };
            let observing = observer.observe(&checked);
            tokio::select! {
                ended = observing => ended,
                error = here.until_refused(&call, Action::ReadBelow(&name)) => Err(error),
            }
        }))
    }

    pub(super) async fn campaign_locally(&self, name: &Bytes, lease: LeaseId, value: &Bytes) -> Result<Reply, Error> {
        let claim = Claim::election(name, lease, value.clone());
        let (frontend, place, there) = self.frontend_of_queue(name)?.join(&claim).await?;
        let withdraw = Withdraw::on_drop(&frontend, &place);
        if there.is_some_and(|there| there != *value) {
            frontend.proclaim_locally(&place, value).await?;
        }
        let revision = frontend.wait_for_turn(&place).await?;
        withdraw.disarm();
        Ok(Reply::Holds(revision, place))
    }

    pub(super) async fn proclaim_locally(&self, place: &Place, value: &Bytes) -> Result<Reply, Error> {
        if place.key.is_empty() {
            return Err(Error::EmptyKey);
        }
        match self.frontend_of_place(&place.key)?.propose(Command::Txn(place.proclaim(value.clone()))).await? {
            (revision, Done::Txn(done)) if done.succeeded => Ok(Reply::At(revision)),
            (_, Done::Txn(_)) => Err(Error::ElectionNotLeader),
            _ => Err(Error::UnexpectedReply),
        }
    }

    pub(super) async fn leader_locally(&self, name: &Bytes) -> Result<Reply, Error> {
        let (revision, leader) = self.frontend_of_queue(name)?.current_leader(name).await?;
        Ok(Reply::Leader(revision, leader.ok_or(Error::ElectionNoLeader)?))
    }

    pub(super) async fn resign_locally(&self, place: &Place) -> Result<Reply, Error> {
        Ok(Reply::At(self.frontend_of_place(&place.key)?.leave(place).await?))
    }

    /// The key of the election's leader, and the revision at which it was read.
    async fn current_leader(&self, name: &[u8]) -> Result<(Revision, Option<KeyValue>), Error> {
        let view = self.view_for(false, Revision(0), || vec![Span::prefix(queue_of(name))]).await?;
        Ok((view.revision(), holder(&view, name)))
    }
}

/// Sends a client each leader of an election, and each value that the leader proclaims.
struct Observer<'o> {
    frontend: &'o Frontend,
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
        self.frontend.authorize(self.call, Action::ReadBelow(self.name)).await?;
        self.sent = Some(leader.clone());
        Ok(self.sender.send(LeaderEvent { revision, leader }).await?)
    }

    /// Observes the election wherever that is possible. While no member answers, this waits, unless the client requires a leader.
    async fn observe(&mut self, checked: &Call) -> Result<(), Error> {
        let (here, name) = (self.frontend, Bytes::copy_from_slice(self.name));
        loop {
            match self.observe_locally(here, &name).await {
                Err(Error::NoLeader | Error::TimedOut) if self.call.forwarded_for.is_none() => {}
                ended => return ended,
            }
            match self.observe_at_members(here, checked, &name).await {
                Err(Error::NoLeader) if !self.call.requires_leader => tokio::time::sleep(RETRY_INTERVAL).await,
                ended => return ended,
            }
        }
    }

    /// Observes the election at the other members of its keyspace, one after the other, until none of them answers.
    async fn observe_at_members(&mut self, frontend: &Frontend, call: &Call, name: &Bytes) -> Result<(), Error> {
        let number = frontend.number_of(&Span::prefix(queue_of(name)))?;
        let call = Call { forwarded_for: frontend.forwarded_for(number), ..call.clone() };
        let mut was_answered = true;
        while std::mem::take(&mut was_answered) {
            for peer in frontend.others_with(number) {
                let Ok(mut events) = frontend.observe_at(&peer, &call, name).await else { continue };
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
    async fn observe_locally(&mut self, here: &Frontend, name: &[u8]) -> Result<(), Error> {
        let prefix = queue_of(name);
        // The keys may have been moved to another keyspace before the watch in this one began. Then this watch would
        // never report anything.
        let has_moved = |frontend: &Frontend| -> Result<bool, Error> {
            Ok(here.number_of(&Span::prefix(prefix.clone()))? != frontend.number)
        };
        loop {
            let frontend = here.frontend_of_queue(name)?;
            let (revision, first) = frontend.current_leader(name).await?;
            let subscription = frontend.hub.open().await?;
            let Some(leader) = first else {
                // There is no leader. Wait until a client joins the queue, then check again.
                subscription.create(spec(Span::prefix(prefix.clone()), revision, false));
                while !has_moved(&frontend)? {
                    let answer = subscription.next().await?;
                    if answer.end.is_some() || !answer.events.is_empty() {
                        break;
                    }
                }
                continue;
            };
            let key = leader.key.clone();
            self.send(revision, leader).await?;
            subscription.create(spec(Span::Key(key), revision, true));
            'leads: while !has_moved(&frontend)? {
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

fn spec(span: Span, seen: Revision, deletes: bool) -> WatchSpec {
    WatchSpec {
        span,
        start: Some(Revision(seen.0 + 1)),
        watch_id: 0,
        prev_kv: false,
        puts: true,
        deletes,
        progress_notify: false,
        splits: false,
    }
}
