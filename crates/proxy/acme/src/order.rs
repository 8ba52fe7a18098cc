//! One attempt to get a certificate. It begins wherever the last one has ended, at this proxy or another.
//!
//! | step                                  | what is stored before it  | if the proxy dies after it          |
//! |---------------------------------------|---------------------------|-------------------------------------|
//! | get the account, and count the order  | the certificate's key     | the next one counts it again        |
//! | place the order                       | the account               | the next one places another         |
//! | read the challenges                   | the order's URL           | the next one reads them again       |
//! | tell the CA to check, and wait        | their answers, everywhere | the next one waits                  |
//! | send the key's request, and wait      |                           | the next one fetches the result     |
//!
//! So a death costs a second order only between the CA's answer and the next write, and never a second certificate. A proxy that has lost
//! its turn without noticing can only ask for the same things with the same key.

use std::collections::BTreeSet;
use std::time::Duration;

use instant_acme::{AuthorizationStatus, ChallengeStatus, ChallengeType, Error, Identifier, NewOrder, OrderStatus};
use quorate_service_catalog::{AcmeSettings, Challenge};
use quorate_timing::Backoff;
use quorate_tls::Key;
use tokio::time::{Instant, sleep, timeout};

use crate::account::SharedAccount;
use crate::authority::Authority;
use crate::plan::{Goal, Plan};
use crate::record::{Advice, Answer, Issued, Order, Record, Setback, Wait, now};
use crate::stop::{Stop, describe, kind_of, of_new_order, refusal};
use crate::{Turn, advice, dns};

/// The pauses between two looks at an order.
const POLLS: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// How long one attempt waits for the CA's decision.
const DECISION_TIMEOUT: Duration = Duration::from_secs(120);
/// How long it waits for the checks of the other names, after one has failed.
const OTHER_CHECKS_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a proxy that lives and does not confirm the challenges may hold up an order.
const KNOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// How often an attempt begins again because the CA has refused three nonces in a row, which is when `instant-acme` gives up.
const RESTARTS_MAX: usize = 5;

/// Why a proxy leaves an order to others.
pub(crate) const NO_DNS_COMMAND: &str =
    "dns-01, which a wildcard needs, takes a program: give this proxy acme.dns_command";

/// See the module.
pub(crate) struct Attempt<'a, 't> {
    pub service: &'a str,
    pub goal: &'a Goal,
    pub plan: &'a Plan,
    pub operator: &'a AcmeSettings,
    /// The challenge to try if neither the settings nor the record name one.
    pub likely_challenge: Challenge,
    pub authority: &'a Authority,
    pub account: &'a SharedAccount,
    pub turn: &'a mut (dyn Turn + 't),
    pub record: &'a mut Record,
    /// The answers that it has written into DNS.
    pub presented: Vec<Answer>,
}

impl Attempt<'_, '_> {
    /// Leaves the certificate in the stored record.
    pub async fn run(&mut self) -> Result<(), Stop> {
        let mut outcome = self.advance().await;
        for _ in 1..RESTARTS_MAX {
            if matches!(outcome, Err(Stop::BadNonce)) {
                outcome = self.advance().await;
            }
        }
        for (answer, program) in self.presented.iter().zip(self.operator.dns_command.iter().cycle()) {
            if let Err(why) = dns::run(program, "cleanup", answer).await {
                tracing::warn!("service {} leaves a record in DNS: {why}", self.service);
            }
        }
        outcome
    }

