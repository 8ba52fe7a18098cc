//! `GET /v1/figures`: the rates, latencies, CPU and memory of all nodes in the last minutes. `GET /v1/figures/own` has only this node's.
//!
//! A gateway keeps a copy of each node's samples, and asks only for those that it lacks. So it still has the last minutes of a node that
//! has died, if a client has asked before. A client gets only new samples in the same way, with the `cursor` of its last answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_frontend::offload_message;
use quorate_node::figures::{INTERVAL, Sample, Samples};
use quorate_runtime::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::content::{Reply, Served};
use super::parameter::{MAX_AGE, Parameter, query};
use super::permission::Needs;
use super::request::Head;
use super::request::Query;
use super::route::routes;
use super::status::{AGE_MAX, ANSWER_WITHIN, beyond_first_nodes, first_nodes};
use crate::service::Services;
use crate::survey::{Question, SilentNode, ask_all};
use quorate_control::auth::Resource;
use std::future::ready;

const CURSOR: Parameter = query("after", "The `cursor` of an earlier answer, of any node: only later samples.");

routes! {
    |services, name, head, body|

    /// Show the rates, latencies, CPU and memory of all nodes in the last five minutes.
    listFigures: GET "/v1/figures" -> FigureList {
        needs: Needs::List(Resource::Node),
        run: list(services, head),
        parameters: &[CURSOR, MAX_AGE],
    }

    /// Show the same of the node that is asked.
    ///
    /// Any user may.
    listOwnFigures: GET "/v1/figures/own" -> FigureList {
        needs: Needs::Status,
        run: ready(own(services, head)),
        parameters: &[CURSOR],
    }
}

/// For each node, the time of the newest sample that somebody has. Sent to the nodes, it asks for the later ones.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct SamplesAfter {
    times_ms: BTreeMap<u32, u64>,
}

/// The samples of all nodes, as this gateway has fetched them.
#[derive(Default)]
struct Fetched {
    samples: BTreeMap<u32, Samples>,
    unanswered: Vec<SilentNode>,
}

#[derive(Serialize, JsonSchema)]
struct FigureList {
    /// The node that was asked.
    asked: u32,
    /// Its wall clock, since 1970.
    now_ms: u64,
    /// The time that one sample covers.
    interval_ms: u64,
    nodes: Vec<NodeFigures>,
    /// The nodes that did not answer, and why.
    unanswered: Vec<SilentNode>,
    /// What to give as `after` for the next samples.
    cursor: String,
}

#[derive(Serialize, JsonSchema)]
struct NodeFigures {
    node: u32,
    /// Oldest first.
    samples: Vec<Sample>,
}

async fn list(services: &Services, head: &Head) -> Served<FigureList> {
    let query = Query::of(head)?;
    let after = query.parsed("after", SamplesAfter::parse)?.unwrap_or_default();
    let age_max = query.max_age()?.unwrap_or(AGE_MAX);
    let fetched = services.cached(age_max, |last| Box::pin(fetch(services, last))).await;
    let asked = services.frontend().cluster.me().0;
    Ok(offload_message(move || {
        let of_node = |(&node, samples): (&u32, &Samples)| NodeFigures { node, samples: samples.after(after.of(node)) };
        as_json(asked, fetched.samples.iter().map(of_node).collect(), &fetched.unanswered, &after)
    })
    .await?)
}

fn own(services: &Services, head: &Head) -> Served<FigureList> {
    let after = Query::of(head)?.parsed("after", SamplesAfter::parse)?.unwrap_or_default();
    let node = services.frontend().cluster.me().0;
    Ok(as_json(node, vec![NodeFigures { node, samples: after.own_samples(services) }], &[], &after))
}

fn as_json(asked: u32, nodes: Vec<NodeFigures>, unanswered: &[SilentNode], after: &SamplesAfter) -> Reply<FigureList> {
    let place = |NodeFigures { node, samples }: &NodeFigures| {
        format!("{node}-{}", samples.last().map_or(after.of(*node), |newest| newest.time_ms))
    };
    let cursor = Vec::from_iter(nodes.iter().map(place)).join(".");
    let (now_ms, interval_ms) = (clock::wall_ms(), INTERVAL.as_millis() as u64);
    Reply::of(&FigureList { asked, now_ms, interval_ms, nodes, unanswered: unanswered.to_vec(), cursor })
}

async fn fetch(services: &Services, last: Option<Arc<Fetched>>) -> Fetched {
    let last = last.unwrap_or_default();
    let newest = |node| (node, last.samples.get(&node).and_then(Samples::newest_ms).unwrap_or(0));
    let times_ms: BTreeMap<_, _> = first_nodes(services.frontend()).into_iter().map(newest).collect();
    let answers = ask_all(services, SamplesAfter { times_ms: times_ms.clone() }, ANSWER_WITHIN).await;
    let silent = answers.unanswered.iter().map(|silent| (silent.node, Vec::new()));
    let mut samples = BTreeMap::new();
    for (node, new) in answers.answered.into_iter().chain(silent).filter(|(node, _)| times_ms.contains_key(node)) {
        let mut known = last.samples.get(&node).cloned().unwrap_or_default();
        new.into_iter().for_each(|sample| known.add(sample));
        samples.insert(node, known);
    }
    Fetched { samples, unanswered: answers.unanswered }
}

impl SamplesAfter {
    /// Reads a cursor, such as `1-1798363200000.2-1798363198000`.
    fn parse(text: &str) -> Result<Self, String> {
        let entry = |part: &str| {
            let (node, time_ms) = part.split_once('-')?;
            node.parse().ok().zip(time_ms.parse().ok())
        };
        let times_ms: Option<_> = text.split_terminator('.').map(entry).collect();
        let times_ms = times_ms.ok_or("this is no cursor: give the `cursor` of an earlier answer")?;
        Ok(Self { times_ms })
    }

    fn of(&self, node: u32) -> u64 {
        self.times_ms.get(&node).copied().unwrap_or(0)
    }

    fn own_samples(&self, services: &Services) -> Vec<Sample> {
        let frontend = services.frontend();
        frontend.metrics.figures.after(self.of(frontend.cluster.me().0))
    }
}

impl Question for SamplesAfter {
    const NAME: &'static str = "figures";
    type Answer = Vec<Sample>;

    async fn answer(self, services: &Services) -> Result<Vec<Sample>, String> {
        let is_asked = self.times_ms.contains_key(&services.frontend().cluster.me().0);
        if is_asked { Ok(self.own_samples(services)) } else { Err(beyond_first_nodes()) }
    }
}
