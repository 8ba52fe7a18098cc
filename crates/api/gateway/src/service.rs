//! What all APIs of a gateway share: the frontend, the client that is served, and the limit on calls that run at once.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use http::Request;
use quorate_etcd::rpc::{Kind, Rpc};
use quorate_frontend::auth::{Action, Caller};
use quorate_frontend::{Call, Error, Frontend};
use quorate_workflow_host::Workflows;
use tonic::Code;

use crate::answer_cache::AnswerCache;
use crate::permission;

/// How long the request of a unary call may take to arrive.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_secs(50);
pub(super) const TOO_SLOW: &str = "the request did not arrive in time";

/// All services of a gateway, and the client that they serve.
#[derive(Clone)]
pub(super) struct Services(Arc<Shared>, Caller);

struct Shared {
    frontend: Frontend,
    workflows: Option<Workflows>,
    calls_in_flight: AtomicUsize,
    answers: AnswerCache,
}

impl Services {
    pub fn new(frontend: Frontend, workflows: Option<Workflows>) -> Self {
        let shared =
            Shared { frontend, workflows, calls_in_flight: AtomicUsize::new(0), answers: AnswerCache::default() };
        Self(Arc::new(shared), Caller::default())
    }

    pub fn for_caller(&self, caller: Caller) -> Self {
        Self(Arc::clone(&self.0), caller)
    }

    /// See [`Caller::admitted`].
    pub fn admitted(&self) -> Self {
        self.for_caller(self.1.clone().admitted())
    }

    pub fn for_sender<B>(&self, request: &Request<B>) -> Self {
        self.for_caller(Caller::of(request.headers(), request.extensions().get()))
    }

    /// The context of the client's requests to the frontend.
    pub fn call(&self) -> Call {
        Call { caller: self.1.clone(), ..Call::default() }
    }

    /// Where the client's connection comes from.
    pub fn client(&self) -> Option<SocketAddr> {
        self.1.address()
    }

    /// Counts a request for the rate of its user, and returns the services for its steps.
    pub fn enter(&self, action: Option<Action<'_>>) -> Result<Self, Error> {
        if is_free(action) {
            return Ok(self.clone());
        }
        Ok(self.for_caller(self.0.frontend.gate.enter(self.1.clone(), 0)?))
    }

    /// The same for a call of etcd's API.
    pub fn enter_rpc(&self, rpc: Rpc) -> Result<Self, Error> {
        if permission::keeps_or_frees(rpc) { Ok(self.clone()) } else { self.enter(permission::action(rpc)) }
    }

    pub async fn authorize(&self, action: Action<'_>) -> Result<(), Error> {
        self.0.frontend.gate.authorize(&self.call(), action).await.map(drop)
    }

    pub fn frontend(&self) -> &Frontend {
        &self.0.frontend
    }

    pub fn workflows(&self) -> Option<&Workflows> {
        self.0.workflows.as_ref()
    }

    /// See [`AnswerCache::get`]. All clients of this gateway share the result, so it must not depend on the caller.
    pub async fn cached<T: Send + Sync + 'static, F: Future<Output = T>>(
        &self,
        age_max: Duration,
        gather: impl FnOnce(Option<Arc<T>>) -> F,
    ) -> Arc<T> {
        self.0.answers.get(age_max, gather).await
    }

    /// Counts a call, and admits it unless too many are running. The limit leaves out calls that wait or stream, since they take only
    /// memory while nothing happens.
    pub fn admit(&self, rpc: Rpc) -> Result<CallOutcome, Error> {
        let Shared { frontend, calls_in_flight, .. } = &*self.0;
        frontend.metrics.started(rpc);
        if rpc.kind() == Kind::Unary {
            if calls_in_flight.load(Ordering::Relaxed) >= frontend.limits.calls_max {
                frontend.metrics.handled(rpc, Code::ResourceExhausted);
                return Err(Error::TooManyRequests);
            }
            calls_in_flight.fetch_add(1, Ordering::Relaxed);
        }
        frontend.metrics.calls_in_flight.inc();
        Ok(CallOutcome { running: Some(Arc::clone(&self.0)), rpc, began: Instant::now() })
    }
}

/// Whether a request does not count for the rate of its user. Logging in is free, and so is what only root may do, who must be able to lift
/// a rate.
pub(super) fn is_free(action: Option<Action<'_>>) -> bool {
    matches!(action, Some(Action::Public | Action::Administer(_) | Action::Diagnose(_)))
}

/// Counts a call as running, and then its outcome and its time once: under its code, or as cancelled by the client if this is dropped before there is
/// a code.
pub(super) struct CallOutcome {
    running: Option<Arc<Shared>>,
    rpc: Rpc,
    began: Instant,
}

impl CallOutcome {
    pub fn record(&mut self, code: Code) {
        let Some(shared) = self.running.take() else { return };
        shared.frontend.metrics.handled(self.rpc, code);
        shared.frontend.metrics.took(self.rpc, self.began.elapsed());
        if self.rpc.kind() == Kind::Unary {
            shared.calls_in_flight.fetch_sub(1, Ordering::Relaxed);
        }
        shared.frontend.metrics.calls_in_flight.dec();
    }

    /// Moves the duty to count to the code that finishes the call.
    pub fn hand_over(&mut self) -> Self {
        Self { running: self.running.take(), rpc: self.rpc, began: self.began }
    }
}

impl Drop for CallOutcome {
    fn drop(&mut self) {
        self.record(Code::Cancelled);
    }
}

/// The header with which a request says in which trace it is made.
pub(crate) fn trace_parent(headers: &http::HeaderMap) -> Option<String> {
    headers.get("traceparent")?.to_str().ok().map(str::to_owned)
}
