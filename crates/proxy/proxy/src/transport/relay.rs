//! Copies bytes between two connections in both directions, until both have ended.
//!
//! All connections of a thread share one buffer: bytes are read into it and written at once. Only what the receiver cannot take yet is
//! kept with the connection, and nothing more is read until that is gone. So an idle connection holds no buffer, and a slow receiver
//! slows the sender down.
//!
//! The end of one direction is passed on as a half-close. A connection that breaks resets the other one, so that a cut-off transfer does
//! not look complete.
//!
//! Rejected: tokio's `copy_bidirectional`, which holds two buffers for each connection; and `splice`, which needs two more descriptors
//! for each direction in flight and does not work with TLS.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use socket2::SockRef;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::time::{Instant, sleep};

use super::Stream;
use crate::backend::Downfall;
use crate::failures::TARGET_IS_DOWN;

/// The most that is read at once, and so the most that one direction keeps.
const BUFFER_BYTES: usize = 64 << 10;
/// How many reads one direction makes before other connections get their turn.
const READS_PER_TURN_MAX: usize = 8;

thread_local! {
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER_BYTES].into());
}

/// How a relay went.
#[derive(Debug)]
pub struct Relayed {
    /// How much the client sent.
    pub client_bytes: u64,
    /// How much the target sent.
    pub target_bytes: u64,
    /// Why it ended before both sides had closed. The kind is `TimedOut` if it was idle.
    pub error: Option<io::Error>,
}

/// Relays until both sides have closed, one breaks, no byte has moved for `idle`, or `downfall` happens.
pub async fn relay(
    client: &mut Stream,
    target: &mut Stream,
    idle: Duration,
    mut downfall: Option<Downfall>,
) -> Relayed {
    let (mut up, mut down) = (Direction::default(), Direction::default());
    let (mut timer, mut moved_at) = (pin!(sleep(idle)), Instant::now());
    let ended: io::Result<()> = poll_fn(|cx| {
        if downfall.as_mut().is_some_and(|downfall| downfall.has_happened(cx)) {
            reset([client, target]);
            return Poll::Ready(Err(io::Error::other(TARGET_IS_DOWN)));
        }
        let before = (up.written_bytes, down.written_bytes);
        let are_ended = BUFFER.with_borrow_mut(|buffer| {
            let is_up_ended = up.poll(cx, client, target, buffer)?.is_ready();
            io::Result::Ok(down.poll(cx, target, client, buffer)?.is_ready() && is_up_ended)
        });
        if are_ended.inspect_err(|_| reset([client, target]))? {
            return Poll::Ready(up.write_error.take().or(down.write_error.take()).map_or(Ok(()), Err));
        }
        if before != (up.written_bytes, down.written_bytes) {
            moved_at = Instant::now();
        }
        // The timer is moved only when it fires, which is cheaper than at each byte.
        loop {
            ready!(timer.as_mut().poll(cx));
            if moved_at + idle <= timer.deadline() {
                reset([client, target]);
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            timer.as_mut().reset(moved_at + idle);
        }
    })
    .await;
    Relayed { client_bytes: up.written_bytes, target_bytes: down.written_bytes, error: ended.err() }
}

/// Makes closing send RST.
fn reset(streams: [&Stream; 2]) {
    for stream in streams {
        let _ = SockRef::from(stream.socket()).set_linger(Some(Duration::ZERO));
    }
}

#[derive(Default)]
struct Direction {
    phase: Phase,
    written_bytes: u64,
    write_error: Option<io::Error>,
}

#[derive(Default)]
enum Phase {
    #[default]
    Reading,
    /// The receiver has not taken these bytes yet.
    Writing(Bytes),
    /// TLS may still hold bytes.
    Flushing,
    Closing,
    Ended,
}

impl Direction {
    /// Fails if the sender broke. If the receiver broke, only this direction ends: what the receiver sent before is still passed on.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Stream,
        to: &mut Stream,
        buffer: &mut [u8],
    ) -> Poll<io::Result<()>> {
        let (mut to, mut reads) = (Pin::new(to), 0);
        loop {
            let next = match &mut self.phase {
                Phase::Reading if reads == READS_PER_TURN_MAX => {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Phase::Reading => {
                    reads += 1;
                    match ready!(read(cx, from, buffer))? {
                        [] => Ok(Phase::Closing),
                        bytes => match to.as_mut().poll_write(cx, bytes) {
                            Poll::Ready(Err(error)) => Err(error),
                            Poll::Ready(Ok(len)) => {
                                self.written_bytes += len as u64;
                                Ok(Phase::with_rest(Bytes::copy_from_slice(&bytes[len..])))
                            }
                            Poll::Pending => Ok(Phase::Writing(Bytes::copy_from_slice(bytes))),
                        },
                    }
                }
                Phase::Writing(rest) => match ready!(to.as_mut().poll_write(cx, rest)) {
                    Ok(0) => Err(io::ErrorKind::WriteZero.into()),
                    written => written.map(|len| {
                        self.written_bytes += len as u64;
                        rest.advance(len);
                        Phase::with_rest(std::mem::take(rest))
                    }),
                },
                Phase::Flushing => ready!(to.as_mut().poll_flush(cx)).map(|()| Phase::Reading),
                Phase::Closing => {
                    let _ = ready!(to.as_mut().poll_shutdown(cx)); // the receiver may have closed already
                    Ok(Phase::Ended)
                }
                Phase::Ended => return Poll::Ready(Ok(())),
            };
            self.phase = next.unwrap_or_else(|error| {
                self.write_error = Some(error);
                Phase::Ended
            });
        }
    }
}

impl Phase {
    fn with_rest(rest: Bytes) -> Self {
        if rest.is_empty() { Self::Flushing } else { Self::Writing(rest) }
    }
}

/// No bytes mean the end.
fn read<'a>(cx: &mut Context<'_>, from: &mut Stream, buffer: &'a mut [u8]) -> Poll<io::Result<&'a [u8]>> {
    let mut filled = ReadBuf::new(buffer);
    let len = match ready!(Pin::new(from).poll_read(cx, &mut filled)) {
        Ok(()) => filled.filled().len(),
        // Many peers close without TLS's close_notify.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
        Err(error) => return Poll::Ready(Err(error)),
    };
    Poll::Ready(Ok(&buffer[..len]))
}
