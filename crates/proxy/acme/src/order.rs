//! One attempt to get a certificate. It begins wherever the last one has ended, at this proxy or another.
//!
//! | step                                  | what is stored before it  | if the proxy dies after it          |
//! |---------------------------------------|---------------------------|-------------------------------------|
//! | open an account, unless there is one  | the certificate's key     | the next one opens another          |
//! | place the order                       | the account               | the next one places another         |
//! | read the challenges                   | the order's URL           | the next one reads them again       |
//! | tell the CA to check, and wait        | their answers, everywhere | the next one waits                  |
//! | send the key's request, and wait      |                           | the next one fetches the result     |
//!
//! So a death costs a second order only between the CA's answer and the next write, and never a second certificate. A proxy that has lost
//! its turn without noticing can only ask for the same things with the same key.

use std::time::Duration;

use instant_acme::{
    AuthorizationStatus, ChallengeStatus, ChallengeType, Error, Identifier, NewAccount, NewOrder, OrderStatus, Problem,
};
use quorate_service_catalog::{Acme, Challenge};
use quorate_timing::Backoff;
use quorate_tls::Key;
use tokio::time::{Instant, sleep, timeout};

use crate::Turn;
use crate::authority::Authority;
use crate::record::{Account, Answer, Issued, Order, Record, Setback, Wish, now};

/// The pauses between two looks at an order.
const POLLS: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// How long one attempt waits for the CA's decision.
const DECISION_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a proxy that lives and does not confirm the challenges may hold up an order.
const KNOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// How often an attempt begins again because the CA has refused three nonces in a row, which is when `instant-acme` gives up.
const RESTARTS_MAX: usize = 5;

/// Why an attempt has ended without a certificate.
pub(crate) enum Stop {
    /// The record cannot be written, so the failure cannot be noted there either.
    Store(String),
    Authority(Setback, String),
    BadNonce,
    /// The CA does not know the account any more.
    NoAccount(String),
}

/// See the module.
pub(crate) struct Attempt<'a, 't> {
    pub service: &'a str,
    pub settings: &'a Acme,
    /// The challenge to try if neither the settings nor the record name one.
    pub likely_challenge: Challenge,
    pub authority: &'a Authority,
    pub turn: &'a mut (dyn Turn + 't),
    pub record: &'a mut Record,
}

impl Attempt<'_, '_> {
    /// Leaves the certificate in the stored record.
    pub async fn run(&mut self) -> Result<(), Stop> {
        for _ in 0..RESTARTS_MAX {
            match self.advance().await {
                Err(Stop::BadNonce) => {}
                outcome => return outcome,
            }
        }
        Err(Stop::BadNonce)
    }

    async fn advance(&mut self) -> Result<(), Stop> {
        let mut stored = self.begin().await?;
        let account = self.account().await?;
        let (service, domains) = (self.service, Vec::from_iter(stored.wish.domains.iter().cloned()));
        let mut order = if let Some(url) = &stored.url {
            tracing::info!("service {service} continues the order {url:?}");
            account.order(url.clone()).await?
        } else {
            let identifiers = Vec::from_iter(domains.iter().cloned().map(Identifier::Dns));
            let order = account.new_order(&NewOrder::new(&identifiers)).await.map_err(of_new_order)?;
            stored.url = Some(order.url().to_owned());
            self.save_order(&stored).await?;
            let (names, challenge) = (domains.join(", "), stored.challenge);
            tracing::info!("service {service} orders a certificate for {names} with {challenge}: {:?}", order.url());
            order
        };
        if order.state().status == OrderStatus::Pending {
            self.prove(&mut order, &mut stored).await?;
        }
        self.wait_while(&mut order, OrderStatus::Pending).await?;
        if order.state().status == OrderStatus::Ready {
            let request = Key::from_pem(&stored.key).and_then(|key| key.request(domains)).map_err(refusal)?;
            match order.finalize_csr(&request).await {
                // The last proxy's request was still on its way.
                Err(Error::Api(problem)) if kind_of(&problem) == "orderNotReady" => drop(order.refresh().await?),
                sent => sent?,
            }
        }
        self.wait_while(&mut order, OrderStatus::Processing).await?;
        if order.state().status == OrderStatus::Invalid {
            return Err(self.explain(&account, order.url(), stored.challenge).await?);
        }
        let chain = order.certificate().await?.unwrap_or_default();
        self.finish(stored, chain).await
    }

