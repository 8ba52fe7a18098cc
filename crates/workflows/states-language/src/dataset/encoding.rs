//! A CSV file does not say how it is encoded. Its first field beyond ASCII decides: UTF-8 if it is valid as such, or else Windows-1252,
//! which is what Excel saves in Western Europe and America.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// What Windows-1252 has from 0x80 on. From 0xA0 on it is Unicode.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

pub(super) const NOT_UTF_8: &str = "the file is not in UTF-8, and is read as Windows-1252";

/// The names are a stored format.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Encoding {
    Ascii,
    Utf8,
    Windows1252,
}

impl Encoding {
    pub fn decode(&mut self, field: Vec<u8>) -> Result<String, String> {
        if field.contains(&0) {
            return Err("this is not text, as it has a zero byte: save the file as CSV in UTF-8".into());
        }
        let bytes = match (*self, String::from_utf8(field)) {
            (_, Ok(text)) if text.is_ascii() => return Ok(text),
            (Self::Ascii | Self::Utf8, Ok(text)) => {
                *self = Self::Utf8;
                return Ok(text);
            }
            (Self::Utf8, Err(_)) => {
                return Err("this row is not in UTF-8, though earlier ones are: save all of the file in UTF-8".into());
            }
            (Self::Windows1252, Ok(text)) => text.into_bytes(),
            (Self::Ascii | Self::Windows1252, Err(error)) => error.into_bytes(),
        };
        *self = Self::Windows1252;
        Ok(from_windows_1252(&bytes))
    }
}

/// The text that these bytes are in Windows-1252.
#[must_use]
pub fn from_windows_1252(bytes: &[u8]) -> String {
    let special = |byte: u8| WINDOWS_1252.chars().nth(byte.checked_sub(0x80)?.into());
    bytes.iter().map(|&byte| special(byte).unwrap_or(byte.into())).collect()
}
