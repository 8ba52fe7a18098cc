//! What a service orders next, and when.
//!
//! | state of the record                                          | an order is due                                          |
//! |--------------------------------------------------------------|----------------------------------------------------------|
//! | no certificate, or one for other domains or from another CA  | at once                                                  |
//! | a certificate                                                | when the CA advises, or soon after two thirds of its life |
//! | the last attempt with these settings has failed              | not before its pause ends                                |
//! | it has failed for some of the names                          | during that pause for the others, if they need one       |
//! | the CA's limits allowed no order                             | not before the time that `pace` has given                |
//!
//! A name that is left out keeps the earlier certificate that has it.
//!
//! Rejected: a certificate for each name. It would double the orders of every site with a `www`, and CAs limit those.

use std::time::Duration;

use quorate_service_catalog::{Acme, Challenge};
use quorate_timing::Backoff;
use serde_json::Value;

use crate::advice;
use crate::pace::Limits;
use crate::record::{Failure, Issued, Record, Rest, Setback, Wait, Wish};

/// The pauses while the CA cannot be reached, or is busy.
const AFTER_OUTAGE: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));
/// The pauses after refusals: 1, 4, 16 and 64 minutes, and so on. Let's Encrypt allows five failed validations in an hour.
const AFTER_REFUSAL: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(6 * 3600)).growing_by(300);
/// The longest pause that a CA may ask for. Let's Encrypt counts over a week.
const PAUSE_MAX_S: u64 = 7 * 86_400;
/// After so many failures, each pause is the longest.
const DOUBLINGS_MAX: u32 = 16;
/// Separates the reasons of two attempts.
const BEFORE: &str = ". The attempt before: ";

/// What a proxy wants for a service.
pub(crate) struct Goal {
    pub settings: Acme,
    pub limits: Limits,
    /// Since when it wants that.
    pub since: u64,
}

/// The next order.
pub(crate) struct Plan {
    pub due_at: u64,
    pub wish: Wish,
    /// Whether it leaves out names that have failed.
    pub is_partial: bool,
    /// The challenge that experience suggests.
    pub challenge: Option<Challenge>,
}

impl Goal {
    /// Whether what was written at this time counts although it was written with other settings. While the proxies of a cluster get new
    /// flags one by one, they must not answer each other's certificates, failures and waits with new orders.
    fn is_older_than(&self, written_at: u64) -> bool {
        self.since < written_at
    }
}

impl Record {
    pub fn plan(&self, goal: &Goal, now: u64) -> Plan {
        // A later time is from a clock that was wrong.
        let believed = |at: u64| if at <= now + 2 * PAUSE_MAX_S { at } else { 0 };
        let plan = |wish: Wish, retry_at: u64, is_partial, challenge| {
            let wait_until = self.wait_for(&wish, goal).map_or(0, |wait| believed(wait.until));
            let due_at = self.needed_at(&wish, goal, now).max(believed(retry_at)).max(wait_until);
            Plan { due_at, wish, is_partial, challenge }
        };
        let failure = self.failure_for(goal);
        let whole = plan(Wish::of(&goal.settings), failure.map_or(0, |it| it.retry_at), false, self.challenge);
        let Some(rest) = failure.and_then(|failure| failure.rest.as_ref()) else { return whole };
        let wish = Wish { domains: &whole.wish.domains - &rest.without, ..whole.wish.clone() };
        let mut partial = plan(wish, rest.retry_at, true, rest.challenge);
        // A certificate that has more names will do until it has to be renewed.
        if let Some(wider) =
            self.issued.as_ref().filter(|issued| issued.wish.domains.is_superset(&partial.wish.domains))
        {
            let with_its_names = Wish { domains: wider.wish.domains.clone(), ..partial.wish.clone() };
            partial.due_at = partial.due_at.max(self.needed_at(&with_its_names, goal, now));
        }
        // An order that waits for the CA's limits keeps its place there.
        let is_first = self.wait_for(&partial.wish, goal).is_some() || partial.due_at.max(now) < whole.due_at;
        if is_first && !partial.wish.domains.is_empty() { partial } else { whole }
    }

    /// When to ask the CA for advice on renewing.
    pub fn advice_due_at(&self, now: u64) -> u64 {
        match (&self.issued, self.advice) {
            (None, _) => u64::MAX,
            (Some(_), Some(advice)) if advice.ask_at <= now + 2 * advice::PAUSE_MAX_S => advice.ask_at,
            (Some(_), _) => 0,
        }
    }

    pub fn wait_for(&self, wish: &Wish, goal: &Goal) -> Option<&Wait> {
        self.wait.as_ref().filter(|wait| {
            wait.wish == *wish && wait.limits == goal.limits
                || wait.wish.domains == wish.domains && goal.is_older_than(wait.written_at)
        })
    }

