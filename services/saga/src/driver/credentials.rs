//! Which hosts a node may call, and how it authenticates there.
//!
//! **Problem.** Whoever may save a definition chooses where requests go. **Idea.** Secrets are in a file on each node,
//! and each belongs to a host. So no API, backup or log of the store contains one, and no definition can send one
//! elsewhere.

use quorate_http::{HttpClient, Signer};
use quorate_tls::{Identity, TlsOptions};
use quorate_types::SharedSort;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the file is read again.
const READ_INTERVAL: Duration = Duration::from_secs(5);
/// A shorter secret can be a part of a response by chance.
const HIDDEN_LEN_MIN_BYTES: usize = 8;

/// `HOST:PORT`, `HOST` for all its ports, or `*` for all hosts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostPattern {
    host: Option<String>,
    port: Option<u16>,
}

impl HostPattern {
    pub const ALL: HostPattern = HostPattern { host: None, port: None };

    pub(crate) fn matches(&self, (host, port): (&str, u16)) -> bool {
        self.host.as_ref().is_none_or(|expected| expected.eq_ignore_ascii_case(host))
            && self.port.is_none_or(|expected| expected == port)
    }
}

impl FromStr for HostPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<HostPattern, String> {
        let wrong = || format!("{text:?} is neither HOST:PORT, HOST nor *");
        let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((host, port)) => (host, Some(port.parse().map_err(|_| wrong())?)),
            None => (text, None),
        };
        let is_plain = |byte: u8| {
            byte.is_ascii_alphanumeric()
                || b"-._".contains(&byte)
                || (host.starts_with('[') && b"[:]".contains(&byte))
        };
        match host {
            "*" => Ok(HostPattern { host: None, port }),
            _ if !host.is_empty() && host.bytes().all(is_plain) => {
                Ok(HostPattern { host: Some(host.to_owned()), port })
            }
            _ => Err(wrong()),
        }
    }
}

/// A table of the file.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct Declared {
    secrets: BTreeMap<String, String>,
    signing_key: Option<String>,
    cacert: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    user: Option<String>,
    password: Option<String>,
}

/// What a node has for one host. It has no `Debug`, so that no log can show it.
#[derive(Default)]
pub(crate) struct Credentials {
    pub(crate) secrets: BTreeMap<String, String>,
    pub(crate) signer: Option<Signer>,
    pub(crate) tls: TlsOptions,
    pub(crate) client: HttpClient,
    /// The user and the password for a broker.
    pub(crate) login: Option<(String, String)>,
}

impl Credentials {
    /// Paths are relative to `dir`.
    fn new(declared: Declared, dir: &Path) -> Result<Credentials, String> {
        let Declared { secrets, signing_key, cacert, cert, key, user, password } = declared;
        let [cacert, cert, key] = [cacert, cert, key].map(|path| path.map(|path| dir.join(path)));
        for path in [&cacert, &cert, &key].into_iter().flatten() {
            std::fs::File::open(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        }
        if cert.is_some() != key.is_some() || (user.is_some() && password.is_none()) {
            return Err("`cert` and `key` belong together, and `user` needs `password`".to_owned());
        }
        if let Some((name, _)) = secrets.iter().find(|(_, value)| !crate::template::fits_header(value)) {
            return Err(format!("the secret {name} is too long for a header, or not printable ASCII"));
        }
        let signer =
            signing_key.map(|text| text.parse::<Signer>()).transpose().map_err(|error| error.to_string())?;
        let identity = cert.zip(key).map(|(cert, key)| Identity { cert, key });
        let tls = TlsOptions { identity, trusted_ca: cacert, ..TlsOptions::default() };
        let client = HttpClient::new(tls.clone(), CONNECT_TIMEOUT);
        let login = password.map(|password| (user.unwrap_or_default(), password));
        Ok(Credentials { secrets, signer, tls, client, login })
    }

    /// A response as JSON, without the secrets that it repeats. Records contain responses.
    pub(crate) fn hidden(&self, response: &[u8]) -> String {
        let secrets = self.secrets.values().filter(|secret| secret.len() >= HIDDEN_LEN_MIN_BYTES);
        // The same text can have different escapes.
        let canonical = serde_json::from_slice::<crate::Json>(response).unwrap_or_default().to_string();
        secrets.fold(canonical, |text, secret| {
            let quoted = serde_json::Value::from(secret.as_str()).to_string();
            text.replace(&quoted[1..quoted.len() - 1], "[secret]").replace(secret, "[secret]")
        })
    }
}

/// The credentials for all hosts. They follow their file, so secrets can be replaced without a restart.
pub(crate) struct CredentialsFile {
    /// The path, the content that was read last, and when.
    source: Option<(PathBuf, String, Instant)>,
    by_host: Vec<(HostPattern, Arc<Credentials>)>,
    none: Arc<Credentials>,
}

fn parse(text: &str, dir: &Path) -> Result<Vec<(HostPattern, Arc<Credentials>)>, String> {
    let tables: BTreeMap<String, Declared> = toml::from_str(text).map_err(|error| {
        // The whole error would quote the line.
        let line = text.bytes().take(error.span().map_or(0, |span| span.start)).filter(|byte| *byte == b'\n').count() + 1;
        format!(
            "line {line} is not valid. A table such as [\"payments:8443\"] can have `secrets`, `signing_key`, `cacert`, `cert`, \
             `key`, `user` and `password`"
        )
    })?;
    let table = |(host, declared): (String, Declared)| {
        let credentials = Credentials::new(declared, dir).map_err(|why| format!("{host}: {why}"))?;
        Ok((host.parse()?, Arc::new(credentials)))
    };
    let mut by_host: Vec<(HostPattern, _)> = tables.into_iter().map(table).collect::<Result<_, String>>()?;
    by_host.shared_sort_by_key(|(pattern, _)| (pattern.host.is_none(), pattern.port.is_none()));
    Ok(by_host)
}

impl CredentialsFile {
    /// # Errors
    /// What is wrong with the file. The text contains no secret.
    pub(crate) fn open(path: Option<PathBuf>) -> Result<CredentialsFile, String> {
        let source = path.map(|path| (path, String::new(), Instant::now()));
        let mut file = CredentialsFile { source, by_host: Vec::new(), none: Arc::default() };
        file.read().map(|()| file)
    }

