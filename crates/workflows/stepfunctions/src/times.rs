//! When a schedule ticks.
//!
//! | its text | means |
//! |----------|-------|
//! | `30 2 * * MON` | cron, with Sunday as 0; perhaps with seconds before it and a year after it |
//! | `cron(30 2 ? * MON *)` | AWS's cron, with a year, and with Sunday as 1 |
//! | `rate(5 minutes)` | every so often, counted from 1970 |
//! | `at(2027-03-01T09:00:00)` | once |
//!
//! Source: "Schedule types in EventBridge Scheduler", in AWS's user guide.

use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use quorate_states_language::time::Millis;

use crate::catalog::Times;

const NEVER: &str = "no time in the future matches it";

impl Times {
    /// The first tick after a time, which is a whole second, or why there is none. Without a zone, times are in UTC.
    pub(crate) fn next(&self, zone: Option<&str>, after: Millis) -> Result<Millis, String> {
        let after_seconds = after / 1000;
        let every = |interval: u64| Ok((after_seconds + 1).next_multiple_of(interval) * 1000);
        let text = match self {
            Self::EverySeconds(interval) => return every(*interval),
            Self::Cron(text) => text.trim(),
        };
        let zone = zone.map_or(Ok(TimeZone::UTC), time_zone)?;
        let cron = match form_of(text) {
            Some(("rate", rate)) => return every(seconds_of(rate).ok_or("write a rate like rate(5 minutes)")?),
            Some(("at", at)) => {
                let at: DateTime = at.parse().map_err(|_| "write a time like at(2027-03-01T09:00:00)")?;
                let at = zone.to_timestamp(at).map_err(|error| error.to_string())?.as_second();
                return u64::try_from(at).ok().filter(|at| *at > after_seconds).map(|at| at * 1000).ok_or(NEVER.into());
            }
            Some((_, fields)) => aws_cron(fields)?,
            None => text.parse::<Cron>().map_err(|error| error.to_string())?,
        };
        let start = Timestamp::from_second(after_seconds as i64).map_err(|_| "the clock is out of range")?;
        let next = cron.find_next_occurrence(&start.to_zoned_datetime(zone), false).map_err(|_| NEVER)?;
        Ok(next.timestamp().as_second() as u64 * 1000)
    }

    /// Whether it has a form that earlier releases cannot read.
    pub(crate) fn is_of_aws(&self) -> bool {
        matches!(self, Self::Cron(text) if form_of(text.trim()).is_some())
    }

    /// Whether it counts seconds, so that no time zone changes it.
    pub(crate) fn is_interval(&self) -> bool {
        matches!(self, Self::EverySeconds(_)) || matches!(self, Self::Cron(text) if text.trim().starts_with("rate("))
    }
}

pub fn time_zone(name: &str) -> Result<TimeZone, String> {
    let known = TimeZone::get(name).ok().filter(|zone| !zone.is_unknown());
    known.ok_or_else(|| format!("there is no time zone '{name}': write one like Europe/Berlin"))
}

/// The word before the parentheses of AWS's forms, and what is between them.
fn form_of(text: &str) -> Option<(&str, &str)> {
    text.strip_suffix(')')?.split_once('(').filter(|(word, _)| ["cron", "rate", "at"].contains(word))
}

fn seconds_of(rate: &str) -> Option<u64> {
    let (count, unit) = rate.trim().split_once(' ')?;
    let unit_seconds = match unit.trim().trim_end_matches('s') {
        "minute" => 60,
        "hour" => 3_600,
        "day" => 86_400,
        _ => return None,
    };
    count.parse::<u32>().ok().filter(|count| *count > 0).map(|count| u64::from(count) * unit_seconds)
}