    /// The failures that count for these settings. An operator that has changed them need not wait.
    pub fn failure_for(&self, goal: &Goal) -> Option<&Failure> {
        self.failure
            .as_ref()
            .filter(|failure| goal.is_older_than(failure.written_at) || failure.settings == as_json(&goal.settings))
    }

    fn needed_at(&self, wish: &Wish, goal: &Goal, now: u64) -> u64 {
        let is_fitting = |issued: &&Issued| {
            issued.wish == *wish
                || issued.wish.domains == wish.domains
                    && issued.received_at <= now
                    && goal.is_older_than(issued.received_at)
        };
        let Some(issued) = self.issued.as_ref().filter(is_fitting) else { return 0 };
        let (start, end) = issued.life;
        let life = end.saturating_sub(start);
        let (at, age_min) = match self.advice.and_then(|advice| advice.renew_at) {
            Some(advised) => (advised.min(end - life / 10), life / 1000),
            None => (end - life / 3 + issued.share_of(life / 20), life / 3),
        };
        // If this clock is far ahead of the CA's, each certificate is due when it arrives. A time in the future is from such a clock.
        if issued.received_at <= now { at.max(issued.received_at + age_min.max(1)) } else { at }
    }

    /// Notes that the attempt at `plan` has failed, after which the CA has asked to wait for `retry_after`.
    pub fn on_setback(
        &mut self,
        (goal, plan): (&Goal, &Plan),
        (setback, reason): (Setback, &str),
        retry_after: Duration,
        now: u64,
    ) {
        let (settings, before) = (&goal.settings, self.failure_for(goal).cloned());
        let mut reason = reason.to_owned();
        let (mut refusals, mut outages) = before.as_ref().map_or((0, 0), |so| (so.refusals, so.outages));
        let tried = self.order.take_if(|_| !matches!(setback, Setback::Outage | Setback::Limit)).map(|it| it.challenge);
        let pause = if setback == Setback::Outage {
            outages = outages.saturating_add(1);
            AFTER_OUTAGE.pause_after((outages - 1).min(DOUBLINGS_MAX))
        } else {
            refusals = refusals.saturating_add(1);
            let has_other = matches!(setback, Setback::Unproven(_)) && settings.demanded_challenge().is_none();
            if has_other && !plan.is_partial {
                // The challenge that the operator has prepared may be the one before.
                let before = before.as_ref().and_then(|failure| failure.reason.split(BEFORE).next());
                reason.extend(before.into_iter().flat_map(|before| [BEFORE, before]));
                self.challenge =
                    [Challenge::Http01, Challenge::TlsAlpn01].into_iter().find(|other| Some(*other) != tried);
            }
            // The first failed challenge costs no pause, since the other may work.
            let earlier = (refusals - 1).checked_sub(has_other.into());
            earlier.map_or(Duration::ZERO, |earlier| AFTER_REFUSAL.pause_after(earlier.min(DOUBLINGS_MAX)))
        };
        let pause_end = now + pause.max(retry_after).as_secs().min(PAUSE_MAX_S);
        let retry_at = before.as_ref().filter(|_| plan.is_partial).map_or(0, |before| before.retry_at).max(pause_end);
        let rest = match setback {
            Setback::Unproven(names) | Setback::Rejected(names) if !names.is_disjoint(&plan.wish.domains) => {
                let without = &(&settings.names() - &plan.wish.domains) | &names;
                Some(Rest { without, challenge: tried, retry_at: now })
            }
            _ => before.and_then(|before| before.rest).map(|rest| Rest { retry_at: pause_end, ..rest }),
        };
        self.wait = None;
        self.failure =
            Some(Failure { settings: as_json(settings), written_at: now, refusals, outages, retry_at, reason, rest });
    }
}

