//! Headers that a route sets or removes.

use crate::config::HeaderConfig;
use crate::headers::{KnownHeader, known};
use http::{HeaderMap, HeaderName, HeaderValue};

/// The names, and the values of those that are set.
#[derive(Default)]
pub(crate) struct HeaderRules(Vec<(HeaderName, Option<HeaderValue>)>);

impl HeaderRules {
    /// # Errors
    /// The name of a header that is invalid, or that a route cannot change.
    pub(crate) fn new(config: &HeaderConfig) -> Result<HeaderRules, String> {
        let removed = config.remove.iter().map(|name| (name, None));
        let set = config.set.iter().map(|(name, value)| (name, Some(value)));
        let rule = |(name, value): (&String, Option<&String>)| {
            let is_fixed = known(&name.replace('_', "-")).is_some_and(|known| {
                known.is_hop_by_hop()
                    || matches!(
                        known,
                        KnownHeader::ContentLength | KnownHeader::Host | KnownHeader::Timeout
                    )
            });
            let parsed = name.parse::<HeaderName>().ok().filter(|_| !is_fixed);
            let value = value.map(|value| HeaderValue::from_str(value)).transpose().ok();
            parsed.zip(value).ok_or_else(|| name.clone())
        };
        removed.chain(set).map(rule).collect::<Result<_, _>>().map(HeaderRules)
    }

    /// Applies the rules.
    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.0 {
            let changed: Vec<HeaderName> = headers
                .keys()
                .filter(|found| is_same(found.as_str().as_bytes(), name))
                .cloned()
                .collect();
            changed.iter().for_each(|name| drop(headers.remove(name)));
            value.iter().for_each(|value| drop(headers.insert(name, value.clone())));
        }
    }
}

/// Whether a service can take one name for the other: many read `_` like `-`.
fn is_same(name: &[u8], rule: &HeaderName) -> bool {
    let plain = |byte: &u8| if *byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    name.iter().map(plain).eq(rule.as_str().as_bytes().iter().map(plain))
}

#[cfg(test)]
mod tests {
    use super::HeaderRules;
    use crate::config::HeaderConfig;
    use http::HeaderMap;

    fn rules(set: &[(&str, &str)], remove: &[&str]) -> Result<HeaderRules, String> {
        let set =
            set.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        HeaderRules::new(&HeaderConfig {
            set,
            remove: remove.iter().map(|name| (*name).to_owned()).collect(),
        })
    }

    #[test]
    fn headers_are_set_and_removed() {
        let rules = rules(&[("X-Tenant", "shop")], &["server"]).expect("valid");
        let mut headers = HeaderMap::new();
        for name in ["server", "x-tenant", "x_tenant"] {
            headers.insert(name, "a".parse().expect("valid"));
        }
        rules.apply(&mut headers);
        assert_eq!(headers.len(), 1);
        assert_eq!(headers["x-tenant"], "shop");
    }

    #[test]
    fn what_frames_a_message_stays() {
        for name in ["content-length", "content_length", "Connection", "host", "a b", ""] {
            assert_eq!(rules(&[(name, "1")], &[]).err().as_deref(), Some(name));
        }
        assert!(rules(&[("x-a", "b\nc")], &[]).is_err());
    }
}
