//! `cargo xtask tidy`: the rules that the compiler does not hold.
//!
//! | rule | where it is written down |
//! |------|--------------------------|
//! | crates depend only along the listed edges | ARCHITECTURE.md, the block after "The allowed edges" |
//! | rooms of large crates use only lower ones | each crate's header, the block after "The layers of rooms" |
//! | long files get a warning | [`FILE_LINES_MAX`] |
//! | every system in the glossary has a file | GLOSSARY.md |
//! | what must not be written is not written | [`BANS`], each with its reason |
//! | every dependency has a reason | deny.toml |
//! | the tests reuse the build of the binary | [`features`] |

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use crate::{features, rooms};

/// A longer file gets a warning. It does not fail, since a hard limit invites packing statements into lines.
const FILE_LINES_MAX: usize = 500;

const ONE_ROUTER: &str = "a node that is no member could not answer: send a `Request` through the gate";

/// What must not be written: a text, the folders it must not stand in, folders that are exempt, and why.
const BANS: &[Ban] = &[
    Ban {
        text: "HashMap",
        within: &["crates/core/model", "crates/core/protocols", "crates/store/control"],
        except: &[],
        why: "its order is chance; processes are deterministic: use BTreeMap",
    },
    Ban {
        text: "SystemTime",
        within: &["crates"],
        except: &["crates/core/runtime/src/clock.rs", "crates/core/logging/src/line.rs"],
        why: "only the runtime's clock and the log's timestamps read the wall clock, and nothing that must be right depends on it",
    },
    Ban {
        text: "thread::sleep",
        within: &["crates", "xtask"],
        except: &["crates/quorate/tests/cluster.rs", "crates/core/runtime/examples", "crates/store/storage/examples"],
        why: "waiting is for a condition, with a bound; the pause between two looks is in tests/cluster.rs",
    },
    Ban {
        text: ".breaking(",
        within: &["crates"],
        except: &[
            "crates/check/checker/tests",
            "crates/workflows/states-language/tests",
            "crates/check/herd-simulation/tests",
        ],
        why: "only tests make mutants",
    },
    Ban {
        text: ".ignoring_revisions(",
        within: &["crates"],
        except: &["crates/check/checker/tests"],
        why: "only tests make mutants",
    },
    Ban {
        text: "::ignoring_revisions",
        within: &["crates"],
        except: &["crates/check/checker/tests"],
        why: "only tests make mutants",
    },
    Ban {
        text: "Quorums::unchecked",
        within: &["crates"],
        except: &["crates/check/checker/tests"],
        why: "only tests make mutants",
    },
    Ban { text: "frontend.stores", within: &["crates/api"], except: &[], why: ONE_ROUTER },
    Ban { text: "frontend().stores", within: &["crates/api"], except: &[], why: ONE_ROUTER },
    Ban { text: "keyspace.keep_alive(", within: &["crates/api"], except: &[], why: ONE_ROUTER },
    Ban { text: "keyspace.propose(", within: &["crates/api"], except: &[], why: ONE_ROUTER },
    Ban { text: "keyspace.remaining(", within: &["crates/api"], except: &[], why: ONE_ROUTER },
    Ban { text: "todo!(", within: &["crates", "xtask"], except: &[], why: "what is not there is not called" },
    Ban { text: "#[ignore", within: &["crates", "xtask"], except: &[], why: "a test that does not run proves nothing" },
    Ban {
        text: ".unwrap()",
        within: &["crates", "xtask"],
        except: &[],
        why: "say why it cannot fail: expect(\"the sentence that is the proof\")",
    },
];

struct Ban {
    text: &'static str,
    within: &'static [&'static str],
    except: &'static [&'static str],
    why: &'static str,
}

/// Checks everything and prints every finding.
///
/// # Errors
/// When anything was found, or a file cannot be read.
pub fn tidy(root: &Path) -> anyhow::Result<()> {
    let mut findings = Vec::new();
    edges(root, &mut findings)?;
    glossary(root, &mut findings)?;
    reasons(root, &mut findings)?;
    features::check(root, &mut findings)?;
    let files = code_files(root)?;
    rooms::check(root, &files, &mut findings)?;
    for file in &files {
        check_file(root, file, &mut findings)?;
    }
    for finding in &findings {
        eprintln!("tidy: {finding}");
    }
    if findings.is_empty() {
        return Ok(());
    }
    bail!("{} findings", findings.len())
}

