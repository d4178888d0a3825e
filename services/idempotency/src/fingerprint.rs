//! Recognizes whether a repeated request is the same one.

use quorate_http::parsed_len_bytes;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::fmt::Write;

/// A body that needs more memory as JSON is hashed as it is.
const PARSED_LEN_MAX_BYTES: usize = 8 << 20;

/// A hash of a request. `parts` are, for example, its method and its path. Whitespace and the order
/// of fields in a JSON body make no difference, unless it has about ten thousand objects or more.
/// Leave out what changes between attempts, such as authorization and tracing.
#[must_use]
pub fn fingerprint(parts: &[&str], body: &[u8]) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let fits = parsed_len_bytes(body) <= PARSED_LEN_MAX_BYTES;
    match fits.then(|| serde_json::from_slice::<Value>(body).ok()).flatten() {
        Some(mut body) => {
            body.sort_all_objects();
            hash.update(body.to_string());
        }
        None => hash.update(body),
    }
    let mut text = String::new();
    for byte in hash.finalize() {
        write!(text, "{byte:02x}").expect("a string takes everything");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::fingerprint;

    #[test]
    fn only_the_content_counts() {
        let of = |parts: &[&str], body: &str| fingerprint(parts, body.as_bytes());
        let first = of(&["POST", "/a"], r#"{"a": 1, "b": [2]}"#);
        assert_eq!(first.len(), 64);
        assert_eq!(first, of(&["POST", "/a"], r#"{"b":[2],"a":1}"#));
        assert_ne!(first, of(&["POST", "/a"], r#"{"b":[2],"a":2}"#));
        assert_ne!(first, of(&["PUT", "/a"], r#"{"b":[2],"a":1}"#));
        assert_ne!(of(&["a", "b"], "x"), of(&["ab"], "x"));
    }
}
