//! The rooms of large crates: each file or folder directly below `src` is one. The header of `lib.rs` or `main.rs` lists them in layers, one
//! to a line and the highest first. A room uses only rooms of lower layers, so that there are no cycles. Rooms that use each other stand in
//! parentheses, which may span lines.
//!
//! A name that the root re-exports counts as the room that it comes from. What the root itself defines is open to all rooms, and tests may
//! use any room.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// A crate with more lines must list its rooms.
const SMALL_CRATE_LINES_MAX: usize = 5_000;
/// The header has the block after these words.
const HEADING: &str = "The layers of rooms";

/// The texts of a crate's files, by their paths below `src`.
type Sources = BTreeMap<String, String>;

/// Where the header puts a room.
#[derive(Clone, Copy)]
struct Position {
    /// 0 is the highest.
    layer: usize,
    /// The same for all rooms in one pair of parentheses.
    unit: usize,
}

/// Adds a finding for each large crate without layers, and for each use of a room that does not go down.
pub fn check(root: &Path, files: &[PathBuf], findings: &mut Vec<String>) -> anyhow::Result<()> {
    let mut crates: BTreeMap<String, Sources> = BTreeMap::new();
    for file in files {
        let path = file.strip_prefix(root)?.to_string_lossy();
        if let Some((folder, inside)) = path.split_once("/src/") {
            crates.entry(folder.to_owned()).or_default().insert(inside.to_owned(), fs::read_to_string(file)?);
        }
    }
    for (folder, sources) in &crates {
        findings.extend(check_crate(sources).iter().map(|why| format!("{folder}: {why}")));
    }
    Ok(())
}

fn check_crate(sources: &Sources) -> BTreeSet<String> {
    let mut findings = BTreeSet::new();
    let root = sources.get("lib.rs").or(sources.get("main.rs")).map_or("", String::as_str);
    let Some(block) = root.split(HEADING).nth(1).and_then(|rest| rest.split("```").nth(1)) else {
        if sources.values().map(|text| text.lines().count()).sum::<usize>() > SMALL_CRATE_LINES_MAX {
            findings.insert(format!("it has over {SMALL_CRATE_LINES_MAX} lines: list \"{HEADING}\" in its header"));
        }
        return findings;
    };
    let positions = positions(block.trim_start_matches("text"));
    let rooms: BTreeSet<_> = sources.keys().filter_map(|path| room_of(path)).collect();
    for room in rooms.iter().filter(|room| !positions.contains_key(*room)) {
        findings.insert(format!("its header has no layer for the room {room}"));
    }
    for listed in positions.keys().filter(|listed| !rooms.contains(*listed)) {
        findings.insert(format!("its header lists {listed}, which is no room"));
    }
    let root = code_of(root);
    let exported = exported_from(&root, &rooms);
    for (path, text) in sources {
        let Some(from) = room_of(path).and_then(|room| positions.get(room)) else { continue };
        for name in names_of_root(&code_of(text), depth_of(path)) {
            let used = if rooms.contains(name) { name } else { exported.get(name).copied().unwrap_or_default() };
            if positions.get(used).is_some_and(|to| to.unit != from.unit && to.layer <= from.layer) {
                findings.insert(format!("{path} uses {used}, which is not in a lower layer of the crate's header"));
            }
        }
    }
    findings
}

fn positions(block: &str) -> BTreeMap<&str, Position> {
    let mut positions = BTreeMap::new();
    let mut next = Position { layer: 0, unit: 0 };
    let mut is_in_unit = false;
    for line in block.lines() {
        let rooms = line.trim_start_matches("//!").split('#').next().unwrap_or_default();
        for word in rooms.split_whitespace() {
            positions.insert(word.trim_matches(['(', ')']), next);
            is_in_unit = (is_in_unit || word.starts_with('(')) && !word.ends_with(')');
            next.unit += usize::from(!is_in_unit);
        }
        next.layer += usize::from(!is_in_unit);
    }
    positions
}

