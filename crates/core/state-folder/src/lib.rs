//! The folder in which a proxy or a machine of JLB keeps what it needs after a restart.
//!
//! Several daemons may share it. A file is written under another name, synced and renamed, so a reader sees the old or the new content,
//! also after a crash. Writers take turns by a lock, so the other name can be fixed, and a crash leaves at most one stray file.
//!
//! Files may hold secrets, so only the daemon's user can read them. Every function blocks.
//!
//! Source: systemd.exec(5) on `StateDirectory=`, and the XDG Base Directory Specification.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The folder that the operator has named, or the default one.
#[derive(Clone, Debug)]
pub struct StateFolder {
    path: PathBuf,
}

impl StateFolder {
    /// The folder of a `daemon`, such as `proxy`. `None` if none is `named`, and the environment has none. The first write creates it.
    #[must_use]
    pub fn of(daemon: &str, named: Option<&Path>) -> Option<Self> {
        let path = named.map(Path::to_owned).or_else(|| default_path(daemon, |name| std::env::var_os(name)))?;
        Some(Self { path })
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the folder.
    ///
    /// # Errors
    /// When it cannot be created, or this user may not write to it.
    pub fn create(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        Ok(rustix::fs::access(&self.path, rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK)?)
    }

    /// The content of a file; `None` if there is no such file.
    ///
    /// # Errors
    /// When it cannot be read, is no regular file, or is longer than `bytes_max`.
    pub fn read(&self, name: &str, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
        let path = self.path.join(name);
        match path.metadata() {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            Ok(file) if !file.is_file() => return Err(io::Error::other("it is no regular file")),
            Ok(file) if file.len() > bytes_max as u64 => return Err(io::ErrorKind::FileTooLarge.into()),
            _ => {} // opening it gives the same error
        }
        let mut content = Vec::new();
        File::open(path)?.take(bytes_max as u64).read_to_end(&mut content)?;
        Ok(Some(content))
    }

    /// Replaces the content of a file, atomically and durably.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] while another process writes the same file: try again soon. After any error, the file is whole.
    pub fn replace(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.create()?;
        let open = |path: &Path| OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
        let turn = open(&self.path.join(format!(".{name}.lock")))?;
        turn.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::ErrorKind::WouldBlock.into(),
            TryLockError::Error(error) => error,
        })?;
        let write = || {
            let next = self.path.join(format!(".{name}.next"));
            let mut file = open(&next)?;
            file.write_all(content)?;
            file.sync_all()?;
            fs::rename(next, self.path.join(name))?;
            File::open(&self.path)?.sync_all()
        };
        // Closing the file would not do: a child that this process has forked meanwhile has the lock too, until it runs its program.
        write().and(turn.unlock())
    }

    /// Removes a file durably, if there is one.
    ///
    /// # Errors
    /// When the file may still be there.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path.join(name)) {
            Err(_) if !self.path.join(name).exists() => Ok(()),
            removed => removed.and_then(|()| File::open(&self.path)?.sync_all()),
        }
    }
}

fn default_path(daemon: &str, variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let absolute = |name| variable(name).map(PathBuf::from).filter(|path| path.is_absolute());
    // A unit may have several folders.
    let of_unit = absolute("STATE_DIRECTORY").and_then(|paths| std::env::split_paths(&paths).next());
    let of_user = || absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")));
    of_unit.or_else(|| Some(of_user()?.join("quorate").join(daemon)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_of_the_unit_comes_before_those_of_the_user() {
        let all = [("STATE_DIRECTORY", "/var/lib/a:/var/lib/b"), ("XDG_STATE_HOME", "/state"), ("HOME", "/home/ann")];
        let with = |set: &[(&str, &str)]| {
            default_path("proxy", |name| set.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).into()))
        };
        assert_eq!(with(&all), Some("/var/lib/a".into()));
        assert_eq!(with(&all[1..]), Some("/state/quorate/proxy".into()));
        assert_eq!(with(&[("XDG_STATE_HOME", ""), all[2]]), Some("/home/ann/.local/state/quorate/proxy".into()));
        assert_eq!(with(&[("HOME", "relative")]), None);
    }
}
