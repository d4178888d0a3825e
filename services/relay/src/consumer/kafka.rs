//! Reads a topic of Apache Kafka.
//!
//! A position is the next offset, and a checksum of the message before it. If that message differs
//! later, the topic was created again, and the offset means nothing. This also works with brokers
//! whose topics have no ids.

use super::Failure;
use super::message::{Gap, Message};
use crate::kafka::Brokers;
use quorate_tls::TlsOptions;
use quorate_types::Bytes;
use rskafka::client::Client;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{OffsetAt, PartitionClient, UnknownTopicHandling};
use rskafka::record::{Record, RecordAndOffset};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

/// Approximate size of one read.
const READ_LEN_BYTES: i32 = 1 << 20;
/// How long a read waits for messages.
const WAIT: Duration = Duration::from_millis(500);
/// The client library retries forever. The reason is logged at this interval.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How often the message before the position is compared, while messages arrive.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// Between the offset in a position and its checksum.
const CHECKSUM: char = '#';

pub(super) struct Topic {
    brokers: Brokers,
    name: String,
    client: OnceCell<Client>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Transient(error.to_string())
    }
}

async fn in_time<T>(request: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
    let response = tokio::time::timeout(TIMEOUT, request).await;
    Ok(response.map_err(|_| {
        Failure::Transient(format!("no Kafka broker has responded within {TIMEOUT:?}"))
    })??)
}

impl Topic {
    pub fn new(url: &str, tls: &TlsOptions) -> Result<Topic, &'static str> {
        let (brokers, name) = Brokers::new(url, tls)?;
        if name.is_empty() {
            return Err("the URL must end with the name of a topic: kafka://HOST:PORT/TOPIC");
        }
        Ok(Topic { brokers, name, client: OnceCell::new() })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub async fn partitions(&self, from: usize) -> Result<Vec<KafkaPartition>, Failure> {
        let client = in_time(self.client.get_or_try_init(|| self.brokers.connect())).await?;
        let topics = in_time(client.list_topics()).await?;
        let Some(topic) = topics.into_iter().find(|topic| topic.name == self.name) else {
            return Err(Failure::Transient(format!("there is no topic {}", self.name)));
        };
        let mut partitions = Vec::new();
        for partition in topic.partitions.into_iter().skip(from) {
            let client =
                client.partition_client(&self.name, partition, UnknownTopicHandling::Retry);
            partitions.push(KafkaPartition {
                client: Arc::new(in_time(client).await?),
                empty: 0..0,
                gap: None,
                unread: 0,
                compared_at: None,
            });
        }
        Ok(partitions)
    }
}

pub struct KafkaPartition {
    client: Arc<PartitionClient>,
    /// The last offsets that were read and have no message, such as the end of a transaction.
    empty: Range<i64>,
    gap: Option<Gap>,
    unread: u64,
    compared_at: Option<Instant>,
}

fn checksum(record: &Record) -> String {
    let timestamp_ms = record.timestamp.timestamp_millis().to_be_bytes();
    let parts = [Some(&timestamp_ms[..]), record.key.as_deref(), record.value.as_deref()];
    format!("{:08x}", parts.into_iter().flatten().fold(0, crc32c::crc32c_append))
}

impl KafkaPartition {
    pub fn name(&self) -> String {
        format!("{}/{}", self.client.topic(), self.client.partition())
    }

    pub fn take_gap(&mut self) -> Option<Gap> {
        self.gap.take()
    }

    pub fn unread(&self) -> u64 {
        self.unread
    }

    pub async fn start(&self, after_last: bool) -> Result<String, Failure> {
        let at = if after_last { OffsetAt::Latest } else { OffsetAt::Earliest };
        Ok(in_time(self.client.get_offset(at)).await?.to_string())
    }

