//! What the fuzzer and the crate's own tests check for any text.

use std::io;
use std::path::{Path, PathBuf};

use quorate_service_catalog::File;

use crate::{Format, Import, Surroundings, Verdict};

/// Files by their names, without a disk or an environment. The first is the main one.
pub struct Texts<'a>(pub &'a [(&'a str, &'a str)]);

impl Surroundings for Texts<'_> {
    fn read(&self, path: &Path) -> io::Result<String> {
        let found = self.0.iter().find(|(name, _)| Path::new(name) == path);
        found.map(|(_, text)| (*text).to_owned()).ok_or(io::ErrorKind::NotFound.into())
    }

    fn list(&self, folder: &Path) -> Option<Vec<PathBuf>> {
        let files = self.0.iter().map(|(name, _)| PathBuf::from(name)).filter(|file| file.parent() == Some(folder));
        Some(Vec::from_iter(files)).filter(|files| !files.is_empty())
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

/// Imports the bytes in each format.
pub fn all_formats(bytes: &[u8]) {
    let Ok(text) = quorate_text_file::decode(bytes) else { return };
    for format in [None, Some(Format::Nginx), Some(Format::Haproxy), Some(Format::Caddy)] {
        checked(&text, format);
    }
}

/// Imports a text, unless its syntax is wrong.
///
/// # Panics
/// When the result has a control character, or loads although it should not, or the reverse.
pub fn checked(text: &str, format: Option<Format>) -> Option<Import> {
    let import = crate::import(Path::new("main"), format, &Texts(&[("main", text)])).ok()?;
    assert!(!import.toml.contains(|sign: char| sign.is_control() && sign != '\n'), "{:?}", import.toml);
    let should_load = import.errors.is_empty() && import.count(Verdict::Undecided) == 0;
    assert_eq!(File::parse(import.toml.as_bytes(), Path::new("")).is_ok(), should_load, "{}", import.toml);
    Some(import)
}
