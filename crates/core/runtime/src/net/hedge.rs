//! A second attempt to connect, beside the first. The kernel repeats a lost SYN only after a second, which is longer than a write may wait
//! for a link that takes another route.
//!
//! Source: RFC 8305, section 5, which has the same delay.

use std::time::Duration;

const SECOND_ATTEMPT_AFTER: Duration = Duration::from_millis(250);

/// The outcome of the attempt that ends first. On a long link that loses nothing, the second one is dropped before the peer accepts it.
pub(super) async fn hedged<F: Future>(attempt: impl Fn() -> F) -> F::Output {
    let second = async {
        tokio::time::sleep(SECOND_ATTEMPT_AFTER).await;
        attempt().await
    };
    tokio::select! {
        biased;
        outcome = attempt() => outcome,
        outcome = second => outcome,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_second_attempt_is_made_only_if_the_first_one_hangs() {
        for (hangs, expected) in [(false, 1), (true, 2)] {
            let count = Cell::new(0);
            let attempt = || async {
                count.set(count.get() + 1);
                if hangs && count.get() == 1 {
                    std::future::pending::<()>().await;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            };
            hedged(attempt).await;
            assert_eq!(count.get(), expected);
        }
    }
}
