//! Reads of keys, and writes that the cluster refuses once a lock is lost.

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode};
use quorate_protocols::alf::Loss;
use serde::Deserialize;

use crate::api::path_of_key;
use crate::client::{ANSWER_WITHIN, Client, OPERATION_ID, random};
use crate::error::Error;
use crate::http::Call;

/// Writes under one grant of a lock. The cluster refuses them once that grant is over, however late they arrive.
///
/// Each write has an operation id, so it is done once even if a second node has to be asked. The keys must be in the lock's keyspace.
#[derive(Clone, Debug)]
pub struct Fenced {
    client: Client,
    token: String,
}

#[derive(Deserialize)]
struct Written {
    revision: u64,
    #[serde(default)]
    deleted: u64,
}

impl Fenced {
    /// Writes a key, and returns the revision of the write.
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock is lost; see [`Error`].
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Vec<u8>>) -> Result<u64, Error> {
        Ok(self.write(Method::PUT, key.as_ref(), value.into().into()).await?.revision)
    }

    /// Deletes a key, and returns whether it existed.
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock is lost; see [`Error`].
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(self.write(Method::DELETE, key.as_ref(), Bytes::new()).await?.deleted > 0)
    }

    async fn write(&self, method: Method, key: &[u8], value: Bytes) -> Result<Written, Error> {
        let token = HeaderValue::from_bytes(self.token.as_bytes())
            .map_err(|_| Error::invalid("the fence token has control characters: use what `Lock::token` returns"))?;
        let id = HeaderValue::try_from(format!("{:016x}{:016x}", random(), random())).expect("digits fit a header");
        let mut call = Call::new(method, &path(key)?, value);
        call.headers.insert("quorate-fence", token);
        call.headers.insert(OPERATION_ID, id);
        let answer = self.client.first_answer(&call, ANSWER_WITHIN).await?;
        match answer.status() {
            StatusCode::OK => serde_json::from_slice(answer.body()).map_err(|error| Error::Unknown(error.to_string())),
            StatusCode::PRECONDITION_FAILED => Err(Error::Lost(Loss::Taken)),
            _ => Err(Error::of(answer.status(), answer.body())),
        }
    }
}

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

    /// Writes under a lock that another process holds. `token` is its [`Lock::token`](crate::Lock::token), or `QUORATE_FENCE` in a command
    /// of `quorate lock`.
    #[must_use]
    pub fn fenced(&self, token: impl Into<String>) -> Fenced {
        Fenced { client: self.clone(), token: token.into() }
    }
}

fn path(key: &[u8]) -> Result<String, Error> {
    if key.is_empty() { Err(Error::invalid("a key cannot be empty")) } else { Ok(path_of_key(key)) }
}
