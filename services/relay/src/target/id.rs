//! Recognizes a receiver, however its URL is written.

use std::fmt::{self, Display};

/// Identifies a receiver, as `SCHEME://HOST:PORT,HOST:PORT/PLACE`. It has no secret, so it can be
/// saved and logged.
#[derive(Clone, Debug)]
pub(crate) struct TargetId(String);

impl TargetId {
    /// Each address has its port. `place` distinguishes the receivers at one server, such as its
    /// topics.
    pub(crate) fn new(scheme: &str, addresses: &[String], place: &str) -> TargetId {
        TargetId(format!("{scheme}://{}/{place}", addresses.join(",").to_ascii_lowercase()))
    }

    /// Whether a saved id names this receiver. All hosts of a URL accept the same events, so one
    /// common host is enough.
    pub(crate) fn matches(&self, saved: &str) -> bool {
        parts(&self.0).zip(parts(saved)).is_some_and(|(own, saved)| {
            let is_shared = |address| saved.addresses.contains(address);
            own.scheme == saved.scheme
                && own.place == saved.place
                && own.addresses.iter().any(is_shared)
        })
    }
}

impl Display for TargetId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

struct Parts<'a> {
    scheme: &'a str,
    addresses: Vec<&'a str>,
    place: &'a str,
}

fn parts(id: &str) -> Option<Parts<'_>> {
    let (scheme, rest) = id.split_once("://")?;
    let (addresses, place) = rest.split_once('/')?;
    Some(Parts { scheme, addresses: addresses.split(',').collect(), place })
}

#[cfg(test)]
mod tests {
    use crate::Target;
    use quorate_tls::TlsOptions;
    use std::time::Duration;

    fn target(url: &str, stream: Option<&str>, list: Option<&str>) -> Target {
        Target::new(url, stream, list, &TlsOptions::default(), Duration::ZERO).unwrap()
    }

    #[tokio::test]
    async fn logins_and_the_order_of_hosts_do_not_matter() {
        let check = |first: &str, second: &str, expect: bool| {
            let saved = target(first, None, None).id().to_string();
            assert_eq!(target(second, None, None).id().matches(&saved), expect, "{first} {second}");
        };
        check("http://ann:1@a,b/x", "http://bob:2@B:80,a/x", true);
        check("http://a,b", "http://b,c/", true);
        check("http://a/x", "http://a/y", false);
        check("http://a/x?to=1", "http://a/x?to=2", false);
        check("http://a/x", "http://a:81/x", false);
        check("kafka://ann:1@a?sasl=plain", "kafka://a:9092/outbox.event.{aggregatetype}", true);
        check("kafka://a/x", "kafka://a/y", false);
        check("redis://:1@a", "redis://a:6379/0", true);
        check("redis://a", "redis://a/1", false);
    }

    #[tokio::test]
    async fn each_stream_and_each_list_is_a_receiver() {
        let saved = target("redis://a", Some("x"), None).id().to_string();
        assert!(!target("redis://a", Some("y"), None).id().matches(&saved));
        assert!(!target("redis://a", None, Some("x")).id().matches(&saved));
    }

    #[test]
    fn an_id_contains_no_secret() {
        let id = target("http://ann:hunter2@a/hunter2?token=hunter2", None, None).id().to_string();
        assert!(!id.contains("hunter2"), "{id}");
    }
}
