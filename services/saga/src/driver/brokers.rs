//! Publishes the calls of steps to Kafka topics and Redis streams, and reads their replies.
//!
//! **Invariant.** The position in a partition is saved after the sagas have got its events. So each event arrives at least
//! once, and a saga recognizes one that comes again.

use crate::driver::caller::{SAGA_ID, SAGA_STEP};
use crate::driver::credentials::Credentials;
use crate::driver::sagas::{SagaError, Sagas};
use crate::keys::POSITIONS;
use crate::{CallResult, Filter, Json, NoSignal, Order, Refusal, Reply, ServiceCall, is_valid_id};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quorate_record_store::{Commit, RecordStore, Write};
use quorate_relay::{Aggregate, Event, Format, Message, Outcome, Partition, Source, Target};
use quorate_trace::{SpanKind, TRACEPARENT};
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The timeout of a broker's client. That of a step is usually shorter.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Beyond this number of topics and streams, their connections are opened again.
const TARGETS_MAX: usize = 256;
/// How often a reader looks for new partitions and credentials.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long a reader waits after an error.
const PAUSE: Duration = Duration::from_secs(2);
/// How many sagas get events of one partition at once.
const SIGNALS_MAX: usize = 64;

type Failure = Box<dyn Error + Send + Sync>;

/// The URL of the server with its login, and the key of a stream.
fn address(url: &str, credentials: &Credentials) -> (String, Option<String>) {
    let (server, stream) =
        url.split_once("?stream=").map_or((url, None), |(server, key)| (server, Some(key)));
    let escaped = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
    let login = credentials
        .login
        .as_ref()
        .map(|(user, password)| format!("://{}:{}@", escaped(user), escaped(password)));
    let stream = stream.map(|key| percent_decode_str(key).decode_utf8_lossy().into_owned());
    (server.replacen("://", login.as_deref().unwrap_or("://"), 1), stream)
}

/// The connections for publishing, by URL, with the credentials that they use.
#[derive(Default)]
pub(crate) struct Brokers(Mutex<BTreeMap<String, Connected>>);

type Connected = (Arc<Credentials>, Arc<Target>);

impl Brokers {
    fn target(&self, url: &str, credentials: Arc<Credentials>) -> Result<Arc<Target>, String> {
        let mut targets = self.0.hold();
        if let Some((_, target)) = targets.get(url).filter(|(used, _)| Arc::ptr_eq(used, &credentials)) {
            return Ok(target.clone());
        }
        let (server, stream) = address(url, &credentials);
        let target = Target::new(&server, stream.as_deref(), None, &credentials.tls, TIMEOUT);
        let target = Arc::new(target.map_err(|error| error.to_string())?);
        if targets.len() >= TARGETS_MAX {
            targets.clear();
        }
        targets.insert(url.to_owned(), (credentials, target.clone()));
        Ok(target)
    }

    /// Publishes a call in the form of the outbox's events. An error means that nothing was sent.
    pub(crate) async fn publish(
        &self,
        call: &ServiceCall,
        mut headers: Vec<(String, String)>,
        credentials: Arc<Credentials>,
    ) -> Result<CallResult, String> {
        let target = self.target(&call.url, credentials)?;
        let declared = headers.extract_if(.., |(name, _)| name == "type").last();
        let event = Event {
            seq: 0,
            id: call.idempotency_key.clone(),
            aggregate: Aggregate { kind: "saga".to_owned(), id: call.saga.clone() },
            kind: declared.map_or_else(|| call.step.clone(), |(_, kind)| kind),
            payload: call.body.as_ref().map(ToString::to_string),
            format: Format::Json,
            traceparent: call.traceparent.clone(),
            headers,
        };
        Ok(match timeout(call.timeout, target.publish(&[Arc::new(event)])).await {
            Ok(Outcome::Published) => {
                CallResult::Response { status: 200, retry_after: None, body: Json::Null }
            }
            // A connection can also break after the broker has got the event.
            Ok(
                Outcome::Unreached { reason }
                | Outcome::Unavailable { reason, .. }
                | Outcome::Rejected { reason },
            ) => CallResult::Lost(reason),
            Err(_) => {
                CallResult::Lost(format!("the broker has not confirmed the event within {:?}", call.timeout))
            }
        })
    }
}

