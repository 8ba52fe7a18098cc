//! Reads text files as people save them. Editors and shells of Windows begin UTF-8 with a byte order mark, or write UTF-16.
//!
//! Rejected: guessing a code page such as Windows-1252. A wrong guess would change a password or a name without a word.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// A file that is no Unicode, from this line on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotUnicode {
    /// The first line is 1.
    pub line: usize,
}

impl NotUnicode {
    /// What to do.
    pub const ADVICE: &str = "this is not UTF-8: save the file with that encoding";
}

/// Reads a file that has at most `bytes_max` bytes as UTF-8.
///
/// # Errors
/// When it cannot be read, is longer, or is no Unicode.
pub fn read(path: &Path, bytes_max: usize) -> io::Result<String> {
    read_from(File::open(path)?, bytes_max)
}

/// The same from any source, such as standard input.
///
/// # Errors
/// As for [`read`].
pub fn read_from(source: impl Read, bytes_max: usize) -> io::Result<String> {
    let not_unicode =
        |NotUnicode { line }| io::Error::new(ErrorKind::InvalidData, format!("line {line}: {}", NotUnicode::ADVICE));
    Ok(decode(&read_bytes(source, bytes_max)?).map_err(not_unicode)?.into_owned())
}

/// The same for content that need not be text. It is made UTF-8 if it is UTF-16, and loses its byte order mark.
///
/// # Errors
/// When it cannot be read, or is longer.
pub fn read_bytes(source: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let (mut stored, stored_max) = (Vec::new(), 2 * bytes_max + 2);
    source.take(stored_max as u64 + 1).read_to_end(&mut stored)?;
    let bytes = as_utf8(&stored);
    if stored.len() > stored_max || bytes.len() > bytes_max {
        let why = format!("it has more than {bytes_max} bytes: is it the right file?");
        return Err(io::Error::new(ErrorKind::FileTooLarge, why));
    }
    Ok(bytes.into_owned())
}

/// The text in the content of a file.
///
/// # Errors
/// When it is no Unicode.
pub fn decode(stored: &[u8]) -> Result<Cow<'_, str>, NotUnicode> {
    let at = |bytes: &[u8], end: usize| NotUnicode { line: bytes[..end].split(|byte| *byte == b'\n').count() };
    match as_utf8(stored) {
        Cow::Borrowed(bytes) => str::from_utf8(bytes).map(Cow::from).map_err(|error| at(bytes, error.valid_up_to())),
        Cow::Owned(bytes) => Ok(String::from_utf8(bytes).expect("it was made of characters").into()),
    }
}

/// UTF-16 without a mark shows in its first character, which is ASCII in all our formats. What is not valid UTF-16 stays as it is.
fn as_utf8(stored: &[u8]) -> Cow<'_, [u8]> {
    let (content, unit): (_, fn([u8; 2]) -> u16) = match stored {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        [1..0x80, 0, ..] => (stored, u16::from_le_bytes),
        [0, 1..0x80, ..] => (stored, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => return rest.into(),
    };
    let (units, odd) = content.as_chunks();
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    text.ok().filter(|_| odd.is_empty()).map_or(stored.into(), |text| text.into_bytes().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name = \"Zo\u{eb} \u{1f980}\"\r\n";

    #[test]
    fn each_form_of_unicode_gives_the_same_text() {
        for mark in ["", "\u{feff}"] {
            let text = format!("{mark}{TEXT}");
            let wide = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
            for stored in [wide(u16::to_le_bytes), wide(u16::to_be_bytes), text.clone().into_bytes()] {
                assert_eq!(read_from(&stored[..], TEXT.len()).expect("it fits"), TEXT);
                assert_eq!(
                    read_from(&stored[..], TEXT.len() - 1).expect_err("too long").kind(),
                    ErrorKind::FileTooLarge
                );
            }
        }
    }

    #[test]
    fn another_encoding_or_half_a_character_is_refused_with_its_line() {
        assert_eq!(decode(b"a\nb\nZo\xeb\n"), Err(NotUnicode { line: 3 }));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(NotUnicode { line: 1 }));
    }
}
