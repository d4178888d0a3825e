//! Appends events to topics of Apache Kafka.
//!
//! The key is the id of the aggregate, and the partition is the one that Java clients choose for
//! it. So all events of an aggregate are in one partition, in order, until the topic gets more
//! partitions.

use super::http::content;
use super::{TargetId, named};
use crate::kafka::{Brokers, PARTITIONS_EVERY};
use crate::schedule::{Event, Outcome};
use quorate_tls::TlsOptions;
use rskafka::chrono::DateTime;
use rskafka::client::Client;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::record::Record;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::Mutex;

/// The name of a topic, as Debezium chooses it.
const USUAL_TOPIC: &str = "outbox.event.{aggregatetype}";
/// How many events are appended together.
pub(super) const BATCH_MAX: usize = 100;

pub(super) struct KafkaTarget {
    id: TargetId,
    brokers: Brokers,
    topic: String,
    timeout: Duration,
    /// After an error, there is another one.
    session: Mutex<Option<Arc<Session>>>,
}

struct Session {
    client: Client,
    topics: Mutex<BTreeMap<String, Topic>>,
}

struct Topic {
    partitions: i32,
    counted_at: Instant,
    /// The clients of the partitions that were used.
    clients: BTreeMap<i32, Arc<PartitionClient>>,
}

/// Why an event was not appended.
enum Failure {
    Kafka(Error),
    NoTopic(String),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Kafka(error)
    }
}

impl KafkaTarget {
    pub(super) fn new(
        url: &str,
        tls: &TlsOptions,
        timeout: Duration,
    ) -> Result<KafkaTarget, &'static str> {
        let (brokers, topic) = Brokers::new(url, tls)?;
        let topic = if topic.is_empty() { USUAL_TOPIC.to_owned() } else { topic };
        Ok(KafkaTarget {
            id: brokers.id_of(&topic),
            brokers,
            topic,
            timeout,
            session: Mutex::const_new(None),
        })
    }

    pub(super) fn id(&self) -> &TargetId {
        &self.id
    }

    pub(super) async fn publish(&self, batch: &[Arc<Event>]) -> Outcome {
        let reason = match tokio::time::timeout(self.timeout, self.append(batch)).await {
            Ok(Ok(())) => return Outcome::Published,
            Ok(Err(Failure::Kafka(Error::ServerError { protocol_error, .. })))
                if is_rejection(&protocol_error) =>
            {
                return Outcome::Rejected { reason: protocol_error.to_string() };
            }
            Ok(Err(Failure::Kafka(error))) => error.to_string(),
            // Other events may have a topic.
            Ok(Err(Failure::NoTopic(topic))) => {
                let reason = format!("there is no topic {topic}: create it");
                return Outcome::Unavailable { reason, retry_after: None };
            }
            Err(_) => format!("no broker has confirmed the event within {:?}", self.timeout),
        };
        *self.session.lock().await = None;
        Outcome::Unreached { reason }
    }

    async fn append(&self, batch: &[Arc<Event>]) -> Result<(), Failure> {
        let aggregate = &batch[0].aggregate;
        let topic = named(&self.topic, aggregate);
        let partition = self.session().await?.partition(topic, aggregate.id.as_bytes()).await?;
        let records = batch.iter().map(|event| record(event)).collect();
        partition.produce(records, Compression::NoCompression).await?;
        Ok(())
    }

    async fn session(&self) -> Result<Arc<Session>, Error> {
        let mut session = self.session.lock().await;
        if let Some(session) = &*session {
            return Ok(session.clone());
        }
        let new = Session { client: self.brokers.connect().await?, topics: Mutex::default() };
        Ok(session.insert(Arc::new(new)).clone())
    }
}

impl Session {
    async fn partition(&self, name: String, key: &[u8]) -> Result<Arc<PartitionClient>, Failure> {
        let mut topics = self.topics.lock().await;
        if topics.get(&name).is_none_or(|topic| topic.counted_at.elapsed() >= PARTITIONS_EVERY) {
            let found =
                self.client.list_topics().await?.into_iter().find(|topic| topic.name == name);
            let count = found.map_or(0, |topic| topic.partitions.len());
            let partitions = i32::try_from(count).ok().filter(|count| *count > 0);
            let partitions = partitions.ok_or_else(|| Failure::NoTopic(name.clone()))?;
            let old = topics.remove(&name);
            if let Some(old) = old.as_ref().filter(|old| old.partitions != partitions) {
                tracing::info!(
                    topic = name,
                    from = old.partitions,
                    to = partitions,
                    "the number of partitions has changed"
                );
            }
            let clients = old.map(|old| old.clients).unwrap_or_default();
            topics.insert(name.clone(), Topic { partitions, counted_at: Instant::now(), clients });
        }
        let topic = topics.get_mut(&name).expect("it was added");
        let place = partition(key, topic.partitions);
        if let Some(client) = topic.clients.get(&place) {
            return Ok(client.clone());
        }
        let client = self.client.partition_client(name, place, UnknownTopicHandling::Error).await?;
        let client = Arc::new(client);
        topic.clients.insert(place, client.clone());
        Ok(client)
    }
}

/// Whether Kafka will never accept the event.
fn is_rejection(error: &ProtocolError) -> bool {
    matches!(
        error,
        ProtocolError::MessageTooLarge
            | ProtocolError::RecordListTooLarge
            | ProtocolError::InvalidRecord
    )
}

fn record(event: &Event) -> Record {
    let mut headers: BTreeMap<String, Vec<u8>> = event
        .headers
        .iter()
        .map(|(name, value)| (name.clone(), value.clone().into_bytes()))
        .collect();
    headers.insert("id".to_owned(), event.id.clone().into_bytes());
    headers.insert("type".to_owned(), event.kind.clone().into_bytes());
    if let Some(trace) = &event.traceparent {
        headers.insert("traceparent".to_owned(), trace.clone().into_bytes());
    }
    let now_ms =
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
    Record {
        key: Some(event.aggregate.id.clone().into_bytes()),
        value: event.payload.as_ref().map(|payload| content(payload, event.format).1.to_vec()),
        headers,
        timestamp: DateTime::from_timestamp_millis(now_ms).unwrap_or_default(),
    }
}

/// The partition that Java clients choose for a key.
fn partition(key: &[u8], partitions: i32) -> i32 {
    (murmur2(key) & i32::MAX as u32) as i32 % partitions
}

/// MurmurHash2 by Austin Appleby, with the seed that Kafka uses.
fn murmur2(data: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ data.len() as u32;
    let (words, rest) = data.as_chunks::<4>();
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (word ^ word >> 24).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let last = rest.iter().rev().fold(0, |last, byte| last << 8 | u32::from(*byte));
        hash = (hash ^ last).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> 13).wrapping_mul(FACTOR);
    hash ^ hash >> 15
}

#[cfg(test)]
mod tests {
    use super::murmur2;

    /// The expected values are those of the Java client.
    #[test]
    fn keys_have_the_hash_of_java_clients() {
        let check =
            |text: &str, expect: i32| assert_eq!(murmur2(text.as_bytes()) as i32, expect, "{text}");
        check("21", -973_932_308);
        check("foobar", -790_332_482);
        check("a-little-bit-long-string", -985_981_536);
        check("abc", 479_470_107);
    }
}
