//! Translates a configuration of nginx or HAProxy, or a Caddyfile, into a file of the proxy.
//!
//! All three describe a program that runs for each request, whereas the proxy takes the first route that matches. So a reader turns
//! the directives into steps (`model`), `decide` runs the steps for each kind of request that they tell apart, and `layout` writes a
//! route for each kind. A directive that no reader has taken is listed. If it may keep somebody out, the result does not load.
//!
//! Rejected: translating directive by directive. Inheritance, precedence and negation have no counterpart in a single route.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! fuzz
//! nginx haproxy caddy layout
//! decide
//! facts
//! model
//! condition report
//! addresses source
//! text
//! ```

mod addresses;
mod caddy;
mod condition;
mod decide;
mod facts;
#[doc(hidden)]
pub mod fuzz;
mod haproxy;
mod layout;
mod model;
mod nginx;
mod report;
mod source;
#[cfg(test)]
mod tests;
mod text;

use std::path::Path;

use serde::Serialize;

use self::model::Model;
pub use self::report::{Note, Verdict};
use self::source::Reader;
pub use self::source::{Machine, Surroundings};

/// The program whose configuration is read.
#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// `nginx.conf`, or a part of one.
    Nginx,
    /// `haproxy.cfg`.
    Haproxy,
    /// A Caddyfile.
    Caddy,
}

impl Format {
    /// Tells the format by how lines begin and end.
    fn of(text: &str) -> Self {
        let (mut statements, mut sections, mut blocks) = (0, 0, 0);
        for line in text.lines().map(|line| line.split('#').next().unwrap_or_default().trim()) {
            let first = line.split_whitespace().next().unwrap_or_default();
            if line.ends_with(';') || line.trim_end_matches(['}', ' ']).ends_with(';') {
                statements += 1;
            } else if line.ends_with('{') {
                blocks += 1;
            } else if ["global", "defaults", "frontend", "backend", "listen"].contains(&first) {
                sections += 1;
            }
        }
        if sections > 0 && sections >= blocks && sections * 2 > statements {
            Self::Haproxy
        } else if statements > 0 && statements * 2 >= blocks && !text.contains("reverse_proxy ") {
            Self::Nginx
        } else {
            Self::Caddy
        }
    }
}

impl std::str::FromStr for Format {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "nginx" => Ok(Self::Nginx),
            "haproxy" => Ok(Self::Haproxy),
            "caddy" => Ok(Self::Caddy),
            _ => Err("write nginx, haproxy or caddy"),
        }
    }
}

/// A translated configuration.
#[derive(Serialize, Debug)]
pub struct Import {
    /// What was read.
    pub format: Format,
    /// The file of the proxy. It begins with the notes, as comments.
    pub toml: String,
    /// How many services it has.
    pub services: usize,
    /// The directives that are not translated.
    pub notes: Vec<Note>,
    /// Why the proxy would refuse the file, apart from undecided guards.
    pub errors: Vec<String>,
    /// Whether it orders certificates, so that the operator has to choose a CA.
    pub needs_authority: bool,
}

impl Import {
    /// How many notes have this verdict.
    pub fn count(&self, verdict: Verdict) -> usize {
        self.notes.iter().filter(|note| note.verdict == verdict).count()
    }
}

/// Translates the file at `path`, with the files that it includes. Without `format`, its text decides.
///
/// # Errors
/// When the file cannot be read, has an error of syntax, or is beyond a limit. The text names the file and the line.
pub fn import(path: &Path, format: Option<Format>, surroundings: &dyn Surroundings) -> Result<Import, String> {
    let mut reader = Reader::new(path, surroundings);
    let text = reader.read(path).map_err(|why| text::printable(&format!("{}: {why}", path.display())))?;
    let format = format.unwrap_or_else(|| Format::of(&text));
    let mut model = Model::default();
    let (read, program): (fn(&str, &mut Reader<'_>, &mut Model) -> _, _) = match format {
        Format::Nginx => (nginx::read, "nginx"),
        Format::Haproxy => (haproxy::read, "haproxy"),
        Format::Caddy => (caddy::read, "caddy"),
    };
    read(&text, &mut reader, &mut model)
        .map_err(|why: String| text::printable(&format!("{why} (read as with --from {program})")))?;
    Ok(layout::write(model, format))
}
