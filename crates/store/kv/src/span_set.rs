//! A set of keys that consists of many spans, sorted so that a binary search tells whether another span meets it.

use alloc::vec::Vec;

use bytes::Bytes;

use super::command::Span;

/// Spans in the order of their starts. They do not overlap, so their ends have the same order.
#[derive(Clone, Debug)]
pub(crate) struct SpanSet(Vec<Span>);

impl SpanSet {
    pub fn of(spans: impl Iterator<Item = Span>) -> Self {
        let mut spans: Vec<Span> = spans.filter(|span| !span.is_empty()).collect();
        spans.sort_by(|one, other| one.start().cmp(other.start()));
        let mut merged: Vec<Span> = Vec::with_capacity(spans.len());
        for span in spans {
            match merged.last_mut() {
                Some(last) if last.meets(&span) => *last = union(last, span),
                _ => merged.push(span),
            }
        }
        Self(merged)
    }

    pub fn spans(&self) -> &[Span] {
        &self.0
    }

    /// Whether some key is in both.
    pub fn meets(&self, span: &Span) -> bool {
        let after = self.0.partition_point(|own| own.start() <= span.start());
        // Only the last span that starts no later than `span` can reach into it. If any later one meets it, the first of them does.
        self.0[after.saturating_sub(1)..].iter().take(2).any(|own| own.meets(span))
    }
}

/// The keys of two spans that meet, of which `first` starts no later.
fn union(first: &Span, second: Span) -> Span {
    let start: Bytes = first.start().clone();
    match (first, second) {
        (Span::Key(_), second) => second,
        (first, Span::Key(_)) => first.clone(),
        (Span::Range(_, one), Span::Range(_, other)) => Span::Range(start, other.max(one.clone())),
        (Span::From(_), _) | (_, Span::From(_)) => Span::From(start),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_meets_a_span_exactly_when_one_of_its_spans_does() {
        let key = |index: u8| Bytes::copy_from_slice(&[b'a' + index]);
        let mut all = Vec::new();
        for start in 0..4 {
            all.extend([Span::Key(key(start)), Span::From(key(start))]);
            all.extend((start..5).map(|end| Span::Range(key(start), key(end))));
        }
        let count = all.len();
        for index in 0..count.pow(3) {
            let own = [index % count, index / count % count, index / count / count].map(|at| all[at].clone());
            let set = SpanSet::of(own.iter().cloned());
            for span in &all {
                assert_eq!(set.meets(span), own.iter().any(|own| own.meets(span)), "{own:?} and {span:?}");
            }
        }
    }
}
