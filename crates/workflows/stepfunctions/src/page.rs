//! Pages of lists. A token says where the next page begins, so a node keeps nothing for it and it never expires.
//!
//! A checksum ties the token to its list. The checksum is no secret: the position in a token only selects within a list that the sender
//! may see anyway.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::exception::Exception;
use crate::shape::Request;

/// The size of a page if a request names none, or 0.
const DEFAULT_SIZE: usize = 100;

/// The page that a request asks for.
pub struct Page {
    /// The most items.
    pub size: usize,
    /// Where the previous page ended.
    pub position: Option<String>,
    list_hash: u64,
}

impl Page {
    /// `list` is any text that tells this list from all others.
    pub fn new(request: &Request, list: &str) -> Result<Self, Exception> {
        let size = request.number("maxResults").filter(|size| *size > 0).map_or(DEFAULT_SIZE, |size| size as usize);
        let mut page = Self { size, position: None, list_hash: xxh3_64(list.as_bytes()) };
        if let Some(token) = request.optional("nextToken") {
            let bytes = URL_SAFE_NO_PAD.decode(token).ok();
            let position = bytes.and_then(|bytes| String::from_utf8(bytes.get(size_of::<u64>()..)?.to_vec()).ok());
            page.position =
                Some(position.filter(|position| page.token(position) == token).ok_or_else(Exception::invalid_token)?);
        }
        Ok(page)
    }

    /// The position in a list whose items are numbered.
    pub fn number(&self) -> Result<Option<u64>, Exception> {
        self.position.as_deref().map(|digits| digits.parse().map_err(|_| Exception::invalid_token())).transpose()
    }

    /// The token for this position.
    pub fn token(&self, position: &str) -> String {
        let checksum = xxh3_64_with_seed(position.as_bytes(), self.list_hash);
        URL_SAFE_NO_PAD.encode([&checksum.to_be_bytes(), position.as_bytes()].concat())
    }

    /// Cuts `items` down to this page. If there were more, returns the token for the position of the last one that stays.
    pub fn cut<T>(&self, items: &mut Vec<T>, position: impl Fn(&T) -> String) -> Option<String> {
        let has_more = items.len() > self.size;
        items.truncate(self.size);
        items.last().filter(|_| has_more).map(|last| self.token(&position(last)))
    }
}
