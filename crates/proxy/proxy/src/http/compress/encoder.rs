//! The three encoders behind one interface, and the bound on the memory of all.
//!
//! The levels favour speed, since a worker compresses between its other requests, and the windows are small, since an encoder lives as
//! long as its response.

use std::io::{self, Write};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_service_catalog::rules::Encoding;

/// The memory of all encoders of the process.
const MEMORY_BYTES_MAX: usize = 256 << 20;

const GZIP_LEVEL: u32 = 3;
const BROTLI_QUALITY: u32 = 4;
const ZSTD_LEVEL: i32 = 3;
/// The window of brotli and zstd is two to the power of this: 256 KiB.
const WINDOW_BITS: u32 = 18;

static MEMORY_BYTES: AtomicUsize = AtomicUsize::new(0);

/// How long a response is expected to last.
#[derive(Clone, Copy)]
pub(super) enum Life {
    Short,
    /// It is a stream of events, which may stay open for hours.
    Long,
}

/// Compresses one body.
pub(super) struct Encoder {
    writer: Writer,
    _share: Share,
}

enum Writer {
    Gzip(Box<flate2::write::GzEncoder<Vec<u8>>>),
    Brotli(Box<brotli::CompressorWriter<Vec<u8>>>),
    Zstd(Box<zstd::stream::write::Encoder<'static, Vec<u8>>>),
}

impl Encoder {
    /// None if the encoders have used up their memory.
    pub fn new(encoding: Encoding, length: Option<u64>, life: Life) -> Option<Self> {
        let share = Share::take(encoding, life)?;
        let writer = match encoding {
            Encoding::Gzip => {
                Writer::Gzip(Box::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(GZIP_LEVEL))))
            }
            Encoding::Brotli => {
                Writer::Brotli(Box::new(brotli::CompressorWriter::new(Vec::new(), 0, BROTLI_QUALITY, WINDOW_BITS)))
            }
            Encoding::Zstd => {
                let mut writer = zstd::stream::write::Encoder::new(Vec::new(), ZSTD_LEVEL).ok()?;
                writer.window_log(WINDOW_BITS).ok()?;
                // A short body then gets small tables.
                writer.set_pledged_src_size(length).ok()?;
                Writer::Zstd(Box::new(writer))
            }
        };
        Some(Self { writer, _share: share })
    }

    /// Takes `input`, and returns whatever output is complete.
    pub fn write(&mut self, input: &[u8]) -> io::Result<Bytes> {
        self.run(|writer| writer.write_all(input))
    }

    /// Returns the output with which a client can decode all input so far.
    pub fn flush(&mut self) -> io::Result<Bytes> {
        self.run(|writer| writer.flush())
    }

    /// Returns the end of the output.
    pub fn finish(self) -> io::Result<Bytes> {
        let output = match self.writer {
            Writer::Gzip(writer) => writer.finish(),
            Writer::Brotli(writer) => writer.finish(),
            Writer::Zstd(writer) => writer.finish(),
        };
        output.map(Bytes::from)
    }

    fn run(&mut self, step: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<Bytes> {
        let output = match &mut self.writer {
            Writer::Gzip(writer) => step(writer).map(|()| writer.get_mut()),
            Writer::Brotli(writer) => step(writer).map(|()| writer.get_mut()),
            Writer::Zstd(writer) => step(writer).map(|()| writer.get_mut()),
        };
        Ok(std::mem::take(output?).into())
    }
}

/// The bytes that an encoder may come to use.
struct Share(usize);

impl Share {
    fn take(encoding: Encoding, life: Life) -> Option<Self> {
        // The large encoders leave room for many small ones, and streams of events leave room for pages.
        let (bytes, limit) = match encoding {
            Encoding::Gzip => (512 << 10, MEMORY_BYTES_MAX),
            Encoding::Zstd => (2 << 20, MEMORY_BYTES_MAX / 2),
            Encoding::Brotli => (4 << 20, MEMORY_BYTES_MAX / 2),
        };
        let limit = if matches!(life, Life::Long) { limit / 2 } else { limit };
        MEMORY_BYTES.try_update(Relaxed, Relaxed, |used| Some(used + bytes).filter(|used| *used <= limit)).ok()?;
        Some(Self(bytes))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        MEMORY_BYTES.fetch_sub(self.0, Relaxed);
    }
}
