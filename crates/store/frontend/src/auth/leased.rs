//! Permissions on the keys of a lease. These keys may be in any keyspace, so each keyspace is asked whether the lease has a key there on
//! which the user lacks the right. Not asked are keyspaces that sleep, since they have no leases, and those whose prefix the user covers.
//!
//! To revoke a lease or to lengthen its term needs a linearizable answer from every keyspace. Other uses leave out a keyspace, other than
//! the default one, that fails or does not answer soon: otherwise one failed keyspace would stop the renewals of all users.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _, try_join_all};
use quorate_kv::{LeaseId, Span};
use quorate_model::{Wire, wire_enum, wire_struct};
use quorate_node::keyspace::View;
use tokio::time::timeout;

use super::needs::{Need, Right};
use super::policy::{End, Subject};
use crate::reads::read_offloaded;
use crate::{Call, Error, Frontend, Reply, Request};

/// How long a keyspace may take to answer before it is left out, on a fast network.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// Asks whether a user has a right on all keys that a lease has in one keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseCheck {
    pub(crate) keyspace: u32,
    user: String,
    right: Right,
    /// `None` means all leases.
    lease: Option<LeaseId>,
    is_required: bool,
}

impl Frontend {
    /// Whether the need is about a lease, and the lease has only keys on which the user has the right.
    pub(super) async fn has_leased_keys(&self, subject: Subject<'_>, need: &Need<'_>) -> Result<bool, Error> {
        let (right, lease, changes_end) = match *need {
            Need::LeasedKeys(right, lease) => (right, lease, false),
            Need::LeaseEnd(lease) => (Right::Write, Some(lease), true),
            _ => return Ok(false),
        };
        let state = if changes_end {
            if let Some(lease) = lease
                && self.leases.remaining(lease).await?.is_none()
            {
                return Ok(true); // as for each new lock, which must not depend on all keyspaces
            }
            self.auth.replica.refresh(&self.leases).await? // a keyspace may have been created or woken a moment ago
        } else {
            Arc::clone(&self.mounts.directory().borrow().state)
        };
        let check = |keyspace| {
            let is_required = changes_end || keyspace == 0;
            self.ask_keyspace(LeaseCheck { keyspace, user: subject.name.to_owned(), right, lease, is_required })
        };
        let mut checks = vec![check(0)];
        for (&number, keyspace) in &state.keyspaces {
            let may_have_leases = !state.sleeps(number) && !keyspace.is_internal() && self.mounts.is_on_log(number);
            if may_have_leases && !subject.covers(right, &Span::prefix(keyspace.prefix.clone())) {
                checks.push(check(number));
            }
        }
        Ok(!try_join_all(checks).await?.contains(&false))
    }

    /// Boxed, because a check of a request sends a request.
    fn ask_keyspace(&self, check: LeaseCheck) -> BoxFuture<'_, Result<bool, Error>> {
        async move {
            let (call, is_required) = (Call::of_node(), check.is_required);
            let asking = self.answer_or_forward(&call, Request::CheckLease(check));
            if is_required {
                return Ok(matches!(asking.await?, Reply::Allowed(true)));
            }
            Ok(!matches!(
                timeout(ANSWER_WITHIN + self.auth.replica.allowance(), asking).await,
                Ok(Ok(Reply::Allowed(false)))
            ))
        }
        .boxed()
    }

    pub(crate) async fn check_lease_locally(&self, check: &LeaseCheck) -> Result<Reply, Error> {
        let LeaseCheck { keyspace, user, right, lease, is_required } = check.clone();
        let keyspace = if keyspace == 0 { self.leases.clone() } else { self.for_number(keyspace)?.keyspace };
        // A look does not keep the keyspace awake.
        let view = if is_required { keyspace.read(vec![Span::all()]).await? } else { keyspace.look().await? };
        let policy = self.auth.replica.current().await?;
        let allows = move |view: &View, lease| {
            policy.subject(&user).is_some_and(|subject| has_all_keys(subject, right, view, lease))
        };
        Ok(Reply::Allowed(match lease {
            Some(lease) => allows(&view, lease),
            None => read_offloaded(&view, move |view| view.leases().iter().all(|(id, _)| allows(view, *id))).await?,
        }))
    }
}

/// Skips each allowed interval at once, so the work does not grow with the number of the lease's keys.
fn has_all_keys(subject: Subject<'_>, right: Right, view: &View, lease: LeaseId) -> bool {
    let mut from: &[u8] = b"";
    while let Some(key) = view.next_lease_key(lease, from) {
        match subject.reach(right, &key) {
            None => return false,
            Some(End::Never) => break,
            Some(End::Before(end)) => from = end,
        }
    }
    true
}

impl Wire for LeaseCheck {
    wire_struct!(keyspace, user, right, lease, is_required);
}

impl Wire for Right {
    wire_enum! { "right", 1 => Read, 2 => Write, }
}
