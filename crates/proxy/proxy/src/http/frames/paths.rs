//! Gets a `:path` past h2 that `http::Uri` cannot hold; see [`spelling`].
//!
//! The path is replaced by a stand-in, and put back when h2 has made a request of it. The stand-in has the same length, so h2's
//! dynamic table stays in step with the client's, and a later request that names the entry gets the stand-in too. It begins with
//! `?`, which no valid path does.
//!
//! Only the first fields of the first frame are read. A path that is not found there stays as it is, and h2 refuses it.
//! Source: RFC 7541, 5 and 6.

use std::borrow::Cow;
use std::ops::Range;

use http::Uri;
use http::request::Parts;
use http::uri::PathAndQuery;

use super::{FRAME_BYTES_MAX, HEAD_BYTES, PADDED, PRIORITY, huffman};
use crate::http::spelling::{self, Spelling};

/// Two changes of the table's size, and the pseudo-header fields.
const FIELDS_MAX: usize = 7;
/// The size of the dynamic table, and what an entry for `:path` takes beyond its value.
const TABLE_BYTES: usize = 4096;
const ENTRY_BYTES: usize = 32 + ":path".len();
/// More than the dynamic table and the streams of a connection can hold.
const STAND_INS_MAX: usize = 256;
const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// The paths of one connection that have a stand-in.
#[derive(Default)]
pub(super) struct Paths {
    /// The oldest first.
    entries: Vec<Entry>,
    next_number: usize,
}

struct Entry {
    stand_in: Vec<u8>,
    path: Vec<u8>,
    is_in_table: bool,
}

impl Paths {
    /// The HEADERS frame with a stand-in, if its path needs one.
    pub fn replace(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        let flags = frame[4];
        let padding = if flags & PADDED == 0 { None } else { Some(usize::from(*frame.get(HEAD_BYTES)?)) };
        let start = HEAD_BYTES + usize::from(padding.is_some()) + if flags & PRIORITY == 0 { 0 } else { 5 };
        let field = find_path(frame.get(start..frame.len().checked_sub(padding.unwrap_or(0))?)?)?;
        if field.value.is_huffman && !huffman::may_have_long_code(field.value.bytes) {
            return None;
        }
        let path = field.value.text()?;
        if !path.starts_with(b"/") || spelling::escape(&path).is_none() || self.entries.len() >= STAND_INS_MAX {
            return None;
        }
        let stand_in = self.unused_stand_in(path.len())?;
        let mut edited = frame[..start + field.place.start].to_vec();
        put_string(&mut edited, &stand_in);
        edited.extend_from_slice(&frame[start + field.place.end..]);
        let length = edited.len() - HEAD_BYTES;
        if length > FRAME_BYTES_MAX {
            return None;
        }
        edited[..3].copy_from_slice(&(length as u32).to_be_bytes()[1..]);
        self.entries.push(Entry { stand_in, path: path.into_owned(), is_in_table: field.enters_table });
        Some(edited)
    }

    /// Gives a request with a stand-in its own path.
    pub fn restore(&self, request: &mut Parts) {
        let given = request.uri.path_and_query().map_or("", PathAndQuery::as_str);
        let Some(entry) = self.entries.iter().find(|entry| entry.stand_in == given.as_bytes()) else { return };
        let mut parts = request.uri.clone().into_parts();
        parts.path_and_query = spelling::escape(&entry.path).and_then(|path| PathAndQuery::try_from(path).ok());
        if parts.path_and_query.is_some()
            && let Ok(uri) = Uri::from_parts(parts)
        {
            request.uri = uri;
            request.extensions.insert(Spelling::of(&entry.path));
        }
    }

    /// Forgets what no request can name any more. h2 must have made requests of all field blocks, except one that is not whole.
    pub fn forget_unused(&mut self) {
        let (mut table_bytes, mut is_newest) = (0, true);
        self.entries.reverse();
        self.entries.retain(|entry| {
            table_bytes += if entry.is_in_table { entry.path.len() + ENTRY_BYTES } else { 0 };
            std::mem::take(&mut is_newest) || (entry.is_in_table && table_bytes <= TABLE_BYTES)
        });
        self.entries.reverse();
    }

    fn unused_stand_in(&mut self, length: usize) -> Option<Vec<u8>> {
        (0..DIGITS.len()).find_map(|_| {
            self.next_number = self.next_number.wrapping_add(1);
            let numbers = std::iter::successors(Some(self.next_number), |number| Some(number / DIGITS.len()));
            let digits = numbers.map(|number| DIGITS[number % DIGITS.len()]);
            let stand_in = Vec::from_iter(std::iter::once(b'?').chain(digits).take(length));
            self.entries.iter().all(|entry| entry.stand_in != stand_in).then_some(stand_in)
        })
    }
}

/// A `:path` whose value is written out.
struct Field<'a> {
    value: Literal<'a>,
    /// Where the value and its length are in the block.
    place: Range<usize>,
    enters_table: bool,
}

struct Literal<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl<'a> Literal<'a> {
    fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let is_huffman = *rest.first()? >= 0x80;
        let length = take_integer(rest, 7)?;
        Some(Self { bytes: rest.split_off(..length)?, is_huffman })
    }

    fn text(&self) -> Option<Cow<'a, [u8]>> {
        if self.is_huffman { huffman::decode(self.bytes).map(Cow::Owned) } else { Some(Cow::Borrowed(self.bytes)) }
    }
}

fn find_path(block: &[u8]) -> Option<Field<'_>> {
    let mut rest = block;
    for _ in 0..FIELDS_MAX {
        let (bits, has_value) = match *rest.first()? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let is_path = match (take_integer(&mut rest, bits)?, has_value) {
            (_, false) => continue,
            (0, true) => {
                let name = Literal::take(&mut rest)?;
                name.bytes.len() <= ":path".len() && *name.text()? == *b":path"
            }
            (index, true) => matches!(index, 4 | 5),
        };
        let start = block.len() - rest.len();
        let value = Literal::take(&mut rest)?;
        if is_path {
            return Some(Field { value, place: start..block.len() - rest.len(), enters_table: bits == 6 });
        }
    }
    None
}

fn take_integer(rest: &mut &[u8], bits: u32) -> Option<usize> {
    let full = (1 << bits) - 1;
    let mut number = usize::from(*rest.split_off_first()?) & full;
    if number < full {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = usize::from(*rest.split_off_first()?);
        number += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

pub(super) fn put_string(block: &mut Vec<u8>, text: &[u8]) {
    block.push(text.len().min(0x7f) as u8);
    let mut rest = text.len().checked_sub(0x7f);
    while let Some(number) = rest {
        rest = Some(number >> 7).filter(|&more| more > 0);
        block.push((number & 0x7f) as u8 | if rest.is_some() { 0x80 } else { 0 });
    }
    block.extend_from_slice(text);
}
