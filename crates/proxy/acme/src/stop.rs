//! Why an attempt ends without a certificate, and what the errors of a CA mean for the next one.

use std::collections::BTreeSet;

use instant_acme::{Error, Identifier, Problem};

use crate::record::{Setback, Wait};

/// Why an attempt has ended without a certificate.
pub(crate) enum Stop {
    /// The record cannot be written, so the failure cannot be noted there either.
    Store(String),
    Authority(Setback, String),
    /// The CA's limits allow no order now.
    Later(Box<Wait>),
    BadNonce,
    /// The CA does not know the account any more.
    NoAccount(String),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        let Error::Api(problem) = error else {
            if let Error::Unsupported(what) = error {
                return refusal(format!("the CA lacks {what}"));
            }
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
pub(crate) fn of_new_order(error: Error) -> Stop {
    let has_ended = |problem: &Problem| {
        let detail = problem.detail.as_deref().unwrap_or_default().to_ascii_lowercase();
        kind_of(problem) == "unauthorized" && ["deactivated", "revoked"].iter().any(|word| detail.contains(word))
    };
    match error {
        Error::Api(problem) if has_ended(&problem) => Stop::NoAccount(describe(&problem)),
        Error::Api(problem) if kind_of(&problem) == "rejectedIdentifier" => {
            let named = problem.subproblems.iter().filter_map(|part| match &part.identifier {
                Some(Identifier::Dns(name)) => Some(name.to_ascii_lowercase()),
                _ => None,
            });
            // For a single name, Let's Encrypt has no subproblems, and quotes the name.
            let quoted = problem.detail.iter().filter_map(|detail| detail.split('"').nth(1)).map(str::to_owned);
            let names = BTreeSet::from_iter(named.chain(quoted));
            Stop::Authority(Setback::Rejected(names), format!("the CA refuses: {}", describe(&problem)))
        }
        error => error.into(),
    }
}

pub(crate) fn refusal(why: impl ToString) -> Stop {
    Stop::Authority(Setback::Refusal, why.to_string())
}

pub(crate) fn kind_of(problem: &Problem) -> &str {
    problem.r#type.as_deref().unwrap_or_default().trim_start_matches("urn:ietf:params:acme:error:")
}

pub(crate) fn describe(problem: &Problem) -> String {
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
