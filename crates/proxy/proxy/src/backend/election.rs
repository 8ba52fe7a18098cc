//! A service whose requests go only to the leader of an election.
//!
//! 1. Under the backend's lock, the balancer deposes one leader before it learns of the next, so no two targets ever have places to give.
//! 2. A request that has a place asks for the term of *its own target*. A target that does not lead has none, so it never sees the fence
//!    of its successor, however long the request has waited.
//! 3. A term that ends wakes all that hold it: connections close, and attempts that have sent nothing turn to the next leader.
//!
//! While nobody leads, requests wait in the surge queue. A leader that has died still leads until its lease ends, so a request that cannot
//! reach it tries again for as long as it could have waited there.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate_events::Kind;
use quorate_service_catalog::report::{ServiceReport, TargetState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{Backend, Downfall, LiveTarget, Reservation, State};
use crate::events;

/// The pause before a leader that cannot be reached is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Who leads, and by which right.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lead {
    /// The address of the target.
    pub address: String,
    /// A number that grows with each leader.
    pub fence: u64,
    /// The value of the header `Quorate-Fence`.
    pub token: String,
}

/// The time in which one target leads with one fence, as far as this proxy knows.
pub struct Term {
    /// Who leads.
    pub lead: Lead,
    is_over: watch::Sender<bool>,
}

impl Term {
    /// Whether another target leads, or none.
    pub fn is_over(&self) -> bool {
        *self.is_over.borrow()
    }

    async fn ended(&self) {
        let _ = self.is_over.subscribe().wait_for(|is_over| *is_over).await; // the sender is in `self`
    }
}

/// The election of one service.
pub(super) struct Election {
    name: String,
    /// The present term, or why there is none.
    term: Result<Arc<Term>, String>,
}

impl Election {
    fn term_of(&self, target: &LiveTarget) -> Option<&Arc<Term>> {
        self.term.as_ref().ok().filter(|term| term.lead.address == target.address)
    }

    /// Adds to the targets' reports who leads, or why nobody does.
    pub fn explain(&self, report: &mut ServiceReport) {
        let vacancy = match self.term.as_ref().map(|term| &term.lead) {
            Ok(lead) => match report.targets.iter_mut().find(|target| target.address == lead.address) {
                Some(leader) => return leader.fence = Some(lead.fence),
                None => format!("{} leads the election {}, and is no target: add it", lead.address, self.name),
            },
            Err(why) => why.clone(),
        };
        for standby in report.targets.iter_mut().filter(|target| target.state == TargetState::Standby) {
            standby.reason.clone_from(&vacancy);
        }
    }
}

impl Drop for Election {
    fn drop(&mut self) {
        if let Ok(term) = &self.term {
            term.is_over.send_replace(true);
        }
    }
}

impl State {
    /// Follows the setting `election`. The targets may have changed, too.
    pub(super) fn configure_election(&mut self, name: Option<&str>, now: Duration) {
        if self.election.as_ref().map(|election| &*election.name) != name {
            let unheard = |name| Err(format!("the cluster has not said yet who leads the election {name}"));
            self.election = name.map(|name| Election { name: name.to_owned(), term: unheard(name) });
        }
        self.seat_leader(now);
    }

    fn seat_leader(&mut self, now: Duration) {
        let Some(election) = &self.election else { return };
        let targets = self.ledger.targets();
        let leaders = targets.iter().filter(|target| election.term_of(target).is_some());
        self.balancer.on_leader(&Vec::from_iter(leaders.map(|target| target.slot)), now);
    }
}

impl Backend {
    /// Takes note of who leads the election `name`, or of why nobody does.
    pub fn on_election(&self, name: &str, lead: Result<Lead, String>) {
        let (now, service) = (self.now(), &*self.name);
        let is_news = self.with_state(|state| {
            let Some(election) = state.election.as_ref().filter(|election| election.name == name) else { return false };
            if election.term.as_ref().map(|term| &term.lead) == lead.as_ref() {
                return false;
            }
            let term = lead.clone().map(|lead| Arc::new(Term { lead, is_over: watch::Sender::new(false) }));
            state.election = Some(Election { name: name.to_owned(), term });
            state.seat_leader(now);
            if let Ok(Lead { address, fence, .. }) = &lead {
                let reason = format!("it leads the election {name}, with the fence {fence}");
                events::of_target(Kind::TargetElected, service, address, "is the leader", &reason);
            }
            state.review(service);
            true
        });
        match lead {
            Ok(Lead { address, fence, .. }) if is_news => {
                tracing::info!(service, target = address, fence, "a target leads the election");
            }
            Err(cause) if is_news => tracing::warn!(service, cause, "no target leads the election"),
            _ => {}
        }
    }

    /// Gives a reservation the term of its target. False if the target has lost the lead since it gave the place.
    pub(super) fn enter_term(&self, reservation: &mut Reservation) -> bool {
        self.with_state(|state| {
            let Some(election) = &state.election else { return true };
            reservation.term = election.term_of(reservation.target()).cloned();
            reservation.term.is_some()
        })
    }

    /// After an attempt that a leader has not seen: waits a moment for the next leader, and says whether to try again.
    ///
    /// `since` is when the first such attempt of the request failed. The request keeps its place meanwhile, so limits count it.
    pub async fn awaits_leader(&self, term: &Term, since: &mut Option<Instant>) -> bool {
        let since = *since.get_or_insert_with(Instant::now);
        if term.is_over() {
            return true;
        }
        let queue = self.with_state(|state| state.balancer.settings().queue);
        if queue.length_max == 0 || since.elapsed() >= queue.wait_max {
            return false;
        }
        let _ = timeout(RETRY_PAUSE, term.ended()).await; // either is a reason to try again
        true
    }
}

impl Reservation {
    /// The term in which its target leads, if the service follows an election.
    pub fn term(&self) -> Option<&Arc<Term>> {
        self.term.as_ref()
    }

    /// What ends the request or connection: a health check with `close_on_down`, or `grace` after the end of its term.
    pub fn downfall(&self, grace: Duration) -> Option<Downfall> {
        let by_check = self.target().downfall();
        let Some(term) = self.term.clone() else { return by_check };
        Some(Downfall(Some(Box::pin(async move {
            let mut by_check = by_check;
            let checked = poll_fn(|cx| {
                let is_down = by_check.as_mut().is_some_and(|downfall| downfall.has_happened(cx));
                if is_down { Poll::Ready(()) } else { Poll::Pending }
            });
            let deposed = async {
                term.ended().await;
                if !grace.is_zero() {
                    sleep(grace).await;
                }
            };
            tokio::select! {
                () = checked => {}
                () = deposed => {}
            }
        }))))
    }

    /// Lets the opening of a connection fail when the term ends. The machine of a former leader may never answer.
    pub fn while_leading<T>(
        &self,
        mut opening: Pin<&mut impl Future<Output = io::Result<T>>>,
    ) -> impl Future<Output = io::Result<T>> {
        let mut ended = self.term.as_ref().map(|term| Box::pin(term.ended()));
        poll_fn(move |cx| {
            if ended.as_mut().is_some_and(|ended| ended.as_mut().poll(cx).is_ready()) {
                return Poll::Ready(Err(io::Error::other("it has lost the lead")));
            }
            opening.as_mut().poll(cx)
        })
    }
}
