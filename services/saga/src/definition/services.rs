//! URLs that name a service instead of a host, so that one definition serves staging and
//! production.
//!
//! | in a definition | the URL of the service | is called as |
//! |---|---|---|
//! | `service://payment/charge` | `https://pay:8443/v2` | `https://pay:8443/v2/charge` |
//! | `service://queue?stream=mails` | `redis://queue:6379` | `redis://queue:6379?stream=mails` |
//! | `service://events?topic=mails` | `kafka://k1,k2?sasl=plain` | `kafka://k1,k2/mails?sasl=plain` |

use super::check_name;
use super::requests::{check_url, hosts_of};

const SCHEME: &str = "service://";
const URL_LEN_MAX_BYTES: usize = 1 << 10;

/// A URL that starts with `service://`.
pub(crate) struct ServiceUrl<'a> {
    pub(crate) name: &'a str,
    /// It is empty, or starts with `/` or `?`. So it cannot change the host.
    rest: &'a str,
}

impl<'a> ServiceUrl<'a> {
    /// `None` for any other URL, or if the name is invalid.
    pub(crate) fn parse(url: &'a str) -> Option<ServiceUrl<'a>> {
        let url = url.strip_prefix(SCHEME)?;
        let (name, rest) = url.split_at(url.find(['/', '?']).unwrap_or(url.len()));
        check_name(name).is_ok().then_some(ServiceUrl { name, rest })
    }

    /// What the URL of the service must start with. The definition decides that, because it is
    /// checked without the service: for example, no secret may be sent to a broker.
    pub(super) fn scheme(&self) -> &'static str {
        match self.rest.split_once('=') {
            Some(("?stream", _)) => "redis",
            Some(("?topic", _)) => "kafka",
            _ => "http",
        }
    }

    /// The URL to call if the service has the URL `base`. `None` if that is another kind of
    /// service.
    pub(crate) fn resolve(&self, base: &str) -> Option<String> {
        let (server, options) = base.split_at(base.find('?').unwrap_or(base.len()));
        let server = server.trim_end_matches('/');
        let url = match self.rest.strip_prefix("?topic=") {
            Some(topic) => format!("{server}/{topic}{options}"),
            None => format!("{server}{}{options}", self.rest),
        };
        base.starts_with(self.scheme()).then_some(url)
    }

    /// What it would be with any service of its kind.
    pub(super) fn example(&self) -> String {
        self.resolve(&format!("{}://{}", self.scheme(), self.name))
            .expect("it has the right scheme")
    }
}

/// Checks the name and the URL that an operator gives a service.
///
/// # Errors
/// What is wrong, and what would be right.
pub(crate) fn check_service(name: &str, base: &str) -> Result<(), String> {
    check_name(name).map_err(|error| error.to_string())?;

    let is_plain =
        hosts_of(base).is_some() && !base.contains('{') && base.len() <= URL_LEN_MAX_BYTES;
    let has_query = base.contains('?') && !base.starts_with("kafka");
    let mut calls = ["", "?stream=s", "?topic=t"]
        .into_iter()
        .filter_map(|rest| ServiceUrl { name, rest }.resolve(base));
    if is_plain && !has_query && calls.any(|url| check_url(&url).is_ok()) {
        return Ok(());
    }
    Err("the URL of a service has a scheme, but no login and no placeholder, as in https://payments:8443, \
         redis://queue:6379 or kafka://broker-1:9092,broker-2:9092"
        .to_owned())
}

#[cfg(test)]
mod tests {
    use super::{ServiceUrl, check_service, check_url};

    #[test]
    fn a_name_stands_for_the_start_of_a_url() {
        for (url, base, expect) in [
            ("service://a/x/{input.y}", "https://h:1/v2/", Some("https://h:1/v2/x/{input.y}")),
            ("service://a", "http://h", Some("http://h")),
            ("service://a?stream=s", "rediss://h/2", Some("rediss://h/2?stream=s")),
            ("service://a?topic=t", "kafka://h,i?sasl=plain", Some("kafka://h,i/t?sasl=plain")),
            ("service://a/x", "kafka://h", None),
            ("service://a?stream=s", "http://h", None),
        ] {
            assert_eq!(
                (check_url(url), check_service("a", base)),
                (Ok(()), Ok(())),
                "{url} {base}"
            );
            assert_eq!(ServiceUrl::parse(url).unwrap().resolve(base).as_deref(), expect);
        }
    }

    #[test]
    fn neither_a_definition_nor_its_input_chooses_the_host() {
        for url in [
            "service://{input.a}/x",
            "service://a:80/x",
            "service://a@b/",
            "service://a?topic={input.t}",
        ] {
            assert!(check_url(url).is_err(), "{url}");
        }
        for base in [
            "h:1",
            "service://b",
            "http://u:p@h",
            "http://h/{input.a}",
            "http://h?a",
            "redis://h?stream=s",
        ] {
            assert!(check_service("a", base).is_err(), "{base}");
        }
    }
}
