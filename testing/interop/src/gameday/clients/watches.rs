//! Watches of a range that others write to: every change must arrive once and in order.
//!
//! **Idea.** Watchers start at different members before the first write, and continue through the
//! fault. After the fault, a last key is written; a watcher that does not receive it in time has
//! failed. Then a new watch reads the whole history of changes from the first revision, and each
//! watcher must have received exactly that: the same changes with the same revisions in the same
//! order. That history must contain each acknowledged write at the revision in its response, and
//! must end with the current content of the range. In addition, `quorate analyze history` checks
//! the values as elements of a set: every watcher received each added element once, and nothing
//! else.

use super::scene::{Scene, failed};
use super::{join, mix};
use quorate_check::history::{self, Value};
use quorate_client::mvccpb::event::EventType;
use quorate_client::{Client, Keys, Op, Txn, WatchOptions, pb};
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::timeout;

const WRITERS: usize = 3;
const WATCHERS: usize = 4;
const KEYS: u64 = 6;
const PREFIX: &str = "watched/";
const LAST_KEY: &str = "watched/last";
/// Time from the last write until a watcher receives it; noticing that a server was paused takes
/// longest.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Change {
    revision: i64,
    key: String,
    /// `None` for a deletion.
    value: Option<String>,
    version: i64,
}

/// An acknowledged write.
struct Acknowledged {
    revision: i64,
    key: String,
    value: String,
}

type Acknowledgements = Arc<Mutex<Vec<Acknowledged>>>;

pub(super) async fn run(scene: &Arc<Scene>) -> Result<(), String> {
    let first = scene.client(0);
    let begun = scene.insist("a first read", async || first.range(range()).await).await?;
    let start = begun.header.map_or(0, |header| header.revision) + 1;
    let watchers: Vec<_> = (0..WATCHERS)
        .map(|at| {
            let client = scene.client(at);
            tokio::spawn(async move { received(&client, start).await })
        })
        .collect();
    let acknowledged = Acknowledgements::default();
    let writers = (0..WRITERS).map(|at| {
        let scene = Arc::clone(scene);
        let client = scene.client(at);
        let acknowledged = Arc::clone(&acknowledged);
        let recorded = [0, 1].map(|half| scene.recorder().client(&format!("c{at}.{half}")));
        tokio::spawn(async move { Writer { scene, client, recorded, acknowledged, at }.go().await })
    });
    join(writers.collect()).await?;

    scene.insist("the last write", async || first.put(LAST_KEY, "0").await).await?;
    let past = timeout(DELIVERY_TIMEOUT, received(&scene.client(1), start)).await;
    let past =
        past.map_err(|_| "a new watch did not deliver the old changes in time".to_owned())??;
    for (at, mut watcher) in watchers.into_iter().enumerate() {
        let Ok(received) = timeout(DELIVERY_TIMEOUT, &mut watcher).await else {
            watcher.abort();
            scene.find(format!(
                "watcher {at} did not receive the last write within {DELIVERY_TIMEOUT:?}"
            ));
            continue;
        };
        let received = received.map_err(|error| format!("a watcher failed: {error}"))??;
        record(scene, &format!("watcher {at}"), &received);
        if let Some(what) = difference(&past, &received) {
            scene.find(format!("watcher {at}: {what}"));
        }
    }
    record(scene, "the past", &past);
    // At that revision: writes with an unknown outcome may still take effect.
    let revision = past.last().map_or(0, |change| change.revision);
    let last = pb::RangeRequest { revision, ..range() };
    let end = scene.insist("a last read", async || first.range(last.clone()).await).await?;
    let found = end.kvs.iter().map(|pair| (text(&pair.key), text(&pair.value))).collect();
    let acknowledged = acknowledged.hold();
    flaws(&past, &found, &acknowledged).into_iter().for_each(|what| scene.find(what));
    Ok(())
}

struct Writer {
    scene: Arc<Scene>,
    client: Client,
    /// A transaction with two writes counts as two additions.
    recorded: [history::Client; 2],
    acknowledged: Acknowledgements,
    at: usize,
}

impl Writer {
    async fn go(mut self) {
        for turn in 0.. {
            if self.scene.is_over() {
                return;
            }
            let bits = mix(self.at, turn);
            let key = |n: u64| format!("{PREFIX}{}", (bits + n) % KEYS);
            let element = (turn * WRITERS as u64 + self.at as u64 + 1) as i64 * 2;
            let is_well = match bits >> 16 & 7 {
                0 => self.client.delete(key(0)).await.is_ok(),
                1 | 2 => self.put(&[(key(0), element), (key(1), element + 1)]).await,
                _ => self.put(&[(key(0), element)]).await,
            };
            self.scene.pace(is_well).await;
        }
    }

    /// Writes one key or two, at the same revision.
    async fn put(&mut self, pairs: &[(String, i64)]) -> bool {
        let calls: Vec<_> = self
            .recorded
            .iter_mut()
            .zip(pairs)
            .map(|(recorded, (_, element))| recorded.invoke("add", Value::Nil, *element))
            .collect();
        let put = |txn: Txn, (key, element): &(String, i64)| {
            txn.then(Op::put(key.clone(), element.to_string()))
        };
        match self.client.txn(pairs.iter().fold(Txn::new(), put)).await {
            Ok(response) => {
                calls.into_iter().for_each(|call| call.ok(Value::Nil));
                self.scene.wrote();
                let revision = response.header.map_or(0, |header| header.revision);
                let all = pairs.iter().map(|(key, element)| Acknowledged {
                    revision,
                    key: key.clone(),
                    value: element.to_string(),
                });
                self.acknowledged.hold().extend(all);
                true
            }
            Err(error) => {
                calls.into_iter().for_each(|call| failed(call, &error));
                false
            }
        }
    }
}