fn as_json(settings: &Acme) -> Value {
    serde_json::to_value(settings).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_tls::{Key, Subject};

    use super::*;
    use crate::record::Advice;

    const DAY: u64 = 86_400;

    fn goal(domains: &[&str]) -> Goal {
        let (domains, directory) = (domains.iter().map(ToString::to_string).collect(), "https://127.0.0.1:1/dir");
        let settings = Acme { domains, directory: Some(directory.into()), ..Acme::default() };
        Goal { settings, limits: [None, None], since: u64::MAX - 1 }
    }

    /// With a certificate of 90 days, and the time at which that becomes valid.
    fn certified(domains: &[&str]) -> (Record, u64) {
        let key = Key::generate().expect("a key");
        let subject = Subject { validity: Duration::from_secs(90 * DAY - 3600), ..Subject::default() };
        let chain = key.self_signed(&subject).expect("a certificate");
        let mut issued = Issued::new(Wish::of(&goal(domains).settings), chain, key.pem(), 0).expect("they match");
        let start = issued.life.0;
        issued.received_at = start;
        (Record { issued: Some(issued), ..Record::default() }, start)
    }

    /// Lets the next order fail when it is due, and returns that time.
    fn fail(record: &mut Record, goal: &Goal, setback: Setback, now: u64) -> u64 {
        let now = record.plan(goal, now).due_at.max(now);
        let plan = record.plan(goal, now);
        record.on_setback((goal, &plan), (setback, ""), Duration::ZERO, now);
        now
    }

    fn unproven(name: &str) -> Setback {
        Setback::Unproven([name.to_owned()].into())
    }

    #[test]
    fn renewals_spread_after_two_thirds_and_another_wish_is_due_at_once() {
        let age_at_renewal = |_| {
            let (record, start) = certified(&["a.test"]);
            record.plan(&goal(&["A.test"]), start).due_at - start
        };
        let ages = BTreeSet::from_iter((0..20).map(age_at_renewal));
        assert!(ages.len() > 10 && ages.iter().all(|age| (60 * DAY..65 * DAY).contains(age)));
        let (record, start) = certified(&["a.test"]);
        assert_eq!(record.plan(&goal(&["b.test"]), start).due_at, 0);
        let mut elsewhere = goal(&["a.test"]);
        elsewhere.settings.directory = Some("https://127.0.0.1:2/dir".into());
        assert_eq!(record.plan(&elsewhere, start).due_at, 0);
        elsewhere.since = start - 1;
        assert!(record.plan(&elsewhere, start).due_at > start, "another proxy was given its CA later");
    }

    #[test]
    fn advice_moves_the_renewal_but_neither_into_a_loop_nor_past_the_end() {
        let (mut record, start) = certified(&["a.test"]);
        for (advised, due) in [(DAY, DAY), (0, 90 * DAY / 1000), (400 * DAY, 81 * DAY)] {
            record.advice = Some(Advice { renew_at: Some(start + advised), ask_at: 0 });
            assert_eq!(record.plan(&goal(&["a.test"]), start).due_at, start + due);
        }
    }

    #[test]
    fn a_wrong_clock_neither_orders_in_a_loop_nor_stops_renewals() {
        let ((mut record, start), goal) = (certified(&["a.test"]), goal(&["a.test"]));
        let (usual, ahead) = (record.plan(&goal, start), start + 365 * DAY);
        record.issued.as_mut().expect("it has one").received_at = ahead;
        record.on_setback((&goal, &usual), (Setback::Outage, ""), Duration::ZERO, ahead);
        assert_eq!(record.plan(&goal, ahead).due_at, ahead + 30 * DAY);
        assert_eq!(record.plan(&goal, start).due_at, usual.due_at);
    }

    #[test]
    fn no_hour_has_more_than_five_failed_validations() {
        let (mut record, goal, mut attempts) = (Record::default(), goal(&["a.test"]), Vec::new());
        while attempts.len() < 40 {
            attempts.push(fail(&mut record, &goal, unproven("a.test"), attempts.last().copied().unwrap_or(0)));
        }
        assert_eq!(attempts[..6], [0, 0, 60, 300, 1260, 5100]);
        assert!(attempts.windows(6).all(|six| six[5] - six[0] > 3600));
        assert_eq!(attempts[39] - attempts[38], 6 * 3600);
    }

    #[test]
    fn the_pause_that_a_ca_asks_for_is_bounded_and_ends_with_the_settings() {
        let (mut record, own) = (Record::default(), goal(&["a.test"]));
        let plan = record.plan(&own, 1);
        record.on_setback((&own, &plan), (Setback::Outage, ""), Duration::MAX, 1);
        assert_eq!(record.plan(&own, 1).due_at, 1 + 7 * DAY);
        assert_eq!(record.plan(&goal(&["b.test"]), 1).due_at, 0);
        assert_eq!(record.plan(&Goal { since: 0, ..goal(&["b.test"]) }, 1).due_at, 1 + 7 * DAY, "it was there before");
    }

    #[test]
    fn names_that_fail_are_left_out_at_once_and_tried_again_after_their_pause() {
        let ((with_a, start), goal) = (certified(&["a.test"]), goal(&["a.test", "b.test", "c.test"]));
        let mut record = Record::default();
        for name in ["b.test", "b.test", "c.test"] {
            assert_eq!(fail(&mut record, &goal, unproven(name), start), start);
        }
        let plan = record.plan(&goal, start);
        assert_eq!((plan.due_at, Vec::from_iter(plan.wish.domains)), (start, vec!["a.test".to_owned()]));
        record.issued = with_a.issued;
        let plan = record.plan(&goal, start);
        assert_eq!((plan.due_at, plan.wish.domains.len()), (start + 240, 3));
    }

    #[test]
    fn a_new_name_that_fails_causes_no_order_for_those_that_have_a_certificate() {
        let ((mut record, start), goal) = (certified(&["a.test"]), goal(&["a.test", "b.test"]));
        let mut now = start;
        while !record.plan(&goal, now).is_partial {
            now = fail(&mut record, &goal, unproven("b.test"), now);
        }
        assert!((59 * DAY..65 * DAY).contains(&(now - start)));
    }
}
