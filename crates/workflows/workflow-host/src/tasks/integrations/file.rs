//! One object of a dataset on its way to items: ranges of it are fetched, unpacked, turned into UTF-8 and parsed.
//!
//! Every range must have the ETag of the first, so a map run never mixes two versions of an object. A plain object is opened at its
//! place. One that is compressed or in UTF-16 has no such places: it is decoded from its start, and so is kept open between windows.

use std::io::Write as _;

use bytes::Bytes;
use flate2::write::MultiGzDecoder;
use http::header::{CONTENT_RANGE, ETAG, IF_MATCH, RANGE};
use http::{Method, StatusCode};
use quorate_aws::Error;
use quorate_states_language::dataset::{Parsed, Parser};
use quorate_states_language::execution::{CallFailure, READER_FAILED};
use serde::{Deserialize, Serialize};

use super::Integration;
use super::s3::{Object, s3_failure};

/// The largest object, after unpacking, as on AWS.
const FILE_BYTES_MAX: u64 = 10 << 30;
/// How much is unpacked at once. It may become a thousand times as much.
const PACKED_BYTES_MAX: usize = 1 << 10;
/// The parser begins an item again when it gets more bytes, so it gets at least so many.
const DECODED_BYTES_MIN: usize = 64 << 10;
/// Formats that cannot be read, by their first bytes.
const UNREADABLE: [(&[u8], &str); 4] = [
    (b"\x28\xb5\x2f\xfd", "compressed with zstd: compress it with gzip"),
    (b"PK\x03\x04", "a ZIP archive or a workbook: save it as CSV"),
    (b"PAR1\x15", "in Parquet: export it as CSV or JSON Lines"),
    (b"\xff\xfe\0\0", "in UTF-32: save it in UTF-8"),
];

/// A place in an object. The names are a stored format.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Place {
    pub object: Object,
    pub etag: Option<String>,
    /// Whether the parser's offset is that in the object.
    pub is_plain: bool,
    pub parser: Parser,
}

/// An open object.
pub(super) struct File {
    pub place: Place,
    /// How much of the object was fetched, and whether that is all.
    fetched: u64,
    is_fetched: bool,
    raw: Bytes,
    gzip: Option<Box<MultiGzDecoder<Vec<u8>>>>,
    /// Unknown until the first two bytes are unpacked.
    encoding: Option<Encoding>,
    unpacked: Vec<u8>,
    /// The text from the offset `text_offset` on, and whether the object ends with it.
    text: Vec<u8>,
    text_offset: u64,
    is_decoded: bool,
}

#[derive(Clone, Copy)]
enum Encoding {
    /// The parser tells UTF-8 from Windows-1252.
    Bytes,
    Utf16(fn([u8; 2]) -> u16),
}

/// Why [`File::parse`] has returned.
pub(super) enum Pause {
    Enough,
    Fetch,
    End,
}

impl File {
    pub fn at(place: Place) -> Self {
        let offset = if place.is_plain { place.parser.offset() } else { 0 };
        Self {
            place,
            fetched: offset,
            is_fetched: false,
            raw: Bytes::new(),
            gzip: None,
            encoding: (offset > 0).then_some(Encoding::Bytes),
            unpacked: Vec::new(),
            text: Vec::new(),
            text_offset: offset,
            is_decoded: false,
        }
    }

    /// Fetches the next range.
    pub async fn fetch(&mut self, s3: &Integration<'_>, bytes: usize) -> Result<(), CallFailure> {
        let range = format!("bytes={}-{}", self.fetched, self.fetched + bytes as u64 - 1);
        let mut request = self.place.object.request(Method::GET, "")?.header(RANGE, range);
        if let Some(etag) = &self.place.etag {
            request = request.header(IF_MATCH, etag);
        }
        let response = match s3.insist_on(request, Bytes::new(), bytes).await {
            Ok(response) => response,
            Err(Error::Refused(refusal)) if refusal.status == 412 => return Err(self.place.object.changed()),
            Err(Error::Refused(refusal)) if refusal.status == 416 => {
                self.is_fetched = true; // the object ends at this place
                return Ok(());
            }
            Err(error) => {
                let failure = s3_failure(error);
                return Err(CallFailure { cause: format!("{}: {}", self.place.object, failure.cause), ..failure });
            }
        };
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        if let Some(etag) = header(ETAG)
            && self.place.etag.get_or_insert_with(|| etag.to_owned()) != etag
        {
            return Err(self.place.object.changed());
        }
        let size = header(CONTENT_RANGE).and_then(|range| range.rsplit('/').next()?.parse::<u64>().ok());
        let is_part = response.status() == StatusCode::PARTIAL_CONTENT;
        let body = response.into_body();
        self.raw = if is_part { body } else { body.slice(body.len().min(self.fetched as usize)..) };
        if self.fetched == 0 && self.raw.starts_with(b"\x1f\x8b") {
            self.gzip = Some(Box::new(MultiGzDecoder::new(Vec::new())));
        }
        self.fetched += self.raw.len() as u64;
        self.is_fetched = !is_part || self.raw.is_empty() || size.is_some_and(|size| self.fetched >= size);
        Ok(())
    }