    /// The stored order. A write comes first, so a proxy that cannot store anything asks the CA for nothing.
    async fn begin(&mut self) -> Result<Order, Stop> {
        let (wish, demanded) = (Wish::of(self.settings), self.settings.challenge);
        let is_wanted = |order: &&Order| order.wish == wish && demanded.is_none_or(|only| only == order.challenge);
        if let Some(order) = self.record.order.as_ref().filter(is_wanted) {
            return Ok(order.clone());
        }
        let key = Key::generate().map_err(refusal)?.pem();
        let challenge = demanded.or(self.record.challenge).unwrap_or(self.likely_challenge);
        let order = Order { wish, key, challenge, url: None, answers: Vec::new() };
        self.save_order(&order).await?;
        Ok(order)
    }

    async fn account(&mut self) -> Result<instant_acme::Account, Stop> {
        let (directory, contact) = (self.authority.directory.clone(), self.settings.contact.clone());
        let address = contact.as_ref().map(|contact| format!("mailto:{}", contact.trim_start_matches("mailto:")));
        let addresses = Vec::from_iter(address.as_deref());
        let (account, credentials) = match self.record.account.clone().filter(|known| known.directory == directory) {
            Some(known) => {
                let credentials = serde_json::from_value(known.credentials.clone());
                let credentials = credentials.map_err(|_| Stop::NoAccount("the stored account is damaged".into()))?;
                let account = self.authority.account().from_credentials(credentials).await?;
                if known.contact == contact {
                    return Ok(account);
                }
                account.update_contacts(&addresses).await?;
                (account, known.credentials)
            }
            None => {
                let wish =
                    NewAccount { contact: &addresses, terms_of_service_agreed: true, only_return_existing: false };
                let external = self.authority.external_account.as_ref();
                let (account, credentials) =
                    self.authority.account().create(&wish, directory.clone(), external).await?;
                (account, serde_json::to_value(credentials).map_err(refusal)?)
            }
        };
        self.record.account = Some(Account { directory, contact, credentials });
        self.save().await?;
        Ok(account)
    }

    /// Makes the answers known to all proxies, and then asks the CA to check them.
    async fn prove(&mut self, order: &mut instant_acme::Order, stored: &mut Order) -> Result<(), Stop> {
        let answers = answers(order, stored).await?;
        if stored.answers != answers {
            stored.answers = answers;
            self.save_order(stored).await?;
        }
        match timeout(KNOWN_TIMEOUT, self.turn.until_known()).await {
            Ok(known) => known.map_err(Stop::Store)?,
            Err(_) => tracing::warn!("service {} goes on with its order, though a proxy is silent", self.service),
        }
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending
                && let Some(mut challenge) = authorization.challenge(type_of(stored.challenge))
                && challenge.status == ChallengeStatus::Pending
            {
                match challenge.set_ready().await.map_err(Stop::from) {
                    // The check has failed, or the last proxy has asked for it already. The order says which.
                    Ok(()) | Err(Stop::Authority(Setback::Refusal, _)) => {}
                    Err(stop) => return Err(stop),
                }
            }
        }
        Ok(())
    }

    async fn wait_while(&mut self, order: &mut instant_acme::Order, status: OrderStatus) -> Result<(), Stop> {
        let (deadline, mut polls) = (Instant::now() + DECISION_TIMEOUT, POLLS);
        while order.state().status == status {
            let pause = polls.next_pause().max(self.authority.retry_after());
            if pause > deadline.saturating_duration_since(Instant::now()) {
                return Err(Stop::Authority(Setback::Outage, "the CA has not decided about the order yet".into()));
            }
            sleep(pause).await;
            order.refresh().await?;
        }
        Ok(())
    }

    /// Why an order is invalid. It is read again, since the library keeps each authorization as it saw it first.
    async fn explain(&mut self, account: &instant_acme::Account, url: &str, tried: Challenge) -> Result<Stop, Stop> {
        let mut order = account.order(url.to_owned()).await?;
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let authorization = authorization?;
            if let Some(problem) = authorization.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
                let port = if tried == Challenge::Http01 { "80 of an HTTP service" } else { "443 of this service" };
                let (domain, problem) = (authorization.identifier(), describe(problem));
                let why = format!("{tried} has failed for {domain}, whose name must lead to port {port}: {problem}");
                return Ok(Stop::Authority(Setback::Unproven, why));
            }
        }
        let problem = order.state().error.as_ref().map_or_else(|| "it gives no reason".to_owned(), describe);
        Ok(refusal(format!("the CA has given the order up: {problem}")))
    }

    async fn finish(&mut self, Order { wish, key, challenge, .. }: Order, chain: String) -> Result<(), Stop> {
        let issued = Issued { wish, chain, key, received_at: now() };
        let identity = issued.identity().map_err(|why| refusal(format!("the CA's certificate is useless: {why}")))?;
        if let Some(domain) = issued.wish.domains.iter().find(|domain| !identity.certificate().is_valid_for(domain)) {
            return Err(refusal(format!("the CA's certificate lacks {domain}")));
        }
        let account = self.record.account.take();
        *self.record = Record { account, issued: Some(issued), order: None, failure: None, challenge: Some(challenge) };
        self.save().await
    }

    async fn save_order(&mut self, order: &Order) -> Result<(), Stop> {
        self.record.order = Some(order.clone());
        self.save().await
    }

    async fn save(&mut self) -> Result<(), Stop> {
        self.turn.write(self.record.to_bytes()).await.map_err(Stop::Store)
    }
}

