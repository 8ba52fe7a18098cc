//! HTTPS to the CA, for `instant-acme`. Each request has a connection of its own, since an order has about ten requests in two months.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{HOST, HeaderValue, RETRY_AFTER};
use http::uri::{PathAndQuery, Scheme};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use instant_acme::{Account, AccountBuilder, BodyWrapper, BytesResponse, ExternalAccountKey, HttpClient};
use quorate_http_client::Connection;
use quorate_service_catalog::{Acme, ExternalAccount};
use quorate_tls::{ClientOptions, Connector, file};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use tokio::time::timeout;

use crate::record::{self, now};
use crate::stop::Stop;

/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest answer, which is a chain of certificates.
const ANSWER_BYTES_MAX: usize = 64 << 10;

const NO_CONSENT: &str = "a site needs a certificate: set acme.accept_terms = true in [proxy], or give --acme accept_terms=true, to accept \
    the terms of Let's Encrypt (https://letsencrypt.org/repository/). Or name another acme.directory, or add tls.certificates";

/// A CA, and what the settings say about reaching it.
pub(crate) struct Authority {
    pub directory: String,
    pub external_account: Option<ExternalAccountKey>,
    client: Client,
}

impl Authority {
    /// Reads the files, so it may block. It makes no connection.
    pub fn new(settings: &Acme) -> Result<Self, String> {
        let directory = settings.accepted_directory().ok_or(NO_CONSENT)?.to_owned();
        let external_account = settings.external_account.as_ref().map(read_external_account).transpose()?;
        if let Some(ca) = &settings.ca {
            file::check_regular(ca).map_err(|error| error.to_string())?;
        }
        let options = ClientOptions { cacert: settings.ca.clone(), ..ClientOptions::default() };
        let connector = options.connector().map_err(|error| error.to_string())?;
        Ok(Self { directory, external_account, client: Client { connector, retry_after_s: Arc::default() } })
    }

    pub fn account(&self) -> AccountBuilder {
        Account::builder_with_http(Box::new(self.client.clone()))
    }

    pub async fn log_in(&self, known: &record::Account) -> Result<Account, Stop> {
        let credentials = serde_json::from_value(known.credentials.clone());
        let credentials = credentials.map_err(|_| Stop::NoAccount("the stored account is damaged".into()))?;
        Ok(self.account().from_credentials(credentials).await?)
    }

    /// How long the last answer has asked to wait. `instant-acme` drops that header of an error.
    pub fn retry_after(&self) -> Duration {
        Duration::from_secs(self.client.retry_after_s.load(Relaxed))
    }
}

/// Reads the files that the settings name, and makes no connection.
///
/// # Errors
/// When one cannot be used. The text says what to do.
pub fn check_files(settings: &Acme) -> Result<(), String> {
    if settings.ca.is_some() {
        return Authority::new(settings).map(drop);
    }
    // Reading the system's authorities takes milliseconds, and cannot fail.
    settings.accepted_directory().ok_or(NO_CONSENT)?;
    settings.external_account.as_ref().map(read_external_account).transpose().map(drop)
}

fn read_external_account(ExternalAccount { id, key: path }: &ExternalAccount) -> Result<ExternalAccountKey, String> {
    let text = file::check_regular(path).and_then(|()| file::read(path)).map_err(|error| error.to_string())?;
    let key = URL_SAFE_NO_PAD.decode(String::from_utf8_lossy(&text).trim().trim_end_matches('='));
    let key = key.ok().filter(|key| !key.is_empty());
    let key =
        key.ok_or_else(|| format!("{} has no key: write the CA's HMAC key there, in base64url", path.display()))?;
    Ok(ExternalAccountKey::new(id.clone(), &key))
}

#[derive(Clone)]
struct Client {
    connector: Connector,
    retry_after_s: Arc<AtomicU64>,
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let client = self.clone();
        Box::pin(async move {
            let url = request.uri().clone();
            client.retry_after_s.store(0, Relaxed);
            let fetched = timeout(REQUEST_TIMEOUT, client.fetch(request)).await;
            let fetched = fetched.unwrap_or_else(|_| Err("no answer in time".to_owned()));
            let answer = fetched.map_err(|why| instant_acme::Error::Other(format!("{url}: {why}").into()))?;
            let (parts, body) = answer.into_parts();
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

impl Client {
    async fn fetch(&self, request: Request<BodyWrapper<Bytes>>) -> Result<Response<Bytes>, String> {
        let (mut head, body) = request.into_parts();
        let server = head.uri.authority().filter(|_| head.uri.scheme() == Some(&Scheme::HTTPS));
        let server = server.ok_or("ACME needs a URL with https://")?.clone();
        let address = format!("{}:{}", server.host(), server.port_u16().unwrap_or(443));
        head.headers.insert(HOST, HeaderValue::from_str(server.as_str()).map_err(|error| error.to_string())?);
        head.uri = head.uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/")).into();
        let Ok(body) = body.collect().await;
        let is_post = head.method == http::Method::POST;

        let opened = Connection::open(&address, Some(&self.connector)).await;
        let mut connection =
            opened.map_err(|error| error.to_string().replace("--cacert for clients", "tls.acme.ca"))?;
        let answer = connection.fetch(Request::from_parts(head, body.to_bytes()), ANSWER_BYTES_MAX).await;
        let answer = answer.map_err(|error| error.to_string())?;
        let wait = answer.headers().get(RETRY_AFTER).and_then(|value| seconds_to_wait(value.to_str().ok()?, now()));
        self.retry_after_s.store(wait.unwrap_or(0), Relaxed);
        // The library explains only the errors that ACME defines, and would call any other page invalid JSON.
        let is_explained = is_post && serde_json::from_slice::<instant_acme::Problem>(answer.body()).is_ok();
        match answer.status() {
            status if status.is_success() || is_explained => Ok(answer),
            StatusCode::NOT_FOUND if !is_post => Err("the answer is 404. Check acme.directory".to_owned()),
            status => Err(format!("the answer is {status}")),
        }
    }
}

/// Reads `Retry-After`, which has seconds or a date (RFC 9110, section 10.2.3).
fn seconds_to_wait(value: &str, now: u64) -> Option<u64> {
    value.parse().ok().or_else(|| {
        let date = OffsetDateTime::parse(value, &Rfc2822).ok()?;
        Some(u64::try_from(date.unix_timestamp()).ok()?.saturating_sub(now))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        assert_eq!(seconds_to_wait("120", 0), Some(120));
        assert_eq!(seconds_to_wait("Fri, 02 Jan 1970 00:00:00 GMT", 400), Some(86_000));
        assert_eq!(seconds_to_wait("soon", 0), None);
    }
}
