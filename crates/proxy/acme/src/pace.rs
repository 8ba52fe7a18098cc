//! Keeps the orders of an account within the limits of its CA: one on all new orders, and one for each registered domain.
//!
//! Each limit is a token bucket, as at Let's Encrypt, with a tenth less room for the delay between our count and theirs. An order that
//! finds a bucket empty is told when to come back, each one at a later token, so that a thousand sites do not all ask for the next one.
//! That time reserves nothing: an order is counted only when it is placed, so orders that come back late cannot pile up beyond a limit.
//!
//! Source: <https://letsencrypt.org/docs/rate-limits/>.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

const HOUR_S: u64 = 3600;
const WEEK_S: u64 = 7 * 24 * HOUR_S;
/// The name of the bucket for all orders.
const ALL: &str = "";

/// The most new orders in three hours, and the most for one registered domain in a week.
pub(crate) type Limits = [Option<u32>; 2];

/// The buckets that are not full, by their registered domain.
#[derive(Serialize, Deserialize, Clone, PartialEq, Default)]
pub(crate) struct Pace(BTreeMap<String, Bucket>);

/// Times are seconds since 1970.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Default)]
struct Bucket {
    full_at: u64,
    /// When the next order that finds it empty should come back.
    next_visit: u64,
}

impl Pace {
    /// Counts an order for these names.
    ///
    /// # Errors
    /// When to come back, and why.
    pub fn admit(&mut self, domains: &BTreeSet<String>, limits: Limits, now: u64) -> Result<(), (u64, String)> {
        // A later time is from a clock that was wrong.
        self.0.retain(|_, bucket| (now + 1..=now + 2 * WEEK_S).contains(&bucket.full_at));
        let registered = BTreeSet::from_iter(domains.iter().map(|domain| registered_domain(domain)));
        let of_domains = registered.into_iter().map(|name| (name, limits[1], WEEK_S));
        let wanted = of_domains.chain([(ALL, limits[0], 3 * HOUR_S)]);
        let mut taken = Vec::new();
        for (name, limit, period_s) in wanted {
            let Some(limit) = limit.map(u64::from) else { continue };
            let (interval_s, room) = (period_s.div_ceil(limit), limit - limit / 10);
            let bucket = self.0.entry(name.to_owned()).or_default();
            let full_at = bucket.full_at.max(now) + interval_s;
            let token_at = full_at.saturating_sub(room * interval_s);
            if token_at > now {
                let visit = bucket.next_visit.max(token_at).min(now + WEEK_S);
                bucket.next_visit = visit + interval_s;
                let why = match name {
                    ALL => format!("it waits, since the CA takes {limit} new orders in three hours"),
                    _ => format!(
                        "it waits, since the CA issues {limit} certificates a week below {name}: use a wildcard"
                    ),
                };
                return Err((visit, why));
            }
            taken.push((name, full_at));
        }
        for (name, full_at) in taken {
            self.0.entry(name.to_owned()).or_default().full_at = full_at;
        }
        Ok(())
    }
}

/// The part of a name that its owner has bought, by the usual forms `example.com` and `example.co.uk`.
///
/// Rejected: the Public Suffix List, which would be out of date in any program. Where this guess is too short, orders only come later.
fn registered_domain(name: &str) -> &str {
    let mut labels = name.rsplit('.');
    let (top, second) = (labels.next().unwrap_or_default(), labels.next().unwrap_or_default());
    let is_suffix = top.len() == 2 && ["ac", "co", "com", "edu", "gov", "ne", "net", "or", "org"].contains(&second);
    name.rmatch_indices('.').nth(1 + usize::from(is_suffix)).map_or(name, |(dot, _)| &name[dot + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When each site gets its order, and how often the sites have asked. The proxies are away during `outage`.
    fn orders(names: impl Iterator<Item = String>, outage: std::ops::Range<u64>) -> (Vec<u64>, usize) {
        let (mut pace, mut placed, mut visits) = (Pace::default(), Vec::new(), 0);
        let mut due = BTreeSet::from_iter(names.map(|name| (WEEK_S, name)));
        while let Some((at, name)) = due.pop_first() {
            let now = if outage.contains(&at) { outage.end } else { at };
            visits += 1;
            match pace.admit(&[name.clone()].into(), [Some(300), Some(50)], now) {
                Ok(()) => placed.push(now),
                Err((later, _)) => assert!(later > now && due.insert((later, name))),
            }
        }
        (placed, visits)
    }

    /// Whether a bucket of this size, which fills in this time, has a token for each.
    fn fits(times: &[u64], size: u64, period_s: u64) -> bool {
        let fits_from = |first: usize| {
            let mut later = times[first..].iter().zip(1..);
            later.all(|(time, count)| count <= size + (time - times[first]) * size / period_s)
        };
        (0..times.len()).all(fits_from)
    }

    #[test]
    fn a_thousand_new_sites_stay_within_the_limit_on_orders_also_after_an_outage() {
        let names = || (0..1000).map(|number| format!("www.site{number}.co.uk"));
        let (placed, visits) = orders(names(), 0..0);
        assert!(fits(&placed, 300, 3 * HOUR_S) && !fits(&placed, 260, 3 * HOUR_S));
        assert_eq!((placed[269] - WEEK_S, placed[999] - WEEK_S, visits), (0, 730 * 36, 1730));
        let (placed, _) = orders(names(), WEEK_S + 60..WEEK_S + 10 * HOUR_S);
        assert!(placed.len() == 1000 && fits(&placed, 300, 3 * HOUR_S));
    }

    #[test]
    fn the_sites_of_one_domain_stay_within_its_limit_and_hold_up_no_other() {
        let (placed, _) = orders((0..200).map(|number| format!("{number}.example.com")), 0..0);
        assert!(placed.len() == 200 && fits(&placed, 50, WEEK_S));
        let (placed, _) = orders((0..200).map(|number| format!("{number}.example.com")).chain(["z.org".into()]), 0..0);
        assert_eq!(placed.iter().filter(|at| **at == WEEK_S).count(), 46);
    }
}
