//! Folders: copies that share the files which never change.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use quorate_storage::LONG_VALUES;

/// Files are copied in blocks of this size. Blocks of zeros are left out, so space that was allocated and never written takes no space in
/// the copy.
const BLOCK_BYTES: usize = 64 << 10;

/// The subfolders of a store whose files do not change while a copy shares them.
const IMMUTABLE: [&str; 2] = ["tables", LONG_VALUES];

/// Copies the folder of a store. Files that never change become hard links, so copying a large store takes hardly any time or space.
pub fn copy_store(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to).with_context(|| format!("cannot make {}", to.display()))?;
    let is_immutable = from.file_name().is_some_and(|name| IMMUTABLE.iter().any(|folder| name == *folder));
    for entry in fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))? {
        let path = entry?.path();
        let target = to.join(path.file_name().expect("an entry of a folder has a name"));
        if path.is_dir() {
            copy_store(&path, &target)?;
        } else if !(is_immutable && fs::hard_link(&path, &target).is_ok()) {
            copy_file(&path, &target).with_context(|| format!("cannot copy {}", path.display()))?;
        }
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let (source, target) = (File::open(from)?, File::create(to)?);
    target.set_len(source.metadata()?.len())?;
    let (mut block, mut at) = (vec![0; BLOCK_BYTES], 0);
    loop {
        match source.read_at(&mut block, at) {
            Ok(0) => return Ok(()),
            Ok(count) => {
                if block[..count].iter().any(|byte| *byte != 0) {
                    target.write_all_at(&block[..count], at)?;
                }
                at += count as u64;
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Makes a folder and everything in it durable.
pub fn sync(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() { sync(&path)? } else { File::open(&path)?.sync_all()? }
    }
    File::open(folder)?.sync_all()
}

/// Whether a store below `folder` has files of long values, which the previous release cannot read.
pub fn has_long_values(folder: &Path) -> bool {
    let mut paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.any(|path| path.ends_with(LONG_VALUES) || has_long_values(&path))
}

/// The time of the last write to any file in `folder`, in seconds since 1970; 0 if there is no file.
pub fn last_write(folder: &Path) -> i64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let of =
        |path: PathBuf| if path.is_dir() { last_write(&path) } else { fs::metadata(path).map_or(0, |it| it.mtime()) };
    entries.filter_map(Result::ok).map(|entry| of(entry.path())).max().unwrap_or(0)
}
