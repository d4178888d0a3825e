//! Signs requests, so that a service can tell who sent them, and when.
//!
//! **Source.** The Standard Webhooks specification, symmetric signatures (`v1`). Its libraries
//! verify these headers.

use crate::response::Request;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use ring::hmac;
use std::ops::RangeInclusive;
use std::str::FromStr;

const PREFIX: &str = "whsec_";
const KEY_LEN_BYTES: RangeInclusive<usize> = 24..=64;

/// Keys that sign requests. There are several while one replaces another. `Debug` shows none of
/// them.
#[derive(Clone, Debug)]
pub struct Signer(Vec<hmac::Key>);

/// A text is not a list of keys. The error never contains the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "a signing key is `whsec_` and 24 to 64 bytes in base64. This makes one: echo whsec_$(openssl rand -base64 32)"
)]
pub struct InvalidSigningKey;

impl FromStr for Signer {
    type Err = InvalidSigningKey;

    /// Parses one or more keys, separated by white space.
    fn from_str(text: &str) -> Result<Signer, InvalidSigningKey> {
        let key = |word: &str| {
            let bytes = STANDARD.decode(word.strip_prefix(PREFIX)?).ok()?;
            KEY_LEN_BYTES.contains(&bytes.len()).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
        };
        let keys: Option<Vec<_>> = text.split_whitespace().map(key).collect();
        keys.filter(|keys| !keys.is_empty()).map(Signer).ok_or(InvalidSigningKey)
    }
}

impl Signer {
    /// Adds `webhook-id`, `webhook-timestamp` and `webhook-signature`. `id` must be the same in
    /// each attempt, and `unix_s` the time of this one.
    pub fn sign(&self, request: &mut Request, id: HeaderValue, unix_s: u64) {
        let content = [id.as_bytes(), format!(".{unix_s}.").as_bytes(), request.body()].concat();
        let signatures =
            self.0.iter().map(|key| format!("v1,{}", STANDARD.encode(hmac::sign(key, &content))));
        let signatures = signatures.collect::<Vec<_>>().join(" ");
        let headers = request.headers_mut();
        headers.insert("webhook-id", id);
        headers.insert("webhook-timestamp", unix_s.into());
        headers
            .insert("webhook-signature", signatures.parse().expect("base64 is valid in a header"));
    }
}

#[cfg(test)]
mod tests {
    use super::{HeaderValue, InvalidSigningKey, Request, Signer};

    const KEY: &str = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYX";

    /// The signature is from Python's `hmac`.
    #[test]
    fn each_key_signs_the_id_the_time_and_the_body() {
        let mut request = Request::new(r#"{"a":1}"#.into());
        let signer: Signer = format!("{KEY}\n{KEY}\n").parse().unwrap();
        signer.sign(&mut request, HeaderValue::from_static("o1/pay"), 1_700_000_000);
        assert_eq!(
            request.headers()["webhook-signature"],
            "v1,vQ4TfuD46U/kHmmMdE91RVbQt+wNFJvkJlubi+N/Sc8= v1,vQ4TfuD46U/kHmmMdE91RVbQt+wNFJvkJlubi+N/Sc8="
        );
        assert_eq!(request.headers()["webhook-id"], "o1/pay");
        assert_eq!(request.headers()["webhook-timestamp"], "1700000000");
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", " ", &KEY[6..], "whsec_AAEC", "whsec_!", &format!("{KEY} x")] {
            assert_eq!(text.parse::<Signer>().err(), Some(InvalidSigningKey), "{text}");
        }
    }
}
