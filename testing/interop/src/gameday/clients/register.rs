//! Reads, writes and compare-and-sets of a few keys; at the end, each key is read from each member.

use super::scene::{Scene, failed};
use super::{join, mix};
use quorate_check::history::{self, Value};
use quorate_client::{Client, Compare, Op, Txn};
use std::sync::Arc;

const CLIENTS: usize = 5;
const KEYS: u64 = 3;

pub(super) async fn run(scene: &Arc<Scene>) -> Result<(), String> {
    let clients = (0..CLIENTS).map(|at| {
        let scene = Arc::clone(scene);
        let client = scene.client(at);
        let recorded = scene.recorder().client(&format!("c{at}"));
        tokio::spawn(async move { Caller { scene, client, recorded, at }.go().await })
    });
    join(clients.collect()).await?;
    for at in 0..scene.member_count() {
        let client = scene.client_of(at);
        let mut reader = scene.recorder().client(&format!("last reads of n{}", at + 1));
        for key in (0..KEYS).map(name) {
            let call = reader.invoke("read", &*key, Value::Nil);
            call.ok(number(
                scene.insist("a last read", async || client.get(key.clone()).await).await?.as_ref(),
            ));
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
    async fn go(mut self) {
        let mut last_seen = Value::Nil;
        for turn in 0.. {
            if self.scene.is_over() {
                return;
            }
            // Several consecutive requests of one client use the same key, so that it can know the
            // value that it replaces.
            let key = name(mix(self.at, turn / 4) % KEYS);
            let value = (turn * CLIENTS as u64 + self.at as u64 + 1) as i64;
            let is_well = match mix(self.at, turn) >> 8 & 3 {
                0 => self.write(&key, value).await,
                1 if !last_seen.is_nil() => self.replace(&key, &last_seen, value).await,
                _ => match self.read(&key).await {
                    Some(seen) => {
                        last_seen = seen;
                        true
                    }
                    None => false,
                },
            };
            self.scene.pace(is_well).await;
        }
    }

    async fn read(&mut self, key: &str) -> Option<Value> {
        let call = self.recorded.invoke("read", key, Value::Nil);
        match self.client.get(key.to_owned()).await {
            Ok(found) => {
                let seen = number(found.as_ref());
                call.ok(seen.clone());
                Some(seen)
            }
            Err(_) => {
                call.fail(Value::Nil);
                None
            }
        }
    }

    async fn write(&mut self, key: &str, value: i64) -> bool {
        let call = self.recorded.invoke("write", key, value);
        match self.client.put(key.to_owned(), value.to_string()).await {
            Ok(_) => {
                call.ok(Value::Nil);
                self.scene.wrote();
                true
            }
            Err(error) => {
                failed(call, &error);
                false
            }
        }
    }

    async fn replace(&mut self, key: &str, old: &Value, new: i64) -> bool {
        let call = self.recorded.invoke("cas", key, Value::list([old.clone(), new.into()]));
        let swap = Txn::new()
            .when(Compare::value(key.to_owned()).eq(old.to_string()))
            .then(Op::put(key.to_owned(), new.to_string()));
        match self.client.txn(swap).await {
            Ok(response) => {
                call.ok(Value::Bool(response.succeeded));
                if response.succeeded {
                    self.scene.wrote();
                }
                true
            }
            Err(error) => {
                failed(call, &error);
                false
            }
        }
    }
}

fn name(key: u64) -> String {
    format!("register/{key}")
}

fn number(found: Option<&quorate_client::mvccpb::KeyValue>) -> Value {
    let Some(pair) = found else { return Value::Nil };
    let text = String::from_utf8_lossy(&pair.value);
    text.parse::<i64>().map_or_else(|_| Value::text(&text), Value::Int)
}
