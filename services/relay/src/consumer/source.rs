//! Where messages come from.

use super::Failure;
use super::kafka::{KafkaPartition, Topic};
use super::message::{Gap, Message};
use super::stream::Stream;
use crate::redis::RedisServer;
use crate::server_url::split_cap;
use crate::target::TargetError;
use quorate_resp::SERVICE_KEY_PREFIX;
use quorate_tls::TlsOptions;
use quorate_types::BoxFuture;

/// A topic of Kafka, or a stream of a Redis server.
pub struct Source {
    kind: Kind,
    /// The name under which the writers of a stream see how far it was read.
    reader: String,
}

enum Kind {
    Kafka(Topic),
    /// The server, and the key of the stream.
    Stream(RedisServer, String),
}

impl Source {
    /// The source at this URL. `stream` is the key of a stream, for a Redis server.
    ///
    /// # Errors
    /// [`TargetError`].
    pub fn new(url: &str, stream: Option<&str>, tls: &TlsOptions) -> Result<Source, TargetError> {
        let kind = match (url.split_once("://").map_or("", |(scheme, _)| scheme), stream) {
            ("kafka" | "kafkas", Some(_)) => Err("only a Redis server has streams"),
            ("kafka" | "kafkas", None) => Topic::new(url, tls).map(Kind::Kafka),
            ("redis" | "rediss", Some(key)) => {
                // Only writers enforce a cap, but a saga can use one URL for its calls and their
                // replies.
                let server = split_cap(url).and_then(|(url, _)| RedisServer::new(url, tls));
                server.map(|server| Kind::Stream(server, key.to_owned()))
            }
            ("redis" | "rediss", None) => Err("use --stream for the key of the stream"),
            _ => Err("the URL must begin with kafka://, kafkas://, redis:// or rediss://"),
        };
        Ok(Source { kind: kind.map_err(TargetError)?, reader: "reader".to_owned() })
    }

    /// Names the reader. Those with different positions in one stream need different names.
    pub(super) fn read_by(self, reader: &str) -> Source {
        Source { reader: reader.to_owned(), ..self }
    }

    /// The name of the topic or stream.
    #[must_use]
    pub fn name(&self) -> &str {
        match &self.kind {
            Kind::Kafka(topic) => topic.name(),
            Kind::Stream(_, key) => key,
        }
    }

    /// All partitions from this number on. There can be more of them later.
    pub fn partitions(&self, from: usize) -> BoxFuture<'_, Result<Vec<Partition>, Failure>> {
        Box::pin(async move {
            match &self.kind {
                Kind::Kafka(topic) => {
                    Ok(topic.partitions(from).await?.into_iter().map(Partition::Kafka).collect())
                }
                Kind::Stream(server, key) if from == 0 => {
                    let group = format!("{SERVICE_KEY_PREFIX}{}", self.reader);
                    Ok(vec![Partition::Stream(Stream::new(server.clone(), key.clone(), group))])
                }
                Kind::Stream(..) => Ok(Vec::new()),
            }
        })
    }
}

/// Messages with an order.
pub enum Partition {
    Kafka(KafkaPartition),
    Stream(Stream),
}

impl Partition {
    pub fn name(&self) -> String {
        match self {
            Partition::Kafka(partition) => partition.name(),
            Partition::Stream(stream) => stream.key().to_owned(),
        }
    }

    /// The position before the first message, or after the last one.
    pub fn start(&mut self, after_last: bool) -> BoxFuture<'_, Result<String, Failure>> {
        Box::pin(async move {
            match self {
                Partition::Kafka(partition) => partition.start(after_last).await,
                Partition::Stream(stream) => stream.start(after_last).await,
            }
        })
    }

    /// What the last read has skipped.
    pub fn take_gap(&mut self) -> Option<Gap> {
        match self {
            Partition::Kafka(partition) => partition.take_gap(),
            Partition::Stream(stream) => stream.take_gap(),
        }
    }

    /// How many messages came after those of the last read, at that time.
    pub fn unread(&self) -> u64 {
        match self {
            Partition::Kafka(partition) => partition.unread(),
            Partition::Stream(stream) => stream.unread(),
        }
    }

    /// The next messages. Waits for a moment if there are none.
    ///
    /// `from` must be saved already, because a writer may now delete the entries of a stream up to
    /// there.
    pub fn read<'a>(&'a mut self, from: &'a str) -> BoxFuture<'a, Result<Vec<Message>, Failure>> {
        Box::pin(async move {
            match self {
                Partition::Kafka(partition) => partition.read(from).await,
                Partition::Stream(stream) => stream.read(from).await,
            }
        })
    }
}
