//! The audit log: one line of JSON for each refusal, login, change of permissions and use of an operator's right.
//!
//! Lines are made from needs and changes, never from requests, so no value, password or token can get into one. A thread writes them. When
//! it cannot keep up or the disk is full, lines are dropped and counted: the log must not stop the service.
//!
//! Any client can cause refusals and logins. So they have a queue and a file of their own, and cannot push out what operators did.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};

use quorate_control::auth::{Change, Grant, KeyRange};
use quorate_kv::Span;
use quorate_node::folder;
use quorate_runtime::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::needs::Need;
use crate::error::Error;
use crate::request::Caller;

const QUEUE_LEN_MAX: usize = 4_096;
/// A file of this size is renamed, and replaces the one that was renamed before.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// How much of a key or a name a line shows.
const SHOWN_BYTES_MAX: usize = 256;

/// What a line of the audit log is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "AuditEvent")]
pub enum Event {
    /// A request lacked credentials or a permission.
    Refusal,
    /// A password was checked.
    Login,
    /// Users or roles were to change.
    Change,
    /// An operator's right or a ticket was used.
    Admin,
}

/// The two files of the audit log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AuditFile {
    /// What operators did.
    Changes,
    /// Refusals and logins.
    Accesses,
}

impl Event {
    /// The file that has such lines.
    #[must_use]
    pub fn file(self) -> AuditFile {
        match self {
            Self::Change | Self::Admin => AuditFile::Changes,
            Self::Refusal | Self::Login => AuditFile::Accesses,
        }
    }
}

