//! The addresses of the servers.

use std::net::ToSocketAddrs;

use quorate_tls::{Connector, HTTP_2, certificate_host, socket_path};

use super::{BenchError, Options};

/// One server.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// An IP address with its port, or the URL of a Unix socket.
    pub(super) address: String,
    /// With TLS: the expected name in the certificate, and the connector.
    pub(super) secure: Option<(String, Connector)>,
}

impl Target {
    pub(super) fn authority(&self) -> &str {
        if socket_path(&self.address).is_some() { "localhost" } else { &self.address }
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.secure.is_some() { "https" } else { "http" }
    }
}

/// Resolves the endpoints, and reads the certificates if one of them uses TLS.
///
/// # Errors
/// [`BenchError::BadEndpoint`], [`BenchError::Tls`].
pub(super) fn resolve(options: &Options) -> Result<Vec<Target>, BenchError> {
    let mut connector = None;
    let mut targets = Vec::new();
    for endpoint in &options.endpoints {
        let bad = || BenchError::BadEndpoint { endpoint: endpoint.clone() };
        let (is_secure, text) = match endpoint.split_once("://") {
            Some(("https", text)) => (true, text),
            Some(("http", text)) => (false, text),
            Some((scheme @ ("unix" | "unixs"), _)) => (scheme == "unixs", endpoint.as_str()),
            Some(_) => return Err(bad()),
            None => (options.tls.is_some(), endpoint.as_str()),
        };
        let address = match socket_path(text) {
            Some(_) => text.to_owned(),
            None => text
                .to_socket_addrs()
                .ok()
                .and_then(|mut all| all.next())
                .ok_or_else(bad)?
                .to_string(),
        };
        let mut secure = None;
        if is_secure {
            let connector = match &connector {
                Some(connector) => connector,
                None => connector
                    .insert(Connector::new(&options.tls.clone().unwrap_or_default(), HTTP_2)?),
            };
            secure = Some((certificate_host(text).to_owned(), connector.clone()));
        }
        targets.push(Target { address, secure });
    }
    Ok(targets)
}

#[cfg(test)]
mod tests {
    use quorate_tls::TlsOptions;

    use super::{Options, resolve};

    #[test]
    fn tls_is_chosen_by_scheme_or_by_its_options() {
        let check = |endpoint: &str, has_options: bool, expect: Option<&str>| {
            let tls =
                has_options.then(|| TlsOptions { skip_verify: true, ..TlsOptions::default() });
            let options =
                Options { endpoints: vec![endpoint.to_owned()], tls, ..Options::default() };
            let found = resolve(&options).ok().map(|targets| targets[0].scheme());
            assert_eq!(found, expect, "{endpoint}");
        };
        check("127.0.0.1:1", false, Some("http"));
        check("127.0.0.1:1", true, Some("https"));
        check("http://127.0.0.1:1", true, Some("http"));
        check("https://127.0.0.1:1", true, Some("https"));
        check("ftp://127.0.0.1:1", false, None);
        check("nonsense", false, None);
    }
}