fn code_files(root: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut folders = vec![root.join("crates"), root.join("xtask"), root.join("tests"), root.join("fuzz")];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = fs::read_dir(&folder) else { continue }; // not every folder exists
        for entry in entries {
            let path = entry?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if path.is_dir() && name != "generated" && name != "target" {
                folders.push(path);
            } else if name.ends_with(".rs") {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

fn check_file(root: &Path, file: &Path, findings: &mut Vec<String>) -> anyhow::Result<()> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let name = file.strip_prefix(root).unwrap_or(file).to_string_lossy().replace('\\', "/");
    let lines = text.lines().count();
    if lines > FILE_LINES_MAX {
        eprintln!("tidy: warning: {name} has {lines} lines, more than {FILE_LINES_MAX}: does it hide a second role?");
    }
    if name == "xtask/src/tidy.rs" {
        return Ok(()); // the bans themselves
    }
    for ban in BANS {
        let inside = |folders: &[&str]| folders.iter().any(|folder| name.starts_with(folder));
        if !inside(ban.within) || inside(ban.except) {
            continue;
        }
        for (at, line) in text.lines().enumerate() {
            if line.contains(ban.text) && !line.trim_start().starts_with("//") {
                findings.push(format!("{name}:{} has `{}`: {}", at + 1, ban.text, ban.why));
            }
        }
    }
    Ok(())
}

/// The edges between our crates are those that ARCHITECTURE.md lists, no others.
fn edges(root: &Path, findings: &mut Vec<String>) -> anyhow::Result<()> {
    let text = fs::read_to_string(root.join("ARCHITECTURE.md")).context("ARCHITECTURE.md is missing")?;
    let block = text.split("The allowed edges").nth(1).and_then(|rest| rest.split("```").nth(1));
    let block = block.context("ARCHITECTURE.md has no block after \"The allowed edges\"")?;
    let allowed: BTreeSet<(String, String)> = block
        .lines()
        .filter_map(|line| line.split_once(" -> "))
        .flat_map(|(from, to)| to.split(", ").map(move |to| (from.trim().to_owned(), to.trim().to_owned())))
        .collect();
    for manifest in manifests(root)? {
        let text = fs::read_to_string(&manifest)?;
        let table: toml::Table = toml::from_str(&text).with_context(|| manifest.display().to_string())?;
        let name = table["package"]["name"].as_str().unwrap_or_default().to_owned();
        for section in ["dependencies", "dev-dependencies"] {
            let Some(dependencies) = table.get(section).and_then(|value| value.as_table()) else { continue };
            for to in dependencies.keys().filter(|to| to.starts_with("quorate")) {
                let folder = |package: &str| package.trim_start_matches("quorate-").to_owned();
                if !allowed.contains(&(folder(&name), folder(to))) {
                    findings.push(format!("{name} depends on {to}, an edge that ARCHITECTURE.md does not allow"));
                }
            }
        }
    }
    Ok(())
}

fn manifests(root: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut manifests = vec![root.join("xtask/Cargo.toml")];
    let mut folders = vec![root.join("crates")];
    while let Some(folder) = folders.pop() {
        let manifest = folder.join("Cargo.toml");
        if manifest.exists() {
            manifests.push(manifest);
        } else if folder.is_dir() {
            for entry in fs::read_dir(&folder)? {
                folders.push(entry?.path());
            }
        }
    }
    Ok(manifests)
}

/// Each row of the glossary names a file that exists.
fn glossary(root: &Path, findings: &mut Vec<String>) -> anyhow::Result<()> {
    let text = fs::read_to_string(root.join("GLOSSARY.md")).context("GLOSSARY.md is missing")?;
    for row in
        text.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| term") && !line.starts_with("| --"))
    {
        let cells: Vec<_> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [term, _, place] = cells[..] else {
            findings.push(format!("GLOSSARY.md: not three cells: {row}"));
            continue;
        };
        let paths: Vec<_> = place.split('`').skip(1).step_by(2).collect();
        if paths.is_empty() {
            findings.push(format!("GLOSSARY.md: {term} names no file"));
        }
        for path in paths {
            if !root.join(path).exists() {
                findings.push(format!("GLOSSARY.md: {term} names {path}, which does not exist"));
            }
        }
    }
    Ok(())
}

/// Each dependency of the workspace has a line with its reason in deny.toml.
fn reasons(root: &Path, findings: &mut Vec<String>) -> anyhow::Result<()> {
    let text = fs::read_to_string(root.join("Cargo.toml"))?;
    let table: toml::Table = toml::from_str(&text).context("Cargo.toml")?;
    let given = fs::read_to_string(root.join("deny.toml")).context("deny.toml is missing")?;
    let given: BTreeSet<_> =
        given.lines().filter_map(|line| line.strip_prefix("# ")?.split_once(": ")).map(|(name, _)| name).collect();
    let dependencies = table["workspace"]["dependencies"].as_table().context("no dependencies")?;
    for name in dependencies.keys().filter(|name| !name.starts_with("quorate")) {
        if !given.contains(name.as_str()) {
            findings.push(format!("deny.toml gives no reason for the dependency {name}: add a line `# {name}: why`"));
        }
    }
    Ok(())
}
