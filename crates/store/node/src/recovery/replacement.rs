//! Replaces what a data folder holds. The folder may be a mount point, and its parent may be closed to this user, so everything happens
//! inside it. That takes many renames, and the names say how far they have come:
//!
//! | the data folder has | meaning | after a crash |
//! |---------------------|---------|---------------|
//! | `recovering/new` | the new content is being written | the old content counts, and the next attempt removes the draft |
//! | `replacing/new` | the new content is durable; the old content moves to `replacing/before-NAME` | [`finish_replacement`] continues |
//! | `replacing/incoming` | the old content is out of the way; the new content moves in | the same |
//! | `replacing` with neither | `before-NAME` moves to the data folder | the same |
//!
//! So one rename, of `recovering` to `replacing`, decides. Whoever opens a data folder calls [`finish_replacement`] first.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use rustix::fs::{FlockOperation, flock};

use super::{CONFIG_NAME, folder};

const RECOVERING: &str = "recovering";
const REPLACING: &str = "replacing";
const NEW: &str = "new";
const INCOMING: &str = "incoming";
/// The start of the names of folders with old content.
const BEFORE: &str = "before-";
/// This folder belongs to the file system.
const LOST_AND_FOUND: &str = "lost+found";

/// The new content of a data folder, while it is written. Dropping the draft removes it, unless it has replaced the old content.
pub struct DraftFolder {
    data: PathBuf,
    path: PathBuf,
    _lock: File,
}

impl DraftFolder {
    /// Creates an empty draft in the folder `data`. It replaces the draft of an earlier attempt.
    pub fn new(data: &Path) -> anyhow::Result<Self> {
        crate::folder::keep_private(data).with_context(|| format!("cannot make {}", data.display()))?;
        let draft = Self { data: data.to_owned(), path: data.join(RECOVERING).join(NEW), _lock: lock(data)? };
        let made = draft.remove().and_then(|()| fs::create_dir_all(&draft.path));
        made.with_context(|| format!("cannot make {}", draft.path.display()))?;
        Ok(draft)
    }

    /// Where to write the new content.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Makes the draft the content of a data folder that has none.
    pub fn install(self) -> anyhow::Result<()> {
        check_empty(&self.data)?;
        self.commit()?;
        finish(&self.data)
    }

    /// Makes the draft the content of the data folder, and returns where the old content is kept.
    pub fn replace(self, cluster: &str) -> anyhow::Result<PathBuf> {
        let kept = self.prepare_keeping(cluster)?;
        self.commit()?;
        finish(&self.data)?;
        Ok(kept)
    }

    /// Makes the folder for the old content, and returns the path that it will have in the end.
    fn prepare_keeping(&self, cluster: &str) -> anyhow::Result<PathBuf> {
        let name = format!("{BEFORE}{cluster}");
        let (kept, folder) = (self.data.join(&name), self.data.join(RECOVERING).join(&name));
        if kept.exists() {
            bail!("{} is there already: move it away", kept.display());
        }
        let device = fs::metadata(&self.data)?.dev();
        for path in content(&self.data)? {
            if fs::symlink_metadata(&path).is_ok_and(|found| found.is_dir() && found.dev() != device) {
                bail!(
                    "{} is a mount point, which cannot be moved: recover from a copy of the data folder",
                    path.display()
                );
            }
        }
        fs::create_dir(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
        // The configuration stays until the new one replaces it, because the command that continues after a crash may need it.
        let config = self.data.join(CONFIG_NAME);
        if config.exists() {
            fs::copy(&config, folder.join(CONFIG_NAME)).with_context(|| format!("cannot copy {}", config.display()))?;
        }
        Ok(kept)
    }

    fn commit(&self) -> anyhow::Result<()> {
        let draft = self.data.join(RECOVERING);
        let committed = folder::sync(&draft).and_then(|()| rename(&draft, &self.data.join(REPLACING)));
        committed.with_context(|| format!("cannot make {} durable", draft.display()))
    }

    fn remove(&self) -> io::Result<()> {
        let draft = self.data.join(RECOVERING);
        if draft.exists() { fs::remove_dir_all(draft) } else { Ok(()) }
    }
}

impl Drop for DraftFolder {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            tracing::warn!("cannot remove {}: {error}", self.path.display());
        }
    }
}

