//! Chores of the repository: `cargo xtask gate | tidy | reference | lab | bpf | codegen`.

mod bpf;
#[cfg(feature = "codegen")]
mod codegen;
mod features;
mod rooms;
mod tidy;

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(about = "Chores of the repository")]
struct Cli {
    #[command(subcommand)]
    chore: Chore,
}

#[derive(Subcommand)]
enum Chore {
    /// What must be green before a commit: the same as `.ci/run quick`.
    Gate,
    /// Layering, file lengths, glossary, bans, reasons.
    Tidy,
    /// Writes the generated parts of the manual, and the console's types.
    Reference,
    /// Real clusters to which real faults happen.
    Lab {
        #[command(subcommand)]
        lab: Lab,
    },
    /// Builds the object of JLB's programs. Needs clang-14.
    Bpf {
        /// Only check that the object is what its source gives.
        #[arg(long)]
        check: bool,
    },
    /// Writes the code of the wire formats. Needs `--features codegen`.
    Codegen,
}

#[derive(Subcommand)]
enum Lab {
    /// All products together for hours, with TLS and users, under one fault after the other. Needs root, PostgreSQL and faketime.
    Soak {
        /// For how long.
        #[arg(long, default_value_t = 2.0)]
        hours: f64,
        /// Where chance begins.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The program from which the nodes are upgraded; by default the previous release, which is built once.
        #[arg(long, value_name = "PATH")]
        previous: Option<PathBuf>,
    },
    /// A fleet of JLB in network namespaces, under TCP load, while machines die. Needs root, clang-14, libbpf-dev and ethtool.
    #[command(disable_help_flag = true)]
    Jlb {
        /// --small, or options of `tests/run` such as --seed, --path or --json; --help lists them.
        #[arg(allow_hyphen_values = true)]
        flags: Vec<String>,
    },
}

fn main() -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("xtask lies in the repository")?;
    match Cli::parse().chore {
        Chore::Tidy => tidy::tidy(root),
        Chore::Reference => reference(root),
        Chore::Gate => gate(root),
        Chore::Lab { lab: Lab::Soak { hours, seed, previous } } => soak(root, hours, seed, previous.as_deref()),
        Chore::Lab { lab: Lab::Jlb { flags } } => jlb(root, &flags),
        Chore::Bpf { check: true } => bpf::check(root),
        Chore::Bpf { check: false } => bpf::write(root),
        Chore::Codegen => codegen(root),
    }
}

/// Builds what it takes and becomes it, so that Ctrl-C meets the lab itself, which cleans up.
fn soak(root: &Path, hours: f64, seed: u64, previous: Option<&Path>) -> anyhow::Result<()> {
    cargo(root, "build", &["build", "--release", "--workspace", "--bins"])?;
    let mut lab = outside_cargo(&root.join("tests/run").to_string_lossy());
    lab.args([
        "tests/soak/test_soak.py",
        "-s",
        "-q",
        "-m",
        "long",
        &format!("--hours={hours}"),
        &format!("--seed={seed}"),
    ]);
    if let Some(previous) = previous {
        lab.arg(format!("--previous={}", std::path::absolute(previous)?.display()));
    }
    Err(lab.current_dir(root).exec()).context("cannot run tests/run")
}

fn jlb(root: &Path, flags: &[String]) -> anyhow::Result<()> {
    cargo(root, "build", &["build", "--release"])?;
    let (small, others): (Vec<_>, Vec<_>) = flags.iter().partition(|flag| *flag == "--small");
    let marks = if small.is_empty() { "long" } else { "not long" };
    let mut lab = Command::new(root.join("tests/run"));
    lab.args(["tests/jlb/test_lab.py", "-s", "-v", "-m", marks]).args(others);
    Err(lab.current_dir(root).exec()).context("cannot run tests/run")
}

fn cargo(root: &Path, name: &str, words: &[&str]) -> anyhow::Result<()> {
    let status = outside_cargo(env!("CARGO")).args(words).current_dir(root).status().context("cannot run cargo")?;
    if !status.success() {
        bail!("{name} failed: cargo {}", words.join(" "));
    }
    Ok(())
}

/// A command without the variables that `cargo run` has set for xtask. The build script of ring watches them, so they would make everything
/// above it compile again.
fn outside_cargo(program: &str) -> Command {
    let mut command = Command::new(program);
    for (variable, _) in std::env::vars_os() {
        if variable.to_str().is_some_and(|it| it.starts_with("CARGO_PKG_") || it.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(variable);
        }
    }
    command
}

#[cfg(feature = "codegen")]
fn codegen(_: &Path) -> anyhow::Result<()> {
    codegen::run().map_err(|error| anyhow::anyhow!("{error}"))
}

#[cfg(not(feature = "codegen"))]
fn codegen(_: &Path) -> anyhow::Result<()> {
    bail!("run it as `cargo run -p xtask --features codegen -- codegen`")
}

fn reference(root: &Path) -> anyhow::Result<()> {
    let mut test = outside_cargo(env!("CARGO"));
    test.args(["test", "--release", "--workspace", "--test", "reference"]).env("UPDATE_EXPECT", "1");
    Err(test.current_dir(root).exec()).context("cannot run cargo")
}

fn gate(root: &Path) -> anyhow::Result<()> {
    let mut ci = outside_cargo("bash");
    ci.args([".ci/run", "quick"]).current_dir(root);
    Err(ci.exec()).context("cannot run bash")
}