/// An event for a saga.
struct Delivery {
    reply: Reply,
    traceparent: Option<String>,
}

/// The id of the saga that a message names, and what it says.
fn delivery(url: &str, message: &Message) -> Option<(String, Delivery)> {
    // An entry of a stream has fields instead of headers.
    let is_entry = url.starts_with("redis");
    let value = Json::of_message(&message.value);
    let field = |name: &str| match is_entry {
        true => value.get(name)?.as_str().map(str::to_owned),
        false => message.header(name).map(|value| String::from_utf8_lossy(value).into_owned()),
    };
    let key = || message.key.as_ref().map(|key| String::from_utf8_lossy(key).into_owned());
    let id = field(SAGA_ID).or_else(|| field("aggregateid")).or_else(key).filter(|id| is_valid_id(id))?;
    // A call that shares the topic with its replies answers nothing.
    if field("saga-epoch").is_some()
        && field("id")
            == Some(format!(
                "{id}/{}/{}",
                field(SAGA_STEP).unwrap_or_default(),
                field("saga-operation").unwrap_or_default()
            ))
    {
        return None;
    }
    let (step, kind, traceparent) = (field(SAGA_STEP), field("type").unwrap_or_default(), field(TRACEPARENT));
    let payload =
        if is_entry { Json::of_message(field("payload").unwrap_or_default().as_bytes()) } else { value };
    Some((id, Delivery { reply: Reply { url: url.to_owned(), step, kind, payload }, traceparent }))
}

impl<L: RecordStore> Sagas<L> {
    /// Gives the events of a topic or stream to their sagas. It never ends.
    pub(crate) async fn read_replies(self, url: String) -> Infallible {
        loop {
            if let Err(error) = self.read_partitions(&url).await {
                tracing::warn!(url, %error, "cannot read the replies for sagas");
                sleep(PAUSE).await;
            }
        }
    }

    /// Ends when the credentials have changed.
    async fn read_partitions(&self, url: &str) -> Result<(), Failure> {
        let credentials = self.caller.admit(url)?;
        let (server, stream) = address(url, &credentials);
        let source = Source::new(&server, stream.as_deref(), &credentials.tls)?;
        let mut readers = JoinSet::new();
        while Arc::ptr_eq(&credentials, &self.caller.admit(url)?) {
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
            None => partition.start(false).await?,
        };
        loop {
            let messages = partition.read(&position).await?;
            if let Some(gap) = partition.take_gap() {
                tracing::error!(
                    url,
                    count = gap.count,
                    "replies for sagas were deleted before they were read"
                );
                position = gap.position;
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
            position.clone_from(&last.position);
            let write = Write::Put { key: key.clone(), value: position.clone().into(), lease: None };
            self.record_store.commit(Commit { conditions: Vec::new(), writes: vec![write] }).await?;
        }
    }

    /// An error means that the events must come again. Those that the saga will never accept are skipped.
    async fn deliver(self, id: String, deliveries: Vec<Delivery>) -> Result<(), SagaError> {
        for Delivery { reply, traceparent } in deliveries {
            let traced = self.caller.tracer.as_ref().zip(traceparent);
            let mut span = traced.and_then(|(tracer, parent)| {
                tracer.open("saga reply", SpanKind::Consumer, Some(parent.as_bytes()))
            });
            span.iter_mut().for_each(|span| span.set_text("saga.id", &id));
            match self.operate(&id, &Filter::default(), &Order::Reply(reply)).await {
                Ok(_) | Err(SagaError::Refused(Refusal::Ended | Refusal::NoSignal(NoSignal::Unknown))) => {}
                Err(SagaError::Refused(refusal))
                    if !matches!(refusal, Refusal::Busy | Refusal::Overloaded) =>
                {
                    tracing::warn!(saga = id, %refusal, "a saga does not accept an event");
                    span.iter_mut().for_each(|span| span.fail(refusal.to_string()));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