/// All changes that a watch delivers, from a revision until the last write.
async fn received(client: &Client, start: i64) -> Result<Vec<Change>, String> {
    let options = WatchOptions { start_revision: start, ..Default::default() };
    let mut watcher = client.watch(Keys::prefix(PREFIX), options);
    let mut received = Vec::new();
    loop {
        let update = watcher.next().await.map_err(|error| format!("a watch ended: {error}"))?;
        for event in update.events {
            let is_put = event.r#type() == EventType::Put;
            let Some(pair) = event.kv else { continue };
            let key = text(&pair.key);
            let is_last = key == LAST_KEY;
            let value = is_put.then(|| text(&pair.value));
            received.push(Change {
                revision: pair.mod_revision,
                key,
                value,
                version: pair.version,
            });
            if is_last {
                return Ok(received);
            }
        }
    }
}

/// Records the values that a watcher received, as the elements of a set.
fn record(scene: &Scene, name: &str, received: &[Change]) {
    let values = received
        .iter()
        .filter(|change| change.key != LAST_KEY)
        .filter_map(|change| change.value.as_deref());
    let elements =
        values.map(|value| value.parse::<i64>().map_or_else(|_| Value::text(value), Value::Int));
    scene.recorder().client(name).invoke("read", Value::Nil, Value::Nil).ok(Value::list(elements));
}

/// The first difference between the changes of a watcher and the expected ones.
fn difference(past: &[Change], received: &[Change]) -> Option<String> {
    let at = past.iter().zip(received).position(|(past, received)| past != received);
    let at =
        at.or_else(|| (past.len() != received.len()).then(|| past.len().min(received.len())))?;
    Some(format!("change {at} is {:?}, but it received {:?}", past.get(at), received.get(at)))
}

/// Inconsistencies in the expected changes themselves.
fn flaws(
    past: &[Change],
    found: &BTreeMap<String, String>,
    acknowledged: &[Acknowledged],
) -> Vec<String> {
    let mut flaws = Vec::new();
    for pair in past.windows(2) {
        let is_ordered = pair[0].revision < pair[1].revision
            || pair[0].revision == pair[1].revision && pair[0].key != pair[1].key;
        if !is_ordered {
            flaws.push(format!("{:?} comes before {:?}", pair[0], pair[1]));
        }
    }
    let mut last = BTreeMap::new();
    for change in past {
        match &change.value {
            Some(value) => last.insert(change.key.clone(), value.clone()),
            None => last.remove(&change.key),
        };
    }
    if last != *found {
        flaws.push(format!("the changes lead to {last:?}, but the range contains {found:?}"));
    }
    for write in acknowledged {
        let is_there = past.iter().any(|change| {
            change.revision == write.revision
                && change.key == write.key
                && change.value.as_ref() == Some(&write.value)
        });
        if !is_there {
            flaws.push(format!(
                "{} = {} is not there at revision {}",
                write.key, write.value, write.revision
            ));
        }
    }
    flaws
}

fn range() -> pb::RangeRequest {
    let Keys { key, range_end } = Keys::prefix(PREFIX);
    pb::RangeRequest { key, range_end, ..Default::default() }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::{Acknowledged, BTreeMap, Change, difference, flaws};

    fn change(revision: i64, key: &str, value: Option<&str>) -> Change {
        Change { revision, key: key.to_owned(), value: value.map(str::to_owned), version: 1 }
    }

    #[test]
    fn a_watcher_must_receive_exactly_the_history() {
        let past = [change(2, "a", Some("1")), change(3, "b", None)];
        assert_eq!(difference(&past, &past), None);
        assert!(difference(&past, &past[..1]).is_some(), "the end is missing");
        assert!(difference(&past, &past[1..]).is_some(), "a gap");
        assert!(difference(&past[..1], &past).is_some(), "one too many");
    }

    #[test]
    fn the_past_is_ordered_complete_and_ends_in_the_present() {
        let check = |past: &[Change], found: &[(&str, &str)], count: usize| {
            let found: BTreeMap<_, _> =
                found.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
            let write = Acknowledged { revision: 2, key: "a".to_owned(), value: "1".to_owned() };
            let flaws = flaws(past, &found, &[write]);
            assert_eq!(flaws.len(), count, "{flaws:?}");
        };
        let one = change(2, "a", Some("1"));
        let two = change(3, "b", Some("2"));
        check(&[one.clone(), two.clone()], &[("a", "1"), ("b", "2")], 0);
        check(&[two.clone(), one.clone()], &[("a", "1"), ("b", "2")], 1);
        check(&[one.clone(), one.clone()], &[("a", "1")], 1);
        check(&[one, change(3, "a", None)], &[("a", "1")], 1);
        check(&[two], &[("b", "2")], 1);
    }
}
