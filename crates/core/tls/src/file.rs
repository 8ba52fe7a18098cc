//! Files with certificates and keys.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::Error;

/// The longest file that is read. A revocation list of this size names about 400,000 certificates.
const FILE_BYTES_MAX: usize = 16 << 20;

/// Reads a file, as UTF-8 if it is text. A leading `~` is the home folder.
///
/// # Errors
/// When the file cannot be read, or is longer than 16 MiB.
pub fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let path = expand_home(path);
    let read = File::open(&path).and_then(|file| quorate_text_file::read_bytes(file, FILE_BYTES_MAX));
    read.map_err(|cause| Error::File { path: std::path::absolute(&path).unwrap_or(path), cause })
}

/// Refuses a pipe or a terminal, which a process that must not wait for ever cannot read. A missing file passes.
///
/// # Errors
/// When the path leads to something else than a file.
pub fn check_regular(path: &Path) -> Result<(), Error> {
    if path.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(Error::Invalid(format!("{} is not a regular file: name a PEM file", path.display())));
    }
    Ok(())
}

/// Replaces a file in one step, durably, so that only its owner may read it. Missing folders are created.
///
/// # Errors
/// When the file cannot be written.
pub fn write_private(path: &Path, bytes: impl AsRef<[u8]>) -> Result<(), Error> {
    replace(path, bytes.as_ref()).map_err(|cause| Error::File { path: path.into(), cause })
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let (mut folders, mut options) = (fs::DirBuilder::new(), File::options());
    #[cfg(unix)]
    {
        use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
        folders.mode(0o700);
        options.mode(0o600);
    }
    folders.recursive(true).create(folder)?;
    let partial = path.with_added_extension("partial");
    let _ = fs::remove_file(&partial); // it exists only after a crash
    let mut file = options.write(true).create_new(true).open(&partial)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&partial, path)?;
    #[cfg(unix)]
    File::open(folder)?.sync_all()?;
    Ok(())
}

fn expand_home(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => path.into(),
    }
}

/// PEM without the byte order mark that some editors write, and without the indentation that it has when it is copied from YAML.
pub(crate) fn plain_pem(text: &[u8]) -> Vec<u8> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect::<Vec<_>>().join(&b'\n')
}
