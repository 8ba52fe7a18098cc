//! What all APIs of a gateway share: the frontend, the client that is served, and the limit on calls that run at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::Request;
use quorate_etcd::rpc::{Kind, Rpc};
use quorate_frontend::auth::{Action, Caller};
use quorate_frontend::{Call, Error, Frontend};
use quorate_node::metrics::Metrics;
use quorate_workflow_host::Workflows;
use tonic::Code;

use super::grpc::Servers;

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
    servers: Servers,
}

impl Services {
    pub fn new(frontend: Frontend, workflows: Option<Workflows>) -> Self {
        let servers = Servers::new(frontend.clone());
        let shared = Shared { frontend, workflows, calls_in_flight: AtomicUsize::new(0), servers };
        Self(Arc::new(shared), Caller::default())
    }

    pub fn for_caller(&self, caller: Caller) -> Self {
        Self(Arc::clone(&self.0), caller)
    }

    pub fn for_sender<B>(&self, request: &Request<B>) -> Self {
        self.for_caller(Caller::of(request.headers(), request.extensions().get()))
    }

    /// The context of the client's requests to the frontend.
    pub fn call(&self) -> Call {
        Call { caller: self.1.clone(), ..Call::default() }
    }

    pub async fn authorize(&self, action: Action<'_>) -> Result<(), Error> {
        self.0.frontend.gate.authorize(&self.call(), action).await.map(drop)
    }

    pub fn metrics(&self) -> Arc<Metrics> {
        self.0.frontend.metrics.clone()
    }

    pub fn frontend(&self) -> &Frontend {
        &self.0.frontend
    }

    pub fn workflows(&self) -> Option<&Workflows> {
        self.0.workflows.as_ref()
    }

    pub fn servers(&self) -> &Servers {
        &self.0.servers
    }

    /// Admits a call, or returns `None` when too many are running. Calls that wait or stream do not count, since they take only memory
    /// while nothing happens.
    pub fn admit(&self, rpc: Rpc) -> Option<CallPermit> {
        let counted = rpc.kind() == Kind::Unary;
        if counted {
            if self.0.calls_in_flight.load(Ordering::Relaxed) >= self.0.frontend.limits.calls_max {
                return None;
            }
            self.0.calls_in_flight.fetch_add(1, Ordering::Relaxed);
        }
        self.0.frontend.metrics.calls_in_flight.inc();
        Some(CallPermit { shared: self.0.clone(), counted })
    }
}

/// The permission to serve a call. The call counts as running until this is dropped.
pub(super) struct CallPermit {
    shared: Arc<Shared>,
    counted: bool,
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        if self.counted {
            self.shared.calls_in_flight.fetch_sub(1, Ordering::Relaxed);
        }
        self.shared.frontend.metrics.calls_in_flight.dec();
    }
}

/// Counts the outcome of a call once: under its code, or as cancelled by the client if this is dropped before there is a code.
pub(super) struct CallOutcome {
    permit: Option<CallPermit>,
    pub rpc: Rpc,
}

impl CallOutcome {
    pub fn of(permit: CallPermit, rpc: Rpc) -> Self {
        Self { permit: Some(permit), rpc }
    }

    pub fn record(&mut self, code: Code) {
        if let Some(permit) = self.permit.take() {
            permit.shared.frontend.metrics.handled(self.rpc, code);
        }
    }

    /// Moves the duty to count to the code that finishes the call.
    pub fn hand_over(&mut self) -> Self {
        Self { permit: self.permit.take(), rpc: self.rpc }
    }
}

impl Drop for CallOutcome {
    fn drop(&mut self) {
        self.record(Code::Cancelled);
    }
}
