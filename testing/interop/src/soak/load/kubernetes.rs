//! The load from the API server of a large Kubernetes cluster.

use super::{Clients, Fault, Load, Running};
use crate::soak::nodes::{Addresses, connect};
use crate::soak::values::value;
use quorate_client::mvccpb::KeyValue;
use quorate_client::pb::response_op::Response;
use quorate_client::pb::{PutRequest, RangeRequest};
use quorate_client::{Client, Compare, Keys, Op, Txn, WatchOptions, Watcher};
use quorate_types::{Bytes, Rng};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A kind of objects that are rewritten by compare-and-swap.
struct Kind {
    name: &'static str,
    writers: u64,
    objects_per_writer: u64,
    len_bytes: (u64, u64),
}

const PODS: Kind = Kind { name: "pods", writers: 4, objects_per_writer: 2000, len_bytes: (4000, 8000) };
const NODE_LEASES: Kind =
    Kind { name: "leases", writers: 1, objects_per_writer: 1000, len_bytes: (500, 500) };
pub const LIVE_LEN_BYTES: u64 = PODS.total_len_bytes() + NODE_LEASES.total_len_bytes();
const WRITE_PERIOD: Duration = Duration::from_millis(20);

const EVENTS: &str = "/registry/events/";
const EVENT_PERIOD: Duration = Duration::from_millis(50);
const EVENT_LEN_BYTES: usize = 700;
const EVENTS_PER_LEASE: u64 = 100;
const EVENT_TTL_S: i64 = 30;

const WATCHERS: usize = 2;
const WATCH_PERIOD: Duration = Duration::from_secs(1);
const LIST_PERIOD: Duration = Duration::from_secs(10);
const PAGE_LEN: i64 = 500;
/// Kubernetes compacts every five minutes.
const ROUND: Duration = Duration::from_secs(20);

impl Kind {
    const fn total_len_bytes(&self) -> u64 {
        self.writers * self.objects_per_writer * (self.len_bytes.0 + self.len_bytes.1) / 2
    }

    fn prefix(&self) -> String {
        format!("/registry/{}/", self.name)
    }
}

pub fn start(clients: &Rc<Clients>) -> Vec<Running> {
    let mut loads = vec![
        clients.spawn("events", EVENT_PERIOD, Events { client: clients.etcd(), count: 0, lease: None }),
        clients.spawn("lists", LIST_PERIOD, Lists(clients.etcd())),
        clients.spawn(
            "compactions",
            ROUND,
            Compactions { clients: Rc::clone(clients), client: clients.etcd(), previous: None },
        ),
    ];
    for kind in [&PODS, &NODE_LEASES] {
        for number in 0..kind.writers {
            let client = clients.etcd();
            let prefix = format!("{}{number}/", kind.prefix());
            let rng = Rng::new(number);
            let objects = BTreeMap::new();
            let writer = Writer { clients: Rc::clone(clients), client, kind, prefix, rng, objects };
            loads.push(clients.spawn(kind.name, WRITE_PERIOD, writer));
        }
    }
    for _ in 0..WATCHERS {
        let watch = Watch { client: clients.etcd(), watcher: None, revisions: BTreeMap::new() };
        loads.push(clients.spawn("watches", WATCH_PERIOD, watch));
    }
    loads
}

/// The state of a key, as its only writer knows it.
#[derive(Default)]
struct Object {
    /// The revision of the last acknowledged write; 0 before the first one.
    revision: i64,
    value: Bytes,
    /// The values of later writes with an unknown outcome.
    uncertain: Vec<Bytes>,
}

impl Object {
    fn check(&self, key: &str, found: &KeyValue) -> Result<(), Fault> {
        let is_acknowledged = found.mod_revision == self.revision && found.value == self.value;
        if is_acknowledged || (found.mod_revision > self.revision && self.uncertain.contains(&found.value)) {
            return Ok(());
        }
        let found = found.mod_revision;
        let written = self.revision;
        Err(Fault::Wrong(format!("{key} has a wrong value of revision {found}; it was written at {written}")))
    }
}

/// Creates its objects, and then rewrites random ones.
struct Writer {
    clients: Rc<Clients>,
    client: Client,
    kind: &'static Kind,
    prefix: String,
    rng: Rng,
    objects: BTreeMap<String, Object>,
}

impl Load for Writer {
    async fn step(&mut self) -> Result<u64, Fault> {
        let created = self.objects.len() as u64;
        let all = self.kind.objects_per_writer;
        let key = format!("{}{:05}", self.prefix, if created < all { created } else { self.rng.below(all) });
        let (shortest, longest) = self.kind.len_bytes;
        let value = value(self.rng.next_u64(), self.rng.between(shortest, longest) as usize);
        let object = self.objects.entry(key.clone()).or_default();
        let swap = Txn::new()
            .when(Compare::mod_revision(key.clone()).eq(object.revision))
            .then(Op::put(key.clone(), value.clone()))
            .or_else(Op::get(key.clone()));
        object.uncertain.push(value.clone());
        let mut response = self.client.txn(swap).await?;
        let (revision, value) = match response.responses.pop().and_then(|op| op.response) {
            Some(Response::ResponseRange(mut range)) => {
                object.uncertain.pop();
                let found = range.kvs.pop().unwrap_or_default();
                object.check(&key, &found)?;
                (found.mod_revision, found.value)
            }
            _ => (response.header.unwrap_or_default().revision, value),
        };
        self.clients.history_len_bytes.update(|len_bytes| len_bytes + object.value.len() as u64);
        *object = Object { revision, value, uncertain: Vec::new() };
        Ok(1)
    }

