//! Finds out whether two endpoints belong to different clusters.
//!
//! | the endpoints | happens when |
//! |---------------|--------------|
//! | have different cluster ids | the old nodes return after `quorate recover` |
//! | have one id, and contradict each other about the nodes | they were founded under one name with different lists of members |

use quorate_gateway::v1::ChainList;

/// What an endpoint says about its cluster.
pub(super) struct ClusterView<'a> {
    pub endpoint: &'a str,
    pub cluster_id: u64,
    /// `None` if this user may not list the nodes.
    pub list: Option<&'a ChainList>,
}

/// A warning, if the claims cannot come from one cluster.
pub(super) fn warning(claims: &[ClusterView<'_>]) -> Option<String> {
    let mut pairs = claims.iter().flat_map(|one| claims.iter().map(move |other| (one, other)));
    if let Some((one, other)) = pairs.clone().find(|(one, other)| one.cluster_id != other.cluster_id) {
        let endpoints = |id| {
            let of_cluster = claims.iter().filter(|claim| claim.cluster_id == id);
            of_cluster.map(|claim| claim.endpoint).collect::<Vec<_>>().join(", ")
        };
        return Some(format!(
            "these endpoints belong to different clusters, which hold different data: {:x} has {}, and {:x} has {}. Give clients the \
             endpoints of one cluster. After `quorate recover`, stop the nodes of the old one",
            one.cluster_id,
            endpoints(one.cluster_id),
            other.cluster_id,
            endpoints(other.cluster_id)
        ));
    }
    pairs.find_map(|(one, other)| {
        let why = contradiction(one.list?, other.list?)?;
        Some(format!(
            "{} and {} seem to belong to different clusters under one name: {why}. Compare `quorate node list` on both, and stop the \
             nodes that do not belong to yours",
            one.endpoint, other.endpoint
        ))
    })
}

fn contradiction(one: &ChainList, other: &ChainList) -> Option<String> {
    let peer = |list: &ChainList, node| list.nodes.iter().find(|row| row.node == node).map(|row| row.peer.clone());
    // Numbers are never reused, so a node that `one` has seen added, and does not list, can only have been removed.
    let mut known_by_then = other.nodes.iter().filter(|row| row.added.is_some_and(|added| added <= one.revision));
    if let Some(row) = known_by_then.find(|row| peer(one, row.node).is_none()) {
        return Some(format!(
            "only the second has node {} (unless it has not heard that this node was removed)",
            row.node
        ));
    }
    // One node may have moved a moment ago, but hardly both.
    let is_elsewhere = |node| peer(one, node).zip(peer(other, node)).is_some_and(|(here, there)| here != there);
    (is_elsewhere(one.asked) && is_elsewhere(other.asked))
        .then(|| format!("they have different addresses for node {}", one.asked))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// What the node `asked` knows at `revision`: each node with its address and the revision at which it was added.
    fn list(asked: u32, revision: u64, nodes: &[(u32, &str, u64)]) -> ChainList {
        let row = |(node, peer, added): &(u32, &str, u64)| json!({ "node": node, "peer": peer, "client": "", "wanted": "", "added": added });
        let nodes: Vec<_> = nodes.iter().map(row).collect();
        let list = json!({ "asked": asked, "revision": revision, "system": [], "nodes": nodes, "chains": [] });
        serde_json::from_value(list).expect("a list")
    }

    fn warns(one: &ChainList, other: &ChainList) -> bool {
        warning(&[one, other].map(|list| ClusterView { endpoint: "e", cluster_id: 1, list: Some(list) })).is_some()
    }

    #[test]
    fn a_node_that_is_behind_is_not_taken_for_another_cluster() {
        let founded = list(1, 5, &[(1, "a", 1), (2, "b", 1)]);
        assert!(!warns(&founded, &list(3, 9, &[(1, "a", 1), (2, "b", 1), (3, "c", 7)])), "node 3 joined later");
        assert!(!warns(&founded, &list(2, 9, &[(1, "a", 1), (2, "moved", 1)])));
        assert!(!warns(&founded, &list(2, 0, &[])), "it knows nothing yet");
        assert!(warns(&founded, &list(2, 3, &[(1, "a", 1), (2, "b", 1), (3, "c", 1)])), "other founders");
        assert!(warns(&founded, &list(2, 5, &[(1, "x", 1), (2, "y", 1)])), "the same numbers on other machines");
    }
}
