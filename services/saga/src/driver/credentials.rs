//! Which hosts a node may call, and how it authenticates there.
//!
//! **Problem.** Whoever may save a definition chooses where requests go. **Idea.** Secrets are in a
//! file on each node, and each belongs to a host and to a keyspace or its definitions. So no API,
//! backup or log of the store contains one, and no definition can send one elsewhere, or use that
//! of another team.

use quorate_http::{HttpClient, Signer};
use quorate_tls::{Identity, TlsOptions};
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
/// The keyspace of a table that names only definitions.
const DEFAULT_KEYSPACE: &str = "default";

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

/// Whose sagas a driver has.
#[derive(Clone)]
pub struct Team {
    pub keyspace: String,
    /// Whether access control is enabled at the moment.
    pub has_users: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl std::fmt::Debug for Team {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Team").field("keyspace", &self.keyspace).finish_non_exhaustive()
    }
}

/// The definition that wants to call a host.
pub(crate) struct Owner<'a> {
    keyspace: &'a str,
    definition: &'a str,
    /// Without access control, everybody can change every definition, so an owner would protect
    /// nothing.
    has_users: bool,
}

impl<'a> Owner<'a> {
    pub(crate) fn new(team: Option<&'a Team>, definition: &'a str) -> Owner<'a> {
        let keyspace = team.map_or(DEFAULT_KEYSPACE, |team| &team.keyspace);
        Owner { keyspace, definition, has_users: team.is_some_and(|team| (team.has_users)()) }
    }
}

/// A table of the file.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct Declared {
    keyspace: Option<String>,
    definitions: Option<Vec<String>>,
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
        let Declared { secrets, signing_key, cacert, cert, key, user, password, .. } = declared;
        let [cacert, cert, key] = [cacert, cert, key].map(|path| path.map(|path| dir.join(path)));
        for path in [&cacert, &cert, &key].into_iter().flatten() {
            std::fs::File::open(path)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        }
        if cert.is_some() != key.is_some() || (user.is_some() && password.is_none()) {
            return Err("`cert` and `key` belong together, and `user` needs `password`".to_owned());
        }
        if let Some((name, _)) =
            secrets.iter().find(|(_, value)| !crate::template::fits_header(value))
        {
            return Err(format!(
                "the secret {name} is too long for a header, or not printable ASCII"
            ));
        }
        let signer = signing_key
            .map(|text| text.parse::<Signer>())
            .transpose()
            .map_err(|error| error.to_string())?;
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
        let canonical =
            serde_json::from_slice::<crate::Json>(response).unwrap_or_default().to_string();
        secrets.fold(canonical, |text, secret| {
            let quoted = serde_json::Value::from(secret.as_str()).to_string();
            text.replace(&quoted[1..quoted.len() - 1], "[secret]").replace(secret, "[secret]")
        })
    }
}

/// The credentials for a host, and who may use them.
struct Table {
    host: HostPattern,
    keyspace: Option<String>,
    definitions: Option<Vec<String>>,
    credentials: Arc<Credentials>,
}

impl Table {
    fn has_owner(&self) -> bool {
        self.keyspace.is_some() || self.definitions.is_some()
    }

    fn is_for(&self, owner: &Owner<'_>) -> bool {
        if !self.has_owner() {
            let Credentials { secrets, signer, tls, login, .. } = &*self.credentials;
            let is_public =
                secrets.is_empty() && signer.is_none() && tls.identity.is_none() && login.is_none();
            return is_public || !owner.has_users;
        }
        let is_listed = |names: &Vec<String>| names.iter().any(|name| name == owner.definition);
        self.keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE) == owner.keyspace
            && self.definitions.as_ref().is_none_or(is_listed)
    }
}

/// The credentials for all hosts. They follow their file, so secrets can be replaced without a
/// restart.
pub(crate) struct CredentialsFile {
    /// The path, the content that was read last, and when.
    source: Option<(PathBuf, String, Instant)>,
    /// The most exact host first, and for each host, the most exact owner.
    tables: Vec<Table>,
    none: Arc<Credentials>,
}

fn parse(text: &str, dir: &Path) -> Result<Vec<Table>, String> {
    // The errors of the library would quote the line.
    let invalid = |place: String| {
        format!(
            "{place} is not valid. A table such as [\"payments:8443\"] can have `keyspace`, `definitions`, `secrets`, \
             `signing_key`, `cacert`, `cert`, `key`, `user` and `password`"
        )
    };
    let by_host: toml::Table = toml::from_str(text).map_err(|error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        invalid(format!("line {}", before.filter(|byte| *byte == b'\n').count() + 1))
    })?;
    let mut tables = Vec::new();
    for (host, value) in by_host {
        let values = if let toml::Value::Array(values) = value { values } else { vec![value] };
        for value in values {
            let mut declared: Declared =
                value.try_into().map_err(|_| invalid(format!("the table for {host}")))?;
            let keyspace = declared.keyspace.take();
            let definitions = declared.definitions.take();
            let credentials =
                Arc::new(Credentials::new(declared, dir).map_err(|why| format!("{host}: {why}"))?);
            tables.push(Table { host: host.parse()?, keyspace, definitions, credentials });
        }
    }
    tables.sort_by_key(|table| {
        (
            table.host.host.is_none(),
            table.host.port.is_none(),
            table.definitions.is_none(),
            !table.has_owner(),
        )
    });
    Ok(tables)
}

impl CredentialsFile {
    /// # Errors
    /// What is wrong with the file. The text contains no secret.
    pub(crate) fn open(path: Option<PathBuf>) -> Result<CredentialsFile, String> {
        let source = path.map(|path| (path, String::new(), Instant::now()));
        let mut file = CredentialsFile { source, tables: Vec::new(), none: Arc::default() };
        file.read().map(|()| file)
    }

