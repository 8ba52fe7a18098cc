//! The marks that a pod leaves in its data folder.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use quorate_node::config::CONFIG_NAME;
use quorate_node::folder;

/// The pod has claimed its first start with this folder, and the node has not begun yet.
pub(super) const FOUNDER: &str = "founder";
/// The node may have asked to be removed.
pub(super) const LEAVING: &str = "leaving";

pub(super) fn has(data: &Path, mark: &str) -> bool {
    data.join(mark).exists()
}

pub(super) fn mark(data: &Path, mark: &str) -> anyhow::Result<()> {
    let marked = folder::keep_private(data).and_then(|()| folder::replace_file(data, mark, ""));
    marked.with_context(|| format!("cannot write in {}", data.display()))
}

pub(super) fn check_writable(data: &Path) -> anyhow::Result<()> {
    mark(data, "trial").and_then(|()| unmark(data, "trial"))
}

pub(super) fn unmark(data: &Path, mark: &str) -> anyhow::Result<()> {
    match fs::remove_file(data.join(mark)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| File::open(data)?.sync_all())
            .with_context(|| format!("cannot write in {}", data.display())),
    }
}

/// Deletes what a removed node has left. Its configuration and its mark go last, so that the next start finishes after a crash.
pub(super) fn empty(data: &Path) -> anyhow::Result<()> {
    let delete = || {
        for entry in fs::read_dir(data)? {
            let entry = entry?;
            if ![CONFIG_NAME, LEAVING, "lost+found"].iter().any(|name| entry.file_name() == *name) {
                if entry.file_type()?.is_dir() {
                    fs::remove_dir_all(entry.path())
                } else {
                    fs::remove_file(entry.path())
                }?;
            }
        }
        File::open(data)?.sync_all()
    };
    delete().with_context(|| format!("cannot empty {}", data.display()))?;
    unmark(data, CONFIG_NAME)?;
    unmark(data, LEAVING)
}
