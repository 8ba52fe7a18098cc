//! The catalog: small documents under text keys, which the API defines. They are in the first shard.

use std::sync::Arc;

use bytes::Bytes;
use quorate_kv::{KeyValue, Revision, Span};

use crate::store::{Shards, delete, is_at, put};
use crate::{Error, layout};

/// A document of the catalog.
#[derive(Clone, Debug)]
pub struct Document {
    /// Its key.
    pub key: String,
    /// Its content.
    pub value: Bytes,
    /// The revision of its last write, which is never 0.
    pub revision: u64,
}

impl From<KeyValue> for Document {
    fn from(kv: KeyValue) -> Self {
        Self { key: String::from_utf8_lossy(&kv.key[1..]).into_owned(), value: kv.value, revision: kv.mod_revision.0 }
    }
}

/// Reads and writes the documents of the API.
pub struct Catalog {
    pub(crate) shards: Arc<Shards>,
}

impl Catalog {
    /// Reads a document.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get(&self, key: &str) -> Result<Option<Document>, Error> {
        Ok(self.shards.first().await?.get(&layout::document(key)).await?.map(Document::from))
    }

    /// Reads the first documents with a prefix, in the order of their keys.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<Vec<Document>, Error> {
        let all = Span::prefix(layout::document(prefix));
        let span = after.map_or(all.clone(), |after| layout::after(&layout::document(after), &all));
        Ok(self.shards.first().await?.first(span, limit).await?.into_iter().map(Document::from).collect())
    }

    /// Writes and deletes documents at once, if each expected key has that revision; 0 stands for a missing key. Returns whether it did.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update(
        &self,
        expected: &[(String, u64)],
        writes: Vec<(String, Option<Bytes>)>,
    ) -> Result<bool, Error> {
        let compare =
            expected.iter().map(|(key, revision)| is_at(&layout::document(key), Revision(*revision))).collect();
        let writes = writes.into_iter().map(|(key, value)| match value {
            Some(value) => put(layout::document(&key), value),
            None => delete(layout::document(&key)),
        });
        Ok(self.shards.first().await?.write(compare, writes.collect()).await?.is_some())
    }
}
