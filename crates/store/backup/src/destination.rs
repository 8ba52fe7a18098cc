//! Where the backups of a cluster are kept: a folder, or a bucket of S3.
//!
//! A backup is called `CLUSTER-20270115T080000Z-rREVISION.db`, and gets that name only when it is complete. Files with other names are
//! never listed or removed, so clusters can share a destination. A backup that lacks two keyspaces because they could not be read ends in
//! `-rREVISION-lacks2.db`.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_sigv4::{encode, parse_timestamp, timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::s3::{Bucket, S3Config};

/// How the names of incomplete files begin, and after how long without a write they count as the remains of a crash.
const INCOMPLETE: &str = ".quorate-part-";
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);
/// What precedes the number of lacking keyspaces in a name.
const LACKS: &str = "-lacks";
/// The space that snapshots leave on a disk, since logs and stores may share it.
const FREE_BYTES_MIN: u64 = 128 << 20;

/// See the module. Methods block, and must not run on a thread of an asynchronous runtime. Their errors are those of the folder or server.
#[derive(Clone, Debug)]
pub struct Destination {
    /// What the names of this cluster's backups begin with.
    stem: String,
    place: Medium,
}

#[derive(Clone, Debug)]
enum Medium {
    Folder(PathBuf),
    S3(Box<Bucket>),
}

/// A backup that was written to its end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    /// When it was begun, in seconds since 1970.
    pub time_s: u64,
    /// The revision of its default keyspace.
    pub revision: u64,
    /// The name of its file.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// How many keyspaces it lacks, because they could not be read.
    #[serde(default)]
    pub lacking_keyspaces: usize,
}

impl Destination {
    /// The backups of `cluster` in `to`, which is a folder or `s3://BUCKET/PREFIX`. Nothing is contacted yet.
    ///
    /// # Errors
    /// When a setting is missing or malformed.
    pub fn new(cluster: &str, to: &Path, s3: &S3Config) -> io::Result<Self> {
        let place = match to.to_str().and_then(|to| to.split_once("://")) {
            Some(("s3", path)) => Medium::S3(Box::new(Bucket::new(path, s3)?)),
            None if !to.as_os_str().is_empty() => Medium::Folder(to.to_owned()),
            _ => return Err(io::Error::other("`to` in [backup] must be a folder, or s3://BUCKET/PREFIX")),
        };
        Ok(Self { stem: encode(cluster.as_bytes()).replace('%', "~") + "-", place })
    }

    /// All backups of the cluster, oldest first.
    pub fn list(&self) -> io::Result<Vec<Backup>> {
        let mut backups = Vec::new();
        let mut see = |name: &str, bytes| backups.extend(self.backup_named(name, bytes));
        match &self.place {
            Medium::S3(bucket) => bucket.list(&mut see)?,
            Medium::Folder(folder) if !folder.try_exists()? => {}
            Medium::Folder(folder) => {
                for entry in fs::read_dir(folder)? {
                    let entry = entry?;
                    see(&entry.file_name().to_string_lossy(), entry.metadata().map_or(0, |about| about.len()));
                }
            }
        }
        backups.sort();
        Ok(backups)
    }

    fn backup_named(&self, name: &str, bytes: u64) -> Option<Backup> {
        let (time, revision) = name.strip_prefix(&self.stem)?.strip_suffix(".db")?.split_once("-r")?;
        let (revision, lacking) = revision.split_once(LACKS).unwrap_or((revision, "0"));
        Some(Backup {
            time_s: parse_timestamp(time)?,
            revision: revision.parse().ok()?,
            name: name.to_owned(),
            bytes,
            lacking_keyspaces: lacking.parse().ok()?,
        })
    }

    /// Stores `file`, whose position is at its start, as the backup of this time.
    pub fn store(&self, time_s: u64, revision: u64, lacking_keyspaces: usize, mut file: &File) -> io::Result<Backup> {
        let lacks = if lacking_keyspaces > 0 { format!("{LACKS}{lacking_keyspaces}") } else { String::new() };
        let name = format!("{}{}-r{revision}{lacks}.db", self.stem, timestamp(time_s));
        match &self.place {
            Medium::S3(bucket) => bucket.upload(&name, file)?,
            Medium::Folder(folder) => {
                DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
                remove_abandoned(folder)?;
                check_space(folder, file.metadata()?.len())?;
                let mut part = tempfile::Builder::new().prefix(INCOMPLETE).tempfile_in(folder)?;
                io::copy(&mut file, part.as_file_mut())?;
                part.as_file().sync_all()?;
                part.persist(folder.join(&name))?;
                File::open(folder)?.sync_all()?;
            }
        }
        Ok(Backup { time_s, revision, name, bytes: file.metadata()?.len(), lacking_keyspaces })
    }

