//! The files that users name on the command line.

use std::path::Path;

use anyhow::Context as _;

/// Reads a text file, or standard input for `-`.
pub fn read_file(path: &Path, bytes_max: usize) -> anyhow::Result<String> {
    let text = match path.to_str() {
        Some("-") => quorate_text_file::read_from(std::io::stdin(), bytes_max),
        _ => quorate_text_file::read(path, bytes_max),
    };
    text.with_context(|| format!("cannot read {}", path.display()))
}
