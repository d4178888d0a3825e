//! Identifies the trace of a request.
//!
//! A trace contains everything that happens for one request, on all nodes: spans of time with their
//! parents. A request carries the ids of the trace and of the span that caused it. No decision
//! depends on them.
//!
//! **Source:** W3C Trace Context, `traceparent` in its version 00.

use std::fmt;

/// Names a trace; never 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TraceId(pub u128);

/// Names a span in its trace; never 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SpanId(pub u64);

/// The place of a request in a trace that is recorded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TraceContext {
    pub trace: TraceId,
    /// The span that caused the request with this context.
    pub span: SpanId,
    /// W3C's flags; the lowest bit: the trace is recorded.
    pub flags: u8,
}

/// How long `traceparent` is in version 00.
const TEXT_LEN_BYTES: usize = 55;

impl TraceContext {
    /// The flag of a trace that is recorded.
    pub const SAMPLED: u8 = 1;
    /// The length of the binary form.
    pub const LEN_BYTES: usize = 25;

    /// Whether the trace is recorded.
    #[must_use]
    pub fn is_sampled(&self) -> bool {
        self.flags & TraceContext::SAMPLED != 0
    }

    /// `trace 16 B BE | span 8 B BE | flags 1 B`.
    #[must_use]
    pub fn to_bytes(self) -> [u8; TraceContext::LEN_BYTES] {
        let mut bytes = [0; TraceContext::LEN_BYTES];
        bytes[..16].copy_from_slice(&self.trace.0.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.span.0.to_be_bytes());
        bytes[24] = self.flags;
        bytes
    }

    /// Parses the binary form; `None` for invalid ids.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; TraceContext::LEN_BYTES]) -> Option<Self> {
        let fold =
            |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u128::from(*byte));
        let span = u64::try_from(fold(&bytes[16..24])).ok()?;
        TraceContext { trace: TraceId(fold(&bytes[..16])), span: SpanId(span), flags: bytes[24] }
            .named()
    }

    /// Parses `traceparent`; `None` if it is invalid and must be ignored. For later versions, it
    /// reads the known part.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let is_whole =
            |version: u64| version < 0xff && (version > 0 || text.len() == TEXT_LEN_BYTES);
        let head = text.get(..TEXT_LEN_BYTES)?;
        let parts: Vec<&[u8]> = head.split(|byte| *byte == b'-').collect();
        let [version, trace, span, flags] = parts.as_slice() else { return None };
        if text.get(TEXT_LEN_BYTES).is_some_and(|next| *next != b'-') {
            return None;
        }
        u64::try_from(hex(version, 2)?).ok().filter(|version| is_whole(*version))?;
        let trace = TraceId(hex(trace, 32)?);
        let span = SpanId(u64::try_from(hex(span, 16)?).ok()?);
        TraceContext { trace, span, flags: u8::try_from(hex(flags, 2)?).ok()? }.named()
    }

    fn named(self) -> Option<Self> {
        (self.trace.0 != 0 && self.span.0 != 0).then_some(self)
    }
}

/// Formats it as `traceparent`.
impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace.0, self.span.0, self.flags)
    }
}

/// Parses a number with exactly `digits` lowercase hexadecimal digits.
fn hex(text: &[u8], digits: usize) -> Option<u128> {
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let text = str::from_utf8(text).ok().filter(|text| text.len() == digits)?;
    text.bytes().all(|byte| is_digit(&byte)).then(|| u128::from_str_radix(text, 16).ok())?
}

#[cfg(test)]
mod tests {
    use super::TraceContext;

    const VALID: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn what_w3c_allows_is_read_and_written() {
        let context = TraceContext::parse(VALID.as_bytes()).expect("valid");
        assert_eq!((context.to_string().as_str(), context.is_sampled()), (VALID, true));
        assert_eq!(TraceContext::from_bytes(&context.to_bytes()), Some(context));
        let later = format!("cc{}-what-will-be", &VALID[2..]);
        assert_eq!(TraceContext::parse(later.as_bytes()), Some(context));
        let unsampled = VALID.replace("-01", "-00");
        assert!(!TraceContext::parse(unsampled.as_bytes()).expect("valid").is_sampled());
    }

    #[test]
    fn what_w3c_forbids_is_ignored() {
        let bad = [
            String::new(),
            VALID[..54].to_owned(),
            format!("{VALID}-x"),
            format!("ff{}", &VALID[2..]),
            format!("cc{}x", &VALID[2..]),
            VALID.to_uppercase(),
            VALID.replace("00f067aa0ba902b7", "0000000000000000"),
            VALID.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            VALID.replace("-00f0", "-+0f0"),
            VALID.replace('-', "_"),
        ];
        for text in bad {
            assert_eq!(TraceContext::parse(text.as_bytes()), None, "{text}");
        }
        assert_eq!(TraceContext::from_bytes(&[0; TraceContext::LEN_BYTES]), None);
    }
}
