//! The requests below `/v1/dev/`, as `dev` answers them. A node checks who asks, and passes the request on over its `line`. So TLS, logins
//! and the check of origins are those of every other request, and `dev` opens no port.
//!
//! | request | does |
//! |---------|------|
//! | `GET faults` | lists the faults |
//! | `POST faults` | causes one |
//! | `DELETE faults`, `DELETE faults/NODE` | heals all, or those of one node |
//! | `GET tour` | shows the steps of the tour, with their evidence; only in the demo |
//! | `POST tour/STEP` | begins a step |

use std::rc::Rc;
use std::time::Duration;

use http::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::faults::Fault;
use super::tour::Tour;

pub const FAULTS_PATH: &str = "/v1/dev/faults";
pub const TOUR_PATH: &str = "/v1/dev/tour";
/// A node that has asked for its own end gets this time to send the answer, from the moment at which it has the answer in hand.
pub const ANSWER_GRACE: Duration = Duration::from_millis(200);

/// A request that a node has allowed.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    pub method: String,
    /// What follows `/v1/dev/`.
    pub path: String,
    pub body: String,
}

/// Why nothing was done.
#[derive(Debug)]
pub struct Refusal(pub StatusCode, pub String);

impl Refusal {
    pub fn bad_request(why: String) -> Self {
        Self(StatusCode::BAD_REQUEST, why)
    }
}

/// The answer to all requests about faults.
#[derive(Debug, Serialize, Deserialize)]
pub struct FaultList {
    /// The node that answered.
    pub asked: u32,
    /// The nodes of `dev` have the numbers from 1 to this.
    pub node_count: u32,
    pub faults: Vec<ShownFault>,
}

/// A fault that is in force.
#[derive(Debug, Serialize, Deserialize)]
pub struct ShownFault {
    /// Its `duration_ms` is the time that it has left.
    pub fault: Fault,
    /// A sentence for people.
    pub message: String,
}

/// What the supervisor of the nodes is to do with the faults.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    None,
    Add(Fault),
    /// Those of one node, or all.
    Heal(Option<u32>),
}

/// A change, the node that asks for it, and where the answer goes.
pub struct Order {
    pub change: Change,
    pub asked: u32,
    pub answer: oneshot::Sender<Result<FaultList, Refusal>>,
}

/// The way to the supervisor of the nodes.
#[derive(Clone)]
pub struct Orders(pub mpsc::Sender<Order>);

impl Orders {
    /// Returns when the change is in force, unless it stops the node that has asked.
    pub async fn give(&self, change: Change, asked: u32) -> Result<FaultList, Refusal> {
        let (answer, answered) = oneshot::channel();
        let _ = self.0.send(Order { change, asked, answer }).await; // then the answer is dropped too
        let is_stopping = |_| Refusal(StatusCode::SERVICE_UNAVAILABLE, "`quorate dev` is stopping".to_owned());
        answered.await.map_err(is_stopping)?
    }
}

/// Answers the requests.
#[derive(Clone)]
pub struct Control {
    pub orders: Orders,
    pub tour: Option<Rc<Tour>>,
}

impl Control {
    /// The status and the JSON for a request that has reached the node `asked`.
    pub async fn answer(&self, request: &Request, asked: u32) -> (StatusCode, Value) {
        match self.route(request, asked).await {
            Ok(answer) => (StatusCode::OK, answer),
            Err(Refusal(status, why)) => (status, json!({ "error": why })),
        }
    }

    async fn route(&self, Request { method, path, body }: &Request, asked: u32) -> Result<Value, Refusal> {
        let change = match (method.as_str(), &Vec::from_iter(path.split('/'))[..], &self.tour) {
            ("GET", ["faults"], _) => Change::None,
            ("POST", ["faults"], _) => Change::Add(parsed(body)?),
            ("DELETE", ["faults"], _) => Change::Heal(None),
            ("DELETE", ["faults", node], _) => Change::Heal(Some(parsed(node)?)),
            ("GET", ["tour"], Some(tour)) => return Ok(json!(tour.progress())),
            ("POST", ["tour", step], Some(tour)) => {
                tour.begin(step, parsed(if body.is_empty() { "{}" } else { body })?, asked)?;
                return Ok(json!(tour.progress()));
            }
            _ => return Err(Refusal(StatusCode::NOT_FOUND, format!("there is no {method} /v1/dev/{path}"))),
        };
        Ok(json!(self.orders.give(change, asked).await?))
    }
}

fn parsed<T: DeserializeOwned>(text: &str) -> Result<T, Refusal> {
    serde_json::from_str(text).map_err(|error| Refusal::bad_request(format!("the request is not understood: {error}")))
}