fn aws_cron(fields: &str) -> Result<Cron, String> {
    let [minute, hour, day, month, weekday, year] = fields.split_whitespace().collect::<Vec<_>>()[..] else {
        return Err("cron(...) has six fields: minute, hour, day, month, day of the week, and year".to_owned());
    };
    if day != "?" && weekday != "?" {
        return Err("in cron(...), write ? for the day or for the day of the week".to_owned());
    }
    // A lone L is the last day of the week.
    let weekday = if weekday == "L" { "7" } else { weekday };
    let parser = CronParser::builder().seconds(Seconds::Required).year(Year::Required);
    let parser = parser.alternative_weekdays(true).sloppy_ranges(true).build();
    parser
        .parse(&format!("0 {minute} {hour} {day} {month} {weekday} {year}").replace('?', "*"))
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use quorate_states_language::time;

    use super::*;

    fn next_in(zone: Option<&str>, times: &Times, after: &str) -> Result<String, String> {
        times.next(zone, time::parse(after).expect("it is a time") as Millis).map(time::text)
    }

    fn next(times: Times, after: &str) -> Result<String, String> {
        next_in(None, &times, after)
    }

    fn cron(text: &str) -> Times {
        Times::Cron(text.to_owned())
    }

    #[test]
    fn the_next_tick_is_later_and_a_whole_second() {
        assert_eq!(next(Times::EverySeconds(60), "2026-12-25T18:00:00Z").as_deref(), Ok("2026-12-25T18:01:00.000Z"));
        assert_eq!(next(cron("* * * * * *"), "2026-12-25T18:00:00.999Z").as_deref(), Ok("2026-12-25T18:00:01.000Z"));
        assert_eq!(next(cron("30 3 * * MON"), "2026-12-25T18:00:00Z").as_deref(), Ok("2026-12-28T03:30:00.000Z"));
        for never in ["0 0 30 2 *", "0 0 0 1 1 * 2020", "61 * * * *", "*/0 * * * *", "é", " "] {
            assert!(next(cron(never), "2026-12-25T18:00:00Z").is_err(), "{never}");
        }
    }

    #[test]
    fn the_forms_of_aws_tick_as_its_guide_says() {
        // The 25th of December 2026 is a Friday.
        for (text, expected) in [
            ("cron(0 10 * * ? *)", "2026-12-26T10:00"),
            ("cron(0/15 * * * ? *)", "2026-12-25T18:15"),
            ("cron(0 18 ? * MON-FRI *)", "2026-12-28T18:00"),
            ("cron(0 8 ? * 1 *)", "2026-12-27T08:00"),
            ("cron(0 8 ? * L *)", "2026-12-26T08:00"),
            ("cron(15 10 ? * 6L 2027-2028)", "2027-01-29T10:15"),
            ("cron(0 9 ? * 3#2 *)", "2027-01-12T09:00"),
            ("cron(0 9 L * ? *)", "2026-12-31T09:00"),
            ("cron(0 9 3W * ? *)", "2027-01-04T09:00"),
            ("rate(2 hours)", "2026-12-25T20:00"),
            ("at(2027-03-01T09:00:00)", "2027-03-01T09:00"),
        ] {
            assert_eq!(next(cron(text), "2026-12-25T18:00:00Z"), Ok(format!("{expected}:00.000Z")), "{text}");
        }
        for wrong in
            ["cron(0 10 * * * *)", "cron(0 10 * * ?)", "rate(0 minutes)", "rate(5)", "at(2020-01-01T00:00:00)", "at(x)"]
        {
            assert!(next(cron(wrong), "2026-12-25T18:00:00Z").is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_daily_time_comes_once_a_day_also_when_the_clocks_change() {
        let next = |after| next_in(Some("Europe/Berlin"), &cron("30 2 * * *"), after).expect("there is a next one");
        assert_eq!(next("2027-03-26T12:00:00Z"), "2027-03-27T01:30:00.000Z");
        assert_eq!(next("2027-03-27T12:00:00Z"), "2027-03-28T01:00:00.000Z", "2:30 is left out, so it is due at 3:00");
        assert_eq!(next("2027-10-30T12:00:00Z"), "2027-10-31T00:30:00.000Z");
        assert_eq!(next("2027-10-31T00:30:00Z"), "2027-11-01T01:30:00.000Z", "the second 2:30 does not count");
    }
}