impl AuditFile {
    /// Its path, in a log whose first file is `changes`.
    fn path(self, changes: &Path) -> PathBuf {
        match self {
            Self::Accesses if changes != Path::new("-") => changes.with_extension("access.log"),
            Self::Accesses | Self::Changes => changes.to_owned(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Audit {
    path: Option<PathBuf>,
    /// The queues of the two files. Each thread starts with its first line.
    changes: OnceLock<SyncSender<String>>,
    accesses: OnceLock<SyncSender<String>>,
    pub dropped: Arc<AtomicU64>,
}

impl Audit {
    pub fn new(path: Option<&Path>, data: &Path) -> anyhow::Result<Self> {
        let path = path.map_or(Ok(data.join("audit.log")), folder::expand_home).map_err(anyhow::Error::msg)?;
        let has_folder = path.parent().is_some_and(|parent| parent == data || Path::new(".").join(parent).is_dir());
        anyhow::ensure!(has_folder && !path.is_dir(), "`audit_log` must name a file in a folder that exists: {path:?}");
        Ok(Self { path: Some(path), ..Self::default() })
    }

    /// The paths of a file and of its predecessor; `None` if the lines go to no file.
    pub fn paths(&self, file: AuditFile) -> Option<[PathBuf; 2]> {
        let path = file.path(self.path.as_deref().filter(|path| *path != Path::new("-"))?);
        let older = rotated(&path);
        Some([path, older])
    }

    pub fn write(&self, event: Event, caller: &Caller, user: &str, what: String, error: Option<&Error>) {
        self.write_outcome(event, caller, user, what, &error.map_or_else(|| "ok".to_owned(), Error::to_string));
    }

    pub fn write_outcome(&self, event: Event, caller: &Caller, user: &str, what: String, outcome: &str) {
        let Some(path) = &self.path else { return };
        let line = json!({
            "time_ms": clock::wall_ms(), "event": event, "address": caller.address, "what": what,
            "user": &user[..user.floor_char_boundary(SHOWN_BYTES_MAX)],
            "outcome": outcome,
        });
        let lines = match event.file() {
            AuditFile::Changes => &self.changes,
            AuditFile::Accesses => &self.accesses,
        };
        let lines = lines.get_or_init(|| {
            let path = event.file().path(path);
            let ((lines, queue), dropped) = (sync_channel(QUEUE_LEN_MAX), Arc::clone(&self.dropped));
            // Without the thread, each line counts as dropped.
            let _ = std::thread::Builder::new().name("audit".to_owned()).spawn(move || run(&queue, &path, &dropped));
            lines
        });
        if lines.try_send(format!("{line}\n")).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn run(queue: &Receiver<String>, path: &Path, dropped: &AtomicU64) {
    let mut was_failing = false;
    for first in queue {
        let lines: Vec<_> = std::iter::once(first).chain(queue.try_iter().take(QUEUE_LEN_MAX)).collect();
        let written = append(path, &lines.concat());
        if let Err(error) = &written {
            dropped.fetch_add(lines.len() as u64, Ordering::Relaxed);
            if !was_failing {
                tracing::error!("cannot write the audit log {}: {error}", path.display());
            }
        }
        was_failing = written.is_err();
    }
}

/// Opens the file each time, so other programs may move it away.
fn append(path: &Path, text: &str) -> io::Result<()> {
    if path == Path::new("-") {
        return io::stderr().write_all(text.as_bytes());
    }
    if path.symlink_metadata().is_ok_and(|file| file.len() >= FILE_BYTES_MAX) {
        fs::rename(path, rotated(path))?;
    }
    File::options().append(true).create(true).mode(0o600).open(path)?.write_all(text.as_bytes())
}

fn rotated(path: &Path) -> PathBuf {
    path.with_added_extension("1")
}

pub(crate) fn describe_need(need: &Need<'_>) -> String {
    match need {
        Need::User => "any request".to_owned(),
        Need::Root(what) => (*what).to_owned(),
        Need::IsUser(name) => format!("see user {}", shown(name)),
        Need::HasRole(name) => format!("see role {}", shown(name)),
        Need::Keys(right, span) => format!("{} {}", word(right), keys(span)),
        Need::LeasedKeys(right, Some(lease)) => format!("{} the keys of lease {:x}", word(right), lease.0),
        Need::LeasedKeys(right, None) => format!("{} the keys of all leases", word(right)),
        Need::LeaseEnd(lease) => format!("revoke or prolong lease {:x}", lease.0),
        Need::Grant(verb, resource, name) => {
            format!("{} {} {}", word(verb), word(resource), shown(name.unwrap_or("*")))
        }
    }
}

pub(crate) fn describe_change(change: &Change) -> String {
    let range = |range: &KeyRange| keys(&Span::of(range.key.clone(), range.range_end.clone()));
    let grant = |grant: &Grant| describe_need(&Need::Grant(grant.verb, grant.resource, Some(&grant.pattern)));
    let (what, name) = match change {
        Change::Prepare(_) | Change::Abandon(_) | Change::Enable(..) => return "enable authentication".to_owned(),
        Change::Disable => return "disable authentication".to_owned(),
        Change::AddUser(user, _) => ("add user".to_owned(), user),
        Change::DeleteUser(user) => ("delete user".to_owned(), user),
        Change::SetPassword(user, _) => ("set the password of user".to_owned(), user),
        Change::GrantRole(user, role) => (format!("grant role {} to user", shown(role)), user),
        Change::RevokeRole(user, role) => (format!("revoke role {} from user", shown(role)), user),
        Change::AddAccessKey(user, id, _) => (format!("add access key {} to user", shown(id)), user),
        Change::DeleteAccessKey(user, id) => (format!("delete access key {} of user", shown(id)), user),
        Change::AddRole(role) => ("add role".to_owned(), role),
        Change::DeleteRole(role) => ("delete role".to_owned(), role),
        Change::GrantPermission(role, it, access) => (format!("grant {} {} to role", word(access), range(it)), role),
        Change::RevokePermission(role, it) => (format!("revoke {} from role", range(it)), role),
        Change::AddGrant(role, it) => (format!("grant {} to role", grant(it)), role),
        Change::RemoveGrant(role, it) => (format!("revoke {} from role", grant(it)), role),
    };
    format!("{what} {}", shown(name))
}

fn keys(span: &Span) -> String {
    match span {
        Span::Key(key) => format!("key {}", shown(key)),
        Span::Range(start, end) => format!("keys [{}, {})", shown(start), shown(end)),
        Span::From(start) => format!("keys from {}", shown(start)),
    }
}

fn word(variant: &impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

fn shown(bytes: impl AsRef<[u8]>) -> String {
    let bytes = bytes.as_ref();
    format!("'{}'", bytes.get(..SHOWN_BYTES_MAX).unwrap_or(bytes).escape_ascii())
}
