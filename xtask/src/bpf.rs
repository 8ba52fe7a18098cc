//! `cargo xtask bpf`: builds the object of JLB's programs. It is checked in, so that `cargo build` needs no clang.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// Another version would make other bytes.
const CLANG: &str = "clang-14";
const FLAGS: &str =
    "-O2 -g -Wall -Wextra -Werror -target bpfel -mcpu=v3 -fno-strict-aliasing -fdebug-compilation-dir=.";

/// Builds the object, and returns where it is checked in.
fn build(root: &Path) -> anyhow::Result<(std::path::PathBuf, Vec<u8>)> {
    let folder = root.join("crates/jlb/datapath/bpf");
    let mut clang = Command::new(CLANG);
    clang.args(FLAGS.split(' ')).arg(format!("-I/usr/include/{}-linux-gnu", std::env::consts::ARCH));
    let built = clang.args(["-c", "jlb.bpf.c", "-o", "-"]).current_dir(&folder).stderr(Stdio::inherit()).output();
    let built = built.with_context(|| format!("cannot run {CLANG}: install it, and linux-libc-dev"))?;
    ensure!(built.status.success(), "the programs do not compile");
    Ok((folder.join("jlb.bpf.o"), built.stdout))
}

/// Replaces the object.
pub fn write(root: &Path) -> anyhow::Result<()> {
    let (path, object) = build(root)?;
    Ok(fs::write(path, object)?)
}

/// Fails unless the object is what its source gives.
pub fn check(root: &Path) -> anyhow::Result<()> {
    let (path, object) = build(root)?;
    ensure!(fs::read(&path)? == object, "{} differs from its source: run `cargo xtask bpf`", path.display());
    Ok(())
}
