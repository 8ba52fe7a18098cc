//! The password file, with lines of the form `host:port:database:user:password`. Source: PostgreSQL's manual, "The Password File".

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Reads the file, if only its owner may.
pub(super) fn read(path: &Path) -> Result<String, String> {
    let bytes = quorate_tls::file::read(path).map_err(|error| format!("`passfile`: {error}"))?;
    if path.metadata().is_ok_and(|about| about.mode() & 0o077 != 0) {
        return Err(format!("other users may use the `passfile`: run `chmod 600 {}`", path.display()));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The password in the first line that matches a host, a port, a database and a user.
pub(super) fn find(text: &str, wanted: [&str; 4]) -> Option<String> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let mut matching = lines.filter_map(|line| wanted.iter().try_fold(line, |rest, wanted| after(rest, wanted)));
    matching.next().map(|rest| field(rest).0).filter(|password| !password.is_empty())
}

/// The rest of a line, if its first field matches.
fn after<'l>(line: &'l str, wanted: &str) -> Option<&'l str> {
    let (first, rest) = field(line);
    rest.filter(|_| line.starts_with("*:") || first == wanted)
}

/// The first field without its escapes, and what follows its colon.
fn field(line: &str) -> (String, Option<&str>) {
    let mut letters = line.chars();
    let mut field = String::new();
    while let Some(letter) = letters.next() {
        match letter {
            ':' => return (field, Some(letters.as_str())),
            '\\' => field.push(letters.next().unwrap_or('\\')),
            _ => field.push(letter),
        }
    }
    (field, None)
}
