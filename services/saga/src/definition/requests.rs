//! The URLs, methods and headers of a step.

use super::{INPUT, Kind, ServiceUrl, Step, StepProblem, check_paths};
use crate::json::Json;
use crate::template::{self, HeaderPart, Scope};
use quorate_idempotency::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const HEADERS_MAX: usize = 16;
/// Each scheme with its usual port. The first two are those of HTTP.
const SCHEMES: [(&str, u16); 6] = [
    ("http", 80),
    ("https", 443),
    ("kafka", 9092),
    ("kafkas", 9092),
    ("redis", 6379),
    ("rediss", 6379),
];
/// The starts of the headers that belong to the saga.
const OWN_PREFIXES: [&str; 2] = ["saga-", "webhook-"];
/// Those that belong to the connection, and the fields of every event.
const OWN_HEADERS: [&str; 14] = [
    "host",
    "content-length",
    "transfer-encoding",
    "connection",
    "upgrade",
    "te",
    "expect",
    "idempotency-key",
    "traceparent",
    "id",
    "aggregateid",
    "aggregatetype",
    "payload",
    "keep-alive",
];
/// Headers whose values are always secret.
const SECRET_HEADERS: [&str; 4] = ["authorization", "proxy-authorization", "cookie", "x-api-key"];

quorate_types::named! {
    /// The method of a request.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "UPPERCASE")]
    pub enum Method (name) {
        Post = "POST",
        Put = "PUT",
        Patch = "PATCH",
        Delete = "DELETE",
        Get = "GET",
    }
}

/// What a step sends. It lacks the headers, which can contain secrets.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct StepRequest {
    pub method: Method,
    pub url: String,
    pub body: Option<Json>,
}

/// Whether a URL names a Kafka topic or a Redis stream.
pub(crate) fn is_broker(url: &str) -> bool {
    if let Some(service) = ServiceUrl::parse(url) {
        return service.scheme() != "http";
    }
    url.split_once("://")
        .is_some_and(|(scheme, _)| SCHEMES[2..].iter().any(|(known, _)| *known == scheme))
}

/// The hosts of a URL with their ports. Only a broker can have several. `None` if one is invalid,
/// or not fixed: the input of a saga must not send requests anywhere else.
pub(crate) fn hosts_of(url: &str) -> Option<Vec<(&str, u16)>> {
    let (scheme, rest) = url.split_once("://")?;
    let (_, usual_port) = SCHEMES.into_iter().find(|(known, _)| *known == scheme)?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    let mut hosts = Vec::new();
    for address in rest.split(['/', '?']).next()?.split(',') {
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (address, usual_port),
        };
        hosts.push((
            Some(host).filter(|host| !host.is_empty() && address.bytes().all(is_plain))?,
            port,
        ));
    }
    (hosts.len() == 1 || is_broker(url)).then_some(hosts)
}

pub(super) fn check_url(url: &str) -> Result<(), StepProblem> {
    if is_broker(url) {
        return check_broker(url);
    }
    if is_valid(url) { Ok(()) } else { Err(StepProblem::Url(url.to_owned())) }
}

/// A URL that has the same mistakes, and names no service.
fn with_host(url: &str) -> String {
    ServiceUrl::parse(url).map_or_else(|| url.to_owned(), |service| service.example())
}

/// The query of a stream's URL without a valid `&max-len=NUMBER` at its end.
fn without_cap(query: &str) -> &str {
    match query.rsplit_once("&max-len=") {
        Some((rest, max_len)) if max_len.parse::<u64>().is_ok_and(|max_len| max_len > 0) => rest,
        _ => query,
    }
}

fn is_valid(url: &str) -> bool {
    hosts_of(&with_host(url)).is_some()
        && url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
}

fn check_broker(written: &str) -> Result<(), StepProblem> {
    let url = &with_host(written);
    let name = match url.split_once('?') {
        Some((_, query)) if url.starts_with("redis") => without_cap(query).strip_prefix("stream="),
        Some((topic, "sasl=plain" | "sasl=scram-sha-256" | "sasl=scram-sha-512")) => {
            topic.splitn(4, '/').nth(3)
        }
        None if url.starts_with("kafka") => url.splitn(4, '/').nth(3),
        _ => None,
    };
    let has_name = name.is_some_and(|name| !name.is_empty() && !name.contains('&'));
    let is_fixed = is_broker(url) && is_valid(url) && !url.contains('{');
    if has_name && is_fixed { Ok(()) } else { Err(StepProblem::Broker(written.to_owned())) }
}

