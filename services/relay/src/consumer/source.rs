//! Where messages come from.

use super::Failure;
use super::kafka::{KafkaPartition, Topic};
use super::message::{Gap, Message};
use super::stream::Stream;
use crate::redis::RedisServer;
use crate::target::TargetError;
use quorate_tls::TlsOptions;
use quorate_types::BoxFuture;

/// A topic of Kafka, or a stream of a Redis server.
pub struct Source(Kind);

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
                RedisServer::new(url, tls).map(|server| Kind::Stream(server, key.to_owned()))
            }
            ("redis" | "rediss", None) => Err("use --stream for the key of the stream"),
            _ => Err("the URL must begin with kafka://, kafkas://, redis:// or rediss://"),
        };
        Ok(Source(kind.map_err(TargetError)?))
    }

    /// The name of the topic or stream.
    #[must_use]
    pub fn name(&self) -> &str {
        match &self.0 {
            Kind::Kafka(topic) => topic.name(),
            Kind::Stream(_, key) => key,
        }
    }

    /// All partitions from this number on. There can be more of them later.
    pub fn partitions(&self, from: usize) -> BoxFuture<'_, Result<Vec<Partition>, Failure>> {
        Box::pin(async move {
            match &self.0 {
                Kind::Kafka(topic) => {
                    Ok(topic.partitions(from).await?.into_iter().map(Partition::Kafka).collect())
                }
                Kind::Stream(server, key) if from == 0 => {
                    Ok(vec![Partition::Stream(Stream::new(server.clone(), key.clone()))])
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
    pub fn read<'a>(&'a mut self, from: &'a str) -> BoxFuture<'a, Result<Vec<Message>, Failure>> {
        Box::pin(async move {
            match self {
                Partition::Kafka(partition) => partition.read(from).await,
                Partition::Stream(stream) => stream.read(from).await,
            }
        })
    }
}
