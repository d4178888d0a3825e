//! Where the Redis servers are, how to log in, and what their errors mean.
//!
//! Errors that only Quorate has are known by their code. The texts here are those of Redis.

use crate::server_url::ServerUrl;
use crate::target::TargetId;
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use quorate_tls::TlsOptions;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The port of a URL without one.
const USUAL_PORT: u16 = 6379;
/// Errors that say nothing about the command: the server is full, or the user lacks a permission.
const NOT_THE_COMMAND: [&str; 3] = [
    "ERR max number of clients reached",
    "ERR ACL failure in script",
    "ERR The user executing the script",
];
/// The codes of permanent errors.
const REJECTIONS: [&str; 8] = [
    "ERR",
    "WRONGTYPE",
    "CROSSSLOT",
    "IDREUSED",
    "NOLEADERBOARD",
    "NOSTRICT",
    "SPREAD",
    "TOOLARGE",
];
/// The fixed text of Redis, which has no code for this error.
const NO_SUCH_KEY: &str = "ERR no such key";

/// A Redis server, or several nodes with the same data.
#[derive(Clone, Debug)]
pub(crate) struct RedisServer {
    addresses: Vec<String>,
    /// Counts the connections. So the next node is tried after an error.
    connections: Arc<AtomicUsize>,
    login: Option<(String, String)>,
    database: u16,
    tls: Option<TlsOptions>,
}

impl RedisServer {
    /// The URL is `redis://USER:PASSWORD@HOST:PORT,HOST:PORT/DATABASE`, or the same with
    /// `rediss://` for TLS. Only the first host is necessary.
    pub(crate) fn new(url: &str, tls: &TlsOptions) -> Result<RedisServer, &'static str> {
        let ServerUrl { scheme, login, addresses, path, query } =
            ServerUrl::parse(url, USUAL_PORT)?;
        if !query.is_empty() {
            return Err(
                "the URL of a Redis server has no options: remove the part after the question mark",
            );
        }
        let database = match path {
            "" => 0,
            number => number.parse().map_err(|_| "the path of the URL must be the number of a database: use --stream or --list-key for the name of a key")?,
        };
        let tls = (scheme == "rediss").then(|| tls.clone());
        Ok(RedisServer { addresses, connections: Arc::default(), login, database, tls })
    }

    /// `kind` is the type of the key.
    pub(crate) fn id_of(&self, kind: &str, key: &str) -> TargetId {
        TargetId::new("redis", &self.addresses, &format!("{}?{kind}={key}", self.database))
    }

    /// Connects to the next node. After an error, try again.
    pub(crate) async fn connect(&self) -> io::Result<RedisLink> {
        let next = self.connections.fetch_add(1, Ordering::Relaxed) % self.addresses.len();
        let mut link = RedisLink::open(&self.addresses[next], self.tls.as_ref()).await?;
        if let Some((user, password)) = &self.login {
            let mut command: Vec<&[u8]> = vec![b"AUTH"];
            command.extend(Some(user.as_bytes()).filter(|user| !user.is_empty()));
            command.push(password.as_bytes());
            accepted(link.send_request(&command).await?)?;
        }
        if self.database > 0 {
            accepted(link.send_request(&[b"SELECT", self.database.to_string().as_bytes()]).await?)?;
        }
        Ok(link)
    }
}

fn accepted(reply: Reply) -> io::Result<()> {
    match reply {
        Reply::Error(text) => Err(io::Error::other(String::from_utf8_lossy(&text).into_owned())),
        _ => Ok(()),
    }
}

/// The first word of an error.
fn code_of(error: &str) -> &str {
    error.split(' ').next().unwrap_or_default()
}

/// Whether a server refuses a command permanently. Other errors are transient: it is loading its
/// data, has no leader, or is full.
pub(crate) fn is_rejection(error: &str) -> bool {
    REJECTIONS.contains(&code_of(error))
        && !NOT_THE_COMMAND.iter().any(|start| error.starts_with(start))
}

