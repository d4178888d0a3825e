//! URLs that can name several servers: `SCHEME://USER:PASSWORD@HOST:PORT,HOST:PORT/PATH?QUERY`.

use percent_encoding::percent_decode_str;

pub(crate) struct ServerUrl<'a> {
    pub scheme: &'a str,
    /// The user and the password. Without a colon, there is only a password.
    pub login: Option<(String, String)>,
    /// At least one, each with its port.
    pub addresses: Vec<String>,
    /// Without the slash.
    pub path: &'a str,
    pub query: &'a str,
}

impl ServerUrl<'_> {
    pub fn parse(url: &str, usual_port: u16) -> Result<ServerUrl<'_>, &'static str> {
        let (scheme, rest) = url.split_once("://").ok_or("this is not a URL")?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, hosts) = match authority.rsplit_once('@') {
            Some((login, hosts)) => (Some(login), hosts),
            None => (None, authority),
        };
        let login = login.map(user_and_password);
        let address = |host: &str| match host.rsplit_once(':') {
            _ if host.is_empty() => Err("the URL has no host"),
            Some(("", _)) => Err("the URL has no host"),
            // The colons of an IPv6 address are in brackets.
            Some((_, port)) if !port.ends_with(']') => match port.parse::<u16>() {
                Ok(_) => Ok(host.to_owned()),
                Err(_) => Err("a port must be a number up to 65535"),
            },
            _ => Ok(format!("{host}:{usual_port}")),
        };
        let addresses = hosts.split(',').map(address).collect::<Result<_, _>>()?;
        Ok(ServerUrl { scheme, login, addresses, path, query })
    }
}

/// Decodes the part of a URL before the `@`. Without a colon, there is only a password.
pub(crate) fn user_and_password(login: &str) -> (String, String) {
    let (user, password) = login.split_once(':').unwrap_or(("", login));
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    (decoded(user), decoded(password))
}

/// The URL of a Redis server without its option `max-len`, and the value of this option.
pub(crate) fn split_cap(url: &str) -> Result<(&str, Option<u64>), &'static str> {
    let Some((server, query)) = url.split_once('?') else { return Ok((url, None)) };
    match query.strip_prefix("max-len=").map(str::parse) {
        Some(Ok(max_len @ 1..)) => Ok((server, Some(max_len))),
        _ => Err(
            "the only option in the URL of a Redis server is max-len=NUMBER, with a number of at least 1",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::ServerUrl;

    #[test]
    fn urls_name_servers() {
        let check = |url: &str, expect: Result<&str, &str>| {
            let parsed = ServerUrl::parse(url, 9).map(|url| url.addresses.join(" "));
            assert_eq!(parsed.as_deref().map_err(|error| *error), expect, "{url}");
        };
        check("redis://a", Ok("a:9"));
        check("redis://ann:p,w@a:1,b/3?x=,", Ok("a:1 b:9"));
        check("redis://[::1],[::1]:2", Ok("[::1]:9 [::1]:2"));
        check("redis://a,", Err("the URL has no host"));
        check("redis://:6379", Err("the URL has no host"));
        check("redis://a:70000", Err("a port must be a number up to 65535"));
        check("a:1", Err("this is not a URL"));
    }

    #[test]
    fn a_url_can_have_a_cap() {
        assert_eq!(super::split_cap("redis://a/1"), Ok(("redis://a/1", None)));
        assert_eq!(super::split_cap("redis://a/1?max-len=5"), Ok(("redis://a/1", Some(5))));
        for query in ["max-len=0", "max-len=", "max-len=5&x", "maxlen=5"] {
            assert!(super::split_cap(&format!("redis://a?{query}")).is_err(), "{query}");
        }
    }
}
