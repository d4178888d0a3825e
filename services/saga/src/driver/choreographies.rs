//! Instances of choreographies as JSON: `/v1/sagas/choreographies/NAME`, as described in
//! `docs/reference/sagas.md`. Events arrive in the format of CloudEvents.
//!
//! An instance that waits for an event with a time limit has a key in the index, so drivers count
//! the late ones without reading any instance.

use crate::index::queued_key;
use crate::keys::EXPECTED;
use crate::{CHOREOGRAPHIES, Choreography, INSTANCES, Instance, Missing, ObservedEvent};
use http::{HeaderMap, StatusCode};
use percent_encoding::percent_decode;
use quorate_http::{ErrorCode, Response, json_error, json_response};
use quorate_idempotency::Leases;
use quorate_record_store::{
    Commit, Committed, Condition, Entry, Freshness, RecordStore, RecordStoreError, Write,
};
use quorate_types::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How long an instance is kept after its last event.
const RETENTION: Duration = Duration::from_secs(30 * 24 * 60 * 60);
const NAME_LEN_MAX_BYTES: usize = 128;
/// How often to try again if others add events to the same instance.
const ROUNDS_MAX: u32 = 16;
const PAGE_LEN: usize = 500;
/// How many instances a list contains.
const LIST_LEN: usize = 100;
/// It has fewer if their records have this size.
const LIST_LEN_MAX_BYTES: usize = 1 << 20;

pub(crate) struct Choreographies {
    leases: Leases,
}

pub(crate) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

fn json_of(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("it is plain data").into()
}

fn read<T: serde::de::DeserializeOwned>(entry: &Entry) -> Result<T, RecordStoreError> {
    let unreadable =
        |error| RecordStoreError::Refused(format!("cannot read {}: {error}", entry.key));
    serde_json::from_slice(&entry.value).map_err(unreadable)
}

/// Without slashes, so that it names nothing else.
fn escaped(name: &str) -> String {
    name.replace('%', "%25").replace('/', "%2F")
}

