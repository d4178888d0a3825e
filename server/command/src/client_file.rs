//! The file `client.env`, which `quorate init` writes for the machine of each node.
//!
//! **Problem:** the advice of `quorate status` must run in a fresh shell on that machine.
//! **Idea:** a command that names no other cluster reads the file itself.
//! **Invariant:** its password goes only to its own cluster, as its own authority identifies it.

use quorate_tls::{Identity, TlsOptions};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Where the machine of a node has it.
pub(crate) const CLIENT_FILE: &str = "/etc/quorate/client.env";

/// The variables in it that `quorate` reads.
#[derive(Debug)]
pub(crate) struct ClientFile {
    /// At least one.
    pub endpoints: Vec<String>,
    pub user: Option<String>,
    pub password: Option<String>,
    /// `None` if the cluster has no TLS.
    pub tls: Option<TlsOptions>,
}

impl ClientFile {
    /// Reads lines of the form `NAME=VALUE`. `None` if they name no endpoint.
    pub(crate) fn parse(text: &str) -> Option<ClientFile> {
        let assignments = text.lines().filter_map(|line| line.trim().split_once('='));
        let variables: BTreeMap<&str, &str> = assignments.collect();
        let value = |name: &str| variables.get(name).map(|value| unquoted(value));
        let path = |name: &str| value(name).map(PathBuf::from);

        let endpoints = value("QUORATE_ENDPOINTS").filter(|list| !list.is_empty())?;
        let endpoints: Vec<String> = endpoints.split(',').map(str::to_owned).collect();

        let identity =
            path("QUORATE_CERT").zip(path("QUORATE_KEY")).map(|(cert, key)| Identity { cert, key });
        let tls =
            TlsOptions { identity, trusted_ca: path("QUORATE_CACERT"), ..TlsOptions::default() };
        let has_tls = tls != TlsOptions::default()
            || endpoints.iter().any(|endpoint| endpoint.starts_with("https://"));

        Some(ClientFile {
            endpoints,
            user: value("QUORATE_USER"),
            password: value("QUORATE_PASSWORD"),
            tls: has_tls.then_some(tls),
        })
    }

    /// Whether it lists `endpoint`. That may lack the scheme, because [`ClientFile::tls`] adds it.
    pub(crate) fn lists(&self, endpoint: &str) -> bool {
        self.endpoints
            .iter()
            .any(|listed| listed == endpoint || listed.strip_prefix("https://") == Some(endpoint))
    }
}

/// The first word of `text`, as a shell reads it. Nothing is expanded.
fn unquoted(text: &str) -> String {
    let mut word = String::new();
    let mut open_quote = None;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (open_quote, letter) {
            (None, ' ' | '\t') => break,
            (None, '\'' | '"') => open_quote = Some(letter),
            (None, '\\') => word.extend(letters.next()),
            (Some(quote), _) if quote == letter => open_quote = None,
            _ => word.push(letter),
        }
    }
    word
}

#[cfg(test)]
mod tests {
    use super::unquoted;

    #[test]
    fn values_are_read_as_by_a_shell() {
        for (text, expect) in [
            ("root:a=b", "root:a=b"),
            (r"root:'it'\''s a \ #'", r"root:it's a \ #"),
            ("\"a b\"    # a comment", "a b"),
        ] {
            assert_eq!(unquoted(text), expect);
        }
    }
}
