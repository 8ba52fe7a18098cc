//! Routing: an authorized request is carried out at this node or, if that ends with [`Declined::NotHere`], at another member of its keyspace.
//!
//! | file | what |
//! |------|------|
//! | `forwarding` | tries one member after the other, and decides when a request may be sent again |
//! | `ids` | the operation ids that make that safe for writes |

mod forwarding;
mod ids;

use std::sync::Arc;

use quorate_kv::{Command, Done, Span};
use quorate_logging::Stage;
use quorate_model::Feature;

use crate::cluster::Topology;
use crate::declined::Declined;
use crate::error::{Error, Pending};
use crate::local::Local;
use crate::peers::Peers;
use crate::queueing::{self, Steps};
use crate::request::{Call, Fits, RangeReply, RangeRequest, Reply, Request, Written, typed};
use forwarding::Forwarding;
use ids::InFlight;

/// Takes a request to a node that can answer it. It checks no permissions, and so is no part of the crate's interface.
#[derive(Clone)]
pub(crate) struct Router {
    pub local: Local,
    topology: Arc<Topology>,
    peers: Arc<Peers>,
    /// The forwarded writes that are still unanswered.
    in_flight: Arc<InFlight>,
}

impl Router {
    pub fn new(local: Local, topology: Arc<Topology>, peers: Arc<Peers>) -> Self {
        Self { local, topology, peers, in_flight: Arc::default() }
    }

    /// Answers any request.
    pub async fn answer(&self, call: &Call, request: &Request) -> Result<Reply, Error> {
        // Otherwise one member takes all steps of a wait.
        let takes_steps = || call.forwarded_for.is_none() && Feature::RoutedRequests.is_on(self.topology.level());
        match request {
            Request::Lock(wanted) if takes_steps() => {
                Box::pin(self.until_keyspace_known(request)).await;
                Ok(Box::pin(queueing::lock(self, call, wanted)).await?)
            }
            Request::Campaign { name, lease, value } if takes_steps() => {
                Box::pin(self.until_keyspace_known(request)).await;
                Ok(Box::pin(queueing::campaign(self, call, name, *lease, value)).await?)
            }
            _ => match self.local.answer(call, request).await {
                Err(Declined::NotHere) => self.forward(call, request.clone()).await,
                done => Ok(done?),
            },
        }
    }

    /// Answers a request of this node itself, with the type of reply that the request has.
    pub async fn ask<T: Fits<Reply>>(&self, request: Request) -> Result<T, Error> {
        typed(self.answer(&Call::of_node(), &request).await?)
    }

    /// Like [`Router::answer`] for a range, and without an allocation if this node answers.
    pub async fn range(&self, call: &Call, request: RangeRequest) -> Result<RangeReply, Error> {
        match self.local.range(call, &request).await {
            Err(Declined::NotHere) => typed(self.forward(call, Request::Range(request)).await?),
            done => Ok(done?),
        }
    }

    /// The same for a write. The result keeps the memory that was reserved for it.
    pub async fn change(&self, call: &Call, command: &Command) -> Result<Written<Done>, Error> {
        match self.local.change(call, command).await {
            Err(Declined::NotHere) => typed(self.forward(call, Request::Change(command.clone())).await?),
            done => Ok(done?),
        }
    }

    /// Forwards a request that this node has declined, unless another node has forwarded it here.
    fn forward<'a>(&'a self, call: &'a Call, request: Request) -> Pending<'a, Reply> {
        Box::pin(async move {
            if let Some(expected_number) = call.forwarded_for {
                let is_moved = request.shard().is_none()
                    && self.number_for(&request).is_ok_and(|number| number != expected_number);
                return Err(if is_moved { Error::KeysMoved } else { Error::NoLeader });
            }
            if !request.is_known_at(self.topology.level()) {
                // While the cluster is upgraded, only this node can answer.
                self.topology.awake(self.number_for(&request)?).await;
                return Ok(self.local.answer(call, &request).await?);
            }
            let _stage = Stage::Forward.enter();
            let waits = matches!(request, Request::Lock(_) | Request::Campaign { .. });
            let forwarding = Forwarding::new(self, call, request).run();
            if waits { self.local.stop.ends_wait(forwarding).await? } else { forwarding.await }
        })
    }

    /// The number of the keyspace that a request addresses.
    fn number_for(&self, request: &Request) -> Result<u32, Error> {
        match request {
            Request::CorruptAlarms(number) | Request::LowerAlarm(number, _) | Request::Maintain(number, _) => {
                Ok(*number)
            }
            Request::Internal(number, _) | Request::Branch(number, _) | Request::Leased(number, _) => Ok(*number),
            Request::CheckLease(check) => Ok(check.keyspace),
            _ => match request.shard() {
                Some(shard) => Ok(shard.number),
                None => self.topology.number_of(&Span::Key(request.key())),
            },
        }
    }
}

impl Steps for Router {
    fn topology(&self) -> &Topology {
        &self.topology
    }

    fn take<'a>(&'a self, call: &'a Call, step: &'a Request) -> Pending<'a, Reply, Declined> {
        Box::pin(async move {
            let answering = self.answer(call, step);
            let waits = matches!(step, Request::Turn(_));
            Ok(if waits { self.local.stop.ends_wait(answering).await? } else { answering.await }?)
        })
    }
}
