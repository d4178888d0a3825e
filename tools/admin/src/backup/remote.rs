//! Asks a follower, or one of its replicas, how far it is.

use super::moment::show;
use crate::import::primary::Servers;
use crate::import::source::{Kind, Source};
use crate::import::standby::FOLLOWER_FIELD;
use crate::load::redis_port::info_field;
use quorate_command::failure::Failure;
use quorate_command::output::text;
use quorate_resp::Reply;
use quorate_tls::{Identity, TlsOptions};
use std::path::PathBuf;
use std::str::FromStr;

/// Parses the URL of a Redis port. The error does not show it, because it can have a password.
pub(super) fn url(flag: &str, text: &str) -> Result<Source, Failure> {
    let source = text.parse::<Source>().ok();
    source.filter(|it| it.kind == Kind::Redis && it.addresses.len() == 1).ok_or_else(|| {
        Failure::Usage(format!("{flag} needs a URL such as valkey://:PASSWORD@HOST:PORT"))
    })
}

#[derive(clap::Args, Debug)]
pub(super) struct RemoteTls {
    /// CA bundle to verify the URLs with valkeys:// or rediss:// [default: the system's]
    #[arg(long, value_name = "FILE")]
    redis_cacert: Option<PathBuf>,
    /// Client certificate for these URLs
    #[arg(long, value_name = "FILE", requires = "redis_key")]
    redis_cert: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long, value_name = "FILE", requires = "redis_cert")]
    redis_key: Option<PathBuf>,
}

/// A server with Redis' protocol.
pub(super) struct Remote<'a> {
    /// What messages call it.
    role: &'static str,
    pub servers: Servers<'a>,
}

impl<'a> Remote<'a> {
    pub fn new(role: &'static str, source: &'a Source, files: &RemoteTls) -> Remote<'a> {
        let pair = files.redis_cert.clone().zip(files.redis_key.clone());
        let options = TlsOptions {
            identity: pair.map(|(cert, key)| Identity { cert, key }),
            trusted_ca: files.redis_cacert.clone(),
            ..TlsOptions::default()
        };
        Remote { role, servers: Servers { source, tls: source.is_encrypted.then_some(options) } }
    }

    pub fn address(&self) -> &str {
        &self.servers.source.addresses[0]
    }

    pub fn failure(&self, what: &dyn std::fmt::Display) -> Failure {
        Failure::new(format!("the {} at {} {what}", self.role, self.address()))
    }

    pub async fn ask(&self, request: &[&[u8]]) -> Result<Reply, Failure> {
        match self.servers.ask(self.address(), request).await {
            Ok(Reply::Error(why)) => Err(self.advise(&format!("responds: {}", text(&why)))),
            reply => reply.map_err(|error| self.advise(&format!("cannot be asked: {error}"))),
        }
    }

    /// Each role has a flag with its name.
    fn advise(&self, what: &str) -> Failure {
        self.failure(&format!(
            "{what}. If it runs with a password or TLS, use --{} valkeys://:PASSWORD@HOST:PORT and --redis-cacert",
            self.role
        ))
    }

    pub async fn info(&self) -> Result<Info, Failure> {
        self.ask(&[b"INFO", b"replication"]).await.map(Info)
    }

    /// The same for a follower.
    pub async fn follower_info(&self) -> Result<Info, Failure> {
        let info = self.info().await?;
        let other =
            || self.failure(&"is not a port of `quorate backup follow`: check the addresses");
        info.text(FOLLOWER_FIELD).ok_or_else(other)?;
        Ok(info)
    }
}

/// A reply to `INFO`.
pub(super) struct Info(Reply);

impl Info {
    pub fn text(&self, name: &str) -> Option<&str> {
        info_field(&self.0, name).filter(|text| !text.is_empty())
    }

    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }

    /// A follower has all writes that were acknowledged before this time.
    pub fn moment_ms(&self) -> Option<i64> {
        self.number("moment_ms").filter(|at_ms| *at_ms >= 0)
    }

    /// Says that, and what the follower waits for.
    pub fn progress(&self) -> String {
        let moment = self.moment_ms().map(|at_ms| format!("has the writes until {}", show(at_ms)));
        let problem = self.text("problem").map(|problem| format!(", and waits: {problem}"));
        moment.unwrap_or_else(|| "has no copy yet".to_owned()) + &problem.unwrap_or_default()
    }
}
