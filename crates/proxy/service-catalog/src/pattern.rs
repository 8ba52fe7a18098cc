//! The regular expressions of routes and rules.

use regex::bytes::{Regex, RegexBuilder};

const PATTERN_BYTES_MAX: usize = 1 << 10;
/// The size of a compiled pattern, which bounds the work for each byte of a text.
const COMPILED_BYTES_MAX: usize = 64 << 10;
const CACHE_BYTES_MAX: usize = 256 << 10;

/// Its `.` matches every byte, or else `%0A` or `%FF` in a path would get round it.
///
/// # Errors
/// When it is not a regular expression, or too large.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("a pattern is longer than {PATTERN_BYTES_MAX} bytes: divide it among routes"));
    }
    let mut builder = RegexBuilder::new(pattern);
    builder.unicode(false).dot_matches_new_line(true).size_limit(COMPILED_BYTES_MAX).dfa_size_limit(CACHE_BYTES_MAX);
    builder.build().map_err(|error| {
        let error = error.to_string();
        let why = error.lines().last().unwrap_or_default().trim_start_matches("error: ").trim_end_matches('.');
        format!("the pattern {pattern:?} cannot be used ({why}): correct or simplify it")
    })
}
