//! What the pure interpreter needs from outside: randomness and JSONata.

use std::sync::Arc;
use std::time::Duration;

use quorate_jsonata::{Sandbox, Usage};
use quorate_states_language::Host;
use serde_json::{Map, Value};

use crate::{Cluster, Error, time};

/// How much processor time all JSONata expressions of one step, or of one validation, may take together.
const JSONATA_TIME_MAX: Duration = Duration::from_secs(20);

pub(crate) struct NodeHost {
    cluster: Arc<dyn Cluster>,
    usage: Usage,
    sandbox: Option<Sandbox>,
    /// A stored definition was checked when it was created, and must stay valid.
    pub trusts_syntax: bool,
}

impl Host for NodeHost {
    fn random(&mut self) -> u64 {
        self.cluster.random()
    }

    fn jsonata(&mut self, expression: &str, bindings: &Map<String, Value>) -> Result<Option<Value>, String> {
        self.check_time()?;
        match &self.sandbox {
            Some(sandbox) => sandbox.evaluate(expression, bindings, &mut self.usage),
            None => quorate_jsonata::evaluate_here(expression, bindings),
        }
    }

    fn check_jsonata(&mut self, expression: &str) -> Result<(), String> {
        match &self.sandbox {
            _ if self.trusts_syntax => Ok(()),
            Some(sandbox) => self.check_time().and_then(|()| sandbox.check(expression, &mut self.usage)),
            None => quorate_jsonata::check_here(expression),
        }
    }
}

impl NodeHost {
    fn check_time(&self) -> Result<(), String> {
        let too_long = || {
            format!("the expressions of one step may take {} s of processor time together", JSONATA_TIME_MAX.as_secs())
        };
        (self.usage.time < JSONATA_TIME_MAX).then_some(()).ok_or_else(too_long)
    }

    /// Lets a result count, unless it rests on an expression that failed only because this node could not evaluate it.
    pub fn vouch<T>(self, result: T) -> Result<T, Error> {
        self.usage.accident.map_or(Ok(result), |why| Err(Error::Unavailable(why)))
    }
}

/// Gives the interpreter its randomness and JSONata.
pub struct Evaluator {
    pub(crate) cluster: Arc<dyn Cluster>,
    /// Without one, JSONata runs in this process.
    pub(crate) sandbox: Option<Sandbox>,
}

impl Evaluator {
    pub(crate) fn host(&self) -> NodeHost {
        let cluster = Arc::clone(&self.cluster);
        NodeHost { cluster, usage: Usage::default(), sandbox: self.sandbox.clone(), trusts_syntax: false }
    }

    /// Runs work that blocks or takes long on another thread.
    ///
    /// # Errors
    /// When the work panics, or the node stops.
    pub async fn with_host<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut dyn Host) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let mut host = self.host();
        let run = move || {
            let result = work(&mut host);
            host.vouch(result)
        };
        offload(run).await?
    }
}

pub(crate) async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    if time::is_virtual() {
        return Ok(work()); // a simulation has one thread
    }
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| Error::Unavailable("the work was cut off; the node's log says why".to_owned()))
}
