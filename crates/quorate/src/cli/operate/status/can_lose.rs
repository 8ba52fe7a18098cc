//! What the cluster can lose right now, in words.

use quorate_gateway::v1::CanLose;

/// The warning if the node that was asked does not say.
pub const UNKNOWN: &str =
    "it is not known what the cluster can lose, so stop no node now. Ask again, or ask another node";

/// The advice if the node that was asked is of a release that names no cause.
const ANY_CAUSE: &str = "Start any node that `quorate node list` shows as down, wait for any joiner that `quorate chain show` has, or add nodes";

/// The answer, unless it is "nothing".
pub(super) fn answer(can_lose: &CanLose) -> Option<String> {
    let nodes = match can_lose.nodes {
        0 => return None,
        1 => "any one node".to_owned(),
        count => format!("any {count} nodes"),
    };
    let losable: Vec<_> = can_lose.zones.iter().filter(|zone| zone.can_lose).map(|zone| zone.zone.as_str()).collect();
    let zones = match losable.len() {
        0 => String::new(),
        len if len == can_lose.zones.len() => ", or any one zone".to_owned(),
        _ => format!(", or zone {}", losable.join(" or ")),
    };
    Some(format!("the cluster can lose {nodes}{zones}"))
}

/// A warning if the cluster can lose nothing, or not each of its zones. `name_of` names a keyspace by its number.
pub fn warning(can_lose: &CanLose, name_of: impl Fn(u32) -> String) -> Option<String> {
    let part = |keyspace: Option<u32>| {
        keyspace.map_or_else(|| "the `_system` log".to_owned(), |number| format!("keyspace {}", name_of(number)))
    };
    if can_lose.nodes == 0 {
        let advice = can_lose.advice.as_deref().unwrap_or(ANY_CAUSE);
        return Some(format!(
            "the cluster can lose nothing: {} has no copy to spare. {advice}",
            part(can_lose.keyspace)
        ));
    }
    let needed = can_lose.zones.iter().filter(|zone| !zone.can_lose && can_lose.zones.len() > 1);
    let losses: Vec<_> =
        needed.map(|zone| format!("the loss of zone {} would stop {}", zone.zone, part(zone.keyspace))).collect();
    let advice = if can_lose.zones.len() == 2 {
        "It takes three zones to survive the loss of any one"
    } else {
        "`quorate node list` shows whether nodes are down, and `quorate rebalance --dry-run` what would move and what is pinned"
    };
    (!losses.is_empty()).then(|| format!("{}. {advice}", losses.join("; ")))
}

#[cfg(test)]
mod tests {
    use quorate_gateway::v1::ZoneLoss;

    use super::*;

    /// The answer and the warning, if of the zones a, b, … those with `true` can be lost.
    fn said(nodes: usize, zones: &[bool]) -> [String; 2] {
        let loss =
            |(name, can_lose): (char, &bool)| ZoneLoss { zone: name.into(), can_lose: *can_lose, keyspace: None };
        let can_lose = CanLose {
            nodes,
            keyspace: Some(7),
            zones: ('a'..).zip(zones).map(loss).collect(),
            cause: None,
            advice: None,
        };
        [answer(&can_lose), warning(&can_lose, |number| number.to_string())].map(Option::unwrap_or_default)
    }

    #[test]
    fn only_nothing_and_a_needed_zone_among_several_are_warned_of() {
        assert_eq!(said(0, &[])[0], "");
        assert!(said(0, &[])[1].starts_with("the cluster can lose nothing: keyspace 7 has no copy to spare."));
        assert_eq!(said(1, &[false]), ["the cluster can lose any one node", ""]);
        assert_eq!(said(2, &[true; 3]), ["the cluster can lose any 2 nodes, or any one zone", ""]);
        let [answer, warning] = said(1, &[true, false, true]);
        assert_eq!(answer, "the cluster can lose any one node, or zone a or c");
        assert!(
            warning.starts_with("the loss of zone b would stop the `_system` log. `quorate node list`"),
            "{warning}"
        );
        assert!(
            said(1, &[false, false])[1].contains("; the loss of zone b would stop the `_system` log. It takes three")
        );
    }
}
