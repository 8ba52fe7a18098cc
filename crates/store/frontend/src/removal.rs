//! Removes a node, unless the others [cannot do without it](quorate_control::swami::Objection).
//!
//! A node counts as up if it answers now. Rejected: gossip, which calls a node alive for some seconds after its death.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_control::swami::placement::Part;
use quorate_control::swami::{Answer, Command, Objection, State};
use quorate_model::NodeId;
use quorate_node::keyspace::Refusal;
use tokio::time::{sleep, timeout};

use crate::cluster::Topology;
use crate::error::Pending;
use crate::peers::Peers;

/// How long a node may take to answer. It covers a new connection and a request at round trips of 300 ms.
const ANSWER_WITHIN: Duration = Duration::from_millis(1_500);
/// The pause before a node is asked again whose connection is not open yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// See the module. Its callers have checked permissions.
pub struct Removals {
    pub(crate) topology: Arc<Topology>,
    pub(crate) peers: Arc<Peers>,
}

/// Why a node was not removed, or why that is not known.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    /// The others cannot do without the node. Nothing changed, and the text says what to do.
    #[error("unhealthy cluster: {0}")]
    Needed(String),
    /// The `_system` log did not answer.
    #[error(transparent)]
    Undecided(#[from] Refusal),
}

impl Removals {
    /// Proposes `command`, which removes `node`. Clients of etcd stop the node when they have the answer. So if the `_system` log has no
    /// majority without the node's vote, the answer waits until the log has other members.
    ///
    /// # Errors
    /// See [`RemovalError`]. When the `_system` log itself refuses the command, that is an [`Answer`].
    pub fn remove(&self, node: NodeId, command: Command) -> Pending<'_, Answer, RemovalError> {
        Box::pin(async move {
            let cluster = match self.topology.decided_by_now().await {
                Some(newest) => newest,
                None => self.topology.decided().await?,
            };
            let up = self.up(&cluster.state).await;
            if let Some(objection) = cluster.state.objection_to_removal(node, &cluster.system, &up) {
                return Err(RemovalError::Needed(explanation(node, &objection)));
            }
            let answer = self.topology.decide(command).await?;
            if matches!(answer, Answer::Done { .. }) {
                let mut directory = self.topology.mounts.directory();
                let replaced =
                    directory.wait_for(|directory| !directory.state.needs_vote(node, &directory.system, &up));
                if !timeout(self.topology.patience(), replaced).await.is_ok_and(|replaced| replaced.is_ok()) {
                    return Err(Refusal::Unknown.into());
                }
            }
            Ok(answer)
        })
    }

    /// Waits until a node that is being removed holds nothing any more, and the cluster has forgotten it.
    pub async fn until_removed(&self, node: NodeId) {
        let _ = self.topology.mounts.directory().wait_for(|it| it.state.was_removed(node)).await; // or this node stops
    }

    async fn up(&self, state: &State) -> BTreeSet<NodeId> {
        let begun = state.nodes.iter().filter(|(_, known)| known.has_begun());
        let nodes: Vec<_> = begun.map(|(node, _)| *node).collect();
        let asked = nodes.into_iter().map(|node| async move { self.is_up(node).await.then_some(node) });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn is_up(&self, node: NodeId) -> bool {
        if node == self.topology.me() {
            return true;
        }
        let answers = async {
            while self.peers.exchange_terms(node, self.topology.keyspace.term()).await.is_none() {
                sleep(RETRY_INTERVAL).await;
            }
        };
        timeout(ANSWER_WITHIN, answers).await.is_ok()
    }
}

/// Keyspaces have only their numbers, since their names need another right.
fn explanation(NodeId(node): NodeId, Objection { part, absent }: &Objection) -> String {
    let part = match part {
        Part::System => "the `_system` log".to_owned(),
        Part::Keyspace(0) => "the default keyspace".to_owned(),
        Part::Keyspace(number) => format!("the keyspace with the number {number}"),
    };
    if absent.is_empty() {
        return format!(
            "no other node could take over {part} from node {node}. Add one with `quorate node join` first"
        );
    }
    let absent = Vec::from_iter(absent.iter().map(|absent| format!("node {}", absent.0))).join(", ");
    format!(
        "without node {node}, too few members of {part} would be up. Down, or still copying: {absent}. Start what is down, or remove \
         that first"
    )
}
