//! The files that are read, and the tree of directives that all three formats come to.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::text::printable;

/// The most text that one import reads, with all that it includes.
const TEXT_BYTES_MAX: usize = 8 << 20;
/// The most files and snippets that one import includes.
const INCLUDES_MAX: usize = 10_000;
/// How deep blocks and includes may be nested.
pub(crate) const DEPTH_MAX: usize = 16;
/// How much of a directive a note quotes.
const QUOTED_LENGTH_MAX: usize = 60;
/// A note quotes only the name of a directive that has one of these in its name.
const OF_SECRETS: &str = "secret token key passw passphrase credential";

/// What a configuration can refer to.
pub trait Surroundings {
    /// The text of a file.
    ///
    /// # Errors
    /// When it is missing, too long, or no text.
    fn read(&self, path: &Path) -> io::Result<String>;
    /// The files in a folder, or `None` if there is no such folder.
    fn list(&self, folder: &Path) -> Option<Vec<PathBuf>>;
    /// A variable of the environment.
    fn variable(&self, name: &str) -> Option<String>;
}

/// The files and the environment of this process.
pub struct Machine;

impl Surroundings for Machine {
    fn read(&self, path: &Path) -> io::Result<String> {
        quorate_text_file::read(path, TEXT_BYTES_MAX)
    }

    fn list(&self, folder: &Path) -> Option<Vec<PathBuf>> {
        let entries = std::fs::read_dir(Path::new(".").join(folder)).ok()?;
        Some(entries.flatten().map(|entry| folder.join(entry.file_name())).filter(|path| path.is_file()).collect())
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

/// Reads the files of one import, within its limits.
pub(crate) struct Reader<'a> {
    pub(crate) surroundings: &'a dyn Surroundings,
    pub(crate) main: PathBuf,
    bytes: usize,
    includes: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(main: &Path, surroundings: &'a dyn Surroundings) -> Self {
        Self { surroundings, main: main.to_owned(), bytes: 0, includes: 0 }
    }

    pub(crate) fn read(&mut self, path: &Path) -> Result<String, String> {
        let text = self.surroundings.read(path).map_err(|error| error.to_string())?;
        self.charge(text.len())?;
        Ok(text)
    }

    /// Counts one more file or snippet against the limits.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), String> {
        self.includes += 1;
        self.count(bytes)
    }

    /// Counts text against the limit.
    pub(crate) fn count(&mut self, bytes: usize) -> Result<(), String> {
        self.bytes += bytes;
        if self.bytes > TEXT_BYTES_MAX || self.includes > INCLUDES_MAX {
            return Err(format!("more than {} MiB or {INCLUDES_MAX} files are included", TEXT_BYTES_MAX >> 20));
        }
        Ok(())
    }

    /// A path that counts from the folder of the main file.
    pub(crate) fn beside(&self, path: &str) -> PathBuf {
        self.main.parent().unwrap_or(Path::new("")).join(path)
    }

    /// The files of a path whose last part may have one `*`, in order. `None` if its folder is missing.
    pub(crate) fn matching(&self, path: &Path) -> Option<Vec<PathBuf>> {
        let name = path.file_name()?.to_str()?;
        let Some((start, end)) = name.split_once('*') else { return Some(vec![path.to_owned()]) };
        if end.contains('*') || name.contains(['?', '[']) {
            return None;
        }
        let fits = |name: &str| !name.starts_with('.') && name.strip_prefix(start).is_some_and(|it| it.ends_with(end));
        let mut files = self.surroundings.list(path.parent()?)?;
        files.retain(|file| file.file_name().and_then(|name| name.to_str()).is_some_and(fits));
        files.sort();
        Some(files)
    }
}

/// Where a directive stands, and how it begins. Later words may be secret, so no note has them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Origin {
    pub(crate) file: String,
    pub(crate) line: usize,
    pub(crate) beginning: String,
}

/// A line with words, and the block that follows it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directive {
    pub(crate) words: Vec<String>,
    pub(crate) block: Vec<Directive>,
    pub(crate) has_block: bool,
    pub(crate) origin: Rc<Origin>,
    /// Whether it is translated or has a note.
    pub(crate) is_taken: Cell<bool>,
}

impl Directive {
    pub(crate) fn new(words: Vec<String>, file: &Path, line: usize) -> Self {
        let is_secret = |name: &str| OF_SECRETS.split(' ').any(|part| name.to_ascii_lowercase().contains(part));
        let has_password = |url: &str| url.contains("://") && url.contains('@');
        let quoted = match &words[..] {
            [name, argument, ..] if !is_secret(name) && !has_password(argument) => 2,
            _ => words.len().min(1),
        };
        let beginning = String::from_iter(words[..quoted].join(" ").chars().take(QUOTED_LENGTH_MAX));
        let origin = Origin { file: printable(&file.to_string_lossy()), line, beginning };
        Self { words, origin: Rc::new(origin), ..Self::default() }
    }

    pub(crate) fn name(&self) -> &str {
        self.word(0)
    }

    /// The word at this place, or an empty one.
    pub(crate) fn word(&self, at: usize) -> &str {
        self.words.get(at).map_or("", |word| word)
    }

    /// The words from this place on.
    pub(crate) fn from(&self, at: usize) -> &[String] {
        self.words.get(at..).unwrap_or_default()
    }

    pub(crate) fn take(&self) -> &Self {
        self.is_taken.set(true);
        self
    }

    /// Takes the whole block, too.
    pub(crate) fn take_all(&self) -> &Self {
        for inner in &self.block {
            inner.take_all();
        }
        self.take()
    }

    /// Takes the directives of its block that have this name.
    pub(crate) fn all(&self, name: &str) -> Vec<&Self> {
        self.block.iter().filter(|inner| inner.name() == name).map(Self::take).collect()
    }

    /// The same, and returns the last of them.
    pub(crate) fn last(&self, name: &str) -> Option<&Self> {
        self.all(name).pop()
    }
}

/// An error of syntax.
pub(crate) fn wrong(file: &Path, line: usize, why: &str) -> String {
    format!("{}:{line}: {why}", file.display())
}

/// The words as `&str`, for matching.
pub(crate) fn strs(words: &[String]) -> Vec<&str> {
    words.iter().map(String::as_str).collect()
}