/// The events about one subject.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Instance")]
pub(crate) struct InstanceInfo {
    id: String,
    events: Vec<ObservedEvent>,
    missing: Vec<Missing>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct InstanceList {
    instances: Vec<InstanceInfo>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct EventAdded {
    is_new: bool,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Named<'a> {
    pub(crate) name: &'a str,
}

fn view(id: &str, instance: Instance, missing: Vec<Missing>) -> InstanceInfo {
    InstanceInfo { id: id.to_owned(), events: instance.events, missing }
}

impl Choreographies {
    pub(crate) fn new() -> Choreographies {
        Choreographies { leases: Leases::new(RETENTION) }
    }

    /// Adds an event to its instance.
    pub(crate) async fn add(
        &self,
        record_store: &dyn RecordStore,
        name: &str,
        headers: &HeaderMap,
    ) -> Result<Response, RecordStoreError> {
        // CloudEvents percent-encodes the values of headers.
        let header = |name: &str| {
            percent_decode(headers.get(name)?.as_bytes())
                .decode_utf8()
                .ok()
                .filter(|text| !text.contains('\0'))
        };
        let (Some(subject), Some(kind), Some(id)) =
            (header("ce-subject"), header("ce-type"), header("ce-id"))
        else {
            let text = "an event needs the headers ce-subject, ce-type and ce-id";
            return Ok(json_error(ErrorCode::InvalidRequest, text));
        };
        if [name, &subject, &kind, &id]
            .iter()
            .any(|text| text.is_empty() || text.len() > NAME_LEN_MAX_BYTES)
        {
            let text = format!("names and ids have up to {NAME_LEN_MAX_BYTES} bytes");
            return Ok(json_error(ErrorCode::InvalidRequest, &text));
        }

        let event = ObservedEvent { name: kind.into_owned(), id: id.into_owned(), at_ms: now_ms() };
        let choreography = choreography(record_store, name).await?;
        let is_new = self
            .update(record_store, name, choreography.as_ref(), &escaped(&subject), Some(&event))
            .await?;
        Ok(json_response(StatusCode::OK, &EventAdded { is_new }))
    }

    /// Adds an event to an instance, and updates its key in the index. Returns whether the event is
    /// new.
    async fn update(
        &self,
        record_store: &dyn RecordStore,
        name: &str,
        choreography: Option<&Choreography>,
        subject: &str,
        event: Option<&ObservedEvent>,
    ) -> Result<bool, RecordStoreError> {
        let key = format!("{INSTANCES}{name}/{subject}");
        let index_key = |due_ms| queued_key(&format!("{EXPECTED}{name}/"), due_ms, subject);
        for _ in 0..ROUNDS_MAX {
            let found = record_store.get(&key).await?;
            let revision = found.as_ref().map_or(0, |entry| entry.revision);
            let mut instance: Instance = found.as_ref().map(read).transpose()?.unwrap_or_default();

            let is_new = event.is_some_and(|event| instance.add(event.clone()));
            let due_ms = choreography.and_then(|choreography| instance.due_ms(choreography));
            let listed_ms = std::mem::replace(&mut instance.listed_ms, due_ms);
            if !is_new && listed_ms == due_ms {
                return Ok(false);
            }

            // Both keys have the same lease, so they expire together.
            let lease = Some(self.leases.take(record_store).await?);
            let mut writes =
                vec![Write::Put { key: key.clone(), value: json_of(&instance), lease }];
            if let Some(ms) = listed_ms
                && listed_ms != due_ms
            {
                writes.push(Write::Delete { key: index_key(ms) });
            }
            if let Some(ms) = due_ms {
                writes.push(Write::Put { key: index_key(ms), value: Bytes::new(), lease });
            }

            let conditions = vec![Condition { key: key.clone(), revision }];
            match record_store.commit(Commit { conditions, writes }).await {
                Ok(Committed::At(_)) => return Ok(is_new),
                Ok(Committed::Conflict(_)) => {}
                Err(error) => {
                    self.leases.forget().await;
                    return Err(error);
                }
            }
        }

        Err(RecordStoreError::Unavailable(
            "too many others change this instance at once".to_owned(),
        ))
    }

    /// Saves a choreography, and applies its time limits to the instances that exist.
    pub(crate) async fn define(
        &self,
        record_store: &dyn RecordStore,
        name: &str,
        body: &[u8],
    ) -> Result<Response, RecordStoreError> {
        let choreography = match Choreography::parse(&String::from_utf8_lossy(body)) {
            Ok(choreography) => choreography,
            Err(error) => return Ok(json_error(ErrorCode::InvalidRequest, &error.to_string())),
        };
        let key = format!("{CHOREOGRAPHIES}{name}");
        let writes = vec![Write::Put { key, value: json_of(&choreography), lease: None }];
        record_store.commit(Commit { conditions: Vec::new(), writes }).await?;

        let prefix = format!("{INSTANCES}{name}/");
        let mut after = String::new();
        loop {
            let page =
                record_store.scan(&prefix, &after, PAGE_LEN, Freshness::Linearizable).await?;
            let Some(last) = page.last() else {
                return Ok(json_response(StatusCode::OK, &Named { name }));
            };
            after.clone_from(&last.key);

            for entry in &page {
                if read::<Instance>(entry)
                    .is_ok_and(|found| found.listed_ms != found.due_ms(&choreography))
                {
                    self.update(
                        record_store,
                        name,
                        Some(&choreography),
                        &entry.key[prefix.len()..],
                        None,
                    )
                    .await?;
                }
            }
        }
    }
}

/// The events that should follow each other. Without a definition, nothing is expected.
async fn choreography(
    record_store: &dyn RecordStore,
    name: &str,
) -> Result<Option<Choreography>, RecordStoreError> {
    record_store.get(&format!("{CHOREOGRAPHIES}{name}")).await?.as_ref().map(read).transpose()
}

pub(crate) async fn show(
    record_store: &dyn RecordStore,
    name: &str,
    id: &str,
) -> Result<Response, RecordStoreError> {
    let Some(entry) = record_store.get(&format!("{INSTANCES}{name}/{}", escaped(id))).await? else {
        return Ok(json_error(ErrorCode::InstanceNotFound, "there was no event about this"));
    };
    let choreography = choreography(record_store, name).await?;
    let instance: Instance = read(&entry)?;
    let missing = choreography.map(|choreography| instance.missing(&choreography, now_ms()));
    Ok(json_response(StatusCode::OK, &view(id, instance, missing.unwrap_or_default())))
}

/// The instances that wait for an event.
pub(crate) async fn list(
    record_store: &dyn RecordStore,
    name: &str,
    only_late: bool,
) -> Result<Response, RecordStoreError> {
    let Some(choreography) = choreography(record_store, name).await? else {
        return Ok(json_error(ErrorCode::DefinitionNotFound, "there is no such choreography"));
    };
    let prefix = format!("{INSTANCES}{name}/");
    let now_ms = now_ms();
    let mut found = Vec::new();
    let mut after = String::new();
    let mut len_bytes = 0;
    'pages: loop {
        tokio::task::yield_now().await;
        let page = record_store.scan(&prefix, &after, PAGE_LEN, Freshness::Local).await?;
        let Some(last) = page.last() else { break };
        after.clone_from(&last.key);
        for entry in &page {
            let instance: Instance = read(entry)?;
            let missing = instance.missing(&choreography, now_ms);
            if missing.iter().any(|event| event.is_late || !only_late) {
                found.push(view(&entry.key[prefix.len()..], instance, missing));
                len_bytes += entry.value.len();
            }
            if found.len() == LIST_LEN || len_bytes > LIST_LEN_MAX_BYTES {
                break 'pages;
            }
        }
    }
    Ok(json_response(StatusCode::OK, &InstanceList { instances: found }))
}

#[cfg(test)]
mod tests {
    use super::Choreographies;
    use crate::driver::sweep::census;
    use crate::index::Turns;
    use http::Request;
    use quorate_record_store::MemoryRecordStore;
    use quorate_types::Bytes;

