//! The functions that fuzzers call, for each parser that the proxy has written itself. Each takes arbitrary bytes, and panics if a
//! property fails. Its result says whether the input got far, so that the tests here can tell that their inputs do.

use crate::backend::Announcement;
pub use crate::dns::fuzz::dns_queries;
pub use crate::http::fuzz::{fields, frames, requests, responses, routes};

/// Reads the start of a connection as a PROXY header. True if it has addresses.
///
/// # Panics
/// When it finds a bug.
pub fn proxy_headers(bytes: &[u8]) -> bool {
    crate::transport::fuzz_proxy_header(bytes)
}

/// Reads the bytes as an agent's line, and as a `Quorate-Admission` header. True if either says something.
///
/// # Panics
/// When it finds a bug.
pub fn announcements(bytes: &[u8]) -> bool {
    let of_header = Announcement::parse(bytes);
    if let Some(Announcement { limit, ready, weight_percent }) = of_header {
        let limit = limit.map_or_else(String::new, |limit| format!("limit={limit}, "));
        let written = format!("{limit}ready=?{}, weight={weight_percent}", u8::from(ready));
        assert_eq!(Announcement::parse(written.as_bytes()), of_header, "it is not read back");
        assert_eq!(Announcement::parse(&[bytes, b", later=1;a"].concat()), of_header, "an unknown member matters");
    }
    let of_agent = crate::health::fuzz_agent_line(&String::from_utf8_lossy(bytes));
    [of_header.unwrap_or_default(), of_agent] != [Announcement::default(); 2]
}

/// The seed for [`pieces`], and the rest.
pub(crate) fn split(bytes: &[u8]) -> (u8, &[u8]) {
    bytes.split_first().map_or((0, bytes), |(&seed, rest)| (seed, rest))
}

/// Cuts `bytes` into reads of 1 to `seed + 1` bytes.
pub(crate) fn pieces(seed: u8, mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    (1_usize..).map_while(move |turn| {
        let length = 1 + turn * turn * 7 % (usize::from(seed) + 1);
        bytes.split_off(..length.min(bytes.len())).filter(|piece| !piece.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const ROUNDS: usize = 4000;

    /// Runs the target with changed copies of the examples in `fuzz/seeds`, which have a line each.
    fn run(target: fn(&[u8]) -> bool, examples: &str) {
        let examples = Vec::from_iter(examples.lines().map(unescape));
        let (mut random, mut far) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..ROUNDS {
            let mut bytes = examples.choose(&mut random).expect("there are examples").clone();
            for _ in 0..random.random_range(0..4) {
                let other = examples.choose(&mut random).expect("there are examples");
                let (at, from) = (random.random_range(0..=bytes.len()), random.random_range(0..other.len()));
                let removed = at..bytes.len().min(at + random.random_range(0..3));
                let inserted = match random.random_range(0..3) {
                    0 => vec![random.random()],
                    1 => vec![*b"\0\r\n \t:;,/%0f\"".choose(&mut random).expect("it is not empty")],
                    _ => other[from..].iter().copied().take(random.random_range(0..30)).collect(),
                };
                bytes.splice(removed, inserted);
            }
            let outcome = std::panic::catch_unwind(|| target(&bytes));
            far += usize::from(outcome.unwrap_or_else(|_| panic!("the input was {}", bytes.escape_ascii())));
        }
        assert!((ROUNDS / 20..ROUNDS).contains(&far), "{far} inputs got far");
    }

    /// Reads `\r`, `\n` and `\x00`.
    fn unescape(line: &str) -> Vec<u8> {
        let line = line.replace("\\r", "\r").replace("\\n", "\n");
        let mut parts = line.split("\\x");
        let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
        for part in parts {
            bytes.push(u8::from_str_radix(&part[..2], 16).expect("two digits follow"));
            bytes.extend_from_slice(&part.as_bytes()[2..]);
        }
        bytes
    }

    #[test]
    fn a_response_is_read_as_a_plain_reader_does_however_it_is_split() {
        run(responses, include_str!("../../../../fuzz/seeds/proxy_responses.txt"));
    }

    #[test]
    fn only_the_target_of_a_request_is_encoded_and_it_comes_back() {
        run(requests, include_str!("../../../../fuzz/seeds/proxy_requests.txt"));
    }

    #[test]
    fn a_field_gives_only_what_its_sender_wrote() {
        run(fields, include_str!("../../../../fuzz/seeds/proxy_fields.txt"));
    }

    #[test]
    fn frames_are_judged_and_edited_alike_however_they_are_split() {
        run(frames, include_str!("../../../../fuzz/seeds/proxy_frames.txt"));
    }

    #[test]
    fn every_kind_of_server_reads_a_routed_path_as_that_of_its_route() {
        run(routes, include_str!("../../../../fuzz/seeds/proxy_routes.txt"));
    }

    #[test]
    fn a_proxy_header_ends_at_the_same_byte_however_it_arrives() {
        run(proxy_headers, include_str!("../../../../fuzz/seeds/proxy_headers.txt"));
    }

    #[test]
    fn a_dns_answer_is_short_and_repeats_its_question() {
        run(dns_queries, include_str!("../../../../fuzz/seeds/proxy_dns_queries.txt"));
    }

    #[test]
    fn an_announcement_is_read_back_and_ignores_unknown_words() {
        run(announcements, include_str!("../../../../fuzz/seeds/proxy_announcements.txt"));
    }
}
