//! The access log: a line of JSON for each sampled request or connection.
//!
//! A full disk or a stalled pipe must not stall requests. So workers only append to a bounded buffer, and a thread of its own writes the
//! buffer out. A line that does not fit is dropped and counted.
//!
//! Clients choose much of the text. It is cut to a limit, and all but printable ASCII is escaped, so it can neither forge a line nor
//! control the terminal of whoever reads the log.

use std::cell::RefCell;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use time::OffsetDateTime;
use tokio::sync::oneshot;

use crate::Counters;

/// How much may wait for the writer.
const BUFFER_BYTES_MAX: usize = 2 << 20;
/// How much of each text is logged.
const TEXT_BYTES_MAX: usize = 2_048;
const FLUSH_INTERVAL: Duration = Duration::from_millis(50);
/// How long an ending process waits for its last lines to be written.
const LAST_FLUSH_MAX: Duration = Duration::from_secs(2);
/// A pipe keeps a write of this size in one piece. During a takeover, two processes write to the same pipe.
const PIPE_BUF: usize = 4_096;

/// What is logged about a request, or about a TCP connection or UDP flow. What is `None` is left out.
#[derive(Clone, Copy, Debug, Default)]
pub struct Line<'a> {
    /// The service whose targets were asked.
    pub service: &'a str,
    /// What the client spoke.
    pub protocol: &'a str,
    /// The request's method.
    pub method: Option<&'a str>,
    /// The request's host.
    pub host: Option<&'a str>,
    /// The request's path.
    pub path: Option<&'a str>,
    /// The status that the client was sent.
    pub status: Option<u16>,
    /// The value of `X-Request-Id`.
    pub request_id: Option<&'a str>,
    /// The trace that the request belongs to.
    pub trace_id: Option<&'a str>,
    /// The address of the last target that was tried.
    pub target: Option<&'a str>,
    /// That target's IP address, if it is given by name.
    pub target_ip: Option<&'a str>,
    /// That target's group.
    pub group: Option<&'a str>,
    /// What went wrong.
    pub error: Option<&'a str>,
    /// How often another target was tried.
    pub retries: u32,
    /// Bytes of payload from the client.
    pub bytes_in: u64,
    /// Bytes of payload to the client.
    pub bytes_out: u64,
    /// From the beginning to the end.
    pub duration: Duration,
}

