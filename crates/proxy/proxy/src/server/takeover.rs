//! Passes the listening sockets from a running process to its successor, over a Unix socket.
//!
//! Both processes then hold the same sockets with the same queues, so no connection is refused or reset, whichever of them accepts it.
//!
//! | from        | record                                   | meaning                                            |
//! |-------------|------------------------------------------|----------------------------------------------------|
//! | predecessor | `quorate takeover 1`, with a descriptor  | the version, and the takeover socket itself        |
//! | predecessor | `tcp ADDRESS` or `udp ADDRESS`, likewise | once for each listening socket                     |
//! | predecessor | `end`                                    |                                                    |
//! | successor   | `serving`                                | it accepts on the sockets, and the other may drain |
//! | predecessor | closes the connection                    | it accepts no more                                 |
//!
//! A successor that ends before `serving` has changed nothing. The predecessor sets it no deadline, because a late successor would then
//! serve next to it for ever. Records have a fixed size, so that each read ends where the next descriptor begins.
//!
//! Rejected: binding new sockets with `SO_REUSEPORT`, because closing the old ones resets the connections in their queues.
//! Source: unix(7); Naseer and others, "Zero Downtime Release", SIGCOMM 2020.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use super::port::Sockets;

const GREETING: &str = "quorate takeover 1";
const RECORD_BYTES: usize = 64;
/// How long one process waits for an answer that the other can give at once.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

/// What a process starts with.
pub(super) struct Inheritance {
    /// Where the next successor will ask.
    pub(super) door: UnixListener,
    pub(super) sockets: Sockets,
    pub(super) predecessor: Option<Predecessor>,
}

/// Gets the sockets of the process that listens at `path`, or else begins to listen there. An error says what to do.
pub(super) async fn inherit(path: &Path) -> Result<Inheritance, String> {
    let advice = |error| format!("{error}. Choose a path of under 100 bytes in a folder that this user may write to");
    match UnixStream::connect(path).await {
        Ok(stream) => match timeout(PATIENCE, Predecessor(Link(stream)).ask()).await {
            Ok(answer) => answer.map_err(|error| format!("{error}. Try again, or stop the process that listens there")),
            Err(_) => {
                Err("nobody answers. Look for a proxy that hangs, or a successor that hangs in its start".to_owned())
            }
        },
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
            Ok(Inheritance { door: listen(path).map_err(advice)?, sockets: Sockets::new(), predecessor: None })
        }
        Err(error) => Err(advice(error)),
    }
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    match path.symlink_metadata() {
        Ok(left) if left.file_type().is_socket() => std::fs::remove_file(path)?,
        Ok(_) => return Err(io::Error::other("a file is there that is not a socket")),
        Err(_) => {}
    }
    let door = UnixListener::bind(path)?;
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o600))?; // before this line, only `check_user` keeps others out
    Ok(door)
}

/// The process that serves until this one does.
pub(super) struct Predecessor(Link);

impl Predecessor {
    async fn ask(self) -> io::Result<Inheritance> {
        self.0.check_user()?;
        let door = match self.0.receive().await? {
            (greeting, Some(door)) if greeting == GREETING => UnixListener::from_std(door.into())?,
            _ => {
                return Err(io::Error::other("what listens there is not a proxy that this release can take over from"));
            }
        };
        let mut sockets = Sockets::new();
        loop {
            match self.0.receive().await? {
                (port, Some(socket)) => {
                    sockets.entry(port.parse().map_err(io::Error::other)?).or_default().push(Arc::new(socket.into()));
                }
                (word, None) if word == "end" => return Ok(Inheritance { door, sockets, predecessor: Some(self) }),
                _ => return Err(io::Error::other("a socket did not arrive, perhaps for the limit on open files")),
            }
        }
    }

    /// Tells it to drain, and waits until it has let go of its ports. It may have ended already.
    pub(super) async fn relieve(self) {
        if self.0.send("serving", None).await.is_ok() {
            let _ = timeout(PATIENCE, self.0.receive()).await;
        }
    }
}

/// A process that asks for the sockets. Dropping this tells it that we accept no more.
pub(super) struct Successor(Link);

impl Successor {
    pub(super) async fn accept(door: &UnixListener) -> io::Result<Self> {
        let link = Link(door.accept().await?.0);
        link.check_user().map(|()| Self(link))
    }

    /// Sends the sockets, and waits until the successor serves.
    pub(super) async fn hand_over(&self, door: &UnixListener, sockets: Sockets) -> io::Result<()> {
        self.0.send(GREETING, Some(door.as_fd())).await?;
        for (port, sockets) in sockets {
            for socket in sockets {
                self.0.send(&port.to_string(), Some(socket.as_fd())).await?;
            }
        }
        self.0.send("end", None).await?;
        match self.0.receive().await? {
            (word, _) if word == "serving" => Ok(()),
            _ => Err(io::Error::other("it is not a proxy")),
        }
    }
}

struct Link(UnixStream);

impl Link {
    fn check_user(&self) -> io::Result<()> {
        let (theirs, ours) = (self.0.peer_cred()?.uid(), rustix::process::geteuid().as_raw());
        if theirs != ours {
            return Err(io::Error::other(format!(
                "the other process runs as user {theirs}, and this one as user {ours}"
            )));
        }
        Ok(())
    }

    async fn send(&self, text: &str, descriptor: Option<BorrowedFd<'_>>) -> io::Result<()> {
        let record = format!("{text:RECORD_BYTES$}");
        assert_eq!(record.len(), RECORD_BYTES, "the longest address fits into a record");
        let send = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if descriptor.is_some() {
                control.push(SendAncillaryMessage::ScmRights(descriptor.as_slice()));
            }
            Ok(sendmsg(&self.0, &[IoSlice::new(record.as_bytes())], &mut control, SendFlags::NOSIGNAL)?)
        };
        whole(self.0.async_io(Interest::WRITABLE, send).await?)
    }

    async fn receive(&self) -> io::Result<(String, Option<OwnedFd>)> {
        let mut record = [0; RECORD_BYTES];
        let receive = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let message = recvmsg(&self.0, &mut [IoSliceMut::new(&mut record)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
            let descriptor = control.drain().find_map(|message| match message {
                RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
                _ => None,
            });
            Ok((message.bytes, descriptor))
        };
        let (count, descriptor) = self.0.async_io(Interest::READABLE, receive).await?;
        whole(count)?;
        Ok((String::from_utf8_lossy(&record).trim_end().to_owned(), descriptor))
    }
}

/// The kernel does not split a message as small as a record.
fn whole(count: usize) -> io::Result<()> {
    if count == RECORD_BYTES { Ok(()) } else { Err(io::Error::other("the other process broke off")) }
}
