//! A health check that the operator has asked for: `--check http://127.0.0.1:8080/health`.

use std::str::FromStr;
use std::time::Duration;

use anyhow::ensure;
use http::header::HOST;
use http::uri::Authority;
use http::{Request, Uri};
use quorate_fleet_catalog::address;
use quorate_http_client::Connection;
use quorate_protocols::jlb::ServiceAddress;
use quorate_tls::{Connector, Servers};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::machine::Command;

const PAUSE: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(1);
/// So many results in a row change the verdict.
const IN_A_ROW: u32 = 2;

/// One check.
#[derive(Clone, Debug)]
pub struct Check {
    /// `None` stands for all services of the host.
    pub service: Option<ServiceAddress>,
    /// What is sent as `Host` and in TLS, in place of the address.
    host: Option<Authority>,
    /// `HOST:PORT`.
    address: String,
    /// It accepts any certificate: the server is this machine's own, and the check sends no secret.
    tls: Option<Connector>,
    /// `None` only opens a connection.
    path: Option<Uri>,
}

impl FromStr for Check {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const FORM: &str = "write http://127.0.0.1:8080/health or https://localhost/health, or tcp://127.0.0.1:5432. \
                            For one service only, put it in front, as in 203.0.113.1:80=http://127.0.0.1:8080/health";
        let (head, rest) = text.split_once("://").ok_or(FORM)?;
        let (service, scheme) = match head.split_once('=') {
            Some((service, scheme)) => (Some(address::service(service)?), scheme),
            None => (None, head),
        };
        let (address, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let path = match (scheme, path) {
            ("tcp", "") => None,
            ("http" | "https", "") => Some(Uri::default()),
            ("http" | "https", path) => Some(path.parse().map_err(|_| FORM)?),
            _ => return Err(FORM.to_owned()),
        };
        let address = address
            .parse::<Authority>()
            .ok()
            .filter(|it| !it.host().is_empty() && !it.as_str().contains('@'))
            .ok_or(FORM)?;
        let port = match (address.port_u16(), scheme) {
            (Some(port), _) => port,
            (None, "http") if address.host() == address => 80,
            (None, "https") if address.host() == address => 443,
            (None, _) => return Err(FORM.to_owned()),
        };
        let tls = (scheme == "https").then(|| Connector::new(Servers::Any, None));
        Ok(Self { service, host: None, address: format!("{}:{port}", address.host()), tls, path })
    }
}

impl Check {
    /// The same check, which names this host to the server.
    #[must_use]
    pub fn asking_for(self, host: Option<Authority>) -> Self {
        Self { host, ..self }
    }

    /// Checks for ever, and tells the machine each verdict with the `number` of the check. The first result counts at once.
    pub(crate) async fn run(self, number: usize, commands: mpsc::Sender<Command>) -> Option<()> {
        let (mut verdict, mut against) = (None, 0);
        loop {
            let outcome = timeout(TIMEOUT, self.once()).await.unwrap_or_else(|_| Err(anyhow::anyhow!("no answer")));
            against = if verdict == Some(outcome.is_ok()) { 0 } else { against + 1 };
            if against >= IN_A_ROW || verdict.is_none() {
                (verdict, against) = (Some(outcome.is_ok()), 0);
                commands.send(Command::Checked(number, outcome.is_ok())).await.ok()?;
                if let Err(error) = outcome {
                    tracing::warn!("the health check of {} fails: {error:#}", self.address);
                }
            }
            sleep(PAUSE).await;
        }
    }

    async fn once(&self) -> anyhow::Result<()> {
        let socket = TcpStream::connect(&self.address).await?;
        let Some(path) = &self.path else { return Ok(()) };
        let host = self.host.as_ref().map_or(&*self.address, Authority::as_str);
        let mut connection = match &self.tls {
            Some(tls) => Connection::over(tls.handshake(host, socket).await?).await?,
            None => Connection::over(socket).await?,
        };
        let request = Request::get(path).header(HOST, host).body(Default::default())?;
        let status = connection.send(request).await?.status();
        ensure!(status.is_success() || status.is_redirection(), "it answers {status}");
        Ok(())
    }
}