impl Line<'_> {
    fn format(&self, client: SocketAddr, now: OffsetDateTime, out: &mut Vec<u8>) -> io::Result<()> {
        let (hour, minute, second, ms) = now.to_hms_milli();
        write!(out, r#"{{"time":"{}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z","client":"{client}""#, now.date())?;
        let texts = [
            ("service", Some(self.service)),
            ("protocol", Some(self.protocol)),
            ("method", self.method),
            ("host", self.host),
            ("path", self.path),
            ("request_id", self.request_id),
            ("trace_id", self.trace_id),
            ("target", self.target),
            ("target_ip", self.target_ip),
            ("group", self.group),
            ("error", self.error),
        ];
        for (key, text) in texts {
            if let Some(text) = text {
                write!(out, r#","{key}":"#)?;
                quote(&text[..text.floor_char_boundary(TEXT_BYTES_MAX)], out)?;
            }
        }
        if let Some(status) = self.status {
            write!(out, r#","status":{status}"#)?;
        }
        let (Self { retries, bytes_in, bytes_out, .. }, us) = (self, self.duration.as_micros());
        write!(out, r#","retries":{retries},"bytes_in":{bytes_in},"bytes_out":{bytes_out}"#)?;
        writeln!(out, r#","duration_ms":{}.{:03}}}"#, us / 1_000, us % 1_000)
    }
}

/// Writes a JSON string of printable ASCII. Source: RFC 8259, section 7.
fn quote(text: &str, out: &mut Vec<u8>) -> io::Result<()> {
    out.push(b'"');
    for unit in text.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ (b'"' | b'\\')) => out.extend([b'\\', byte]),
            Ok(byte @ b' '..=b'~') => out.push(byte),
            _ => write!(out, "\\u{unit:04x}")?,
        }
    }
    out.push(b'"');
    Ok(())
}

/// One worker's way into the log. The default logs nothing.
#[derive(Default)]
pub struct AccessLog {
    buffer: Option<Arc<Buffer>>,
    sample: f64,
    line: RefCell<Vec<u8>>,
}

impl AccessLog {
    /// Draws whether a request is to be logged. Ask once for each request.
    pub fn is_sampled(&self) -> bool {
        self.buffer.is_some() && (self.sample >= 1.0 || rand::random::<f64>() < self.sample)
    }

    /// Logs a line about a client, or drops and counts it. Never waits for the file.
    pub fn write(&self, client: SocketAddr, line: Line<'_>) {
        let Some(buffer) = &self.buffer else { return };
        let mut text = self.line.borrow_mut();
        text.clear();
        let now = OffsetDateTime::UNIX_EPOCH.saturating_add(timestamp().try_into().unwrap_or_default());
        line.format(client, now, &mut text).expect("a vector takes every write");
        let mut lines = buffer.lines();
        if lines.len() + text.len() <= BUFFER_BYTES_MAX {
            lines.extend_from_slice(&text);
        } else {
            buffer.counters.log_lines_dropped.fetch_add(1, Relaxed);
        }
    }
}

struct Buffer {
    lines: Mutex<Vec<u8>>,
    counters: Arc<Counters>,
}

impl Buffer {
    /// The lock is held only to copy a line or to swap the buffer.
    fn lines(&self) -> MutexGuard<'_, Vec<u8>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The thread that writes the log. It ends when this is dropped.
pub(crate) struct LogWriter {
    buffer: Arc<Buffer>,
    sample: f64,
    orders: mpsc::SyncSender<Order>,
}

enum Order {
    Reopen,
    Flush(oneshot::Sender<()>),
}

impl LogWriter {
    /// Opens the file, or standard output for `-`.
    pub(crate) fn start(path: &Path, sample: f64, counters: Arc<Counters>) -> io::Result<Self> {
        let buffer = Arc::new(Buffer { lines: Mutex::default(), counters });
        let output = Output { file: open(path)?, path: path.to_owned(), has_failed: false, is_within_line: false };
        let (orders, inbox) = mpsc::sync_channel(8);
        let shared = buffer.clone();
        std::thread::Builder::new().name("access-log".to_owned()).spawn(move || output.run(&shared, &inbox))?;
        Ok(Self { buffer, sample, orders })
    }

    pub(crate) fn for_worker(&self) -> AccessLog {
        AccessLog { buffer: Some(self.buffer.clone()), sample: self.sample, line: RefCell::default() }
    }

    /// Opens the path again, after the file was rotated.
    pub(crate) fn reopen(&self) {
        let _ = self.orders.try_send(Order::Reopen); // if the queue is full, the same order waits there
    }

    pub(crate) async fn flush(&self) {
        let (done, is_done) = oneshot::channel();
        let _ = self.orders.try_send(Order::Flush(done));
        let _ = tokio::time::timeout(LAST_FLUSH_MAX, is_done).await;
    }
}

struct Output {
    file: File,
    path: PathBuf,
    has_failed: bool,
    /// Whether a write ended in the middle of a line, as it does when the disk becomes full.
    is_within_line: bool,
}

impl Output {
    fn run(mut self, buffer: &Buffer, orders: &mpsc::Receiver<Order>) {
        let mut lines = Vec::new();
        loop {
            let order = orders.recv_timeout(FLUSH_INTERVAL);
            std::mem::swap(&mut lines, &mut *buffer.lines());
            if !lines.is_empty() {
                buffer.counters.log_lines_dropped.fetch_add(self.write(&lines), Relaxed);
                lines.clear();
            }
            match order {
                Ok(Order::Reopen) => match open(&self.path) {
                    Ok(file) => self.file = file,
                    Err(error) => {
                        tracing::warn!("cannot open {} again: {error}. The old file stays in use", self.path.display())
                    }
                },
                Ok(Order::Flush(done)) => drop(done),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Returns how many lines were lost.
    fn write(&mut self, mut lines: &[u8]) -> u64 {
        let result = self.write_some(&mut lines);
        if let (Err(error), false) = (&result, self.has_failed) {
            tracing::warn!(
                "cannot write the access log {}: {error}. Lines are dropped until it works",
                self.path.display()
            );
        }
        self.has_failed = result.is_err();
        lines.iter().filter(|byte| **byte == b'\n').count() as u64
    }

    fn write_some(&mut self, lines: &mut &[u8]) -> io::Result<()> {
        if self.is_within_line {
            self.file.write_all(b"\n")?;
            self.is_within_line = false;
        }
        while !lines.is_empty() {
            let is_end = |byte: &u8| *byte == b'\n';
            let last =
                lines[..lines.len().min(PIPE_BUF)].iter().rposition(is_end).or_else(|| lines.iter().position(is_end));
            match self.file.write(&lines[..=last.expect("the buffer holds whole lines")]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => (self.is_within_line, *lines) = (!is_end(&lines[count - 1]), &lines[count..]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    if path.as_os_str() == "-" {
        return Ok(io::stdout().as_fd().try_clone_to_owned()?.into());
    }
    OpenOptions::new().append(true).create(true).mode(0o640).open(path)
}

/// The time since 1970, for a line of the log or a span.
pub(crate) fn timestamp() -> Duration {
    clock_gettime(ClockId::Realtime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_text_stays_one_json_string_of_printable_ascii() -> io::Result<()> {
        let (path, host) = ("/\"}\n{\\\u{1b}[2J\u{7f}\u{9b}\u{2028}😀", "€".repeat(TEXT_BYTES_MAX));
        let line = Line { path: Some(path), host: Some(&host), ..Line::default() };
        let mut text = Vec::new();
        line.format(([127, 0, 0, 1], 1).into(), OffsetDateTime::UNIX_EPOCH, &mut text)?;
        assert_eq!(text.pop(), Some(b'\n'));
        assert!(text.iter().all(|byte| (b' '..=b'~').contains(byte)));
        let read: serde_json::Value = serde_json::from_slice(&text)?;
        assert_eq!((read["path"].as_str(), read["time"].as_str()), (Some(path), Some("1970-01-01T00:00:00.000Z")));
        assert_eq!(read["host"], "€".repeat(TEXT_BYTES_MAX / 3));
        Ok(())
    }
}
