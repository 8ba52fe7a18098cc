//! How much an HTTP/2 client may send ahead.
//!
//! An upload moves one window in each round trip, so it needs a large one. But the proxy must hold a whole window for each
//! stream whose target is slow. So windows start small, grow when a target takes data faster than it arrives, and shrink when
//! more uploads share the connection or the thread. h2 has only one size for all streams of a connection, which SETTINGS changes.
//!
//! The connection's window always has room for all streams: otherwise those in the queue could take it from those that they wait
//! for. What a stream still holds from the time of a larger window is added to it.

use std::cell::Cell;

use bytes::Bytes;
use h2::server::Connection;
use tokio::io::{AsyncRead, AsyncWrite};

use super::STREAMS_MAX;
use super::inbox::Inboxes;

/// The first and smallest window of a stream.
pub(super) const STREAM_BYTES_MIN: u32 = 64 << 10;
const STREAM_BYTES_MAX: u32 = 4 << 20;
/// What the windows of a connection's streams may add up to.
const SHARED_BYTES: u32 = STREAMS_MAX * STREAM_BYTES_MIN;
/// The first and smallest window of a connection.
pub(super) const CONNECTION_BYTES_MIN: u32 = SHARED_BYTES + STREAM_BYTES_MIN;
const CONNECTION_BYTES_MAX: u32 = 32 << 20;
/// What all uploads of a thread may get beyond the smallest window.
const THREAD_BYTES_MAX: usize = 128 << 20;

thread_local! {
    static THREAD_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// The windows of one client's connection.
pub(super) struct Windows {
    stream_bytes: u32,
    connection_bytes: u32,
    /// Its part of `THREAD_BYTES`.
    borrowed_bytes: usize,
    has_grown: bool,
}

impl Windows {
    pub fn new() -> Self {
        Self {
            stream_bytes: STREAM_BYTES_MIN,
            connection_bytes: CONNECTION_BYTES_MIN,
            borrowed_bytes: 0,
            has_grown: false,
        }
    }

    /// Fits the windows to the uploads. True if the connection must be polled to tell the client.
    pub fn adjust(
        &mut self,
        connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
        inboxes: &Inboxes,
    ) -> bool {
        let is_hungry = inboxes.is_hungry.take();
        if !is_hungry && !self.has_grown {
            return false;
        }
        let mut uploads = 0;
        inboxes.for_each_window(|_| uploads += 1);
        let of_others = THREAD_BYTES.get() - self.borrowed_bytes;
        let allowed = stream_bytes(uploads, THREAD_BYTES_MAX.saturating_sub(of_others));
        let is_wanted = allowed < self.stream_bytes || (allowed > self.stream_bytes && is_hungry);
        // It fails until the client has acknowledged the last change, and that polls the connection again.
        let has_changed = is_wanted && connection.set_initial_window_size(allowed).is_ok();
        if has_changed {
            (self.stream_bytes, self.has_grown) = (allowed, true);
        }
        let mut excess_bytes = 0;
        inboxes.for_each_window(|window| {
            excess_bytes += window.used_capacity().saturating_sub(self.stream_bytes as usize);
        });
        self.borrowed_bytes = uploads * (self.stream_bytes - STREAM_BYTES_MIN) as usize + excess_bytes;
        THREAD_BYTES.set(of_others + self.borrowed_bytes);
        let connection_bytes = (CONNECTION_BYTES_MIN as usize + excess_bytes).min(CONNECTION_BYTES_MAX as usize) as u32;
        if std::mem::replace(&mut self.connection_bytes, connection_bytes) != connection_bytes {
            connection.set_target_window_size(connection_bytes);
        }
        has_changed
    }
}

impl Drop for Windows {
    fn drop(&mut self) {
        THREAD_BYTES.set(THREAD_BYTES.get() - self.borrowed_bytes);
    }
}

/// The largest window for each of a connection's uploads. It is a power of two, so that it seldom changes.
fn stream_bytes(uploads: usize, free_bytes: usize) -> u32 {
    let uploads = uploads.max(1);
    let share = (SHARED_BYTES as usize / uploads).min(STREAM_BYTES_MIN as usize + free_bytes / uploads);
    1 << (share as u32).clamp(STREAM_BYTES_MIN, STREAM_BYTES_MAX).ilog2()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_windows_of_all_uploads_fit_the_connection_and_the_thread() {
        assert_eq!([1, 2, 3].map(|uploads| stream_bytes(uploads, THREAD_BYTES_MAX) >> 20), [4, 4, 2]);
        for uploads in 1..=STREAMS_MAX {
            for free_bytes in [0, 1, 100_000, 3 << 20, THREAD_BYTES_MAX] {
                let bytes = stream_bytes(uploads as usize, free_bytes);
                assert!(
                    uploads * bytes <= SHARED_BYTES && (uploads * (bytes - STREAM_BYTES_MIN)) as usize <= free_bytes
                );
            }
        }
    }
}