    /// Reads the messages after a position.
    pub async fn read(&mut self, position: &str) -> Result<Vec<Message>, Failure> {
        let (from, expected) = position.split_once(CHECKSUM).unwrap_or((position, ""));
        let from: i64 = from.parse().map_err(|_| {
            Failure::Final(format!(
                "the saved position {position:?} is no offset: use another name for the consumer"
            ))
        })?;
        let messages = self.read_from(from).await?;
        // After the read, so that it covers these messages.
        let is_due =
            self.compared_at.is_none_or(|at| !messages.is_empty() && at.elapsed() >= COMPARE_EVERY);
        if is_due && !expected.is_empty() {
            self.compare(from - 1, expected).await?;
            self.compared_at = Some(Instant::now());
        }
        Ok(messages)
    }

    /// Fails if the message at `offset` has another checksum. Retention or compaction may have
    /// deleted it.
    async fn compare(&self, offset: i64, expected: &str) -> Result<(), Failure> {
        let fetch = async {
            match self
                .client
                .fetch_records(offset, 1..READ_LEN_BYTES, WAIT.as_millis() as i32)
                .await
            {
                Err(Error::ServerError {
                    protocol_error: ProtocolError::OffsetOutOfRange, ..
                }) => Ok(Vec::new()),
                fetched => fetched.map(|(records, _)| records),
            }
        };
        let records = in_time(fetch).await?;
        match records.iter().find(|found| found.offset == offset) {
            Some(found) if checksum(&found.record) != expected => Err(self.created_again(offset)),
            _ => Ok(()),
        }
    }

    fn created_again(&self, offset: i64) -> Failure {
        Failure::Final(format!(
            "{} no longer has its message {offset}: the topic was created again. Use another name for the consumer \
             to read it from the start",
            self.name()
        ))
    }

    async fn read_from(&mut self, from: i64) -> Result<Vec<Message>, Failure> {
        if self.empty.start != from {
            self.empty = from..from;
            self.gap = None;
        }
        let mut known_end = from;
        loop {
            let (records, end) = self.fetch().await?;
            if !records.is_empty() || end <= self.empty.end {
                let next = records.last().map_or(end, |last| last.offset + 1);
                self.unread = u64::try_from(end - next).unwrap_or_default();
                return Ok(records.into_iter().map(|record| self.message(record)).collect());
            }
            // The offset existed before the request, so it has no message.
            if self.empty.end < known_end {
                self.empty.end += 1;
            }
            known_end = end;
        }
    }

    /// The records after the empty offsets, and the end of the partition.
    async fn fetch(&mut self) -> Result<(Vec<RecordAndOffset>, i64), Failure> {
        let wait_ms = WAIT.as_millis() as i32;
        let fetched = self.client.fetch_records(self.empty.end, 1..READ_LEN_BYTES, wait_ms);
        match tokio::time::timeout(TIMEOUT, fetched).await {
            Ok(Err(Error::ServerError {
                protocol_error: ProtocolError::OffsetOutOfRange, ..
            })) => {
                self.empty.end = self.first_after(self.empty.end).await?;
                in_time(self.client.fetch_records(self.empty.end, 1..READ_LEN_BYTES, wait_ms)).await
            }
            Ok(fetched) => Ok(fetched?),
            Err(_) => {
                Err(Failure::Transient(format!("no Kafka broker has responded within {TIMEOUT:?}")))
            }
        }
    }

    /// The first offset that still exists. The messages before it are lost.
    async fn first_after(&mut self, from: i64) -> Result<i64, Failure> {
        let first = in_time(self.client.get_offset(OffsetAt::Earliest)).await?;
        if first < from {
            return Err(self.created_again(from - 1));
        }
        let count = first.abs_diff(from) + self.gap.take().map_or(0, |gap| gap.count);
        self.gap = (count > 0).then(|| Gap { count, position: first.to_string() });
        Ok(first)
    }

    fn message(&self, RecordAndOffset { record, offset }: RecordAndOffset) -> Message {
        Message {
            id: format!("{}/{offset}", self.name()),
            position: format!("{}{CHECKSUM}{}", offset + 1, checksum(&record)),
            event: None,
            key: record.key.map(Bytes::from),
            value: record.value.unwrap_or_default().into(),
            headers: record.headers.into_iter().map(|(name, value)| (name, value.into())).collect(),
            timestamp_ms: record.timestamp.timestamp_millis(),
        }
    }
}
