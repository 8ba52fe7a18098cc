//! The next segment, which a thread of its own prepares before the log needs it: the thread allocates the file and syncs it. So the syncs
//! of the log have no file length to write.
//!
//! This also detects a full disk early. When the next segment cannot be prepared, the log can still fill its current segment, and the host
//! refuses new work before any write fails.

use std::io;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use super::disk::{Disk, File};
use super::error::segment_name;
use crate::background::{Priority, lower_priority};

/// How many zeros are written at once. Few, so that a sync of the log does not wait long for them.
pub(super) const PREPARE_BYTES: usize = 1 << 20;

/// The pause before a failed preparation is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A segment file and its length.
type Prepared = (Box<dyn File>, u64);

/// The segment after the one that the log is writing.
#[derive(Default)]
pub(super) struct NextSegment {
    state: State,
    is_short_of_space: bool,
}

#[derive(Default)]
enum State {
    #[default]
    None,
    Preparing(u64, mpsc::Receiver<io::Result<Prepared>>),
    Ready(u64, Prepared),
    Failed {
        since: Instant,
    },
}

impl NextSegment {
    /// Starts preparing segment `number`, unless a segment is ready or being prepared.
    pub(super) fn prepare_ahead(&mut self, disk: &Arc<dyn Disk>, number: u64, bytes: u64) {
        if !matches!(self.state, State::None) {
            return;
        }
        let (sender, receiver) = mpsc::sync_channel(1);
        let disk = Arc::clone(disk);
        let prepare = move || {
            lower_priority(Priority::Low);
            // This fails if the log was closed. The next start finds the file and removes it.
            let _ = sender.send(prepare(&*disk, number, bytes));
        };
        if std::thread::Builder::new().name("wal-prepare".to_owned()).spawn(prepare).is_ok() {
            self.state = State::Preparing(number, receiver);
        } // without a thread, `take` prepares the segment
    }

    /// Checks the progress of the preparation. Returns whether the caller should start it again.
    pub(super) fn poll(&mut self, disk: &Arc<dyn Disk>) -> bool {
        match &self.state {
            State::Preparing(number, receiver) => match receiver.try_recv() {
                Ok(Ok(prepared)) => {
                    self.state = State::Ready(*number, prepared);
                    self.is_short_of_space = false;
                }
                Ok(Err(error)) => {
                    if !self.is_short_of_space {
                        tracing::warn!(folder = disk.display(), %error, "cannot make the log's next segment");
                    }
                    self.state = State::Failed { since: Instant::now() };
                    self.is_short_of_space = true;
                }
                Err(mpsc::TryRecvError::Empty) => {}
                Err(mpsc::TryRecvError::Disconnected) => self.state = State::None,
            },
            State::Failed { since } if since.elapsed() > RETRY_PAUSE => {
                self.state = State::None;
                return true;
            }
            State::None | State::Ready(..) | State::Failed { .. } => {}
        }
        false
    }

    /// Whether the last preparation failed.
    pub(super) fn is_short_of_space(&self) -> bool {
        self.is_short_of_space
    }

    /// Whether no preparation is running, or waiting to be repeated.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state, State::Ready(..) | State::None)
    }

    /// Returns segment `number` with space for `bytes`. Waits for it, or prepares it now.
    pub(super) fn take(&mut self, disk: &Arc<dyn Disk>, number: u64, bytes: u64) -> io::Result<Prepared> {
        let make = || prepare(&**disk, number, bytes);
        let (made_number, made) = match std::mem::take(&mut self.state) {
            State::Preparing(number, receiver) => (number, receiver.recv().ok().and_then(Result::ok)),
            State::Ready(number, prepared) => (number, Some(prepared)),
            State::None | State::Failed { .. } => return make(),
        };
        assert_eq!(made_number, number, "the prepared segment must be the one after the current segment");
        match made {
            Some((file, file_bytes)) if file_bytes >= bytes => Ok((file, file_bytes)),
            // The segment is too small for a large record, or its preparation failed and may succeed now.
            _ => make(),
        }
    }
}

impl Drop for NextSegment {
    fn drop(&mut self) {
        // The thread writes to the folder, so it must end before the lock of the folder is released.
        if let State::Preparing(_, receiver) = std::mem::take(&mut self.state) {
            let _ = receiver.recv();
        }
    }
}

/// Creates a segment file that reads as zeros and has its space allocated. Removes the file if anything fails.
pub(super) fn prepare(disk: &dyn Disk, number: u64, bytes: u64) -> io::Result<Prepared> {
    let name = segment_name(number);
    let prepare = || {
        let file = disk.create(&name)?;
        let bytes = bytes.next_multiple_of(file.page_bytes() as u64);
        if !file.reserve(bytes)? {
            let zeros = vec![0; PREPARE_BYTES];
            for offset in (0..bytes).step_by(PREPARE_BYTES) {
                file.write_at(offset, &zeros[..PREPARE_BYTES.min((bytes - offset) as usize)])?;
                file.sync()?;
            }
        }
        file.sync()?; // recovery takes a segment head in a file that is too short for damage
        disk.sync_names()?;
        Ok((file, bytes))
    };
    prepare().inspect_err(|_| {
        // The first error is reported. If the file cannot be removed, the next attempt replaces it.
        let _ = disk.remove(&name);
    })
}
