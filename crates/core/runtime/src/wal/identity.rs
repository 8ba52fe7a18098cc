//! The identity file, which says to which node a folder belongs. It is written when the folder is created. A node never uses the folder of
//! another one.

use std::io;

use bytes::Bytes;
use quorate_model::codec::{HEADER_BYTES, Header, put_frame};
use quorate_model::{DecodeError, NodeId, Reader, Wire};

use super::disk::Disk;
use super::error::OpenError;
use super::migration::{FORMATS, Format, newest};

const IDENTITY_NAME: &str = "identity";
const IDENTITY_KIND: u8 = 0x1d;

/// The largest identity file that is read.
const IDENTITY_BYTES_MAX: u64 = 64 << 10;

/// The node that a log belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The name of the cluster.
    pub cluster: String,
    /// The node in it.
    pub node: NodeId,
}

impl Identity {
    /// Whether `disk` has a log of this node.
    ///
    /// # Errors
    /// If it has the log of another node, and as [`FolderIdentity::read`].
    pub fn has_log(&self, disk: &dyn Disk) -> Result<bool, OpenError> {
        let Some(found) = FolderIdentity::read(disk)? else { return Ok(false) };
        found.check(self, disk).map(|()| true)
    }
}

/// The content of the identity file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FolderIdentity {
    /// The node that the folder belongs to.
    pub identity: Identity,
    /// A random number, drawn when the folder was created, that tells two folders of one node apart.
    pub folder: u64,
    /// The latest format of the log's segments.
    pub format: u32,
}

impl FolderIdentity {
    /// Reads the identity file. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged, or if the folder has a format that this build does not know.
    pub fn read(disk: &dyn Disk) -> Result<Option<Self>, OpenError> {
        Self::read_of(disk, FORMATS)
    }

    /// Like [`FolderIdentity::read`], for a build that reads `formats`.
    pub(super) fn read_of(disk: &dyn Disk, formats: &[Format]) -> Result<Option<Self>, OpenError> {
        let damaged = |what: String| OpenError::Identity { folder: disk.display(), what };
        let unreadable = |source| io_error(disk, "read the identity file", source);
        let file = match disk.open(IDENTITY_NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(unreadable)?,
        };
        let length = file.bytes().map_err(unreadable)?;
        if length > IDENTITY_BYTES_MAX {
            return Err(damaged(format!("{length} bytes long")));
        }
        let bytes = file.read_start(length).map_err(unreadable)?;
        let damage = |error: DecodeError| damaged(format!("damaged ({error})"));
        let mut reader = read_frame(&bytes, IDENTITY_KIND).map_err(damage)?;
        // The bytes that follow depend on the format, so they are read only if this build knows it.
        let format = u32::decode(&mut reader).map_err(damage)?;
        let (oldest, newest) = (formats[0].version, newest(formats));
        if !(oldest..=newest).contains(&format) {
            let known = if oldest == newest { newest.to_string() } else { format!("{oldest} to {newest}") };
            return Err(OpenError::Format { folder: disk.display(), found: format, known });
        }
        decode(format, reader).map(Some).map_err(damage)
    }

    /// Writes the identity file atomically.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn write(&self, disk: &dyn Disk) -> Result<(), OpenError> {
        self.replace_file(disk).map_err(|source| io_error(disk, "write the identity file", source))
    }

    pub(super) fn replace_file(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut bytes = Vec::new();
        put_frame(IDENTITY_KIND, &mut bytes, |out| {
            self.format.encode(out);
            self.identity.cluster.encode(out);
            self.identity.node.encode(out);
            self.folder.encode(out);
        });
        disk.replace(IDENTITY_NAME, &bytes)
    }

    /// Checks that the folder belongs to `wanted`.
    ///
    /// # Errors
    /// If it belongs to another node.
    pub fn check(&self, wanted: &Identity, disk: &dyn Disk) -> Result<(), OpenError> {
        let folder = disk.display();
        if self.identity.cluster != wanted.cluster {
            let found = self.identity.cluster.clone();
            return Err(OpenError::OtherCluster { folder, found, wanted: wanted.cluster.clone() });
        }
        if self.identity.node != wanted.node {
            return Err(OpenError::OtherNode { folder, found: self.identity.node.0, wanted: wanted.node.0 });
        }
        Ok(())
    }
}

pub(super) fn io_error(disk: &dyn Disk, doing: &str, source: io::Error) -> OpenError {
    OpenError::Io { folder: disk.display(), doing: doing.to_owned(), source }
}

/// Reads the content of a file that consists of one frame of this kind. Returns its payload.
pub(crate) fn read_frame(bytes: &[u8], kind: u8) -> Result<Reader, DecodeError> {
    let header = Header::read(bytes)?;
    let payload = &bytes[HEADER_BYTES..];
    if header.kind != kind {
        return Err(DecodeError::Unknown { what: "kind of file", value: header.kind.into() });
    }
    header.check(payload)?;
    Ok(Reader::new(Bytes::copy_from_slice(payload)))
}

fn decode(format: u32, mut reader: Reader) -> Result<FolderIdentity, DecodeError> {
    let identity = Identity { cluster: String::decode(&mut reader)?, node: NodeId::decode(&mut reader)? };
    let folder = u64::decode(&mut reader)?;
    reader.end()?;
    Ok(FolderIdentity { identity, folder, format })
}
