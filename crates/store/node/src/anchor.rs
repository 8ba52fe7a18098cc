//! The anchor tells whether the data folder is still the one that the node has opened.
//!
//! A process can write and sync files that have lost their names, and gets no error. So a node whose folder was deleted would go on to
//! acknowledge writes that no restart finds, and would count as a copy. The anchor holds some parts of the folder open, so that their inode
//! numbers are not used again, and compares them with what the paths lead to. As in etcd, a node that has lost its folder ends.
//!
//! Rejected: copying the data anew while the node runs. The folder may only be moved or unmounted, and a new one would hide it.

use std::fs::{self, File, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The parts that a running node never removes or replaces.
const PARTS: [&str; 3] = ["log/lock", "store", "keyspaces"];

/// See the module.
#[derive(Debug)]
pub struct Anchor {
    folder: PathBuf,
    /// Each of [`PARTS`], once it exists.
    held: [Option<File>; PARTS.len()],
}

/// The data folder is not the one that the node has opened. The node must end.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data folder {} was deleted or replaced while this node ran, so a restart would not find what the node writes. If the folder was \
     only moved, move it back; otherwise empty it. Then start the node without --found: it copies what it lacks from the other nodes",
    .0.display()
)]
pub struct FolderGone(PathBuf);

impl Anchor {
    /// Holds on to the folder as it is now.
    #[must_use]
    pub fn of(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), held: PARTS.map(|part| File::open(folder.join(part)).ok()) }
    }

    /// Looks at the folder, which may block. Returns the anchor for the next look.
    ///
    /// # Errors
    /// When a part of the folder is gone, or is another file than before.
    pub fn checked(mut self) -> Result<Self, FolderGone> {
        for (part, held) in PARTS.iter().zip(&mut self.held) {
            let path = self.folder.join(part);
            match held {
                Some(file) if is_gone(file, &path) => return Err(FolderGone(self.folder)),
                Some(_) => {}
                None => *held = File::open(path).ok(),
            }
        }
        Ok(self)
    }
}

/// Other errors, such as those of a failing disk, say nothing about names. The log reports them.
fn is_gone(file: &File, path: &Path) -> bool {
    let inode = |about: Metadata| (about.dev(), about.ino());
    match fs::metadata(path) {
        Ok(named) => file.metadata().is_ok_and(|held| inode(held) != inode(named)),
        Err(error) => {
            matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_that_appears_later_is_held_too_and_another_of_its_name_is_noticed() {
        let folder = tempfile::tempdir().expect("a folder");
        let anchor = Anchor::of(folder.path());
        let keyspaces = folder.path().join("keyspaces");
        fs::create_dir(&keyspaces).expect("it is new");
        let anchor = anchor.checked().and_then(Anchor::checked).expect("nothing is gone");
        fs::remove_dir(&keyspaces).expect("it is empty");
        fs::create_dir(&keyspaces).expect("it is new");
        assert!(anchor.checked().is_err());
    }
}