    async fn verify(&mut self, node: &Addresses) -> Result<(), Fault> {
        let found = list(&connect([&node.client]), &self.prefix).await?;
        let found: BTreeMap<&[u8], &KeyValue> = found.iter().map(|found| (&found.key[..], found)).collect();
        let missing = KeyValue::default();
        self.objects
            .iter()
            .try_for_each(|(key, object)| object.check(key, found.get(key.as_bytes()).unwrap_or(&&missing)))
    }
}

/// Reads all keys with a prefix at one revision, page by page.
async fn list(client: &Client, prefix: &str) -> Result<Vec<KeyValue>, Fault> {
    let Keys { key, range_end } = Keys::prefix(prefix.to_owned());
    let mut request = RangeRequest { key, range_end, limit: PAGE_LEN, ..Default::default() };
    let mut page = client.range(request.clone()).await?;
    let count = page.count;
    let mut all = Vec::new();
    request.revision = page.header.unwrap_or_default().revision;
    loop {
        all.append(&mut page.kvs);
        let Some(last) = all.last().filter(|_| page.more) else { break };
        request.key = [&last.key[..], b"\0"].concat().into();
        page = client.range(request.clone()).await?;
    }
    if all.len() as i64 != count {
        return Err(Fault::Wrong(format!("the pages of {prefix} have {} of {count} keys", all.len())));
    }
    Ok(all)
}

struct Lists(Client);

impl Load for Lists {
    async fn step(&mut self) -> Result<u64, Fault> {
        Ok(list(&self.0, &PODS.prefix()).await?.len().div_ceil(PAGE_LEN as usize) as u64)
    }
}

/// Writes keys that expire with their lease.
struct Events {
    client: Client,
    count: u64,
    lease: Option<i64>,
}

impl Load for Events {
    async fn step(&mut self) -> Result<u64, Fault> {
        self.count += 1;
        let lease = match self.lease.take().filter(|_| !self.count.is_multiple_of(EVENTS_PER_LEASE)) {
            Some(lease) => lease,
            None => self.client.lease_grant(EVENT_TTL_S, 0).await?.id,
        };
        let key = format!("{EVENTS}{}", self.count).into();
        let value = value(self.count, EVENT_LEN_BYTES);
        self.client.put_with(PutRequest { key, value, lease, ..Default::default() }).await?;
        self.lease = Some(lease);
        Ok(1)
    }

    async fn verify(&mut self, node: &Addresses) -> Result<(), Fault> {
        match list(&connect([&node.client]), EVENTS).await?.len() {
            0 => Ok(()),
            count => Err(Fault::Failed(format!("{count} events have not expired"))),
        }
    }
}

/// Watches the pods. The previous value of each event must be that of the event before it.
struct Watch {
    client: Client,
    watcher: Option<Watcher>,
    revisions: BTreeMap<Vec<u8>, i64>,
}

impl Load for Watch {
    async fn step(&mut self) -> Result<u64, Fault> {
        let mut watcher = self.watcher.take().unwrap_or_else(|| {
            self.revisions.clear();
            self.client
                .watch(Keys::prefix(PODS.prefix()), WatchOptions { prev_kv: true, ..Default::default() })
        });
        let end = Instant::now() + WATCH_PERIOD;
        let mut events = 0;
        while let Ok(update) = timeout_at(end, watcher.next()).await {
            for event in update?.events {
                let new = event.kv.unwrap_or_default();
                let previous = event.prev_kv.unwrap_or_default().mod_revision;
                let seen = self.revisions.insert(new.key.to_vec(), new.mod_revision);
                if let Some(seen) = seen.filter(|seen| *seen != previous) {
                    let revision = new.mod_revision;
                    return Err(Fault::Wrong(format!(
                        "the event {revision} follows {previous} instead of {seen}"
                    )));
                }
                events += 1;
            }
        }
        self.watcher = Some(watcher);
        if events == 0 { Err(Fault::Failed("no event arrived".to_owned())) } else { Ok(1) }
    }
}

/// Compacts to the revision of the round before.
struct Compactions {
    clients: Rc<Clients>,
    client: Client,
    /// The revision of the last round, and the size of the history up to it.
    previous: Option<(i64, u64)>,
}

impl Load for Compactions {
    async fn step(&mut self) -> Result<u64, Fault> {
        let history = &self.clients.history_len_bytes;
        let revision = self.client.put("compact_rev_key", "").await?.header.unwrap_or_default().revision;
        let len_bytes = history.get();
        if let Some((previous, dropped_len_bytes)) = self.previous.replace((revision, len_bytes)) {
            self.client.compact(previous, false).await?;
            self.clients.compacted_history_len_bytes.set(history.replace(history.get() - dropped_len_bytes));
            self.previous = Some((revision, len_bytes - dropped_len_bytes));
        }
        Ok(2)
    }
}
