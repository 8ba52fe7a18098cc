//! Permissions on the keys of a lease. These keys may be in any keyspace, so each keyspace is asked whether the lease has a key there on
//! which the user lacks the right. Not asked are keyspaces that sleep, since they have no leases, and those whose prefix the user covers.
//!
//! To revoke a lease or to lengthen its term needs a linearizable answer from every keyspace. Other uses leave out a keyspace, other than
//! the default one, that fails or does not answer soon: otherwise one failed keyspace would stop the renewals of all users.

use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_kv::Span;
use tokio::time::timeout;

use super::gate::Gate;
use crate::auth::{Need, Subject};
use crate::error::Error;
use crate::request::{LeaseCheck, Request, Right};

/// How long a keyspace may take to answer before it is left out, on a fast network.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

impl Gate {
    /// Whether the need is about a lease, and the lease has only keys on which the user has the right.
    pub(super) async fn has_leased_keys(&self, subject: Subject<'_>, need: &Need<'_>) -> Result<bool, Error> {
        let (right, lease, changes_end) = match *need {
            Need::LeasedKeys(right, lease) => (right, lease, false),
            Need::LeaseEnd(lease) => (Right::Write, Some(lease), true),
            _ => return Ok(false),
        };
        let state = if changes_end {
            if let Some(lease) = lease
                && self.remaining(lease).await?.is_none()
            {
                return Ok(true); // as for each new lock, which must not depend on all keyspaces
            }
            self.auth.replica.refresh(&self.topology.keyspace).await? // a keyspace may have been created or woken a moment ago
        } else {
            self.topology.state()
        };
        let check = |keyspace| {
            let is_required = changes_end || keyspace == 0;
            self.ask_keyspace(LeaseCheck { keyspace, user: subject.name.to_owned(), right, lease, is_required })
        };
        let mut checks = vec![check(0)];
        for (&number, keyspace) in &state.keyspaces {
            let may_have_leases =
                !state.sleeps(number) && !keyspace.is_internal() && self.topology.mounts.is_on_log(number);
            if may_have_leases && !subject.covers(right, &Span::prefix(keyspace.prefix.clone())) {
                checks.push(check(number));
            }
        }
        Ok(!try_join_all(checks).await?.contains(&false))
    }

    async fn ask_keyspace(&self, check: LeaseCheck) -> Result<bool, Error> {
        let is_required = check.is_required;
        let asking = self.router.ask(Request::CheckLease(check));
        if is_required {
            return asking.await;
        }
        let answer = timeout(ANSWER_WITHIN + self.auth.replica.allowance(), asking).await;
        Ok(!matches!(answer, Ok(Ok(false))))
    }
}
