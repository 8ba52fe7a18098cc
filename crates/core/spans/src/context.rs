//! Where a span stands in its trace, as the header `traceparent` says it: `00-TRACE-SPAN-FLAGS`.

use std::fmt;

/// See the module.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Context {
    /// The id of the trace.
    pub trace: u128,
    /// The id of the span; 0 before the first span of a trace.
    pub span: u64,
    /// Whether the spans of the trace are recorded.
    pub is_sampled: bool,
}

impl Context {
    /// `None` unless the header is valid. A later version may have more fields.
    #[must_use]
    pub fn parse(header: &[u8]) -> Option<Self> {
        let mut fields = str::from_utf8(header).ok()?.trim().splitn(5, '-');
        let mut next = |digits: usize| {
            let is_hexadecimal = |field: &&str| field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            u128::from_str_radix(fields.next().filter(|field| field.len() == digits).filter(is_hexadecimal)?, 16).ok()
        };
        let (version, trace, span, flags) = (next(2)?, next(32)?, next(16)? as u64, next(2)?);
        let is_valid = version != 0xff && trace != 0 && span != 0 && (version > 0 || fields.next().is_none());
        is_valid.then_some(Self { trace, span, is_sampled: flags & 1 == 1 })
    }

    /// The context of a new span within this one.
    #[must_use]
    pub fn child(self) -> Self {
        Self { span: random_id(), ..self }
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace, self.span, u8::from(self.is_sampled))
    }
}

/// Never 0.
pub(crate) fn random_id() -> u64 {
    getrandom::u64().expect("a kernel that has booted has randomness").max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "00-0123456789abcdef0123456789abcdef-00000000000000a1-01";

    #[test]
    fn only_a_valid_header_is_a_context() {
        assert_eq!(Context::parse(HEADER.as_bytes()).map(|context| context.to_string()).as_deref(), Some(HEADER));
        assert!(Context::parse(format!("01{}-more", &HEADER[2..]).as_bytes()).is_some());
        let zero_span = HEADER.replace("a1", "00");
        for wrong in [
            &HEADER.to_uppercase(),
            &HEADER[1..],
            &format!("{HEADER}-more"),
            &zero_span,
            &HEADER.replace("-01", "-+1"),
            "",
        ] {
            assert_eq!(Context::parse(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
