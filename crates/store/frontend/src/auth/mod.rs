//! This node's copy of the users and roles, and all that can be decided from it alone. `access` checks requests with it.
//!
//! | file | what |
//! |------|------|
//! | `needs` | the one function from a request to the permissions that it needs |
//! | `policy` | whether a user has these permissions |
//! | `identify` | which user the credentials of a caller prove |
//! | `streams` | the repeated check of watches |
//! | `replica` | how every node learns of a change in time |
//! | `last_known` | what an operator may see while there is no majority |
//! | `login`, `passwords`, `throttle` | logins; bcrypt on threads of its own; limits on wrong passwords |
//! | `tokens`, `jwt` | the two kinds of tokens |
//! | `audit`, `audit_search` | writes the audit log; reads it backwards |

mod audit;
mod audit_search;
mod identify;
mod jwt;
mod last_known;
mod login;
mod needs;
mod passwords;
mod policy;
mod replica;
mod streams;
mod throttle;
mod tokens;

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate_metrics::Page;
use quorate_node::config::AuthConfig;

use crate::error::Error;
use audit::Audit;
pub use audit::{AuditFile, Event};
pub(crate) use audit::{describe_change, describe_need};
pub use audit_search::{AuditEntry, AuditFilter, AuditLines, AuditPosition};
pub use identify::Identity;
use last_known::LastKnown;
pub use needs::Action;
pub(crate) use needs::{Need, needs};
pub(crate) use passwords::{Passwords, parse_hash};
pub(crate) use policy::{End, Subject};
use replica::Replica;
pub(crate) use replica::TERM_WITH_DRIFT;
pub(crate) use streams::WatchGuard;
use throttle::Throttle;
use tokens::Tokens;

pub use crate::request::Caller;

/// What the gateways of a node share to check requests. The default belongs to no cluster, and has no users.
#[derive(Default)]
pub struct Auth {
    pub(crate) replica: Replica,
    last_known: LastKnown,
    tokens: Tokens,
    passwords: Passwords,
    throttle: Throttle,
    pub(crate) audit: Audit,
    pub(crate) is_member_list_public: bool,
    /// Whether the log has said how to make that list public.
    has_advised_on_member_list: AtomicBool,
    logins: AtomicU64,
    login_failures: AtomicU64,
    refusals: AtomicU64,
}

impl Auth {
    /// Prepares the checks of the node whose data folder is `data`. Changes no file.
    ///
    /// # Errors
    /// When a setting is wrong, or a key that it names cannot be used.
    pub fn new(config: &AuthConfig, data: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            replica: Replica::new(data),
            last_known: LastKnown::read(data),
            tokens: Tokens::new(config)?,
            passwords: Passwords::new(config.bcrypt_cost)?,
            audit: Audit::new(config.audit_log.as_deref(), data)?,
            is_member_list_public: config.public_member_list,
            ..Self::default()
        })
    }

    /// Whether this node knows that nothing has to be checked.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.replica.is_off()
    }

    /// Records in the audit log which node was admitted with a `proof`, such as "a ticket", or why that was refused.
    pub fn audit_admission(&self, proof: &str, admitted: Result<u32, &anyhow::Error>) {
        let (event, what, outcome) = match admitted {
            Ok(node) => (Event::Admin, format!("admit node {node} with {proof}"), "ok".to_owned()),
            Err(refusal) => (Event::Refusal, format!("join with {proof}"), refusal.to_string()),
        };
        self.audit.write_outcome(event, &Caller::default(), "", what, &outcome);
    }

    /// Adds the metrics to the page for Prometheus.
    pub fn put_metrics(&self, page: &mut Page) {
        let is_enabled = self.replica.newest().table.is_enabled();
        page.gauge("quorate_auth_enabled", "Whether this node knows that authentication is on.", is_enabled);
        page.counter("quorate_auth_logins_total", "Logins that succeeded.", &self.logins);
        page.counter("quorate_auth_login_failures_total", "Logins that were refused.", &self.login_failures);
        let help = "Requests that lacked credentials or a permission.";
        page.counter("quorate_auth_refusals_total", help, &self.refusals);
        page.counter("quorate_audit_lines_dropped_total", "Lines that the audit log lost.", &*self.audit.dropped);
    }
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    // The machine has no randomness at present; the client may try again.
    getrandom::fill(&mut bytes).map_err(|_| Error::TooManyRequests)?;
    Ok(bytes)
}