    /// Gives items to `take` for as long as that wants more. This may compute for a while.
    pub fn parse(&mut self, take: &mut dyn FnMut(String) -> bool) -> Result<Pause, CallFailure> {
        self.parse_text(take).map_err(|why| CallFailure::new(READER_FAILED, self.place.object.explain(&why)))
    }

    fn parse_text(&mut self, take: &mut dyn FnMut(String) -> bool) -> Result<Pause, String> {
        loop {
            // After the object was opened again, the text may not have reached the parser's place.
            let parsed = self.text.len().min((self.place.parser.offset() - self.text_offset) as usize);
            match self.place.parser.parse(&self.text[parsed..], self.is_decoded)? {
                Parsed::Item(item, _) => {
                    if !take(item) {
                        return Ok(Pause::Enough);
                    }
                }
                Parsed::Skipped(_) => {}
                Parsed::End => return Ok(Pause::End),
                Parsed::More if self.raw.is_empty() && !self.is_fetched => return Ok(Pause::Fetch),
                Parsed::More => {
                    self.text.drain(..parsed);
                    self.text_offset += parsed as u64;
                    self.unpack().map_err(|error| format!("its gzip is damaged or cut off: {error}"))?;
                    self.decode()?;
                }
            }
        }
    }

    fn unpack(&mut self) -> std::io::Result<()> {
        let Some(gzip) = &mut self.gzip else {
            self.unpacked.extend_from_slice(&self.raw.split_to(self.raw.len().min(DECODED_BYTES_MIN)));
            return Ok(());
        };
        while !self.raw.is_empty() && gzip.get_ref().len() < DECODED_BYTES_MIN {
            gzip.write_all(&self.raw.split_to(self.raw.len().min(PACKED_BYTES_MAX)))?;
        }
        if self.raw.is_empty() && self.is_fetched {
            gzip.try_finish()?;
        }
        self.unpacked.append(gzip.get_mut());
        Ok(())
    }

    fn decode(&mut self) -> Result<(), String> {
        self.is_decoded = self.raw.is_empty() && self.is_fetched;
        if self.text_offset > FILE_BYTES_MAX {
            return Err(format!("it has more than {FILE_BYTES_MAX} bytes"));
        }
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None if self.unpacked.len() < 8 && !self.is_decoded => return Ok(()),
            None => *self.encoding.insert(Encoding::of(&self.unpacked)?),
        };
        let Encoding::Utf16(unit) = encoding else {
            self.place.is_plain = self.gzip.is_none();
            self.text.append(&mut self.unpacked);
            return Ok(());
        };
        let mut units: Vec<_> = self.unpacked.as_chunks().0.iter().copied().map(unit).collect();
        units.pop_if(|last| (0xd800..0xdc00).contains(last)); // its other half is yet to come
        self.unpacked.drain(..units.len() * 2);
        let text = String::from_utf16(&units).ok().filter(|_| !self.is_decoded || self.unpacked.is_empty());
        let broken = || format!("its UTF-16 is damaged or cut off, after byte {}", self.text_offset);
        self.text.extend_from_slice(text.ok_or_else(broken)?.as_bytes());
        Ok(())
    }
}

impl Encoding {
    /// Without a byte order mark, UTF-16 shows in the zero that each character of ASCII has.
    fn of(start: &[u8]) -> Result<Self, String> {
        if let Some((_, what)) = UNREADABLE.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(format!("it is {what}"));
        }
        Ok(match start {
            [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Self::Utf16(u16::from_le_bytes),
            [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Self::Utf16(u16::from_be_bytes),
            _ => Self::Bytes,
        })
    }
}
