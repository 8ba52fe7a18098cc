//! A file that a command makes. It gets its name only when it is complete, and replaces no other.

use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, bail};
use tempfile::NamedTempFile;

/// A file beside `file` that only this user may read, and that is removed unless it is kept.
pub fn part_of(file: &Path) -> anyhow::Result<NamedTempFile> {
    if file.exists() {
        bail!("{} is there already: name another file", file.display());
    }
    let part = tempfile::Builder::new()
        .prefix(file.file_name().unwrap_or_default())
        .suffix(".part")
        .tempfile_in(folder_of(file));
    part.with_context(|| format!("cannot write {}", file.display()))
}

/// Syncs `part`, and gives it the name `file`.
pub fn keep(part: NamedTempFile, file: &Path) -> anyhow::Result<()> {
    let kept = part.as_file().sync_all().and_then(|()| Ok(part.persist(file)?));
    kept.and_then(|_| File::open(folder_of(file))?.sync_all())
        .with_context(|| format!("cannot make {}", file.display()))
}

fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
