//! Messages quote what clients and other machines have sent. That text must neither forge a line nor steer the reader's terminal.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Writes control characters, line breaks and the marks that reverse the direction of text as escapes, such as `\n` and `\u001b`.
///
/// The escapes are those of JSON, so a line of JSON keeps its meaning.
#[must_use]
pub fn harmless(text: &str) -> Cow<'_, str> {
    if !text.contains(steers_a_terminal) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            _ if steers_a_terminal(character) => {
                write!(escaped, "\\u{:04x}", u32::from(character)).expect("a String takes all");
            }
            _ => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}

fn steers_a_terminal(character: char) -> bool {
    let separates_lines = matches!(character, '\u{2028}' | '\u{2029}');
    // The property Bidi_Control. Source: Unicode Standard Annex 9, section 2.
    let sets_direction =
        matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    character.is_control() || separates_lines || sets_direction
}