    fn read(&mut self) -> Result<(), String> {
        let Some((path, known, read_at)) = &mut self.source else { return Ok(()) };
        *read_at = Instant::now();
        let text = std::fs::read_to_string(&path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        if text != *known {
            self.by_host = parse(&text, path.parent().unwrap_or(path))
                .map_err(|why| format!("{}: {why}", path.display()))?;
            *known = text;
        }
        Ok(())
    }

    /// Those of the most exact table that matches all these hosts.
    pub(crate) fn of(&mut self, hosts: &[(&str, u16)]) -> Arc<Credentials> {
        if self.source.as_ref().is_some_and(|(.., read_at)| read_at.elapsed() >= READ_INTERVAL)
            && let Err(error) = self.read()
        {
            tracing::warn!(error, "sagas keep their previous credentials");
        }
        let table = |host| {
            self.by_host
                .iter()
                .find(|(pattern, _)| pattern.matches(host))
                .map_or(&self.none, |(_, found)| found)
        };
        let first = hosts.first().map_or(&self.none, |host| table(*host));
        // A list of brokers must not be a way to send a password to another host.
        let is_shared = hosts.iter().all(|host| table(*host).login == first.login);
        if is_shared { first } else { &self.none }.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::{CredentialsFile, HostPattern};

    #[test]
    fn a_pattern_can_have_a_port() {
        let check = |text: &str, expect: [bool; 4]| {
            let pattern: HostPattern = text.parse().unwrap();
            assert_eq!(
                [("a", 80), ("A", 81), ("b", 80), ("[::1]", 80)].map(|host| pattern.matches(host)),
                expect,
                "{text}"
            );
        };
        check("*", [true; 4]);
        check("a", [true, true, false, false]);
        check("a:80", [true, false, false, false]);
        check("[::1]:80", [false, false, false, true]);
        for text in ["", "a:", "a:x", "http://a", "a/b", "::1", "*.a"] {
            assert!(text.parse::<HostPattern>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_secret_belongs_to_its_host() {
        let dir = tempfile::tempdir().unwrap();
        let open = |text: &str| {
            std::fs::write(dir.path().join("file"), text).unwrap();
            CredentialsFile::open(Some(dir.path().join("file")))
        };
        let mut file =
            open("[a]\nsecrets.t = 'all'\n['a:81']\nsecrets.t = 'se\"same-81'\npassword = 'p'").unwrap();
        let found = [("a", 80), ("a", 81), ("b", 81)].map(|host| file.of(&[host]).secrets.get("t").cloned());
        assert_eq!(found, [Some("all".to_owned()), Some("se\"same-81".to_owned()), None]);
        assert!(file.of(&[("a", 81), ("b", 81)]).login.is_none());
        assert_eq!(file.of(&[("a", 81)]).hidden(br#"["no se\"same\u002D81"]"#), r#"["no [secret]"]"#);
        for text in [
            "[a]\nsecrets = 'sesame'",
            "[a]\nsigning_key = 'sesame'",
            "[a]\npassword = sesame",
            "[a]\ncert = 'file'",
        ] {
            assert!(!open(text).err().expect(text).contains("sesame"), "{text}");
        }
        assert!(
            file.read().is_err() && file.of(&[("a", 80)]).secrets.len() == 1,
            "a broken file changes nothing"
        );
        open("[a]\nsecrets.t = 'new'").unwrap();
        assert!(file.read().is_ok() && file.of(&[("a", 81)]).secrets["t"] == "new");
    }
}
