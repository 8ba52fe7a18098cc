//! Resets a forgotten password of root, for somebody who can write in the data folder of a running node.
//!
//! A user who can write there can already replace all that the node holds, so this grants nothing new. No port takes part: the request and
//! its answer are two lines of a file.
//!
//! | who | does |
//! |-----|------|
//! | the command | puts the file with the new hash into the folder, and keeps it open and locked |
//! | the node | removes the file's name, so that it acts once; ignores a file without a lock, whose command has ended |
//! | the node | sets the password through the `_system` log, writes the audit log, and appends the outcome to the file |
//!
//! Rejected: changing the folder of a stopped node, which would make it differ from the other members; and a Unix socket, which programs
//! that copy folders stumble over.

use std::fs::{self, File, TryLockError};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use futures_util::future::BoxFuture;
use quorate_control::auth::{Change, ROOT, Secret};
use quorate_node::config::Config;
use quorate_node::folder;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::users::Users;
use crate::auth::{Event, Passwords, parse_hash};
use crate::request::Caller;

/// The name of the file.
const FILE: &str = "reset-root";
/// The answer when the password was set. Any other answer says why it was not.
const DONE: &str = "done";
/// The longest request with its answer.
const FILE_BYTES_MAX: usize = 4_096;
/// How often the node looks for a request.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// How often the command looks for the answer.
const ANSWER_INTERVAL: Duration = Duration::from_millis(20);

/// Has the node of `config`, which runs on this machine, give root this password. Waits for `timeout` at most.
///
/// # Errors
/// When the data folder cannot be written, the node does not run, or the cluster refuses or has no majority.
pub async fn reset_root_password(config: &Config, password: &str, timeout: Duration) -> anyhow::Result<()> {
    let hash = Passwords::new(config.auth.bcrypt_cost)?.hash(password.as_bytes()).await?;
    let (data, node) = (&config.data, config.node);
    let file = put_request(data, &hash).with_context(|| {
        format!("cannot write in {}: run this on the machine of node {node}, as the user that runs it", data.display())
    })?;
    let until = Instant::now() + timeout;
    while Instant::now() < until {
        match lines(&file)?.get(1).map(String::as_str) {
            Some(DONE) => return Ok(()),
            Some(why) => bail!("{why}"),
            None => sleep(ANSWER_INTERVAL).await,
        }
    }
    if fs::remove_file(data.join(FILE)).is_ok() {
        bail!("node {node} did not take the request, so nothing was changed: start it, with this release");
    }
    bail!("node {node} did not answer in time, and may still set the password: see that a majority of the nodes runs")
}

fn put_request(data: &Path, hash: &Secret) -> anyhow::Result<File> {
    let owner = fs::metadata(data)?.uid();
    ensure!(folder::has_run(data), "no node has run from this folder");
    let mut file = tempfile::Builder::new().prefix(FILE).tempfile_in(data)?;
    fchown(file.as_file(), Some(owner), None)?; // the superuser may run the command for a node of another user
    file.as_file().lock()?;
    file.write_all(&[&hash.0[..], b"\n"].concat())?;
    Ok(file.persist(data.join(FILE))?)
}

/// The complete lines of the file.
fn lines(file: &File) -> std::io::Result<Vec<String>> {
    let mut bytes = [0; FILE_BYTES_MAX];
    let len = file.read_at(&mut bytes, 0)?;
    let text = String::from_utf8_lossy(&bytes[..len]);
    Ok(text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(str::to_owned).collect())
}

impl Users {
    /// Carries out the requests that [`reset_root_password`] puts into the folder `data`. Runs until the node stops.
    pub fn serve_root_resets(self, data: PathBuf) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut was_failing = false;
            loop {
                sleep(REQUEST_INTERVAL).await;
                let served = self.serve_root_reset(data.clone()).await;
                if let Err(error) = &served
                    && !was_failing
                {
                    tracing::warn!("{} was not carried out: {error:#}", data.join(FILE).display());
                }
                was_failing = served.is_err();
            }
        })
    }

    async fn serve_root_reset(&self, data: PathBuf) -> anyhow::Result<()> {
        // This thread has leases to renew, and must not wait for the disk.
        let Some((mut file, hash)) = spawn_blocking(move || take_request(&data)).await?? else { return Ok(()) };
        let outcome = self.set_root_password(hash).await.map_err(|error| format!("{error:#}"));
        let (what, why) = ("reset the password of user 'root' through the data folder", outcome.as_ref().err());
        let audited = why.map_or("ok", String::as_str);
        tracing::warn!("{what}: {audited}");
        self.auth.audit.write_outcome(Event::Change, &Caller::default(), "", what.to_owned(), audited);
        let answer = format!("{}\n", why.map_or(DONE, String::as_str));
        Ok(spawn_blocking(move || file.write_all(answer.as_bytes())).await??)
    }

    async fn set_root_password(&self, hash: Secret) -> anyhow::Result<()> {
        let users = self.table().await.context("nothing was changed: see that a majority of the nodes runs")?;
        let root = users.users.get(ROOT).context("there is no user root: add one with `quorate user create root`")?;
        ensure!(root.password.is_some(), "root has no password: issue a certificate with the common name root instead");
        let state = self.commit(Change::SetPassword(ROOT.to_owned(), hash)).await?;
        self.spread(&state).await;
        Ok(())
    }
}

/// Removes the request from the folder, if there is one. Returns the file for the answer, and the new hash.
fn take_request(data: &Path) -> anyhow::Result<Option<(File, Secret)>> {
    let path = data.join(FILE);
    let file = match File::options().read(true).append(true).open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    fs::remove_file(&path)?;
    ensure!(file.metadata()?.uid() == fs::metadata(data)?.uid(), "it does not belong to the owner of the folder");
    ensure!(matches!(file.try_lock(), Err(TryLockError::WouldBlock)), "the command that wrote it has ended");
    let hash = lines(&file)?.first().and_then(|line| parse_hash(line)).ok_or_else(|| anyhow!("it holds no hash"))?;
    Ok(Some((file, hash)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_taken_once_and_only_while_its_command_waits() {
        let folder = tempfile::tempdir().expect("a folder");
        let (data, hash) = (folder.path(), Secret(bcrypt::hash("new", 4).expect("a hash").into()));
        assert!(put_request(data, &hash).is_err(), "it is no data folder");
        fs::create_dir(data.join("log")).expect("a folder");
        let waiting = put_request(data, &hash).expect("written");
        assert_eq!(take_request(data).expect("read").map(|(_, hash)| hash), Some(hash.clone()));
        assert!(take_request(data).expect("read").is_none());
        drop((waiting, put_request(data, &hash).expect("written")));
        assert!(take_request(data).is_err() && !data.join(FILE).exists());
    }
}
