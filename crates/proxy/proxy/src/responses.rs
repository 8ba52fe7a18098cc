//! How many responses of each status the clients of one service got, from a target or from the proxy itself.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use http::StatusCode;

/// The statuses of RFC 9110 end before this one. It stands for itself and all higher ones.
const OTHER: u16 = 600;
const FIRST: u16 = 100;
/// These are listed from the start, since Prometheus sees no increase in the first value of a series.
const ALWAYS_LISTED: [u16; 5] = [200, 500, 502, 503, 504];

/// One counter for each status, so counting needs no lock and no lookup.
pub(crate) struct Responses([AtomicU64; (OTHER - FIRST + 1) as usize]);

impl Default for Responses {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; _])
    }
}

impl Responses {
    pub fn count(&self, status: StatusCode) {
        self.0[usize::from(status.as_u16().min(OTHER) - FIRST)].fetch_add(1, Relaxed);
    }

    /// The label and the count of each status that has occurred.
    pub fn counts(&self) -> impl Iterator<Item = (String, u64)> {
        let counts = (FIRST..).zip(&self.0).map(|(code, count)| (code, count.load(Relaxed)));
        let listed = counts.filter(|(code, count)| *count > 0 || ALWAYS_LISTED.contains(code));
        listed.map(|(code, count)| (if code == OTHER { "other".to_owned() } else { code.to_string() }, count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_beyond_the_standard_share_one_label() {
        let responses = Responses::default();
        for code in [100, 599, 600, 999] {
            responses.count(StatusCode::from_u16(code).expect("it has three digits"));
        }
        let counted: Vec<_> = responses.counts().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counted, [("100".to_owned(), 1), ("599".to_owned(), 1), ("other".to_owned(), 2)]);
    }
}
