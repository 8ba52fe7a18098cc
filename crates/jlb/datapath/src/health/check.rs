//! A health check that the operator has asked for: `--check http://127.0.0.1:8080/health`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;
use std::time::Duration;

use anyhow::ensure;
use http::header::HOST;
use http::uri::Authority;
use http::{Request, Uri};
use quorate_fleet_catalog::address;
use quorate_fleet_catalog::service::Object;
use quorate_http_client::Connection;
use quorate_protocols::jlb::ServiceAddress;
use quorate_tls::{Connector, Servers};
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::machine::Command;
use crate::network::NUMBER;

const PAUSE: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(1);
/// So many results in a row change the verdict.
const IN_A_ROW: u32 = 2;

/// The services of the host.
type Watched = watch::Receiver<BTreeSet<ServiceAddress>>;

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

    /// The check of a service's object, if it has one.
    ///
    /// # Errors
    /// What the check has to look like.
    pub fn of(object: &Object) -> Result<Option<Self>, String> {
        const FORM: &str =
            "write check = \"http://127.0.0.1:8080/health\", or the same with https, or \"tcp://127.0.0.1:5432\"";
        let Some(text) = &object.check else { return Ok(None) };
        let check = text.parse::<Self>().ok().filter(|check| check.service.is_none()).ok_or(FORM)?;
        let host = object.check_host.as_deref().map(str::parse).transpose();
        Ok(Some(check.asking_for(host.map_err(|_| "write check_host = \"shop.example.com\"")?)))
    }

    /// Two checks with the same name ask the same.
    pub(crate) fn name(&self) -> String {
        format!("{} {} {:?} {:?}", self.address, self.tls.is_some(), self.host, self.path)
    }

    /// Checks for ever, and tells the machine each verdict. The first result counts at once.
    async fn run(self, own: Watched, commands: mpsc::Sender<Command>) -> Option<()> {
        let (mut verdict, mut against) = (None, 0);
        loop {
            let outcome = timeout(TIMEOUT, self.once(&own)).await.unwrap_or_else(|_| Err(anyhow::anyhow!("no answer")));
            against = if verdict == Some(outcome.is_ok()) { 0 } else { against + 1 };
            if against >= IN_A_ROW || verdict.is_none() {
                (verdict, against) = (Some(outcome.is_ok()), 0);
                commands.send(Command::Checked(self.name(), outcome.is_ok())).await.ok()?;
                if let Err(error) = outcome {
                    tracing::warn!("the health check of {} fails: {error:#}", self.address);
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// A check of a service's address is meant for this machine's server. Its mark takes it past the rules that lead to an ingress, and
    /// its source does the same for the answer.
    async fn connect(&self, own: &Watched) -> io::Result<TcpStream> {
        let targets = Vec::from_iter(lookup_host(&self.address).await?);
        let is_own = |ip| own.borrow().iter().any(|service| service.ip == ip);
        let Some(target) = targets.iter().find(|target| is_own(target.ip())) else {
            return TcpStream::connect(&targets[..]).await;
        };
        let (socket, source): (_, IpAddr) = match target.is_ipv4() {
            true => (TcpSocket::new_v4()?, Ipv4Addr::LOCALHOST.into()),
            false => (TcpSocket::new_v6()?, Ipv6Addr::LOCALHOST.into()),
        };
        SockRef::from(&socket).set_mark(NUMBER)?;
        socket.bind((source, 0).into())?;
        socket.connect(*target).await
    }

    async fn once(&self, own: &Watched) -> anyhow::Result<()> {
        let socket = self.connect(own).await?;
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

/// Keeps the `wanted` checks running, by their names.
pub(crate) async fn run_checks(
    mut wanted: watch::Receiver<BTreeMap<String, Check>>,
    own: Watched,
    commands: mpsc::Sender<Command>,
) -> Option<()> {
    let mut running = BTreeMap::<String, JoinHandle<_>>::new();
    loop {
        let checks = wanted.borrow_and_update().clone();
        running.extract_if(.., |name, _| !checks.contains_key(name)).for_each(|(_, task)| task.abort());
        for (name, check) in checks {
            running.entry(name).or_insert_with(|| tokio::spawn(check.run(own.clone(), commands.clone())));
        }
        wanted.changed().await.ok()?;
    }
}
