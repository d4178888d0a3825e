//! Lists with reads and appends, several in one transaction.
//!
//! **Idea.** etcd transactions cannot append. So the lists are read first, and a transaction writes
//! the longer lists only if none of the keys has changed since. If one has changed, the transaction
//! had no effect; if it commits, everything that was read was true at that moment.

use super::scene::{Scene, failed};
use super::{join, mix};
use quorate_check::history::{self, Value};
use quorate_client::pb::response_op::Response;
use quorate_client::{Client, Compare, Error, Op, Txn, pb};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const CLIENTS: usize = 5;
const ACTIVE_LISTS: u64 = 4;
/// After this number of transactions, a new list is used, so that lists stay short.
const TXNS_PER_LIST: u64 = 60;

/// A list as it was read.
struct List {
    key: String,
    mod_revision: i64,
    elements: Vec<i64>,
}

pub(super) async fn run(scene: &Arc<Scene>) -> Result<(), String> {
    let turns = Arc::new(AtomicU64::new(0));
    let clients = (0..CLIENTS).map(|at| {
        let scene = Arc::clone(scene);
        let client = scene.client(at);
        let turns = Arc::clone(&turns);
        let recorded = scene.recorder().client(&format!("c{at}"));
        tokio::spawn(async move { Caller { scene, client, recorded, at }.go(&turns).await })
    });
    join(clients.collect()).await?;
    let newest = turns.load(Ordering::Relaxed) / TXNS_PER_LIST + ACTIVE_LISTS;
    let keys: Vec<String> = (0..newest).map(name).collect();
    for at in 0..scene.member_count() {
        let client = scene.client_of(at);
        let mut reader = scene.recorder().client(&format!("last reads of n{}", at + 1));
        // The protocol allows more operations in one transaction.
        for keys in keys.chunks(32) {
            let call = reader.invoke("txn", Value::Nil, reads_of(keys));
            let lists = scene.insist("a last read", async || read(&client, keys).await).await?;
            call.ok(Value::list(lists.iter().map(seen)));
        }
    }
    Ok(())
}

struct Caller {
    scene: Arc<Scene>,
    client: Client,
    recorded: history::Client,
    at: usize,
}

impl Caller {
    async fn go(mut self, turns: &AtomicU64) {
        while !self.scene.is_over() {
            let turn = turns.fetch_add(1, Ordering::Relaxed);
            let bits = mix(self.at, turn);
            let first = turn / TXNS_PER_LIST;
            let start = bits % ACTIVE_LISTS;
            // One list in every fourth transaction, else two or three.
            let count = 1 + (bits >> 8) % 4 * 2 / 3;
            let keys: Vec<String> =
                (0..count).map(|n| name(first + (start + n) % ACTIVE_LISTS)).collect();
            let is_well = match bits >> 16 & 3 {
                0 => self.read_only(&keys).await,
                _ => self.append(&keys, turn as i64 + 1).await,
            };
            self.scene.pace(is_well).await;
        }
    }

    async fn read_only(&mut self, keys: &[String]) -> bool {
        let call = self.recorded.invoke("txn", Value::Nil, reads_of(keys));
        match read(&self.client, keys).await {
            Ok(lists) => {
                call.ok(Value::list(lists.iter().map(seen)));
                true
            }
            Err(_) => {
                call.fail(Value::Nil);
                false
            }
        }
    }

    /// Appends to the first and the last list; reads the first one and those between.
    async fn append(&mut self, keys: &[String], element: i64) -> bool {
        let Ok(lists) = read(&self.client, keys).await else { return false };
        let last = lists.len() - 1;
        let is_written = |at: usize| at == 0 || at == last;
        let append =
            |list: &List| Value::list(["append".into(), list.key.as_str().into(), element.into()]);
        let mut mops: Vec<Value> = lists.iter().map(seen).collect();
        mops.extend(
            lists
                .iter()
                .enumerate()
                .filter(|(at, _)| is_written(*at))
                .map(|(_, list)| append(list)),
        );
        let mut txn = Txn::new();
        for (at, list) in lists.iter().enumerate() {
            txn = txn.when(Compare::mod_revision(list.key.clone()).eq(list.mod_revision));
            if is_written(at) {
                txn = txn.then(Op::put(list.key.clone(), longer(&list.elements, element)));
            }
        }
        let call = self.recorded.invoke("txn", Value::Nil, Value::list(mops.clone()));
        match self.client.txn(txn).await {
            Ok(response) if response.succeeded => {
                call.ok(Value::list(mops));
                self.scene.wrote();
                true
            }
            Ok(_) => {
                call.fail(Value::Nil);
                true
            }
            Err(error) => {
                failed(call, &error);
                false
            }
        }
    }
}

fn name(list: u64) -> String {
    format!("lists/{list}")
}

/// The recorded request of a transaction that only reads.
fn reads_of(keys: &[String]) -> Value {
    Value::list(keys.iter().map(|key| Value::list(["r".into(), key.as_str().into(), Value::Nil])))
}

fn seen(list: &List) -> Value {
    let elements = Value::list(list.elements.iter().copied().map(Value::Int));
    Value::list(["r".into(), list.key.as_str().into(), elements])
}

fn longer(elements: &[i64], element: i64) -> String {
    let all: Vec<String> = elements.iter().chain([&element]).map(ToString::to_string).collect();
    all.join(" ")
}

/// Reads lists at one revision.
async fn read(client: &Client, keys: &[String]) -> Result<Vec<List>, Error> {
    let txn = keys.iter().fold(Txn::new(), |txn, key| txn.then(Op::get(key.clone())));
    let reply: pb::TxnResponse = client.txn(txn).await?;
    let ranges = reply.responses.into_iter().map(|response| match response.response {
        Some(Response::ResponseRange(range)) => range.kvs,
        _ => Vec::new(),
    });
    let list = |(key, mut found): (&String, Vec<quorate_client::mvccpb::KeyValue>)| {
        let found = found.pop();
        let text = found
            .as_ref()
            .map(|pair| String::from_utf8_lossy(&pair.value).into_owned())
            .unwrap_or_default();
        List {
            key: key.clone(),
            mod_revision: found.map_or(0, |pair| pair.mod_revision),
            // A value that is not a number was never written; with -1, the checker reports it as
            // unexpected.
            elements: text.split_whitespace().map(|word| word.parse().unwrap_or(-1)).collect(),
        }
    };
    Ok(keys.iter().zip(ranges).map(list).collect())
}
