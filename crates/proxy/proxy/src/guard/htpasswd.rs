//! The users of `basic_auth`, and the file that may hold them: `NAME:HASH` or `NAME:HASH:COMMENT` on each line.
//!
//! A file with a wrong line keeps a configuration from being applied. But once in force, the file is followed as far as it can be read,
//! since keeping its old content would keep a user that was removed.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::{info, warn};
use xxhash_rust::xxh3::xxh3_64;

use super::passwords::Verifier;

const FILE_BYTES_MAX: usize = 4 << 20;

/// Who may pass. A name is bytes, since files and clients need not use UTF-8.
#[derive(Default)]
pub(super) struct Users {
    pub by_name: HashMap<Vec<u8>, Arc<Verifier>>,
    /// The password of an unknown name is checked against this, so that the time does not tell which names exist.
    pub decoy: Option<Arc<Verifier>>,
}

impl Users {
    pub fn add(&mut self, name: &[u8], hash: &str) -> Result<(), String> {
        let verifier = Arc::new(Verifier::new(hash)?);
        match self.by_name.entry(name.to_vec()) {
            Entry::Vacant(entry) => self.decoy = Some(entry.insert(verifier).clone()),
            Entry::Occupied(entry) if entry.get().has_hash_of(&verifier) => {}
            Entry::Occupied(_) => return Err("an earlier line has this user with another hash: remove one".to_owned()),
        }
        Ok(())
    }

    /// The users of the good lines, and what is wrong with the first other line.
    fn parse(content: &[u8]) -> (Self, Option<String>) {
        let (mut users, mut complaint) = (Self::default(), None);
        let content = from_utf16(content).unwrap_or_else(|| content.to_vec());
        let separator = if content.contains(&b'\n') { b'\n' } else { b'\r' };
        for (at, line) in content.split(|&byte| byte == separator).enumerate() {
            // On any line, since files get joined.
            let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii();
            if let Err(why) = users.add_line(line) {
                complaint.get_or_insert_with(|| format!("{}: {why}", at + 1));
            }
        }
        (users, complaint)
    }

    fn add_line(&mut self, line: &[u8]) -> Result<(), String> {
        let mut fields = line.split(|&byte| byte == b':').map(<[u8]>::trim_ascii);
        match (fields.next().unwrap_or_default(), fields.next()) {
            ([], None) | ([b'#', ..], _) => Ok(()),
            (name @ [_, ..], Some(hash)) if !name.iter().any(u8::is_ascii_control) => {
                // A hash has no space, so a comment may follow one.
                let hash = hash.split(u8::is_ascii_whitespace).next().unwrap_or_default();
                self.add(name, &String::from_utf8_lossy(hash))
            }
            _ => Err("this is not NAME:HASH. Write the line with `htpasswd -B FILE NAME`".to_owned()),
        }
    }
}

/// `htpasswd -n NAME > FILE` writes UTF-16 in Windows PowerShell.
fn from_utf16(content: &[u8]) -> Option<Vec<u8>> {
    let unit = match content {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return None,
    };
    let units: Vec<u16> = content.as_chunks().0.iter().copied().map(unit).collect();
    Some(String::from_utf16_lossy(&units).into_bytes())
}

/// A file that is followed.
pub(super) struct File {
    path: PathBuf,
    /// The hashes of the content that is in force, and of that at the last poll. None stands for a missing file.
    used: Option<u64>,
    seen: Option<u64>,
    has_complained: bool,
}

impl File {
    pub fn open(path: &Path) -> Result<(Self, Users), String> {
        let content = read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        if content.trim_ascii().is_empty() {
            warn!("{} is empty, so no password is accepted", path.display());
        }
        let stamp = Some(xxh3_64(&content));
        match Users::parse(&content) {
            (users, None) => {
                Ok((Self { path: path.to_owned(), used: stamp, seen: stamp, has_complained: false }, users))
            }
            (_, Some(why)) => Err(format!("{}:{why}", path.display())),
        }
    }

    /// The users, if they have changed. `htpasswd` writes in place, so a change counts once two calls in a row have seen it.
    pub fn poll(&mut self, service: &str) -> Option<Users> {
        let path = self.path.display();
        let content = match read(&self.path) {
            Ok(content) => Some(content),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            // Such as a lack of descriptors, which clients can cause.
            Err(error) => {
                if !std::mem::replace(&mut self.has_complained, true) {
                    warn!("service {service} keeps the old {path}: {error}");
                }
                return None;
            }
        };
        self.has_complained = false;
        let stamp = content.as_deref().map(xxh3_64);
        if std::mem::replace(&mut self.seen, stamp) != stamp || self.used == stamp {
            return None;
        }
        self.used = stamp;
        let (users, complaint) = content.as_deref().map(Users::parse).unwrap_or_default();
        match (content, complaint) {
            (None, _) => warn!("service {service} accepts no password, because {path} is gone"),
            (_, Some(why)) => warn!("service {service} ignores the wrong lines of its users, first {path}:{why}"),
            (_, None) => info!("service {service} uses the new {path}"),
        }
        Some(users)
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe would wait for ever.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    quorate_text_file::read_bytes(std::fs::File::open(path)?, FILE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

    fn names(content: &[u8]) -> (Vec<String>, Option<String>) {
        let (users, complaint) = Users::parse(content);
        let mut names: Vec<_> = users.by_name.keys().map(|name| String::from_utf8_lossy(name).into_owned()).collect();
        names.sort();
        (names, complaint)
    }

    #[test]
    fn a_file_is_read_as_editors_save_it() {
        let text =
            format!("\u{feff}ann:{HASH}:Ann: admin\r\n\r\n # old:{HASH}\r\n  jörg : {HASH} # guest\r\nann:{HASH}");
        let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [text.as_bytes(), text.replace('\n', "").as_bytes(), &wide] {
            assert_eq!(names(content), (vec!["ann".to_owned(), "jörg".to_owned()], None));
        }
    }

    #[test]
    fn a_wrong_line_is_named_without_its_text_and_spoils_no_other() {
        for wrong in ["bob:hunter2", "hunter2", ":hunter2", "bob:", "ann:{SHA}6en6G6MezRroT3XKqkdPOmY/BfQ="] {
            let (names, complaint) = names(format!("ann:{HASH}\n{wrong}\ncy:{HASH}\n").as_bytes());
            assert_eq!(names, ["ann", "cy"]);
            assert!(complaint.is_some_and(|why| why.starts_with("2: ") && !why.contains("hunter2")), "{wrong}");
        }
    }
}
