//! Reads and writes Redis data over HTTP, for `quorate kv`. Several keys are not read at one
//! moment.

use crate::api::{Api, ApiRequest};
use crate::survey::first_status;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_node::declaration::Data;
use quorate_redis_data::RULES_FIELD;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const KEYS_PER_REQUEST: usize = 250;
const TIMEOUT: Duration = Duration::from_secs(15);

/// One database of a keyspace.
pub struct RedisKeys {
    api: Api,
    path: String,
    timeout: Duration,
}

/// A key that exists. Bytes that are not text have the form `{"base64": "…"}`.
#[derive(Serialize, Debug)]
pub struct Entry {
    pub key: Value,
    /// The reply to `TYPE`, or `leaderboard`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Null unless it was requested.
    pub value: Value,
    pub ttl_ms: Option<u64>,
}

impl Entry {
    /// The bytes of a string, or else the value as JSON.
    #[must_use]
    pub fn value_bytes(&self) -> Vec<u8> {
        let encoded = self.value["base64"].as_str().filter(|_| self.kind == "string");
        let bytes = encoded.and_then(|encoded| STANDARD.decode(encoded).ok());
        bytes.unwrap_or_else(|| {
            self.value.as_str().map_or_else(|| self.value.to_string(), str::to_owned).into()
        })
    }
}

impl RedisKeys {
    /// The keyspace of `connection`, or the only one that its user sees. `None` unless it has Redis
    /// data.
    ///
    /// # Errors
    /// If no node lists its keyspaces.
    pub async fn find(
        connection: &ConnectionArgs,
        database: Option<u16>,
    ) -> Result<Option<RedisKeys>, Failure> {
        let (position, status) = first_status(connection).await?;
        let mut all = status.keyspaces;
        all.retain(|keyspace| {
            connection.keyspace.as_ref().is_none_or(|name| *name == keyspace.name)
        });
        let [keyspace] = &all[..] else { return Ok(None) };
        let query = database.map(|number| format!("?database={number}")).unwrap_or_default();
        let path = format!("/v1/keyspaces/{}/commands{query}", keyspace.name);
        let timeout = connection.timeout.unwrap_or(TIMEOUT);

        // A write is not repeated, so it must not go to a node that has just failed to respond.
        let mut endpoints = connection.endpoints();
        endpoints.rotate_left(position);
        let api = Api::at(connection, endpoints)?;
        Ok((keyspace.declaration.data == Data::Redis).then_some(RedisKeys { api, path, timeout }))
    }

    /// Up to `limit` keys with a prefix, sorted, and whether there are more.
    ///
    /// # Errors
    /// If the cluster refuses a read, or does not respond.
    pub async fn scan(&self, prefix: &str, limit: usize) -> Result<(Vec<Value>, bool), Failure> {
        let escape =
            |letter: char| "*?[]\\".contains(letter).then_some('\\').into_iter().chain([letter]);
        let pattern: String = prefix.chars().flat_map(escape).chain(['*']).collect();
        // A scan can return a key twice.
        let mut keys = BTreeMap::new();
        let mut cursor = json!("0");
        loop {
            let page = self
                .send(&[json!(["SCAN", cursor, "MATCH", pattern, "COUNT", 5000])])
                .await?
                .remove(0);
            keys.extend(
                page[1].as_array().into_iter().flatten().map(|key| (key.to_string(), key.clone())),
            );
            cursor = page[0].clone();
            let has_more = keys.len() > limit;
            if cursor == "0" || has_more {
                return Ok((keys.into_values().take(limit).collect(), has_more));
            }
        }
    }

    /// Those of the keys that exist.
    ///
    /// # Errors
    /// As [`RedisKeys::scan`], and if a key changes its type meanwhile.
    pub async fn read(&self, keys: &[Value], with_values: bool) -> Result<Vec<Entry>, Failure> {
        let mut entries = Vec::new();
        for keys in keys.chunks(KEYS_PER_REQUEST) {
            let commands: Vec<_> =
                keys.iter().flat_map(|key| [json!(["TYPE", key]), json!(["PTTL", key])]).collect();
            for (key, replies) in keys.iter().zip(self.send(&commands).await?.chunks(2)) {
                let Some(kind) = replies[0].as_str().filter(|kind| *kind != "none") else {
                    continue;
                };
                entries.push(Entry {
                    key: key.clone(),
                    kind: kind.to_owned(),
                    value: Value::Null,
                    ttl_ms: replies[1].as_u64(),
                });
            }
        }
        // The type of a leaderboard is that of its rules.
        let rules = json!({ "base64": STANDARD.encode(RULES_FIELD) });
        let mut hashes: Vec<_> = entries.iter_mut().filter(|entry| entry.kind == "hash").collect();
        for hashes in hashes.chunks_mut(KEYS_PER_REQUEST) {
            let commands: Vec<_> =
                hashes.iter().map(|entry| json!(["HEXISTS", entry.key, rules])).collect();
            for (entry, _) in
                hashes.iter_mut().zip(self.send(&commands).await?).filter(|(_, found)| *found == 1)
            {
                "leaderboard".clone_into(&mut entry.kind);
            }
        }
        for entries in entries.chunks_mut(KEYS_PER_REQUEST).filter(|_| with_values) {
            let values = self.send(&entries.iter().map(read_command).collect::<Vec<_>>()).await?;
            entries.iter_mut().zip(values).for_each(|(entry, value)| entry.value = value);
        }
        Ok(entries)
    }

    /// Sends one command that changes data, and returns its result.
    ///
    /// # Errors
    /// If the cluster refuses it, or does not respond. Only after [`Failure::OutcomeUnknown`] may
    /// it have been applied.
    pub async fn write(&self, command: &[&[u8]]) -> Result<Value, Failure> {
        // As text, a control character would take six bytes of the limited body.
        let command: Value =
            command.iter().map(|word| json!({ "base64": STANDARD.encode(word) })).collect();
        let body = command.to_string().into();
        let request = ApiRequest {
            method: Method::POST,
            path: &self.path,
            body,
            timeout: self.timeout,
            can_repeat: false,
        };

        match self.api.call::<Value>(&request).await {
            Ok(mut outcome) => Ok(outcome["result"].take()),
            Err(Failure::OutcomeUnknown(_)) => Err(Failure::OutcomeUnknown(
                "the write may or may not have been applied; read the key before you try again"
                    .to_owned(),
            )),
            Err(failure) => Err(failure),
        }
    }

    /// One result for each command.
    async fn send(&self, commands: &[Value]) -> Result<Vec<Value>, Failure> {
        let body = json!(commands).to_string().into();
        let mut outcomes: Value = self
            .api
            .call(&ApiRequest {
                method: Method::POST,
                body,
                ..ApiRequest::get(&self.path, self.timeout)
            })
            .await?;
        let result =
            |at: usize| match outcomes.get_mut(at).and_then(|outcome| outcome.get_mut("result")) {
                Some(result) => Ok(result.take()),
                None => Err(Failure::new(
                    outcomes[at]["error"].as_str().unwrap_or("the response lacks a result"),
                )),
            };
        (0..commands.len()).map(result).collect()
    }
}

fn read_command(Entry { key, kind, .. }: &Entry) -> Value {
    match kind.as_str() {
        "string" => json!(["GET", key]),
        "hash" => json!(["HGETALL", key]),
        "list" => json!(["LRANGE", key, 0, -1]),
        "set" => json!(["SMEMBERS", key]),
        "stream" => json!(["XRANGE", key, "-", "+"]),
        _ => json!(["ZRANGE", key, 0, -1, "WITHSCORES"]),
    }
}
