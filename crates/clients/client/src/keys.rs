//! Reads and writes of keys, and writes that the cluster refuses once a lock is lost.
//!
//! They use `/v1` where it has the request, since its statuses say exactly what was done. Ranges and transactions use etcd's JSON.

use std::ops::Range;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, header};
use quorate_protocols::alf::Loss;
use serde_json::{Value, json};

use crate::api::{encoded_bytes, path_of_key};
use crate::client::{ANSWER_WITHIN, Client, DELETE_RANGE, read_answer};
use crate::entry::{Entry, Listing, base64, etcd_number};
use crate::error::Error;
use crate::http::Call;
use crate::transaction::prefix_range;

/// The most keys that `/v1/kv` gives in a page.
const PAGE_KEYS: u32 = 1_000;

impl Client {
    /// The value of a key, or `None` if the key does not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, Error> {
        let call = Call::new(Method::GET, &path(key.as_ref())?, Bytes::new());
        let answer = self.first_answer(&call, ANSWER_WITHIN).await?;
        match answer.status() {
            StatusCode::OK => Ok(Some(answer.into_body().into())),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(Error::of(answer.status(), answer.body())),
        }
    }

    /// The value of a key with its revisions, or `None` if the key does not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn entry(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>, Error> {
        let mut call = Call::new(Method::GET, &path(key.as_ref())?, Bytes::new());
        call.headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
        let answer = self.first_answer(&call, ANSWER_WITHIN).await?;
        match answer.status() {
            StatusCode::NOT_FOUND => Ok(None),
            _ => read_answer(&answer, Entry::from_v1).map(Some),
        }
    }

    /// All keys that begin with `prefix`. They are read in pages, all at one revision.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// for order in client.entries("orders/").await?.entries {
    ///     println!("{}", String::from_utf8_lossy(&order.key));
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Compacted`] if that revision was compacted between two pages; see [`Error`].
    pub async fn entries(&self, prefix: impl AsRef<[u8]>) -> Result<Listing, Error> {
        let mut path = format!("/v1/kv?prefix={}&limit={PAGE_KEYS}", encoded_bytes(prefix.as_ref()));
        let mut entries = Vec::new();
        let mut first_revision = None;
        loop {
            let answer = self.first_answer(&Call::new(Method::GET, &path, Bytes::new()), ANSWER_WITHIN).await?;
            let (page, next) = read_answer(&answer, read_page)?;
            entries.extend(page.entries);
            let revision = *first_revision.get_or_insert(page.revision);
            match next {
                Some(next) => path = next,
                None => return Ok(Listing { entries, revision, has_more: false }),
            }
        }
    }

    /// The first `limit` keys from `keys.start` on, before `keys.end`. They come in one answer, which must stay below 64 MiB.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let march = client.range("log/2026-03".."log/2026-04", 100).await?;
    /// println!("{} days, and more: {}", march.entries.len(), march.has_more);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn range(&self, keys: Range<impl AsRef<[u8]>>, limit: u32) -> Result<Listing, Error> {
        let (start, end) = (keys.start.as_ref(), keys.end.as_ref());
        // To etcd's API these mean one key, all further keys, and no limit.
        if matches!(end, b"" | b"\0") || limit == 0 {
            return Err(Error::invalid("a range needs an end and a limit; `entries` lists all keys with a prefix"));
        }
        let start = if start.is_empty() { b"\0" } else { start };
        let request = json!({ "key": base64(start), "range_end": base64(end), "limit": limit });
        let answer = self.first_answer(&Call::etcd("kv/range", &request), ANSWER_WITHIN).await?;
        read_answer(&answer, |found| {
            let revision = etcd_number(&found["header"]["revision"])?;
            Some(Listing { entries: Entry::all_from_etcd(found)?, revision, has_more: found["more"] == true })
        })
    }

    /// Writes a key, and returns the revision of the write. Like all writes of this client, it is done at most once, even if a second node
    /// has to be asked.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Vec<u8>>) -> Result<u64, Error> {
        self.put_at(&path(key.as_ref())?, value.into()).await
    }

    pub(crate) async fn put_at(&self, path: &str, value: Vec<u8>) -> Result<u64, Error> {
        let answer = self.write(Call::new(Method::PUT, path, value.into())).await?;
        read_answer(&answer, revision)
    }

    /// Writes a key if its last change still has this revision; 0 means that the key must not exist. Returns the revision of the write, or
    /// `None` if the key is at another revision.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// loop {
    ///     let (mut guests, revision) = client.entry("guests").await?.map_or((Vec::new(), 0), |old| (old.value, old.revision));
    ///     guests.extend(b"ada\n");
    ///     if client.compare_and_set("guests", guests, revision).await?.is_some() {
    ///         break;
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn compare_and_set(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Vec<u8>>,
        revision: u64,
    ) -> Result<Option<u64>, Error> {
        let mut call = Call::new(Method::PUT, &path(key.as_ref())?, value.into().into());
        match revision {
            0 => call.headers.insert(header::IF_NONE_MATCH, HeaderValue::from_static("*")),
            _ => call.headers.insert(header::IF_MATCH, revision.into()),
        };
        let answer = self.write(call).await?;
        match answer.status() {
            StatusCode::PRECONDITION_FAILED => Ok(None),
            _ => read_answer(&answer, self::revision).map(Some),
        }
    }

    /// Deletes a key, and returns whether it existed.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        let answer = self.write(Call::new(Method::DELETE, &path(key.as_ref())?, Bytes::new())).await?;
        read_answer(&answer, has_deleted)
    }

    /// Deletes all keys that begin with `prefix`, and returns how many there were.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64, Error> {
        let answer = self.write(Call::etcd(DELETE_RANGE, &prefix_range(prefix.as_ref()))).await?;
        read_answer(&answer, |done| etcd_number(&done["deleted"]))
    }

    /// Writes under a lock that another process holds. `token` is its [`Lock::token`](crate::Lock::token), or `QUORATE_FENCE` in a command
    /// of `quorate lock`.
    #[must_use]
    pub fn fenced(&self, token: impl Into<String>) -> Fenced {
        Fenced { client: self.clone(), token: token.into() }
    }
}

/// Writes under one grant of a lock. The cluster refuses them once that grant is over, however late they arrive.
///
/// Each write has an operation id, so it is done once even if a second node has to be asked. The keys must be in the lock's keyspace.
#[derive(Clone, Debug)]
pub struct Fenced {
    client: Client,
    token: String,
}

impl Fenced {
    /// Writes a key, and returns the revision of the write.
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock is lost; see [`Error`].
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Vec<u8>>) -> Result<u64, Error> {
        read_answer(&self.write(Method::PUT, key.as_ref(), value.into().into()).await?, revision)
    }

    /// Deletes a key, and returns whether it existed.
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock is lost; see [`Error`].
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        read_answer(&self.write(Method::DELETE, key.as_ref(), Bytes::new()).await?, has_deleted)
    }

    async fn write(&self, method: Method, key: &[u8], value: Bytes) -> Result<http::Response<Bytes>, Error> {
        let token = HeaderValue::from_bytes(self.token.as_bytes())
            .map_err(|_| Error::invalid("the fence token has control characters: use what `Lock::token` returns"))?;
        let mut call = Call::new(method, &path(key)?, value);
        call.headers.insert("quorate-fence", token);
        let answer = self.client.write(call).await?;
        if answer.status() == StatusCode::PRECONDITION_FAILED { Err(Error::Lost(Loss::Taken)) } else { Ok(answer) }
    }
}

pub(crate) fn path(key: &[u8]) -> Result<String, Error> {
    if key.is_empty() { Err(Error::invalid("a key cannot be empty")) } else { Ok(path_of_key(key)) }
}

/// A page of `/v1/kv`, and the path of the next one.
fn read_page(page: &Value) -> Option<(Listing, Option<String>)> {
    let entries = page["keys"].as_array()?.iter().map(Entry::from_v1).collect::<Option<_>>()?;
    let next = page["next"].as_str().map(str::to_owned);
    Some((Listing { entries, revision: revision(page)?, has_more: next.is_some() }, next))
}

fn revision(answer: &Value) -> Option<u64> {
    answer["revision"].as_u64()
}

fn has_deleted(answer: &Value) -> Option<bool> {
    Some(answer["deleted"].as_u64()? > 0)
}