/// A rejection of `XINFO STREAM` that a consumer expects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StreamError {
    NoSuchKey,
    /// The response would exceed a limit of Quorate.
    TooLong,
}

impl StreamError {
    pub(crate) fn of(rejection: &str) -> Option<StreamError> {
        if rejection.starts_with(NO_SUCH_KEY) {
            Some(StreamError::NoSuchKey)
        } else {
            (code_of(rejection) == "TOOLARGE").then_some(StreamError::TooLong)
        }
    }
}

/// What a [rejection](is_rejection) is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Subject {
    /// The server refuses the command whatever its arguments contain.
    Command,
    /// The key has another type. A missing one says nothing about a message: it may have been
    /// flushed.
    Key,
    Argument,
    /// Nothing says that another message would fare better.
    Unknown,
}

/// Redis has no codes for these errors. One that is missing here stops a consumer, and discards no
/// message.
const SUBJECTS: [(Subject, &[&str]); 3] = [
    (
        Subject::Command,
        &["unknown command", "unknown redis command", "unknown subcommand", "wrong number of arg"],
    ),
    (Subject::Key, &["wrongtype", "hash value is not", "crossslot"]),
    (
        Subject::Argument,
        &[
            "not a valid",
            "not an integer",
            "not a number",
            "not a float",
            "nan or infinity",
            "out of range",
            "overflow",
            "invalid",
            "syntax error",
            "equal or smaller",
            "must be",
            "exceeds maximum",
        ],
    ),
];

impl Subject {
    pub(crate) fn of(rejection: &str) -> Subject {
        match code_of(rejection) {
            "IDREUSED" => return Subject::Argument,
            "NOSTRICT" => return Subject::Command,
            _ => {}
        }

        let rejection = rejection.to_ascii_lowercase();
        let found =
            SUBJECTS.iter().find(|(_, texts)| texts.iter().any(|text| rejection.contains(text)));
        found.map_or(Subject::Unknown, |(subject, _)| *subject)
    }
}

#[cfg(test)]
mod tests {
    use super::{RedisServer, Subject, is_rejection};
    use quorate_tls::TlsOptions;

    #[test]
    fn errors_pass_or_concern_one_message_or_all() {
        let check = |error: &str, expect| {
            assert_eq!(is_rejection(error).then(|| Subject::of(error)), expect, "{error}");
        };
        check("ERR max number of clients reached", None);
        check("ERR The user executing the script can't run this command", None);
        check("LOADING Redis is loading the dataset in memory", None);
        check("ERR value is not a valid float", Some(Subject::Argument));
        check(
            "NOLEADERBOARD no such leaderboard: create it with LB.CREATE",
            Some(Subject::Unknown),
        );
        check("IDREUSED any text", Some(Subject::Argument));
        check("NOSTRICT any text", Some(Subject::Command));
        check("TOOLARGE any text", Some(Subject::Unknown));
        check("SPREAD this leaderboard has shards", Some(Subject::Unknown));
        check(
            "WRONGTYPE Operation against a key holding the wrong kind of value",
            Some(Subject::Key),
        );
        check("ERR this is new", Some(Subject::Unknown));
        check("ERR Unknown Redis command called from script script: f_1", Some(Subject::Command));
        check("ERR wrong number of arguments for 'get' command", Some(Subject::Command));
    }

    #[test]
    fn urls_name_a_server_and_a_database() {
        let server = |url: &str| RedisServer::new(url, &TlsOptions::default());
        let usual = server("redis://10.0.0.1").unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(
            (usual.addresses.join(" ").as_str(), usual.database, usual.login),
            ("10.0.0.1:6379", 0, None)
        );
        let other = server("rediss://ann:p%40w@a:1/3").unwrap_or_else(|error| panic!("{error}"));
        assert_eq!((other.database, other.tls.is_some()), (3, true));
        assert_eq!(other.login, Some(("ann".to_owned(), "p@w".to_owned())));
        assert!(server("redis://a/scores").is_err() && server("redis://").is_err());
    }
}
