//! Where events are sent to.

mod credentials;
mod http;
mod id;
mod kafka;
mod login;
mod redis;

pub use self::credentials::{Credentials, CredentialsError};
pub(crate) use self::http::{HttpTarget, saga_header};
pub(crate) use self::id::TargetId;

use self::kafka::KafkaTarget;
use self::redis::RedisTarget;
use crate::schedule::{Aggregate, Event, Outcome};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_tls::TlsOptions;
use quorate_types::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// Where a URL or a name contains the type of the aggregate.
const KIND: &str = "{aggregatetype}";
/// Everything that has no meaning in a path.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Why a URL cannot be used. The error does not repeat the URL, which can contain a password.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct TargetError(pub(crate) &'static str);

/// A receiver of events.
pub struct Target(Kind);

enum Kind {
    Http(Box<HttpTarget>),
    Kafka(KafkaTarget),
    Redis(RedisTarget),
}

impl Target {
    /// A receiver at this URL. `list` is a list that gets the events instead of a stream, on a
    /// Redis server.
    ///
    /// # Errors
    /// [`TargetError`].
    pub fn new(
        url: &str,
        stream: Option<&str>,
        list: Option<&str>,
        tls: &TlsOptions,
        timeout: Duration,
    ) -> Result<Target, TargetError> {
        let kind = match url.split_once("://").map_or("", |(scheme, _)| scheme) {
            "http" | "https" | "kafka" | "kafkas" if stream.is_some() || list.is_some() => {
                Err("only a Redis server has streams and lists")
            }
            "http" | "https" => HttpTarget::new(url, tls, timeout).map(Box::new).map(Kind::Http),
            "kafka" | "kafkas" => KafkaTarget::new(url, tls, timeout).map(Kind::Kafka),
            "redis" | "rediss" => RedisTarget::new(url, stream, list, tls).map(Kind::Redis),
            _ => Err(
                "the URL must begin with http://, https://, kafka://, kafkas://, redis:// or rediss://",
            ),
        };
        Ok(Target(kind.map_err(TargetError)?))
    }

    /// Adds headers and a signature to each request.
    ///
    /// # Errors
    /// If the receiver is no HTTP service.
    pub fn with_credentials(self, credentials: Credentials) -> Result<Target, TargetError> {
        let mut target = self
            .into_http()
            .ok_or(TargetError("only HTTP requests have headers and signatures"))?;
        target.set_credentials(credentials);
        Ok(Target(Kind::Http(target)))
    }

    pub(crate) fn into_http(self) -> Option<Box<HttpTarget>> {
        match self.0 {
            Kind::Http(target) => Some(target),
            Kind::Kafka(_) | Kind::Redis(_) => None,
        }
    }

    pub(crate) fn id(&self) -> &TargetId {
        match &self.0 {
            Kind::Http(target) => target.id(),
            Kind::Kafka(target) => target.id(),
            Kind::Redis(target) => target.id(),
        }
    }

    /// How many events it takes at once: all of them, or none.
    pub(crate) fn batch_max(&self) -> usize {
        match &self.0 {
            Kind::Http(_) => 1,
            Kind::Kafka(_) => kafka::BATCH_MAX,
            Kind::Redis(_) => redis::BATCH_MAX,
        }
    }

    /// Publishes one event, or as many of one aggregate as the receiver takes at once.
    pub fn publish<'a>(&'a self, batch: &'a [Arc<Event>]) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            match &self.0 {
                Kind::Http(target) => target.post(target.path(), &batch[0]).await.0,
                Kind::Kafka(target) => target.publish(batch).await,
                Kind::Redis(target) => target.publish(batch).await,
            }
        })
    }
}

/// The text, safe for a path or a header.
pub(crate) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn named(template: &str, Aggregate { kind, .. }: &Aggregate) -> String {
    template.replace(KIND, kind)
}
