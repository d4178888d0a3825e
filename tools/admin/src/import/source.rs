//! Where to import from: `redis://USER:PASSWORD@HOST:PORT`, or `etcd://HOST:PORT,HOST:PORT`.

use percent_encoding::percent_decode_str;
use quorate_client::User;
use quorate_command::failure::Failure;
use quorate_tls::{Identity, TlsOptions};
use std::path::PathBuf;
use std::str::FromStr;

/// What the source is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Redis,
    Etcd,
}

/// A parsed URL.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub kind: Kind,
    pub is_encrypted: bool,
    pub user: Option<User>,
    /// At least one.
    pub addresses: Vec<String>,
    /// The only database of a Redis that is imported.
    pub database: Option<u16>,
}

/// The URL schemes, what they mean, and the usual port.
const SCHEMES: [(&str, Kind, bool, u16); 6] = [
    ("redis", Kind::Redis, false, 6379),
    ("rediss", Kind::Redis, true, 6379),
    ("valkey", Kind::Redis, false, 6379),
    ("valkeys", Kind::Redis, true, 6379),
    ("etcd", Kind::Etcd, false, 2379),
    ("etcds", Kind::Etcd, true, 2379),
];

impl FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Source, String> {
        let usage = || "use redis://HOST:PORT or etcd://HOST:PORT".to_owned();
        let (scheme, rest) = text.split_once("://").ok_or_else(usage)?;
        let over_socket = scheme
            .strip_suffix("+unix")
            .filter(|plain| ["redis", "valkey", "etcd"].contains(plain));
        let known = SCHEMES.into_iter().find(|(name, ..)| *name == over_socket.unwrap_or(scheme));
        let (_, kind, is_encrypted, port) = known.ok_or_else(usage)?;
        let (user, hosts) = match rest.rsplit_once('@') {
            Some((user, hosts)) => (Some(user_of(user)?), hosts),
            None => (None, rest),
        };
        if over_socket.is_some() {
            return Ok(Source {
                kind,
                is_encrypted,
                user,
                database: None,
                addresses: vec![format!("unix://{hosts}")],
            });
        }
        let (hosts, path) = hosts.split_once('/').unwrap_or((hosts, ""));
        let database = path.parse().ok().filter(|_| kind == Kind::Redis);
        if hosts.is_empty() || database.is_none() && !path.is_empty() {
            return Err(usage());
        }
        let has_port =
            |host: &str| host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let address =
            |host: &str| if has_port(host) { host.to_owned() } else { format!("{host}:{port}") };
        Ok(Source {
            kind,
            is_encrypted,
            user,
            database,
            addresses: hosts.split(',').map(address).collect(),
        })
    }
}

fn user_of(text: &str) -> Result<User, String> {
    let (name, password) =
        text.split_once(':').ok_or("a user needs a password: NAME:PASSWORD@HOST")?;
    let decoded = |text: &str| {
        let decoded = percent_decode_str(text).decode_utf8();
        decoded.map(|text| text.into_owned()).map_err(|_| "the user is not valid UTF-8".to_owned())
    };
    Ok(User { name: decoded(name)?, password: decoded(password)? })
}

#[derive(clap::Args, Default, PartialEq, Debug)]
pub(super) struct SourceTls {
    /// CA bundle to verify the source with [default: the system's]
    #[arg(long = "source-cacert", value_name = "FILE")]
    trusted_ca: Option<PathBuf>,
    /// Client certificate for the source
    #[arg(long, value_name = "FILE", requires = "source_key")]
    pub source_cert: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    source_key: Option<PathBuf>,
}

impl Source {
    /// The TLS options, if the URL demands TLS.
    pub(super) fn tls(&self, files: &SourceTls) -> Result<Option<TlsOptions>, Failure> {
        let trusted_ca = files.trusted_ca.clone();
        let pair = files.source_cert.clone().zip(files.source_key.clone());
        let identity = pair.map(|(cert, key)| Identity { cert, key });
        if !self.is_encrypted && (trusted_ca.is_some() || identity.is_some()) {
            let what = "--source-cacert and --source-cert need a source with TLS: rediss://, valkeys:// or etcds://";
            return Err(Failure::Usage(what.to_owned()));
        }
        Ok(self.is_encrypted.then(|| TlsOptions { identity, trusted_ca, ..TlsOptions::default() }))
    }
}

#[cfg(test)]
mod tests {
    use super::{Kind, Source};

    #[test]
    fn a_url_names_servers_and_a_user() {
        let source = |text: &str| text.parse::<Source>();
        let redis = source("redis://:p%40ss@10.0.0.1").unwrap();
        let user = redis.user.map(|user| (user.name, user.password));
        assert_eq!(
            (redis.kind, redis.addresses, redis.is_encrypted),
            (Kind::Redis, vec!["10.0.0.1:6379".into()], false)
        );
        assert_eq!(user, Some((String::new(), "p@ss".to_owned())));
        let etcd = source("etcds://a:1,b").unwrap();
        assert_eq!(
            (etcd.kind, etcd.addresses, etcd.is_encrypted),
            (Kind::Etcd, vec!["a:1".into(), "b:2379".into()], true)
        );
        assert_eq!(source("valkey://a").unwrap().kind, Kind::Redis);
        assert_eq!(source("redis://a:1/3").unwrap().database, Some(3));
        for wrong in [
            "etcd://a/3",
            "127.0.0.1:6379",
            "http://a",
            "redis://",
            "redis://a/b/c",
            "redis://ann@a",
        ] {
            assert!(source(wrong).is_err(), "{wrong}");
        }
    }
}
