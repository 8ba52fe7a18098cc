//! Sends one request over a connection of its own, and says whether a request that failed may have reached the server.

use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response, Uri};
use quorate_http_client::{Connection, Error};
use quorate_node::config::WorkflowsConfig;
use quorate_states_language::execution::CallFailure;
use quorate_states_language::json::DATA_BYTES_MAX;
use quorate_tls::{ClientOptions, Connector};
use tokio::time::timeout;

use super::invalid;
use super::origins::Origin;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The error of an answer that is too long.
pub(super) const DATA_LIMIT_EXCEEDED: &str = "States.DataLimitExceeded";

pub(super) struct Client {
    /// An error concerns only `https`.
    tls: Result<Connector, String>,
}

impl Client {
    pub fn new(config: &WorkflowsConfig) -> Result<Self, String> {
        let options = ClientOptions { cacert: config.ca_file.clone(), ..ClientOptions::default() };
        let tls = options.connector().map_err(|error| error.to_string());
        if let (Err(why), Some(_)) = (&tls, &config.ca_file) {
            return Err(why.clone());
        }
        Ok(Self { tls })
    }

    /// `broken` is the error of a connection that fails. No cause has more of the URL than its host and port.
    pub async fn send(
        &self,
        mut request: Request<Bytes>,
        within: Duration,
        broken: &str,
    ) -> Result<Response<Bytes>, CallFailure> {
        let uri = request.uri().clone();
        let origin = Origin::of(&uri).ok_or_else(|| invalid("the address has no scheme http or https"))?;
        let tls = (origin.scheme == "https").then_some(self.tls.as_ref());
        let tls = tls.transpose().map_err(|why| CallFailure::new(broken, why))?;
        let address = format!("{}:{}", origin.host, origin.port);
        let unreached = |why: String| CallFailure::new(broken, format!("cannot connect to {address}: {why}"));
        let connected = timeout(CONNECT_TIMEOUT, Connection::open(&address, tls)).await;
        let connected = connected.map_err(|error| unreached(error.to_string()))?;
        let mut connection = connected.map_err(|error| unreached(error.to_string()))?;
        let authority = if origin.has_default_port() { origin.host } else { &address };
        request.headers_mut().insert(HOST, authority.parse().map_err(invalid)?);
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        *request.uri_mut() = format!("{}{query}", uri.path()).parse::<Uri>().map_err(invalid)?;
        let cut =
            |error: &dyn std::fmt::Display| CallFailure::unknown(broken, format!("no answer from {address}: {error}"));
        match timeout(within, connection.fetch(request, DATA_BYTES_MAX)).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error @ Error::TooLong(_))) => Err(CallFailure::unknown(DATA_LIMIT_EXCEEDED, error)),
            Ok(Err(error)) => Err(cut(&error)),
            Err(elapsed) => Err(cut(&elapsed)),
        }
    }
}
