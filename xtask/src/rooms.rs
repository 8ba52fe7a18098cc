//! The rooms of the node's crate: each file or folder below `crates/store/node/src` is one. ARCHITECTURE.md lists them in layers, and a room
//! uses only rooms of lower layers, so that there are no cycles.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Context;

const CRATE: &str = "crates/store/node/src";
/// ARCHITECTURE.md has the block after these words.
const HEADING: &str = "The layers of rooms";

/// Adds a finding for each `use` that does not go down.
pub fn check(root: &Path, files: &[std::path::PathBuf], findings: &mut Vec<String>) -> anyhow::Result<()> {
    let text = fs::read_to_string(root.join("ARCHITECTURE.md")).context("ARCHITECTURE.md is missing")?;
    let block = text.split(HEADING).nth(1).and_then(|rest| rest.split("```").nth(1));
    let layers = layers(block.with_context(|| format!("ARCHITECTURE.md has no block after \"{HEADING}\""))?);
    for file in files {
        let Ok(inside) = file.strip_prefix(root.join(CRATE)) else { continue };
        let first = inside.iter().next().unwrap_or_default().to_string_lossy();
        let room = first.trim_end_matches(".rs");
        if !["lib", "main"].contains(&room) {
            let text = fs::read_to_string(file)?;
            findings.extend(upward(room, &text, &layers).map(|why| format!("{}: {why}", inside.display())));
        }
    }
    Ok(())
}

/// The layer of each room, from the top: 0 is the highest.
fn layers(block: &str) -> BTreeMap<&str, usize> {
    let lines = block.lines().map(|line| line.split('#').next().unwrap_or_default()).enumerate();
    lines.flat_map(|(at, line)| line.split_whitespace().map(move |room| (room, at))).collect()
}

/// What is wrong with what `text`, a file of `room`, uses.
fn upward<'t>(room: &'t str, text: &'t str, layers: &'t BTreeMap<&str, usize>) -> impl Iterator<Item = String> + 't {
    let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    let used = code.flat_map(|line| line.split("crate::").skip(1)).map(|rest| {
        let end = rest.find(|letter: char| !letter.is_alphanumeric() && letter != '_').unwrap_or(rest.len());
        &rest[..end]
    });
    used.filter(move |used| *used != room).filter_map(move |used| match (layers.get(room), layers.get(used)) {
        (None, _) => Some(format!("ARCHITECTURE.md has no layer for the room {room}")),
        (_, None) => Some(format!("it uses `crate::{used}`, which is no room of ARCHITECTURE.md")),
        (Some(from), Some(to)) if from >= to => {
            Some(format!("{room} uses {used}, which is not in a lower layer of ARCHITECTURE.md"))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_room_uses_only_lower_layers() {
        let layers = layers("\nhttp etcd   # protocols\nfrontend\nconfig\n");
        let findings = |room, text| upward(room, text, &layers).collect::<Vec<_>>();
        assert_eq!(findings("http", "use crate::frontend::Error;\n//! crate::etcd\nuse crate::http::json;"), [""; 0]);
        for (room, text, why) in [
            ("frontend", "use crate::http::json;", "frontend uses http"),
            ("http", "crate::etcd::call()", "http uses etcd"),
            ("http", "use crate::{frontend, config};", "no room"),
            ("wood", "use crate::config;", "no layer for the room wood"),
        ] {
            assert!(findings(room, text).concat().contains(why), "{text}");
        }
    }
}