impl Step {
    /// `known` says whether a placeholder has a value when the step starts.
    pub(super) fn check_requests(&self, known: impl Fn(&str) -> bool) -> Result<(), StepProblem> {
        self.replies.as_deref().map_or(Ok(()), check_broker)?;
        let call = (self.kind != Kind::Wait).then_some(&self.call);
        for (url, method) in [(call, self.method), (self.undo.as_ref(), self.undo_method)] {
            url.map_or(Ok(()), |url| check_url(url))?;
            if method.is_some() && url.is_none_or(|url| is_broker(url)) {
                return Err(StepProblem::NotHttp);
            }
        }
        for (at, (name, value)) in self.headers.iter().enumerate() {
            let lowercase = name.to_ascii_lowercase();
            let paths = template::paths(value)?;
            let is_own = OWN_HEADERS.contains(&&*lowercase)
                || OWN_PREFIXES.iter().any(|prefix| lowercase.starts_with(prefix));
            let is_name = !name.is_empty()
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
            if at >= HEADERS_MAX
                || is_own
                || !is_name
                || !template::fits_header(name)
                || !template::fits_header(value)
            {
                return Err(StepProblem::Header(name.clone()));
            }
            if paths.is_empty() && SECRET_HEADERS.contains(&&*lowercase) {
                return Err(StepProblem::PlainSecret(name.clone()));
            }
            // Everybody who reads the topic would get it.
            let is_secret = |path: &str| template::secret_of(path).is_some();
            if paths.iter().any(|path| is_secret(path))
                && call.into_iter().chain(&self.undo).any(|url| is_broker(url))
            {
                return Err(StepProblem::NotHttp);
            }
            check_paths(&paths, |path| known(path) || is_secret(path))?;
        }
        Ok(())
    }

    pub(crate) fn url_of(&self, operation: Operation) -> &str {
        match operation {
            Operation::Action => &self.call,
            Operation::Compensation => self.undo.as_deref().unwrap_or_default(),
        }
    }

    /// The request with the values of a saga.
    ///
    /// # Errors
    /// If a placeholder has no value.
    pub(crate) fn request(
        &self,
        operation: Operation,
        scope: &impl Scope,
    ) -> Result<StepRequest, String> {
        let url = template::url(self.url_of(operation), scope)?;
        let method = if operation == Operation::Action { self.method } else { self.undo_method };
        let method = method.unwrap_or(Method::Post);
        let body = match (self.body_of(operation), method) {
            (_, Method::Get | Method::Delete) => None,
            (Some(body), _) => Some(template::value(body, scope)?),
            (None, _) => scope.root(INPUT).cloned(),
        };
        Ok(StepRequest { method, url, body })
    }

    /// The headers, with all values but those of secrets.
    pub(crate) fn filled_headers(
        &self,
        scope: &impl Scope,
    ) -> Result<Vec<(String, Vec<HeaderPart>)>, String> {
        self.headers
            .iter()
            .map(|(name, value)| Ok((name.clone(), template::header(value, scope)?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{StepProblem, check_url};
    use crate::definition::{Definition, DefinitionError};

    #[test]
    fn the_host_is_fixed() {
        let valid = "http://a https://a.example:8080/x?y={input.z} http://[::1]:80/ http://[::1] kafka://a:1,b/t \
                     rediss://a/2?stream=s redis://a?stream=s&max-len=9 kafkas://a/t?sasl=scram-sha-512";
        valid.split(' ').for_each(|url| assert_eq!(check_url(url), Ok(())));
        let invalid = "http://{input.host}/x|http://user@a/x|ftp://a/x|http:///x|http://a/x y|http://a/x#y|http://a,b/|\
                       http://a:70000|http://a:+80|kafka://a|kafka://a/|kafka://a/{input.t}|redis://a|redis://:pw@a?stream=s|\
                       kafka://a/t?sasl=other|kafka://a/?sasl=plain|redis://a/1?sasl=plain|redis://a?stream=s&max-len=0";
        invalid.split('|').for_each(|url| assert!(check_url(url).is_err(), "{url}"));
    }

    #[test]
    fn a_secret_is_only_in_a_header_of_a_request() {
        let check = |call: &str, rest: &str, expect: Option<StepProblem>| {
            let text = format!(
                "[saga]\nname = 'a'\n[[step]]\nname = 'a'\nkind = 'pivot'\ncall = '{call}'\n{rest}"
            );
            let expect =
                expect.map(|problem| DefinitionError::Step { step: "a".to_owned(), problem });
            assert_eq!(Definition::parse(&text).err(), expect, "{text}");
        };
        let http = "http://a/";
        let bearer = "headers = { Authorization = 'Bearer {secret.token}' }";
        let unknown = Some(StepProblem::UnknownPlaceholder("secret".to_owned()));
        check(http, &format!("method = 'PUT'\n{bearer}"), None);
        check("kafka://a/t", bearer, Some(StepProblem::NotHttp));
        check("kafka://a/t", "method = 'PUT'", Some(StepProblem::NotHttp));
        check("http://a/{secret.token}", "", unknown.clone());
        check(http, "body = '{secret.token}'", unknown);
        check(
            http,
            "headers = { Cookie = 'x' }",
            Some(StepProblem::PlainSecret("Cookie".to_owned())),
        );
        for name in ["Host", "saga-epoch", "a b"] {
            check(
                http,
                &format!("headers = {{ '{name}' = 'x' }}"),
                Some(StepProblem::Header(name.to_owned())),
            );
        }
    }
}
