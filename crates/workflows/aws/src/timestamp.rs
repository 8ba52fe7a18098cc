//! Times, in the three forms that AWS's protocols have. Like the SDK, they keep milliseconds.

use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::{Rfc2822, Rfc3339};

#[derive(Clone, Copy, Deserialize)]
pub(crate) enum TimeFormat {
    /// `2027-01-15T08:00:00Z`.
    Iso,
    /// `Fri, 15 Jan 2027 08:00:00 GMT`.
    Http,
    /// Since 1970.
    Seconds,
}

#[derive(Clone, Copy)]
pub(crate) struct Timestamp(OffsetDateTime);

impl Timestamp {
    /// Reads any of the forms. An ISO time without a zone is in UTC, and a day alone is its start.
    pub fn parse(text: &str) -> Option<Self> {
        let milliseconds = if let Ok(seconds) = text.parse::<f64>() {
            seconds.is_finite().then(|| (seconds * 1e3).round() as i64)?
        } else {
            let iso = |end: &str| OffsetDateTime::parse(&format!("{text}{end}"), &Rfc3339).ok();
            let time = ["", "Z", "T00:00:00Z"].into_iter().find_map(iso);
            let time = time.or_else(|| OffsetDateTime::parse(text, &Rfc2822).ok())?;
            time.unix_timestamp() * 1000 + i64::from(time.millisecond())
        };
        OffsetDateTime::from_unix_timestamp_nanos(i128::from(milliseconds) * 1_000_000).ok().map(Self)
    }

    pub fn milliseconds(self) -> i64 {
        self.0.unix_timestamp() * 1000 + i64::from(self.0.millisecond())
    }

    pub fn text(self, format: TimeFormat) -> String {
        let Self(time) = self;
        let (year, month, day) = time.to_calendar_date();
        let clock = format!("{:02}:{:02}:{:02}", time.hour(), time.minute(), time.second());
        match format {
            TimeFormat::Iso => {
                let fraction =
                    if time.millisecond() == 0 { String::new() } else { format!(".{:03}", time.millisecond()) };
                format!("{year:04}-{:02}-{day:02}T{clock}{fraction}Z", u8::from(month))
            }
            TimeFormat::Http => {
                let (weekday, month) = (time.weekday().to_string(), month.to_string());
                format!("{weekday:.3}, {day:02} {month:.3} {year:04} {clock} GMT")
            }
            TimeFormat::Seconds => (self.milliseconds() as f64 / 1e3).to_string(),
        }
    }
}
