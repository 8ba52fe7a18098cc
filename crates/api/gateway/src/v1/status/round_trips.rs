//! `GET /v1/status/round-trips`: each node times an empty question to each other node. So a cut shows, also one in a single direction.
//!
//! The questions travel on the connections that carry forwarded requests, and a gateway answers them. Nothing is measured until a client
//! asks, since a round costs a message for each pair of nodes.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_frontend::Unanswered;
use quorate_model::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ANSWER_WITHIN, beyond_first_nodes, first_nodes};
use crate::service::Services;
use crate::survey::{Question, SilentNode, ask, ask_all};
use crate::v1::content::{Reply, Served};
use crate::v1::request::Head;
use crate::v1::request::Query;

/// How old the measurements may be, unless the client says.
const AGE_MAX: Duration = Duration::from_secs(5);
/// How often each pair is timed. The quickest counts, since the first may have to connect.
const ECHO_COUNT: usize = 2;

/// Asks a node to time its round trips to the others of these nodes.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::v1) struct RoundTrips {
    among: Vec<u32>,
}

/// Asks a node nothing.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::v1) struct Echo {}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(in crate::v1) struct RoundTrip {
    from: u32,
    to: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ms: Option<f64>,
    /// Why there is no time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RoundTripList {
    round_trips: Vec<RoundTrip>,
    /// The nodes that did not answer, and why.
    unanswered: Vec<SilentNode>,
}

/// Answers with the round trips, as JSON.
pub(super) async fn round_trips(services: &Services, head: &Head) -> Served<RoundTripList> {
    let age_max = Query::of(head)?.max_age()?.unwrap_or(AGE_MAX);
    let list = services.cached(age_max, |_| Box::pin(measure(services))).await;
    Ok(Reply::of(&*list))
}

async fn measure(services: &Services) -> RoundTripList {
    let question = RoundTrips { among: first_nodes(services.frontend()) };
    let answers = ask_all(services, question, 2 * ANSWER_WITHIN).await; // a node may wait for a silent one first
    let round_trips = answers.answered.into_iter().flat_map(|(_, round_trips)| round_trips).collect();
    RoundTripList { round_trips, unanswered: answers.unanswered }
}

impl Question for RoundTrips {
    const NAME: &'static str = "round-trips";
    type Answer = Vec<RoundTrip>;

    async fn answer(self, services: &Services) -> Result<Vec<RoundTrip>, String> {
        let from = services.frontend().cluster.me().0;
        if !self.among.contains(&from) {
            return Err(beyond_first_nodes());
        }
        let others: Vec<_> = self.among.into_iter().filter(|node| *node != from).map(NodeId).collect();
        let times = join_all(others.iter().map(|node| time(services, *node))).await;
        let row = |(NodeId(to), time): (NodeId, Result<Duration, Unanswered>)| RoundTrip {
            from,
            to,
            ms: time.as_ref().ok().map(|time| time.as_micros() as f64 / 1e3),
            reason: time.err().map(|why| why.to_string()),
        };
        Ok(others.into_iter().zip(times).map(row).collect())
    }
}

async fn time(services: &Services, node: NodeId) -> Result<Duration, Unanswered> {
    let mut quickest = Duration::MAX;
    for _ in 0..ECHO_COUNT {
        let began = Instant::now();
        ask(services, node, Echo {}, ANSWER_WITHIN).await?;
        quickest = quickest.min(began.elapsed());
    }
    Ok(quickest)
}

impl Question for Echo {
    const NAME: &'static str = "echo";
    type Answer = ();

    async fn answer(self, _: &Services) -> Result<(), String> {
        Ok(())
    }
}
