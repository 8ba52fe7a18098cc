//! Timestamps: RFC 3339 with a capital `T` and `Z`, as the States Language demands, and milliseconds since 1970.
//!
//! Source of the calendar arithmetic: Howard Hinnant, "chrono-Compatible Low-Level Date Algorithms".

use alloc::format;
use alloc::string::String;

/// Milliseconds since 1970.
pub type Millis = u64;

const DAYS_PER_ERA: i64 = 146_097;
/// From 1 March of the year 0 to 1970.
const EPOCH_DAYS: i64 = 719_468;

/// Returns the milliseconds since 1970 of a timestamp such as `2016-03-14T01:59:00.5+01:00`.
pub fn parse(rfc3339: &str) -> Option<i64> {
    parse_exactly(rfc3339).map(|(seconds, nanoseconds)| seconds * 1000 + nanoseconds / 1_000_000)
}

/// Returns seconds since 1970 and nanoseconds.
pub(crate) fn parse_exactly(text: &str) -> Option<(i64, i64)> {
    let (head, rest) = text.as_bytes().split_at_checked(19)?;
    if [head[4], head[7], head[10], head[13], head[16]] != *b"--T::" {
        return None;
    }
    let pair = |at: usize| number(&head[at..at + 2]);
    let (year, month, day) = (number(&head[..4])?, pair(5)?, pair(8)?);
    let (hour, minute, second) = (pair(11)?, pair(14)?, pair(17)?);
    let (nanoseconds, zone) = match rest {
        [b'.', rest @ ..] => {
            let (digits, zone) = rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
            let missing = 9usize.checked_sub(digits.len()).filter(|missing| *missing < 9)?;
            (number(digits)? * 10i64.pow(missing as u32), zone)
        }
        _ => (0, rest),
    };
    let offset_minutes = match *zone {
        [b'Z'] => 0,
        [sign @ (b'+' | b'-'), _, _, b':', _, _] => {
            let minutes = number(&zone[1..3]).filter(|n| *n < 24)? * 60 + number(&zone[4..]).filter(|n| *n < 60)?;
            if sign == b'+' { minutes } else { -minutes }
        }
        _ => return None,
    };
    let days = days_of(year, month, day);
    let is_valid = date_of(days) == (year, month, day) && hour < 24 && minute < 60 && second < 60;
    is_valid.then_some((((days * 24 + hour) * 60 + minute - offset_minutes) * 60 + second, nanoseconds))
}

/// Prints a time as `2026-12-25T18:00:00.000Z`.
pub fn text(at: Millis) -> String {
    let (year, month, day) = date_of((at / 86_400_000) as i64);
    let (hour, minute, second, millis) = (at / 3_600_000 % 24, at / 60_000 % 60, at / 1000 % 60, at % 1000);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
}

fn number(digits: &[u8]) -> Option<i64> {
    digits.iter().try_fold(0, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0')))
}

fn days_of(year: i64, month: i64, day: i64) -> i64 {
    let year = year - i64::from(month <= 2);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    year.div_euclid(400) * DAYS_PER_ERA + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year
        - EPOCH_DAYS
}

fn date_of(days: i64) -> (i64, i64, i64) {
    let (era, day_of_era) =
        ((days + EPOCH_DAYS).div_euclid(DAYS_PER_ERA), (days + EPOCH_DAYS).rem_euclid(DAYS_PER_ERA));
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let months_since_march = (5 * day_of_year + 2) / 153;
    let month = (months_since_march + 2) % 12 + 1;
    (era * 400 + year_of_era + i64::from(month <= 2), month, day_of_year - (153 * months_since_march + 2) / 5 + 1)
}
