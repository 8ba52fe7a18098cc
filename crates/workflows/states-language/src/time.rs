//! Timestamps: RFC 3339 with a capital `T` and `Z`, as the States Language demands, and milliseconds since 1970.

use alloc::string::String;

use chrono::{DateTime, NaiveDate, SecondsFormat, Utc};

/// Milliseconds since 1970.
pub type Millis = u64;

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
    let date = NaiveDate::from_ymd_opt(year as i32, month as u32, day as u32)?;
    let local = date.and_hms_opt(hour as u32, minute as u32, second as u32)?;
    Some((local.and_utc().timestamp() - offset_minutes * 60, nanoseconds))
}

/// Prints a time as `2026-12-25T18:00:00.000Z`. A time after the year 262,142, which no clock shows, is printed as that year's end.
pub fn text(at: Millis) -> String {
    let time = i64::try_from(at).ok().and_then(DateTime::from_timestamp_millis).unwrap_or(DateTime::<Utc>::MAX_UTC);
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

fn number(digits: &[u8]) -> Option<i64> {
    digits.iter().try_fold(0, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0')))
}