    #[tokio::test]
    async fn events_about_one_thing_are_an_instance() {
        let record_store = MemoryRecordStore::default();
        let choreographies = Choreographies::new();
        let send_request = async |method: &str,
                                  path: &[&str],
                                  headers: &[(&str, &str)],
                                  body: &'static str| {
            let request = Request::builder().method(method);
            let request = headers
                .iter()
                .fold(request, |request, (name, value)| request.header(*name, *value));
            let request = request.body(Bytes::from_static(body.as_bytes())).expect("valid");
            let response = match (method, path) {
                ("PUT", _) => choreographies.define(&record_store, path[0], request.body()).await,
                ("POST", _) => choreographies.add(&record_store, path[0], request.headers()).await,
                (_, [name, id]) => super::show(&record_store, name, id).await,
                _ => super::list(&record_store, path[0], true).await,
            };
            let response = response.expect("the store works");
            (
                response.status().as_u16(),
                String::from_utf8_lossy(response.body()).trim_end().to_owned(),
            )
        };
        let event = [("ce-subject", "a%2F7"), ("ce-type", "paid"), ("ce-id", "e1")];
        assert_eq!(
            send_request("POST", &["order"], &event, "").await,
            (200, r#"{"is_new":true}"#.to_owned())
        );
        assert_eq!(
            send_request("POST", &["order"], &event, "").await,
            (200, r#"{"is_new":false}"#.to_owned())
        );
        assert_eq!(send_request("POST", &["order"], &event[..2], "").await.0, 400);
        assert_eq!(send_request("GET", &["order"], &[], "").await.0, 404, "it is not defined yet");
        let defined =
            r#"{"event": [{"name": "paid"}, {"name": "sent", "after": "paid", "within_s": 0}]}"#;
        assert_eq!(send_request("PUT", &["order"], &[], defined).await.0, 200);
        let (status, shown) = send_request("GET", &["order", "a/7"], &[], "").await;
        assert!(status == 200 && shown.contains(r#""name":"sent""#), "{shown}");

        let turns = Turns { own: 1, drivers: vec![1], now_ms: u64::MAX };
        let late =
            async || census(&record_store, &turns).await.expect("the store works").late_instances;
        assert_eq!(late().await, 1, "the limit also applies to an earlier event");
        let sent = [event[0], ("ce-type", "sent"), ("ce-id", "e2")];
        assert_eq!(send_request("POST", &["order"], &sent, "").await.0, 200);
        assert_eq!(late().await, 0);
    }
}
