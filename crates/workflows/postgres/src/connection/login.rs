//! The beginning of a session: with or without TLS in the order that `sslmode` says, then the password.
//!
//! Source: PostgreSQL's manual, "Message Flow" and "SASL Authentication".

use bytes::BytesMut;
use fallible_iterator::FallibleIterator as _;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{self, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::backend::{AuthenticationSaslBody, Message};
use postgres_protocol::message::frontend;
use quorate_tls::Certificate;
use ring::digest::{SHA256, SHA384, SHA512, digest};
use x509_parser::oid_registry as oid;
use x509_parser::signature_algorithm::SignatureAlgorithm;

use super::socket::{Address, Encryption, Socket};
use crate::Failure;
use crate::fault::Fault;
use crate::settings::{ChannelBinding, Host, Settings, SslMode};

/// What a request to cancel a statement must say.
#[derive(Clone, Copy, Default)]
pub(super) struct CancelKey {
    pub process_id: i32,
    pub secret: i32,
}

pub(super) async fn log_in(settings: &Settings, host: &Host, address: &Address) -> Result<(Socket, CancelKey), Fault> {
    let (first, second) = match (address, settings.tls.mode) {
        (Address::Unix(_), _) | (_, SslMode::Disable) => (Encryption::Plain, None),
        (_, SslMode::Allow) => (Encryption::Plain, Some(Encryption::Tls)),
        (_, SslMode::Prefer) => (Encryption::Tls, Some(Encryption::Plain)),
        _ => (Encryption::Tls, None),
    };
    let (fault, may_differ) = match Socket::open(settings, host, address, first).await {
        Ok(mut socket) => match start(settings, host, &mut socket).await {
            Ok(key) => return Ok((socket, key)),
            Err(fault) => {
                let is_refused = fault.code.is_some() && fault.failure == Failure::Invalid;
                (fault, is_refused && socket.encryption() == first)
            }
        },
        Err(fault) => {
            let is_refused = fault.failure == Failure::Invalid;
            (fault, is_refused)
        }
    };
    let Some(second) = second.filter(|_| may_differ) else { return Err(fault) };
    let again = async {
        let mut socket = Socket::open(settings, host, address, second).await?;
        let key = start(settings, host, &mut socket).await?;
        Ok((socket, key))
    };
    let how = if second == Encryption::Tls { "with" } else { "without" };
    again.await.map_err(|later: Fault| later.at(&format!("{}; and {how} TLS", fault.text)))
}

async fn start(settings: &Settings, host: &Host, socket: &mut Socket) -> Result<CancelKey, Fault> {
    let mut parameters = vec![
        ("user", settings.user.as_str()),
        ("database", &settings.dbname),
        ("application_name", &settings.application_name),
        ("client_encoding", "UTF8"),
    ];
    parameters.extend(settings.options.as_deref().map(|options| ("options", options)));
    let mut request = BytesMut::new();
    frontend::startup_message(parameters, &mut request)?;
    socket.send(&request).await?;
    authenticate(settings, host, socket).await?;
    let mut key = CancelKey::default();
    loop {
        match receive(socket).await? {
            Message::BackendKeyData(body) => {
                key = CancelKey { process_id: body.process_id(), secret: body.secret_key() }
            }
            Message::ReadyForQuery(_) => return Ok(key),
            _ => return Err(unexpected()),
        }
    }
}

async fn authenticate(settings: &Settings, host: &Host, socket: &mut Socket) -> Result<(), Fault> {
    let password = || {
        let found = settings.password(host).map_err(invalid)?;
        found.ok_or_else(|| invalid("it asks for a password: add `password` or `passfile`"))
    };
    match receive(socket).await? {
        Message::AuthenticationSasl(offer) => scram(settings, socket, &offer, &password()?).await?,
        _ if settings.channel_binding == ChannelBinding::Require => return Err(unbound()),
        Message::AuthenticationOk => return Ok(()),
        Message::AuthenticationCleartextPassword => send_password(socket, &password()?).await?,
        Message::AuthenticationMd5Password(body) => {
            let hash = md5_hash(settings.user.as_bytes(), password()?.as_bytes(), body.salt());
            send_password(socket, &hash).await?;
        }
        _ => return Err(invalid("it asks for GSSAPI or SSPI: allow a password or a certificate in pg_hba.conf")),
    }
    let Message::AuthenticationOk = receive(socket).await? else { return Err(unexpected()) };
    Ok(())
}

async fn send_password(socket: &mut Socket, password: &str) -> Result<(), Fault> {
    let mut request = BytesMut::new();
    frontend::password_message(password.as_bytes(), &mut request)?;
    Ok(socket.send(&request).await?)
}

async fn scram(
    settings: &Settings,
    socket: &mut Socket,
    offer: &AuthenticationSaslBody,
    password: &str,
) -> Result<(), Fault> {
    let offers_binding = offer.mechanisms().any(|mechanism| Ok(mechanism == SCRAM_SHA_256_PLUS))?;
    let certificate = socket.certificate.as_ref().filter(|_| settings.channel_binding != ChannelBinding::Disable);
    let (mechanism, binding) = match certificate.and_then(end_point) {
        Some(hash) if offers_binding => (SCRAM_SHA_256_PLUS, sasl::ChannelBinding::tls_server_end_point(hash)),
        _ if settings.channel_binding == ChannelBinding::Require => return Err(unbound()),
        Some(_) => (SCRAM_SHA_256, sasl::ChannelBinding::unrequested()), // lets the server notice an offer that was removed
        None => (SCRAM_SHA_256, sasl::ChannelBinding::unsupported()),
    };
    let mut scram = ScramSha256::new(password.as_bytes(), binding);
    let mut request = BytesMut::new();
    frontend::sasl_initial_response(mechanism, scram.message(), &mut request)?;
    socket.send(&request.split()).await?;
    let Message::AuthenticationSaslContinue(challenge) = receive(socket).await? else { return Err(unexpected()) };
    scram.update(challenge.data())?;
    frontend::sasl_response(scram.message(), &mut request)?;
    socket.send(&request).await?;
    let Message::AuthenticationSaslFinal(proof) = receive(socket).await? else { return Err(unexpected()) };
    scram
        .finish(proof.data())
        .map_err(|error| invalid(format!("it does not prove that it knows the password: {error}")))
}

/// The hash of a certificate that binds a login to its TLS session, if the certificate's signature names one. Source: RFC 5929, section 4.1.
fn end_point(certificate: &Certificate) -> Option<Vec<u8>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(&certificate.der).ok()?;
    let name = match SignatureAlgorithm::try_from(&parsed.signature_algorithm) {
        Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) => parameters.hash_algorithm_oid().to_owned(),
        _ => parsed.signature_algorithm.algorithm.to_owned(),
    };
    let weak = [oid::OID_PKCS1_MD5WITHRSAENC, oid::OID_PKCS1_SHA1WITHRSA, oid::OID_HASH_SHA1];
    let hashes = [
        (&SHA256, weak),
        (&SHA256, [oid::OID_PKCS1_SHA256WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA256, oid::OID_NIST_HASH_SHA256]),
        (&SHA384, [oid::OID_PKCS1_SHA384WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA384, oid::OID_NIST_HASH_SHA384]),
        (&SHA512, [oid::OID_PKCS1_SHA512WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA512, oid::OID_NIST_HASH_SHA512]),
    ];
    let (hash, _) = hashes.iter().find(|(_, names)| names.contains(&name))?;
    Some(digest(hash, &certificate.der).as_ref().to_vec())
}

async fn receive(socket: &mut Socket) -> Result<Message, Fault> {
    match socket.receive().await {
        Ok(Message::ErrorResponse(error)) => Err(Fault::of_session(&error)),
        Err(fault) if fault.failure == Failure::Rejected => Err(unexpected()), // other protocols look like huge messages
        other => other,
    }
}

fn invalid(why: impl Into<String>) -> Fault {
    Fault::new(Failure::Invalid, why)
}

fn unbound() -> Fault {
    invalid("it does not offer what `channel_binding=require` demands: use TLS and scram-sha-256")
}

fn unexpected() -> Fault {
    invalid("it does not answer as PostgreSQL does: check `host` and `port`")
}
