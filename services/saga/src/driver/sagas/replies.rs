//! Reads the replies for steps from Kafka topics and Redis streams.
//!
//! **Invariant.** The position in a partition is saved after the sagas have got its events. So each
//! event arrives at least once, and a saga recognizes one that comes again.

use super::{SagaError, Sagas};
use crate::driver::brokers::address;
use crate::driver::caller::{SAGA_ID, SAGA_RUN, SAGA_STEP};
use crate::keys::{POSITIONS, idempotency_key};
use crate::{Json, NoSignal, Order, Refusal, Reply, Saga, is_valid_id};
use quorate_record_store::{Commit, Write};
use quorate_relay::{Message, Partition, Source};
use quorate_trace::{SpanKind, TRACEPARENT};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// How often a reader looks for new partitions and credentials.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long a reader waits after an error.
const PAUSE: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How many sagas get events of one partition at once.
const SIGNALS_MAX: usize = 64;

type Failure = Box<dyn Error + Send + Sync>;

/// An event for a saga.
struct Delivery {
    reply: Reply,
    traceparent: Option<String>,
}

/// The id of the saga that a message names, and what it says.
fn delivery(url: &str, message: &Message) -> Option<(String, Delivery)> {
    // An entry of a stream has fields instead of headers.
    let is_entry = url.contains("?stream=");
    let value = Json::of_message(&message.value);
    let field = |name: &str| match is_entry {
        true => value.get(name)?.as_str().map(str::to_owned),
        false => message.header(name).map(|value| String::from_utf8_lossy(value).into_owned()),
    };
    let key = || message.key.as_ref().map(|key| String::from_utf8_lossy(key).into_owned());
    let id = field(SAGA_ID)
        .or_else(|| field("aggregateid"))
        .or_else(key)
        .filter(|id| is_valid_id(id))?;
    let run = field(SAGA_RUN);
    let step = field(SAGA_STEP);
    // A call that shares the topic with its replies answers nothing.
    if let (Some(run), Some(step), Some(operation)) = (&run, &step, field("saga-operation"))
        && field("saga-epoch").is_some()
        && field("id") == Some(idempotency_key(&id, run, step, &operation))
    {
        return None;
    }
    let kind = field("type").unwrap_or_default();
    let traceparent = field(TRACEPARENT);
    let payload = if is_entry {
        Json::of_message(field("payload").unwrap_or_default().as_bytes())
    } else {
        value
    };
    Some((
        id,
        Delivery { reply: Reply { url: url.to_owned(), run, step, kind, payload }, traceparent },
    ))
}

impl Sagas {
    /// Gives the events of a topic or stream to their sagas. It never ends. These definitions use
    /// the URL.
    pub(crate) async fn read_replies(
        self,
        url: String,
        definitions: BTreeSet<String>,
    ) -> Infallible {
        let mut logged_at: Option<Instant> = None;
        loop {
            if let Err(error) = self.read_partitions(&url, &definitions).await {
                self.counters.failed_reads.add(1);
                if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                    logged_at = Some(Instant::now());
                    tracing::warn!(url, %error, "cannot read the replies for sagas");
                }
                sleep(PAUSE).await;
            }
        }
    }

    /// Ends when the credentials or the URL of the service have changed.
    async fn read_partitions(
        &self,
        url: &str,
        definitions: &BTreeSet<String>,
    ) -> Result<(), Failure> {
        // A definition that may not use the host must not stop the replies for one that may.
        let admit = || {
            let admitted = definitions.iter().map(|definition| self.caller.admit(definition, url));
            admitted.reduce(Result::or).expect("a definition has named the URL")
        };
        let (resolved, credentials) = admit()?;
        let (server, stream) = address(&resolved, &credentials);
        let source = Source::new(&server, stream.as_deref(), &credentials.tls)?;
        let mut readers = JoinSet::new();
        while admit()
            .map(|(now, current)| now == resolved && Arc::ptr_eq(&credentials, &current))?
        {
            for partition in source.partitions(readers.len()).await? {
                readers.spawn(self.clone().read_partition(url.to_owned(), partition));
            }
            if let Ok(Some(ended)) = timeout(CHECK_INTERVAL, readers.join_next()).await {
                return ended?;
            }
        }
        Ok(())
    }

    async fn read_partition(self, url: String, mut partition: Partition) -> Result<(), Failure> {
        let key = format!("{POSITIONS}{url}/{}", partition.name());
        let mut position = match self.record_store.get(&key).await? {
            Some(saved) => String::from_utf8_lossy(&saved.value).into_owned(),
            // Without a saved position, the next reader would not notice deleted events.
            None => self.save_position(&key, partition.start(false).await?).await?,
        };
        loop {
            let messages = partition.read(&position).await?;
            if let Some(gap) = partition.take_gap() {
                tracing::error!(
                    url,
                    count = gap.count,
                    "replies for sagas were deleted before they were read"
                );
                self.counters.lost_replies.add(gap.count);
                position = self.save_position(&key, gap.position).await?;
            }
            let Some(last) = messages.last() else { continue };
            let mut by_saga: BTreeMap<String, Vec<Delivery>> = BTreeMap::new();
            for (id, delivery) in messages.iter().filter_map(|message| delivery(&url, message)) {
                by_saga.entry(id).or_default().push(delivery);
            }
            let mut signals = JoinSet::new();
            for (id, deliveries) in by_saga {
                if signals.len() == SIGNALS_MAX {
                    signals.join_next().await.transpose()?.transpose()?;
                }
                signals.spawn(self.clone().deliver(id, deliveries));
            }
            signals.join_all().await.into_iter().collect::<Result<(), _>>()?;
            position = self.save_position(&key, last.position.clone()).await?;
        }
    }

    async fn save_position(&self, key: &str, position: String) -> Result<String, Failure> {
        let write = Write::Put { key: key.to_owned(), value: position.clone().into(), lease: None };
        self.record_store.commit(Commit { conditions: Vec::new(), writes: vec![write] }).await?;
        Ok(position)
    }

    /// An error means that the events must come again. Those that the saga will never accept are
    /// skipped.
    async fn deliver(self, id: String, deliveries: Vec<Delivery>) -> Result<(), SagaError> {
        for Delivery { reply, traceparent } in deliveries {
            let traced = self.caller.tracer.as_ref().zip(traceparent);
            let mut span = traced.and_then(|(tracer, parent)| {
                tracer.open("saga reply", SpanKind::Consumer, Some(parent.as_bytes()))
            });
            span.iter_mut().for_each(|span| span.set_text("saga.id", &id));
            // The reader may have the login of another definition, which must not show events to
            // this one.
            let url = reply.url.clone();
            let may_read = |saga: &Saga| self.caller.admit(&saga.definition, &url).is_ok();
            match self.operate_if(&id, &may_read, &Order::Reply(reply)).await {
                Ok(_)
                | Err(SagaError::Refused(Refusal::Ended | Refusal::NoSignal(NoSignal::Unknown))) => {
                }
                Err(SagaError::Refused(refusal))
                    if !matches!(refusal, Refusal::Busy | Refusal::Overloaded) =>
                {
                    tracing::warn!(saga = id, %refusal, "a saga does not accept an event");
                    if refusal != Refusal::NoSignal(NoSignal::TooLate) {
                        self.counters.lost_replies.add(1);
                    }
                    span.iter_mut().for_each(|span| span.fail(refusal.to_string()));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