/// Finishes a recovery or a restore that was interrupted while it moved files in the folder `data`. Returns whether there was one.
///
/// # Errors
/// When that command still runs, or a file cannot be moved. The folder must not be used then; the next call continues.
pub fn finish_replacement(data: &Path) -> anyhow::Result<bool> {
    if !data.join(REPLACING).exists() {
        return Ok(false);
    }
    let _lock = lock(data)?;
    finish(data)?;
    let config = data.join(CONFIG_NAME);
    tracing::warn!("an interrupted recovery is finished now: the new cluster's configuration is {}", config.display());
    Ok(true)
}

/// Checks that the folder `data` is missing, or has no content.
pub fn check_empty(data: &Path) -> anyhow::Result<()> {
    if data.exists() && !content(data).with_context(|| format!("cannot read {}", data.display()))?.is_empty() {
        bail!("{} holds something already: let `data` name another folder, or move its content away", data.display());
    }
    Ok(())
}

fn finish(data: &Path) -> anyhow::Result<()> {
    while data.join(REPLACING).exists() {
        step(data).with_context(|| {
            format!(
                "cannot move the files in {}; nothing is lost, and the node continues when it starts",
                data.display()
            )
        })?;
    }
    Ok(())
}

/// Makes the next change of the table in the module's header. It depends only on what is on disk.
fn step(data: &Path) -> io::Result<()> {
    let replacing = data.join(REPLACING);
    let (new, incoming) = (replacing.join(NEW), replacing.join(INCOMING));
    if new.exists() {
        let kept = entries(&replacing)?.into_iter().find(|path| *path != new);
        let old = content(data)?.into_iter().find(|path| !path.ends_with(CONFIG_NAME));
        return old.zip(kept).map_or_else(|| rename(&new, &incoming), |(old, kept)| move_into(&old, &kept));
    }
    let source = if incoming.exists() { incoming } else { replacing };
    match entries(&source)?.first() {
        Some(path) => move_into(path, data),
        None => fs::remove_dir(&source).and_then(|()| sync_name(&source)),
    }
}

/// The entries of a data folder that a replacement moves away.
fn content(data: &Path) -> io::Result<Vec<PathBuf>> {
    let stays = |name: &str| {
        [RECOVERING, REPLACING, LOST_AND_FOUND, crate::folder::SAFE_DEFAULTS, crate::folder::FIXTURES].contains(&name)
            || name.starts_with(BEFORE)
    };
    let mut paths = entries(data)?;
    paths.retain(|path| !stays(&path.file_name().unwrap_or_default().to_string_lossy()));
    Ok(paths)
}

fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
}

fn move_into(path: &Path, folder: &Path) -> io::Result<()> {
    rename(path, &folder.join(path.file_name().expect("an entry of a folder has a name")))
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_name(to)?;
    sync_name(from)
}

/// Makes it durable that `path` exists, or that it does not, by syncing its parent.
pub fn sync_name(path: &Path) -> io::Result<()> {
    File::open(path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))?.sync_all()
}

/// Keeps other recoveries and restores out of the folder.
fn lock(data: &Path) -> anyhow::Result<File> {
    let folder = File::open(data).with_context(|| format!("cannot open {}", data.display()))?;
    match flock(&folder, FlockOperation::NonBlockingLockExclusive) {
        Err(rustix::io::Errno::WOULDBLOCK) => bail!("another recovery runs in {}: wait for it", data.display()),
        _ => Ok(folder), // not every file system can lock a folder
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_that_is_interrupted_at_any_step_is_finished_later() {
        let (old, new) = (["log", "store", "met", CONFIG_NAME], ["log", "store", "begun", CONFIG_NAME]);
        for step_count in 0.. {
            let folder = tempfile::tempdir().expect("a folder");
            let data = folder.path();
            let draft = DraftFolder::new(data).expect("a draft");
            assert!(DraftFolder::new(data).is_err(), "one at a time");
            for (old, new) in old.iter().zip(new) {
                fs::write(data.join(old), "old").expect("written");
                fs::write(draft.path().join(new), "new").expect("written");
            }
            let kept = draft.prepare_keeping("c").expect("prepared");
            draft.commit().expect("committed");
            (0..step_count).for_each(|_| step(data).expect("a step"));
            drop(draft);
            assert!(data.join(CONFIG_NAME).exists());

            let was_interrupted = finish_replacement(data).expect("finished");
            let texts = |folder| content(folder).expect("a folder").into_iter().flat_map(fs::read_to_string);
            assert!(texts(data).eq(["new"; 4]) && texts(&kept).eq(["old"; 4]), "after {step_count} steps");
            if !was_interrupted {
                break;
            }
        }
    }
}