/// `None` for the root and for tests.
fn room_of(path: &str) -> Option<&str> {
    let path = path.trim_end_matches(".rs");
    let is_room = !["lib", "main"].contains(&path) && !path.split('/').any(|part| part == "tests");
    path.split('/').next().filter(|_| is_room)
}

/// How many times `super` leads from a file to the root.
fn depth_of(path: &str) -> usize {
    path.trim_end_matches("/mod.rs").split('/').count()
}

/// A file without its comments, and without the tests at its end.
fn code_of(text: &str) -> String {
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    lines.map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
}

/// The room of each name that the root imports.
fn exported_from<'c>(root: &'c str, rooms: &BTreeSet<&str>) -> BTreeMap<&'c str, &'c str> {
    let mut exported = BTreeMap::new();
    for rest in root.split("use ").skip(1) {
        let import = rest.split(';').next().unwrap_or_default().trim_start_matches("crate::");
        let room = first_name(import);
        if rooms.contains(room) {
            exported.extend(import.split(is_no_letter).filter(|name| !name.is_empty()).map(|name| (name, room)));
        }
    }
    exported
}

/// The names that `code` takes from the root: by `crate::`, or by `depth` times `super::`.
fn names_of_root(code: &str, depth: usize) -> Vec<&str> {
    let by_super = "super::".repeat(depth);
    let paths = code.split("crate::").skip(1).chain(code.split(&by_super).skip(1));
    paths.flat_map(first_names).collect()
}

/// The name with which a path begins, or the first name of each path in a list in braces.
fn first_names(path: &str) -> Vec<&str> {
    if !path.starts_with('{') {
        return vec![first_name(path)];
    }
    let mut names = Vec::new();
    let mut depth = 0;
    for (at, sign) in path.match_indices(['{', '}', ',']) {
        depth += i32::from(sign == "{") - i32::from(sign == "}");
        match depth {
            0 => break,
            1 if sign != "}" => names.push(first_name(path[at + 1..].trim_start())),
            _ => {}
        }
    }
    names
}

fn first_name(path: &str) -> &str {
    path.split(is_no_letter).next().unwrap_or_default()
}

fn is_no_letter(sign: char) -> bool {
    !sign.is_alphanumeric() && sign != '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "//! The layers of rooms:\n//! ```text\n//! http etcd # APIs\n//! (log\n//! store)\n//! config\n//! ```\n\
                        pub use http::{Page, Server};";

    /// The findings about a crate in which only one file has code.
    fn findings(path: &str, text: &str) -> String {
        let empty = ["http/mod.rs", "etcd.rs", "log.rs", "store.rs", "config.rs"].map(|path| (path, ""));
        let files = empty.into_iter().chain([("lib.rs", ROOT), (path, text)]);
        check_crate(&files.map(|(path, text)| (path.to_owned(), text.to_owned())).collect()).into_iter().collect()
    }

    #[test]
    fn a_room_uses_only_lower_layers_and_its_own_unit() {
        for (path, text) in [
            ("http/json.rs", "use crate::{config::{etcd, File}, Page};\n//! crate::etcd\nuse super::etcd;"),
            ("store.rs", "use super::log::Entry;\nmod tests {\nuse crate::http;"),
            ("config/tests.rs", "use crate::http;"),
        ] {
            assert_eq!(findings(path, text), "", "{text}");
        }
        for (path, text, why) in [
            ("store.rs", "use crate::http::json;", "store.rs uses http"),
            ("http/mod.rs", "super::etcd::call()", "uses etcd"),
            ("config/file.rs", "use super::super::log;", "uses log"),
            ("log.rs", "use crate::{\n    config::{A, B},\n    Server,\n};", "uses http"),
            ("wood.rs", "", "no layer for the room wood"),
            ("lib.rs", &ROOT.replace("config", "config wood"), "wood, which is no room"),
        ] {
            assert!(findings(path, text).contains(why), "{text}");
        }
    }

    #[test]
    fn only_a_small_crate_needs_no_layers() {
        assert_eq!(findings("lib.rs", ""), "");
        assert!(findings("lib.rs", &"\n".repeat(SMALL_CRATE_LINES_MAX + 1)).contains(HEADING));
    }
}
