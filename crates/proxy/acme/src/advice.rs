//! Asks a CA when a certificate should be renewed (ARI). It moves that time forward before it revokes certificates.
//!
//! Source: RFC 9773.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use instant_acme::{CertificateIdentifier, Error};
use time::OffsetDateTime;

use crate::authority::Authority;
use crate::record::{Advice, Issued, Record, now};

/// The pauses between two questions, whatever the CA asks for.
pub(crate) const PAUSE_MIN_S: u64 = 60;
pub(crate) const PAUSE_MAX_S: u64 = 86_400;
/// The pause after a question that got no answer.
const RETRY_PAUSE_S: u64 = 3600;

/// Leaves the answer in `record`. Without one, the earlier advice holds.
pub(crate) async fn ask(service: &str, authority: &Authority, record: &mut Record) {
    let earlier = record.advice.and_then(|advice| advice.renew_at);
    let (renew_at, pause_s) = match question(authority, record).await {
        Ok(Some((renew_at, pause_s))) => (Some(renew_at), pause_s.clamp(PAUSE_MIN_S, PAUSE_MAX_S)),
        Ok(None) | Err(Error::Unsupported(_)) => (None, PAUSE_MAX_S),
        Err(error) => {
            tracing::info!("service {service} gets no advice on when to renew: {:?}", error.to_string());
            (earlier, RETRY_PAUSE_S)
        }
    };
    record.advice = Some(Advice { renew_at, ask_at: now() + pause_s });
}

/// The time to renew, and the seconds until the next question.
async fn question(authority: &Authority, record: &Record) -> Result<Option<(u64, u64)>, Error> {
    let issued = record.issued.as_ref().filter(|issued| issued.wish.directory == authority.directory);
    let account = record.account.as_ref().filter(|account| account.directory == authority.directory);
    let (Some(issued), Some(account), Some(identifier)) = (issued, account, issued.and_then(identifier)) else {
        return Ok(None);
    };
    let Ok(account) = authority.log_in(account).await else {
        return Err(Error::Str("the CA cannot be used with the stored account"));
    };
    let (answer, pause) = account.renewal_info(&identifier).await?;
    let seconds = |time: OffsetDateTime| u64::try_from(time.unix_timestamp()).unwrap_or(0);
    let (start, end) = (seconds(answer.suggested_window.start), seconds(answer.suggested_window.end));
    if end <= start {
        return Err(Error::Str("its window ends before it begins"));
    }
    Ok(Some((start + issued.share_of(end - start), pause.as_secs())))
}

/// What names a certificate at its CA.
pub(crate) fn identifier(issued: &Issued) -> Option<CertificateIdentifier<'static>> {
    let parts = issued.identity().ok()?.certificate().identifier_at_issuer()?;
    let [authority_key_identifier, serial] = parts.map(|part| URL_SAFE_NO_PAD.encode(part).into());
    Some(CertificateIdentifier { authority_key_identifier, serial })
}
