//! The data folder: finds its path, and keeps it closed to other users. The folder holds all keys and values, and its configuration may
//! hold gossip keys.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use quorate_runtime::wal::{Disk as _, Folder, FolderIdentity, Identity};
use rustix::fs::Mode;
use rustix::process::umask;

/// The mark of a folder that was first used by a release with safe defaults.
pub(crate) const SAFE_DEFAULTS: &str = "safe-defaults";

/// The folder with the certificate that `auto_tls` makes, and that clients may have pinned.
pub const FIXTURES: &str = "fixtures";

/// Whether a node has run from this folder: it has a log, or one of the marks that a start leaves.
#[must_use]
pub fn has_run(folder: &Path) -> bool {
    ["log", "begun", "lost"].iter().any(|name| folder.join(name).exists())
}

/// Whether the folder was first used by a release that listened on any address without TLS.
#[must_use]
pub fn predates_safe_defaults(folder: &Path) -> bool {
    has_run(folder) && !folder.join(SAFE_DEFAULTS).exists()
}

/// When the folder's log was created or last migrated, in seconds since 1970. If that is unknown, now.
#[must_use]
pub fn begun_s(folder: &Path) -> u64 {
    let written_s = fs::metadata(folder.join("log/identity")).ok().and_then(|file| u64::try_from(file.mtime()).ok());
    written_s.unwrap_or_else(|| quorate_runtime::clock::wall_ms() / 1_000)
}

/// Refuses the folder of another node or cluster. A start calls this before it writes anything, such as a CA from its configuration.
/// A folder that cannot be read passes: opening the log reports or repairs that.
///
/// # Errors
/// When the folder's log names another owner.
pub fn check_owner(folder: &Path, identity: &Identity) -> anyhow::Result<()> {
    let Ok(disk) = Folder::existing(folder.join("log")) else { return Ok(()) };
    let Ok(Some(found)) = FolderIdentity::read(&disk) else { return Ok(()) };
    let own = folder.join("quorate.toml");
    found.check(identity, &disk).map_err(|error| match own.exists() {
        true => anyhow!("{error}, or start it with the folder's own configuration, {}", own.display()),
        false => error.into(),
    })
}

/// Replaces the content of a small file in `folder`, atomically and durably.
///
/// # Errors
/// When the folder cannot be written.
pub fn replace_file(folder: &Path, name: &str, content: impl AsRef<[u8]>) -> io::Result<()> {
    Folder::existing(folder)?.replace(name, content.as_ref())
}

/// Replaces a leading `~` by the home folder, for paths that no shell has expanded: `~/data` is in the home folder.
///
/// # Errors
/// When the home folder is unknown.
pub fn expand_home(path: &Path) -> Result<PathBuf, String> {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    expand_home_at(path, home.as_deref())
}

/// The same for a flag, because shells do not expand the `~` in `--data=~/data`.
///
/// # Errors
/// As for [`expand_home`].
pub fn named(path: &str) -> Result<PathBuf, String> {
    expand_home(Path::new(path))
}

fn expand_home_at(path: &Path, home: Option<&Path>) -> Result<PathBuf, String> {
    let Some(first) = path.iter().next().and_then(|first| first.to_str()).filter(|first| first.starts_with('~')) else {
        return Ok(path.to_owned());
    };
    if path.exists() {
        return Ok(path.to_owned()); // a folder that has this name, from when `~` had no special meaning
    }
    match (home, path.strip_prefix("~")) {
        (Some(home), Ok(rest)) => Ok(home.iter().chain(rest).collect()),
        _ => Err(format!("nobody says where `{first}` in `{}` is: write the whole path", path.display())),
    }
}

/// Creates a folder if it does not exist, and closes it to other users. This is for folders that no other program creates. All files that
/// this process writes from now on are for its user alone.
///
/// # Errors
/// When the folder cannot be created.
pub fn make_private(folder: &Path) -> io::Result<()> {
    umask(Mode::RWXG | Mode::RWXO);
    fs::create_dir_all(folder)?;
    let _ = fs::set_permissions(folder, Permissions::from_mode(0o700)); // if that fails, the node that writes into the folder warns, too
    Ok(())
}

/// Creates a folder if it does not exist. All files that this process writes from now on are for its user alone, or also for a group if the
/// folder is open to that group already. An empty folder that is open to everybody is closed, and an unused one is marked for safe defaults.
///
/// # Errors
/// When the folder cannot be created.
pub fn keep_private(folder: &Path) -> io::Result<()> {
    umask(Mode::RWXG | Mode::RWXO);
    fs::create_dir_all(folder)?;
    // A volume comes with the first of these, and a node makes the others before it opens its log.
    let may_come_first = ["lost+found", FIXTURES, "node-ca.toml"];
    let is_new =
        fs::read_dir(folder)?.flatten().all(|entry| may_come_first.iter().any(|name| entry.file_name() == *name));
    if is_new && fs::metadata(folder)?.mode() & 0o007 != 0 {
        let _ = fs::set_permissions(folder, Permissions::from_mode(0o700)); // if that fails, the warning below follows
    }
    if !has_run(folder) {
        fs::write(folder.join(SAFE_DEFAULTS), "")?;
    }
    let mode = fs::metadata(folder)?.mode();
    if mode & 0o007 != 0 {
        let folder = folder.display();
        tracing::warn!(
            "other users of this machine can look into {folder}, which has all keys and values: `chmod -R go= {folder}`"
        );
    } else if mode & 0o070 != 0 {
        umask(Mode::WGRP | Mode::RWXO);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tilde_is_the_home_folder_unless_there_is_a_folder_of_that_name() {
        let home = Some(Path::new("/home/ada"));
        let path = |path: &str| expand_home_at(Path::new(path), home).map(|path| path.display().to_string());
        for (written, expected) in
            [("~/data", "/home/ada/data"), ("~", "/home/ada"), ("/var/~/a", "/var/~/a"), ("a~", "a~")]
        {
            assert_eq!(path(written).as_deref(), Ok(expected));
        }
        assert!(path("~grace/data").is_err() && expand_home_at(Path::new("~/data"), None).is_err());
        let there = tempfile::Builder::new().prefix("~").tempdir_in(".").expect("a folder");
        let name = there.path().strip_prefix(".").unwrap_or(there.path());
        assert_eq!(expand_home_at(name, home).as_deref(), Ok(name));
    }
}