/// The answers to the challenges that are still open.
async fn answers(order: &mut instant_acme::Order, stored: &Order) -> Result<Vec<Answer>, Stop> {
    if order.state().authorizations.len() > stored.wish.domains.len() {
        return Err(refusal("the CA asks for more proofs than there are domains"));
    }
    let (mut answers, mut authorizations) = (Vec::new(), order.authorizations());
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let domain = authorization.identifier().to_string().to_ascii_lowercase();
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let Some(challenge) = authorization.challenge(type_of(stored.challenge)) else {
            let why = format!("the CA does not offer {} for {domain}", stored.challenge);
            return Err(Stop::Authority(Setback::Unproven, why));
        };
        if !stored.wish.domains.contains(&domain) || !is_token(&challenge.token) {
            return Err(refusal("the CA's challenge is for another domain, or has an invalid token"));
        }
        let key_authorization = challenge.key_authorization().as_str().to_owned();
        answers.push(Answer { domain, token: challenge.token.clone(), key_authorization });
    }
    Ok(answers)
}

/// The proxy serves a token on its ports, so a CA must not choose just any text (RFC 8555, section 8.3).
fn is_token(text: &str) -> bool {
    const TOKEN_BYTES_MAX: usize = 256;
    (1..=TOKEN_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
}

fn type_of(challenge: Challenge) -> ChallengeType {
    match challenge {
        Challenge::Http01 => ChallengeType::Http01,
        Challenge::TlsAlpn01 => ChallengeType::TlsAlpn01,
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        let Error::Api(problem) = error else {
            let why = format!("the CA cannot be used: {error}");
            return Self::Authority(Setback::Outage, why);
        };
        let said = describe(&problem);
        match (kind_of(&problem), problem.status) {
            ("badNonce", _) => Self::BadNonce,
            ("accountDoesNotExist", _) => Self::NoAccount(said),
            ("rateLimited", _) => Self::Authority(Setback::Limit, format!("the CA limits the rate: {said}")),
            ("serverInternal", _) | (_, Some(500..)) => {
                Self::Authority(Setback::Outage, format!("the CA fails: {said}"))
            }
            ("externalAccountRequired", _) => refusal(format!("the CA needs acme.external_account: {said}")),
            _ => refusal(format!("the CA refuses: {said}")),
        }
    }
}

/// A CA calls an account that was deactivated `unauthorized` (RFC 8555, section 7.3.6), but also a name that the account may not order.
/// Only the text tells them apart. In doubt the account stays, since the key of an external account may open only one.
fn of_new_order(error: Error) -> Stop {
    let has_ended = |problem: &Problem| {
        let detail = problem.detail.as_deref().unwrap_or_default().to_ascii_lowercase();
        kind_of(problem) == "unauthorized" && ["deactivated", "revoked"].iter().any(|word| detail.contains(word))
    };
    match error {
        Error::Api(problem) if has_ended(&problem) => Stop::NoAccount(describe(&problem)),
        error => error.into(),
    }
}

fn refusal(why: impl ToString) -> Stop {
    Stop::Authority(Setback::Refusal, why.to_string())
}

fn kind_of(problem: &Problem) -> &str {
    problem.r#type.as_deref().unwrap_or_default().trim_start_matches("urn:ietf:params:acme:error:")
}

fn describe(problem: &Problem) -> String {
    let details = problem.detail.iter().chain(problem.subproblems.iter().filter_map(|part| part.detail.as_ref()));
    format!("{} ({})", Vec::from_iter(details.map(String::as_str)).join("; "), kind_of(problem))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_account_is_given_up_only_when_the_ca_says_that_it_has_ended() -> serde_json::Result<()> {
        for (detail, has_ended) in [("Account has been deactivated", true), ("a.test is not allowed for you", false)] {
            let problem = json!({ "type": "urn:ietf:params:acme:error:unauthorized", "detail": detail, "status": 403 });
            let stop = of_new_order(Error::Api(serde_json::from_value(problem)?));
            assert_eq!(matches!(stop, Stop::NoAccount(_)), has_ended, "{detail}");
        }
        Ok(())
    }
}