    fn read(&mut self) -> Result<(), String> {
        let Some((path, known, read_at)) = &mut self.source else { return Ok(()) };
        *read_at = Instant::now();
        let text = std::fs::read_to_string(&path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        if text != *known {
            self.tables = parse(&text, path.parent().unwrap_or(path))
                .map_err(|why| format!("{}: {why}", path.display()))?;
            *known = text;
        }
        Ok(())
    }

    /// Those of the owner's most exact table that matches all these hosts.
    ///
    /// # Errors
    /// If a host belongs to others.
    pub(crate) fn of(
        &mut self,
        owner: &Owner<'_>,
        hosts: &[(&str, u16)],
    ) -> Result<Arc<Credentials>, String> {
        if self.source.as_ref().is_some_and(|(.., read_at)| read_at.elapsed() >= READ_INTERVAL)
            && let Err(error) = self.read()
        {
            tracing::warn!(error, "sagas keep their previous credentials");
        }
        let all: Vec<_> =
            hosts.iter().map(|host| self.of_host(owner, *host)).collect::<Result<_, _>>()?;
        // A list of brokers must not be a way to send a password to another host.
        let shared = all.first().filter(|first| all.iter().all(|other| other.login == first.login));
        Ok(shared.copied().unwrap_or(&self.none).clone())
    }

    fn of_host(
        &self,
        owner: &Owner<'_>,
        (host, port): (&str, u16),
    ) -> Result<&Arc<Credentials>, String> {
        let matching: Vec<&Table> =
            self.tables.iter().filter(|table| table.host.matches((host, port))).collect();
        let Some(first) = matching.first() else { return Ok(&self.none) };
        // A table for a whole host, or for all, gives no access to a port that belongs to others.
        let exactness = |table: &Table| (table.host.host.is_some(), table.host.port.is_some());
        let rivals = || matching.iter().filter(|table| exactness(table) == exactness(first));
        if let Some(own) = rivals().find(|table| table.is_for(owner)) {
            return Ok(&own.credentials);
        }
        // One team's table for all hosts takes none from the others.
        if first.host.host.is_none() && rivals().all(|table| table.has_owner()) {
            return Ok(&self.none);
        }
        let Owner { keyspace, definition, .. } = owner;
        Err(format!(
            "the credentials for {host}:{port} do not belong to this saga. To allow it, their table in \
             --saga-credentials needs keyspace = {keyspace:?}, and {definition:?} in `definitions` if it lists any"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::{CredentialsFile, HostPattern, Owner};

    const ANYBODY: &Owner<'_> =
        &Owner { keyspace: "default", definition: "order", has_users: false };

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
            open("[a]\nsecrets.t = 'all'\n['a:81']\nsecrets.t = 'se\"same-81'\npassword = 'p'")
                .unwrap();
        let found = [("a", 80), ("a", 81), ("b", 81)]
            .map(|host| file.of(ANYBODY, &[host]).unwrap().secrets.get("t").cloned());
        assert_eq!(found, [Some("all".to_owned()), Some("se\"same-81".to_owned()), None]);
        assert!(file.of(ANYBODY, &[("a", 81), ("b", 81)]).unwrap().login.is_none());
        assert_eq!(
            file.of(ANYBODY, &[("a", 81)]).unwrap().hidden(br#"["no se\"same\u002D81"]"#),
            r#"["no [secret]"]"#
        );
        for text in [
            "[a]\nsecrets = 'sesame'",
            "[a]\nsigning_key = 'sesame'",
            "[a]\npassword = sesame",
            "[a]\ncert = 'file'",
        ] {
            assert!(!open(text).err().expect(text).contains("sesame"), "{text}");
        }
        assert!(
            file.read().is_err() && file.of(ANYBODY, &[("a", 80)]).unwrap().secrets.len() == 1,
            "a broken file changes nothing"
        );
        open("[a]\nsecrets.t = 'new'").unwrap();
        assert!(
            file.read().is_ok() && file.of(ANYBODY, &[("a", 81)]).unwrap().secrets["t"] == "new"
        );
    }

    #[test]
    fn a_secret_and_its_host_belong_to_a_team_or_a_definition() {
        let text = "
            [['pay:1']]\nkeyspace = 'shop'\nsecrets.t = 'shop'
            [['pay:1']]\nkeyspace = 'shop'\ndefinitions = ['refund']\nsecrets.t = 'refund'
            [['pay:1']]\ndefinitions = ['order']\nsecrets.t = 'order'
            [mail]\nsecrets.t = 'nobody'
            ['*']\nkeyspace = 'blog'\nsecrets.t = 'blog'";
        let path = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&path, text).unwrap();
        let mut file = CredentialsFile::open(Some(path.path().to_owned())).unwrap();
        // `-` stands for a call without a secret, and `!` for no call.
        let mut check = |keyspace, definition, expect: [&str; 3]| {
            let owner = Owner { keyspace, definition, has_users: true };
            let secret = |host| match file.of(&owner, &[(host, 1)]) {
                Ok(credentials) => credentials.secrets.get("t").cloned().unwrap_or("-".to_owned()),
                Err(_) => "!".to_owned(),
            };
            assert_eq!(["pay", "mail", "other"].map(secret), expect, "{keyspace} {definition}");
        };
        check("shop", "order", ["shop", "!", "-"]);
        check("shop", "refund", ["refund", "!", "-"]);
        check("default", "order", ["order", "!", "-"]);
        check("default", "blog", ["!", "!", "-"]);
        check("blog", "order", ["!", "!", "blog"]);
    }
}
