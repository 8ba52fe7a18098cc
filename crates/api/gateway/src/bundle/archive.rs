//! A `.tar.gz` with one folder of texts, which is handed out while it grows.

use std::io::{self, Write as _};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{Builder, Header};

use super::File;

/// See the module.
pub(super) struct Archive {
    builder: Builder<GzEncoder<Vec<u8>>>,
    folder: String,
    time_s: u64,
}

impl Archive {
    /// Its files are in `folder`, and are dated `time_s` seconds after 1970.
    pub fn new(folder: String, time_s: u64) -> Self {
        // The node may be short of processors just when somebody asks for a bundle.
        Self { builder: Builder::new(GzEncoder::new(Vec::new(), Compression::fast())), folder, time_s }
    }

    /// Compresses the files, which takes long.
    pub fn add(&mut self, files: &[File]) -> io::Result<()> {
        for (path, text) in files {
            let mut header = Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(self.time_s);
            self.builder.append_data(&mut header, format!("{}/{path}", self.folder), text.as_bytes())?;
        }
        self.builder.get_mut().flush()
    }

    /// The bytes since the last call.
    pub fn take(&mut self) -> Bytes {
        std::mem::take(self.builder.get_mut().get_mut()).into()
    }

    /// The last bytes.
    pub fn finish(self) -> io::Result<Bytes> {
        Ok(self.builder.into_inner()?.finish()?.into())
    }
}