    async fn advance(&mut self) -> Result<(), Stop> {
        if self.record.issued.as_ref().is_some_and(|issued| issued.wish != self.plan.wish) {
            self.turn.claim();
        }
        let mut stored = self.begin().await?;
        let known = self.record.account.clone();
        let account = self.account.log_in(self.authority, &self.goal.settings, self.record).await?;
        if self.record.account != known {
            self.save().await?;
        }
        let (service, domains) = (self.service, Vec::from_iter(stored.wish.domains.iter().cloned()));
        let mut order = if let Some(url) = &stored.url {
            tracing::info!("service {service} continues the order {url:?}");
            account.order(url.clone()).await?
        } else {
            let order = self.place_order(&account).await?;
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
            return Err(explain(&account, order.url(), stored.challenge).await?);
        }
        let chain = order.certificate().await?.unwrap_or_default();
        self.finish(stored, chain).await
    }

    /// The stored order. A write comes first, so a proxy that cannot store anything asks the CA for nothing.
    async fn begin(&mut self) -> Result<Order, Stop> {
        let (wish, demanded) = (self.plan.wish.clone(), self.goal.settings.demanded_challenge());
        let is_wanted = |order: &&Order| order.wish == wish && demanded.is_none_or(|only| only == order.challenge);
        if let Some(order) = self.record.order.as_ref().filter(is_wanted) {
            return Ok(order.clone());
        }
        let key = Key::generate().map_err(refusal)?.pem();
        let challenge = demanded.or(self.plan.challenge).unwrap_or(self.likely_challenge);
        let order = Order { wish, key, challenge, url: None, answers: Vec::new() };
        self.save_order(&order).await?;
        Ok(order)
    }

    async fn place_order(&mut self, account: &instant_acme::Account) -> Result<instant_acme::Order, Stop> {
        let wish = &self.plan.wish;
        let earlier = self.record.issued.as_ref().filter(|issued| issued.wish.directory == wish.directory);
        // A CA counts neither limit for the same names again.
        let renewed = earlier.filter(|issued| issued.wish.domains == wish.domains);
        if renewed.is_none() && self.goal.limits != [None, None] {
            let ([of_all, of_domain], mut admitted) = (self.goal.limits, Ok(()));
            let counted = [of_all, of_domain.filter(|_| !self.record.is_counted)];
            self.account.update(&mut |shared| admitted = shared.pace.admit(&wish.domains, counted, now())).await?;
            if let Err((until, reason)) = admitted {
                return Err(Stop::Later(Box::new(Wait {
                    written_at: now(),
                    until,
                    reason,
                    limits: self.goal.limits,
                    wish: wish.clone(),
                })));
            }
            self.record.is_counted = true;
        }
        let identifiers = Vec::from_iter(wish.domains.iter().cloned().map(Identifier::Dns));
        let request = || {
            let request = NewOrder::new(&identifiers);
            if let Some(profile) = &wish.profile { request.profile(profile) } else { request }
        };
        let is_advised = self.record.advice.is_some_and(|advice| advice.renew_at.is_some());
        if let Some(replaced) = renewed.filter(|_| is_advised).and_then(advice::identifier) {
            match account.new_order(&request().replaces(replaced)).await.map_err(Stop::from) {
                // An earlier order may have replaced it, or the account may be another.
                Err(Stop::Authority(Setback::Refusal | Setback::Outage, _)) => {}
                placed => return placed,
            }
        }
        account.new_order(&request()).await.map_err(of_new_order)
    }

