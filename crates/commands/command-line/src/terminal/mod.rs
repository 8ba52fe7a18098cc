//! What commands print, and what they ask.
//!
//! Names, keys, reasons and errors are written by other users and other machines. A line break in such a text would forge a line
//! of a listing, and an escape code would steer the reader's terminal. So every line passes through [`harmless`] here, and no command
//! has to know which of its words came from whom.
//!
//! | what is printed | into a pipe | in a terminal |
//! |-----------------|-------------|---------------|
//! | a line of text, a key, a cell of a table, JSON | harmless | harmless |
//! | a value: of a key, or the output or definition of a workflow | byte for byte | harmless, but with its line breaks and tabs |

mod table;

use std::fmt;
use std::io::{self, IsTerminal as _, Write as _};

use anyhow::ensure;
use bytes::Bytes;
use serde::Serialize;

pub use quorate_logging::harmless;
pub use table::{Table, facts, left, right};

/// Makes each line of a text harmless, and keeps its line breaks and tabs.
pub fn harmless_lines(text: &str) -> String {
    let line = |line: &str| Vec::from_iter(line.split('\t').map(harmless)).join("\t");
    Vec::from_iter(text.split('\n').map(line)).join("\n")
}

/// Bytes as text, with escapes such as `\xff` for those that are not UTF-8.
fn decoded(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// A part of a command's output. A line break is printed after it.
#[derive(Clone, Debug)]
pub enum Line {
    /// Text that stays on one line, whatever it contains.
    Text(String),
    /// What the user has asked to read, which a program must get byte for byte.
    Value(Bytes),
}

impl Line {
    /// A key, or another name that need not be UTF-8.
    pub fn key(key: &[u8]) -> Self {
        Self::Text(decoded(key))
    }
}

impl fmt::Display for Line {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => out.write_str(&harmless(text)),
            Self::Value(value) => out.write_str(&harmless_lines(&decoded(value))),
        }
    }
}

impl From<String> for Line {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Line {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

/// Writes lines to standard output.
///
/// # Errors
/// When the output is closed. `println!` would panic, but `quorate wal inspect | head` has to end quietly.
pub fn emit(lines: &[Line]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for line in lines {
        match line {
            Line::Value(value) if !out.is_terminal() => out.write_all(value)?,
            _ => write!(out, "{line}")?,
        }
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// Writes a text of our own that has several lines.
pub fn emit_paragraph(text: &str) -> io::Result<()> {
    emit(&Vec::from_iter(text.split('\n').map(Line::from)))
}

/// Clears the terminal for the next state of something that is watched. A pipe gets an empty line.
pub fn next_screen() -> io::Result<()> {
    const HOME_AND_CLEAR: &[u8] = b"\x1b[H\x1b[2J";
    let mut out = io::stdout();
    out.write_all(if out.is_terminal() { HOME_AND_CLEAR } else { b"\n" })
}

/// Writes a line to standard error, which nobody may be reading.
pub fn aside(line: &str) {
    let _ = writeln!(io::stderr(), "{}", harmless(line));
}

/// Formats one line and writes it to standard output. Returns from the function when the output is closed.
#[macro_export]
macro_rules! say {
    ($($words:tt)*) => {
        $crate::emit(&[format!($($words)*).into()])?
    };
}

/// Formats a paragraph for a command that has to go on when the output is closed: the paragraph is lost.
#[macro_export]
macro_rules! mention {
    ($($words:tt)*) => {
        drop($crate::emit_paragraph(&format!($($words)*)))
    };
}

/// How to print.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Output {
    /// For people.
    #[default]
    #[value(alias = "simple")]
    Text,
    /// For programs: one JSON value, or one a line for streams. Answers look as in etcd's JSON gateway: keys and values are base64, and
    /// what is zero or empty is left out.
    Json,
}

impl Output {
    /// Prints an answer: as JSON, or as the lines that `text` makes.
    pub fn print(self, answer: &impl Serialize, text: impl FnOnce() -> Vec<Line>) -> anyhow::Result<()> {
        let lines = match self {
            Self::Json => vec![serde_json::to_string(answer)?.into()],
            Self::Text => text(),
        };
        Ok(emit(&lines)?)
    }

    /// Prints an answer: as JSON, or as one line.
    pub fn say(self, answer: &impl Serialize, line: impl Into<Line>) -> anyhow::Result<()> {
        self.print(answer, || vec![line.into()])
    }
}

/// The flag of commands that delete what cannot be brought back.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct Consent {
    /// Do not ask first. Without a terminal on standard input, nobody is asked anyway.
    #[arg(long, short)]
    yes: bool,
}

impl Consent {
    /// Asks the person at the terminal, if there is one and `--yes` was not given.
    pub fn ask(self, question: &str) -> anyhow::Result<()> {
        if self.yes || !io::stdin().is_terminal() { Ok(()) } else { confirm(question) }
    }
}

/// Asks a question on standard error, and reads the answer from standard input.
pub fn confirm(question: &str) -> anyhow::Result<()> {
    let _ = write!(io::stderr(), "{} [y/N] ", harmless(question)); // a closed output must not look like success
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    let is_yes = matches!(answer.trim().to_lowercase().as_str(), "y" | "yes");
    ensure!(is_yes, "nothing was deleted: answer `y`, or say --yes");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "a\n\r\t\0\u{1b}[2J\u{7f}\u{85}\u{9b}\u{2028}\u{202e}\u{2066}z";

    #[test]
    fn nothing_that_others_write_controls_the_terminal() {
        assert_eq!(harmless(HOSTILE), r"a\n\r\t\u0000\u001b[2J\u007f\u0085\u009b\u2028\u202e\u2066z");
        assert_eq!(harmless_lines("a\tb\n\u{1b}c\r"), "a\tb\n\\u001bc\\r");
        assert_eq!(decoded(b"\x9b\xc3\xa4\xff"), r"\x9bä\xff");
    }

    #[test]
    fn ordinary_text_of_any_script_is_left_alone() {
        let text = "grüß 茶 שלום \"C:\\temp\" 👩\u{200d}🔧";
        assert_eq!(harmless(text), text);
    }

    #[test]
    fn harmless_json_has_the_same_meaning() {
        let json = serde_json::json!({ HOSTILE: [HOSTILE, "\\\u{9b}"] });
        let read: serde_json::Value = serde_json::from_str(&harmless(&json.to_string())).expect("JSON");
        assert_eq!(read, json);
    }
}