    /// Copies a backup to `out`.
    pub fn fetch(&self, backup: &Backup, out: &mut dyn io::Write) -> io::Result<()> {
        match &self.place {
            Medium::S3(bucket) => bucket.download(&backup.name, out),
            Medium::Folder(folder) => io::copy(&mut File::open(folder.join(&backup.name))?, out).map(drop),
        }
    }

    /// Removes backups from before `newest`, so that `keep` are left, counting that one. Backups from before `since_s` stay, and do not
    /// count. Nor does one that lacks fewer keyspaces than all later ones: it may have the last copy of a keyspace.
    pub fn prune(&self, newest: &Backup, keep: usize, since_s: u64) -> io::Result<()> {
        let older = self.list()?.into_iter().rev().filter(|backup| (since_s..newest.time_s).contains(&backup.time_s));
        let mut lacking_min = newest.lacking_keyspaces;
        let superseded = older.filter(|backup| {
            let is_superseded = backup.lacking_keyspaces >= lacking_min;
            lacking_min = lacking_min.min(backup.lacking_keyspaces);
            is_superseded
        });
        superseded.skip(keep.saturating_sub(1)).try_for_each(|backup| match &self.place {
            Medium::S3(bucket) => bucket.remove(&backup.name),
            Medium::Folder(folder) => match fs::remove_file(folder.join(&backup.name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()), // another node was faster
                removed => removed,
            },
        })
    }
}

/// Checks that `bytes` more may be written in `folder`.
///
/// # Errors
/// When too little space would be left.
pub fn check_space(folder: &Path, bytes: u64) -> io::Result<()> {
    let (disk, needed) = (rustix::fs::statvfs(folder)?, bytes + FREE_BYTES_MIN);
    if disk.f_bavail.saturating_mul(disk.f_frsize) < needed {
        return Err(io::Error::other(format!("{} has less than {} MiB free", folder.display(), needed >> 20)));
    }
    Ok(())
}

fn remove_abandoned(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)?.flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if entry.file_name().to_string_lossy().starts_with(INCOMPLETE) && age() > Some(ABANDONED_AFTER) {
            let _ = fs::remove_file(entry.path()); // the next backup tries again
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_keeps_the_newest_backups_and_those_of_other_clusters_or_an_earlier_folder() {
        let (folder, file) = (tempfile::tempdir().expect("a folder"), tempfile::tempfile().expect("a file"));
        let of =
            |cluster| Destination::new(cluster, &folder.path().join("new"), &S3Config::default()).expect("a folder");
        let times =
            |cluster| of(cluster).list().expect("listed").iter().map(|backup| backup.time_s).collect::<Vec<_>>();
        assert!(times("a/b").is_empty());
        of("a/b-2").store(1, 1, 0, &file).expect("stored");
        // A node whose clock was wrong made the first one.
        for time_s in [99, 1, 2, 3, 4] {
            let newest = of("a/b").store(time_s, 1, 0, &file).expect("stored");
            of("a/b").prune(&newest, 2, 2).expect("pruned");
        }
        assert_eq!((times("a/b"), times("a/b-2")), (vec![1, 3, 4, 99], vec![1]));
    }

    #[test]
    fn the_last_backup_of_a_keyspace_stays_until_a_later_one_has_it() {
        let (folder, file) = (tempfile::tempdir().expect("a folder"), tempfile::tempfile().expect("a file"));
        let destination = Destination::new("a", folder.path(), &S3Config::default()).expect("a folder");
        let times_after = |time_s, lacking| {
            let newest = destination.store(time_s, 1, lacking, &file).expect("stored");
            destination.prune(&newest, 1, 0).expect("pruned");
            Vec::from_iter(destination.list().expect("listed").iter().map(|backup| backup.time_s))
        };
        assert_eq!(times_after(1, 0), [1]);
        assert_eq!(times_after(2, 1), [1, 2]);
        assert_eq!(times_after(3, 1), [1, 3]);
        assert_eq!(times_after(4, 2), [1, 3, 4]);
        assert_eq!(times_after(5, 0), [5]);
    }
}