    /// Makes the answers known to all proxies or to DNS, and then asks the CA to check them.
    async fn prove(&mut self, order: &mut instant_acme::Order, stored: &mut Order) -> Result<(), Stop> {
        let answers = answers(order, stored).await?;
        if stored.answers != answers {
            stored.answers = answers;
            self.save_order(stored).await?;
        }
        if stored.challenge == Challenge::Dns01 {
            self.present(&stored.answers).await?;
        } else if let Ok(known) = timeout(KNOWN_TIMEOUT, self.turn.until_known()).await {
            known.map_err(Stop::Store)?;
        } else {
            tracing::warn!("service {} goes on with its order, though a proxy is silent", self.service);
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

    async fn present(&mut self, answers: &[Answer]) -> Result<(), Stop> {
        let program = self.operator.dns_command.as_ref().ok_or_else(|| Stop::Store(NO_DNS_COMMAND.to_owned()))?;
        let new = Vec::from_iter(answers.iter().filter(|answer| !self.presented.contains(answer)));
        for answer in &new {
            self.presented.push((*answer).clone());
            dns::run(program, "present", answer).await.map_err(refusal)?;
        }
        if !new.is_empty() {
            sleep(self.operator.dns_wait).await;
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

    async fn finish(&mut self, Order { wish, key, challenge, .. }: Order, chain: String) -> Result<(), Stop> {
        let issued = Issued::new(wish, chain, key, now());
        let issued = issued.map_err(|why| refusal(format!("the CA's certificate is useless: {why}")))?;
        let identity = issued.identity().map_err(refusal)?;
        let is_named = |domain: &&String| identity.certificate().is_valid_for(&domain.replace('*', "any"));
        if let Some(domain) = issued.wish.domains.iter().find(|domain| !is_named(domain)) {
            return Err(refusal(format!("the CA's certificate lacks {domain}")));
        }
        let record = &mut *self.record;
        let left_out = &self.goal.settings.names() - &issued.wish.domains;
        let mut before = [record.issued.replace(issued), record.earlier.take()].into_iter().flatten();
        record.earlier = before.find(|old| !old.wish.domains.is_disjoint(&left_out));
        (record.order, record.wait, record.is_counted) = (None, None, false);
        // This turn asks for advice next, so that no other proxy needs one for that.
        record.advice = Some(Advice { renew_at: None, ask_at: now() + advice::PAUSE_MIN_S });
        if !self.plan.is_partial {
            record.failure = None;
            record.challenge = Some(challenge).filter(|used| *used != Challenge::Dns01);
        }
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

/// Why an order is invalid, and for which names. It is read again, since the library keeps each authorization as it saw it first.
///
/// An order fails with its first name. The others are waited for, or else a name that is about to fail would be ordered again at once.
async fn explain(account: &instant_acme::Account, url: &str, tried: Challenge) -> Result<Stop, Stop> {
    let (deadline, mut polls) = (Instant::now() + OTHER_CHECKS_TIMEOUT, POLLS);
    loop {
        let mut order = account.order(url.to_owned()).await?;
        let (mut names, mut first, mut is_checking) = (BTreeSet::new(), None, false);
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let authorization = authorization?;
            is_checking |= authorization.status == AuthorizationStatus::Pending;
            if let Some(problem) = authorization.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
                let domain = authorization.identifier().to_string().to_ascii_lowercase();
                let need = match tried {
                    Challenge::Http01 => "whose name must lead to port 80 of an HTTP service",
                    Challenge::TlsAlpn01 => "whose name must lead to port 443 of this service",
                    Challenge::Dns01 => "whose record acme.dns_command must write within acme.dns_wait",
                };
                first.get_or_insert(format!("{tried} has failed for {domain}, {need}: {}", describe(problem)));
                names.insert(domain);
            }
        }
        let Some(why) = first else {
            let problem = order.state().error.as_ref().map_or_else(|| "it gives no reason".to_owned(), describe);
            return Ok(refusal(format!("the CA has given the order up: {problem}")));
        };
        if !is_checking || Instant::now() >= deadline {
            return Ok(Stop::Authority(Setback::Unproven(names), why));
        }
        sleep(polls.next_pause()).await;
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
            return Err(Stop::Authority(Setback::Unproven(BTreeSet::new()), why));
        };
        if !stored.wish.domains.contains(&domain) || !is_token(&challenge.token) {
            return Err(refusal("the CA's challenge is for another domain, or has an invalid token"));
        }
        let secret = challenge.key_authorization();
        let key_authorization =
            if stored.challenge == Challenge::Dns01 { secret.dns_value() } else { secret.as_str().to_owned() };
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
        Challenge::Dns01 => ChallengeType::Dns01,
    }
}
