//! A handshake in memory, which shows before a start whether certificates and settings will work.

use std::net::Ipv4Addr;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConnection, Connection, ServerConnection};
use webpki::KeyUsage;

use crate::chain::Chain;
use crate::error::advice;
use crate::{Acceptor, Certificate, Connector, Error, Servers};

/// A handshake takes at most three round trips.
const ROUNDS_MAX: usize = 4;

/// The leaves that the two sides of a rehearsal showed.
#[derive(Debug)]
pub struct Rehearsal {
    /// The server's.
    pub server: Certificate,
    /// The client's, if it was asked for one.
    pub client: Option<Certificate>,
}

impl Acceptor {
    /// Does a handshake with `connector`, which must not check names.
    ///
    /// # Errors
    /// When one side refuses the other.
    pub fn rehearse(&self, connector: &Connector) -> Result<Rehearsal, Error> {
        let [mut client, mut server] = self.both_sides(connector)?;
        for _ in 0..ROUNDS_MAX {
            deliver(&mut client, &mut server).map_err(|error| refusal("as a client", &error))?;
            deliver(&mut server, &mut client).map_err(|error| refusal("as a server", &error))?;
        }
        let client_leaf = shown_to(&server)?.into_iter().next();
        let server = shown_to(&client)?.into_iter().next().ok_or_else(unfinished)?;
        Ok(Rehearsal { server, client: client_leaf })
    }

    /// Does a handshake with a client that trusts whoever issued the server's chain, and checks no name.
    ///
    /// # Errors
    /// When such a client would get no connection, whatever certificate it has.
    pub fn rehearse_with_any_client(&self) -> Result<(), Error> {
        let refused = |error: rustls::Error| refusal("as a server", &error);
        let [mut client, mut server] = self.both_sides(&Connector::new(Servers::Any, None))?;
        for _ in 0..ROUNDS_MAX {
            match deliver(&mut client, &mut server) {
                Err(rustls::Error::NoCertificatesPresented) => break, // the client has seen all that the server shows
                delivered => delivered.map_err(refused)?,
            }
            deliver(&mut server, &mut client).map_err(refused)?;
        }
        let shown = shown_to(&client)?;
        let (leaf, issuers) = shown.split_first().ok_or_else(unfinished)?;
        // Clients have the root themselves, and do not look at its signature.
        let issuers = || issuers.iter().filter(|issuer| !issuer.is_self_signed);
        issuers().chain([leaf]).filter(|one| !one.is_self_signed).try_for_each(Certificate::check_signature_kind)?;
        issuers().try_for_each(Certificate::check_key_kind)?;
        let intermediates: Vec<_> = issuers().map(|issuer| CertificateDer::from(&issuer.der[..])).collect();
        let chain = Chain { leaf: &leaf.der[..].into(), intermediates: &intermediates };
        match chain.verify(&[], KeyUsage::server_auth(), UnixTime::now()) {
            Ok(()) | Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => Ok(()),
            Err(error) => Err(refused(error)),
        }
    }

    fn both_sides(&self, connector: &Connector) -> Result<[Connection; 2], Error> {
        let name = ServerName::from(Ipv4Addr::LOCALHOST);
        let client = ClientConnection::new(Arc::clone(&connector.0), name).map_err(Error::advising)?;
        Ok([client.into(), ServerConnection::new(Arc::clone(&self.config)).map_err(Error::advising)?.into()])
    }
}

fn deliver(from: &mut Connection, to: &mut Connection) -> Result<(), rustls::Error> {
    let failed = |error: std::io::Error| rustls::Error::General(error.to_string());
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).map_err(failed)?;
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() && to.read_tls(&mut rest).map_err(failed)? > 0 {
        to.process_new_packets()?;
    }
    Ok(())
}

fn shown_to(side: &Connection) -> Result<Vec<Certificate>, Error> {
    side.peer_certificates().unwrap_or_default().iter().map(|der| Certificate::from_der(der)).collect()
}

fn refusal(role: &str, error: &rustls::Error) -> Error {
    Error::Invalid(format!("this node would be refused {role}: {}", advice(error)))
}

fn unfinished() -> Error {
    Error::Invalid("the handshake does not finish: check the allowed TLS versions and cipher suites".into())
}
