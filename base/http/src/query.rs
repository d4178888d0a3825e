//! The parameters in a URL.

use http::Uri;
use percent_encoding::percent_decode_str;

/// The names and values after the `?`, in their order. A parameter without a value has an empty
/// one.
#[derive(Clone, Debug)]
pub struct Query(Vec<(String, String)>);

impl Query {
    #[must_use]
    pub fn of(uri: &Uri) -> Query {
        Query::parse(uri.query().unwrap_or_default())
    }

    /// Decodes `a=1&b=2` as browsers encode it.
    #[must_use]
    pub fn parse(text: &str) -> Query {
        let pairs = text.split('&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Query(pairs.map(|(name, value)| (decoded(name), decoded(value))).collect())
    }

    /// An unknown parameter would have no effect, so it is an error.
    ///
    /// # Errors
    /// A text for the client.
    pub fn only(self, known: &[&str]) -> Result<Query, String> {
        match self.0.iter().find(|(name, _)| !known.contains(&&**name)) {
            None => Ok(self),
            Some((name, _)) if known.is_empty() => {
                Err(format!("there is no parameter `{name}` here"))
            }
            Some((name, _)) => {
                Err(format!("unknown parameter `{name}`; there are: {}", known.join(", ")))
            }
        }
    }

    /// The first value of a parameter.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|pair| pair.0 == name).map(|pair| &*pair.1)
    }

    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    /// Whether the parameter has this value, perhaps among others.
    #[must_use]
    pub fn contains(&self, name: &str, value: &str) -> bool {
        self.0.iter().any(|pair| pair.0 == name && pair.1 == value)
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::Query;

    #[test]
    fn names_and_values_are_decoded() {
        let query = Query::parse("verbose&a%20b=c%2Bd+e&exclude=x&exclude=y%3D&&=1");
        assert_eq!(query.value("a b"), Some("c+d e"));
        assert_eq!(query.value("exclude"), Some("x"));
        assert!(query.contains("exclude", "y=") && !query.contains("exclude", "z"));
        assert!(query.has("verbose") && query.value("verbose") == Some("") && !query.has("x"));
        assert!(!Query::parse("").has(""));
    }

    #[test]
    fn unknown_parameters_are_errors() {
        let only = |text: &str, known: &[&str]| Query::parse(text).only(known).map(drop);
        assert_eq!(only("a=1&b", &["a", "b"]), Ok(()));
        assert_eq!(
            only("a&c=1", &["a", "b"]),
            Err("unknown parameter `c`; there are: a, b".to_owned())
        );
        assert_eq!(only("a", &[]), Err("there is no parameter `a` here".to_owned()));
    }
}
