//! The active health check of one target.
//!
//! The first check decides alone, so a new target is used, or avoided, at once. After that it takes `fall` failures or `rise` successes
//! in a row to change the verdict, so a single lost packet does not.

use quorate_events::Kind;
use quorate_service_catalog::{Health as Check, HealthKind};
use tokio::time::sleep;
use tracing::{info, warn};

use super::probe::probe;
use super::{Subject, pauses};
use crate::backend::Health;
use crate::events;

pub(super) async fn run(subject: Subject, check: Check, kind: HealthKind) {
    let (Subject { service, target, dialer, .. }, mut streak) = (&subject, Streak::default());
    for pause in pauses(check.interval) {
        let turn = subject.turn().await;
        let result = probe(&check, kind, dialer, target).await;
        drop(turn);
        if result.is_err() {
            target.endpoint.doubt();
        }
        let seen = if result.is_ok() { Health::Up } else { Health::Down };
        let verdict = target.health();
        if !target.endpoint.is_provisional() && streak.overturns(verdict, seen, &check) {
            record(&subject, &check, verdict, &result);
            let why = result.err().map(|why| format!("its health check fails: {why}"));
            target.set_health(seen, why.as_deref().unwrap_or_default());
            match why {
                Some(why) => warn!("target {target} of service {service} is down, because {why}"),
                None if verdict == Health::Down => info!("target {target} of service {service} is up again"),
                None => {} // a new target is expected to be up
            }
        }
        sleep(pause).await;
    }
}

/// Records the check that has overturned `verdict`.
fn record(subject: &Subject, check: &Check, verdict: Health, result: &Result<(), String>) {
    let (kind, what, reason) = match (verdict, result) {
        (Health::Unknown, Err(why)) => (Kind::TargetDown, "is down", format!("its first health check failed: {why}")),
        (_, Err(why)) => (Kind::TargetDown, "is down", format!("{} failed; the last: {why}", in_a_row(check.fall))),
        (Health::Down, Ok(())) => (Kind::TargetBack, "is back", format!("{} passed", in_a_row(check.rise))),
        (_, Ok(())) => return, // a new target is expected to be up
    };
    events::of_target(kind, &subject.service, &subject.target.to_string(), what, &reason);
}

fn in_a_row(count: u32) -> String {
    if count == 1 { "a health check".to_owned() } else { format!("{count} health checks in a row") }
}

/// How many checks in a row have contradicted the verdict.
#[derive(Default)]
struct Streak(u32);

impl Streak {
    fn overturns(&mut self, verdict: Health, seen: Health, check: &Check) -> bool {
        self.0 = if verdict == seen { 0 } else { self.0 + 1 };
        let needed = match verdict {
            Health::Unknown => 1,
            Health::Up => check.fall,
            Health::Down => check.rise,
        };
        let overturns = self.0 >= needed;
        if overturns {
            self.0 = 0;
        }
        overturns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_check_decides_and_later_ones_count_in_a_row() {
        let (check, mut streak, mut verdict) =
            (Check { rise: 2, fall: 3, ..Check::default() }, Streak::default(), Health::Unknown);
        let step = |sign| {
            let seen = if sign == '+' { Health::Up } else { Health::Down };
            if streak.overturns(verdict, seen, &check) {
                verdict = seen;
            }
            if verdict == Health::Up { 'U' } else { 'D' }
        };
        assert_eq!("+--+---+-++-".chars().map(step).collect::<String>(), "UUUUUUDDDDUU");
    }
}
