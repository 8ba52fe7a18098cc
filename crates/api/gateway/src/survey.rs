//! Puts one question to all nodes at once, this one included. `v1/questions` lists the questions.
//!
//! The node that a client asks checks the client's permissions; nodes trust each other. Questions and answers travel as JSON, so a later
//! release may add fields that have a default. Each question bounds the size of its answer.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_frontend::Unanswered;
use quorate_model::NodeId;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::service::Services;

/// Something that each node answers about itself.
pub(crate) trait Question: Clone + Serialize + DeserializeOwned {
    /// Names the question between nodes, so it never changes.
    const NAME: &'static str;
    /// What one node says.
    type Answer: Serialize + DeserializeOwned;

    /// This node's answer, or why it has none. It must not depend on the caller, since other nodes do not know the caller.
    fn answer(self, services: &Services) -> impl Future<Output = Result<Self::Answer, String>> + Send;
}

/// What the nodes said, in the order of their numbers.
pub(crate) struct Answers<T> {
    pub answered: Vec<(u32, T)>,
    pub unanswered: Vec<SilentNode>,
}

/// A node that is missing in an answer about all nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SilentNode {
    /// Its number.
    pub node: u32,
    /// Why it is missing, for people.
    pub reason: String,
}

impl SilentNode {
    pub(crate) fn new(node: u32, cause: Unanswered) -> Self {
        Self { node, reason: cause.to_string() }
    }
}

/// Asks all nodes, and waits at most `within` for them.
pub(crate) async fn ask_all<Q: Question>(services: &Services, question: Q, within: Duration) -> Answers<Q::Answer> {
    let topology = &services.frontend().topology;
    let mut nodes = topology.other_nodes();
    nodes.push(services.frontend().cluster.me());
    nodes.sort_unstable();
    let outcomes = join_all(nodes.iter().map(|node| ask(services, *node, question.clone(), within))).await;
    let mut answers = Answers { answered: Vec::new(), unanswered: Vec::new() };
    for (NodeId(node), outcome) in nodes.into_iter().zip(outcomes) {
        match outcome {
            Ok(answer) => answers.answered.push((node, answer)),
            Err(why) => answers.unanswered.push(SilentNode::new(node, why)),
        }
    }
    answers
}

/// Asks one node, which may be this one.
pub(crate) async fn ask<Q: Question>(
    services: &Services,
    node: NodeId,
    question: Q,
    within: Duration,
) -> Result<Q::Answer, Unanswered> {
    let frontend = services.frontend();
    if node == frontend.cluster.me() {
        let answer = timeout(within, question.answer(services)).await.map_err(|_| Unanswered::Late(within))?;
        return answer.map_err(Unanswered::Refused);
    }
    let answer = frontend.survey.ask(node, Q::NAME, encoded(&question), within).await?;
    serde_json::from_slice(&answer).map_err(|error| Unanswered::Refused(format!("its answer cannot be read: {error}")))
}

/// Answers the question of another node.
pub(crate) async fn respond<Q: Question>(services: &Services, question: &[u8]) -> Result<Bytes, String> {
    let question: Q =
        serde_json::from_slice(question).map_err(|error| format!("it cannot read the question: {error}"))?;
    let answer = question.answer(services).await?;
    Ok(encoded(&answer))
}

fn encoded(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("questions and answers have only text as keys").into()
}
