//! Finds a leaderboard that would stop working if its keyspace got shards: its scores would be in other slots than its
//! rules.

use crate::keyspace::Keyspace;
use crate::redis::RedisOptions;
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::{Command, RULES_FIELD, Request, Response, has_tag, needs_one_shard};
use quorate_resp::Reply;
use quorate_types::{Bytes, RequestFailure};
use std::time::Duration;
use tokio::time::timeout;

const SEARCH_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns its database and its name. It reads all names of hashes, in small steps.
pub async fn unshardable_leaderboard(keyspace: &Keyspace) -> Result<Option<(u16, Bytes)>, RequestFailure> {
    let search = async {
        for database in 0..DATABASES_MAX {
            if let Some(name) = search(keyspace, database).await? {
                return Ok(Some((database, name)));
            }
        }
        Ok(None)
    };
    let found = timeout(SEARCH_TIMEOUT, crate::without_client(search)).await;
    found.ok().and_then(Result::<_, RequestFailure>::ok).ok_or(RequestFailure::NotApplied)
}

async fn search(keyspace: &Keyspace, database: u16) -> Result<Option<Bytes>, RequestFailure> {
    let command = |words: &[&[u8]]| {
        let words = words.iter().copied().map(Bytes::copy_from_slice).collect();
        Command::parse(words, database).expect("it is a command")
    };
    let mut cursor = Bytes::from_static(b"0");
    loop {
        let replies =
            read(keyspace, vec![command(&[b"SCAN", &cursor, b"COUNT", b"1000", b"TYPE", b"hash"])]).await?;
        let [Reply::Array(page)] = &replies[..] else { return Err(RequestFailure::NotApplied) };
        let [Reply::Bulk(next), Reply::Array(keys)] = &page[..] else {
            return Err(RequestFailure::NotApplied);
        };
        let keys = keys.iter().filter_map(|key| if let Reply::Bulk(key) = key { Some(key) } else { None });
        let mut keys: Vec<&Bytes> = keys.filter(|key| !has_tag(key)).collect();
        while !keys.is_empty() {
            let rules =
                read(keyspace, keys.iter().map(|key| command(&[b"HGET", key, RULES_FIELD])).collect())
                    .await?;
            for (key, rules) in keys.drain(..rules.len()).zip(rules) {
                if matches!(rules, Reply::Bulk(rules) if needs_one_shard(&rules)) {
                    return Ok(Some(key.clone()));
                }
            }
        }
        if next == "0" {
            return Ok(None);
        }
        cursor = next.clone();
    }
}

/// The replies to at least the first command.
async fn read(keyspace: &Keyspace, commands: Vec<Command>) -> Result<Vec<Reply>, RequestFailure> {
    let options = RedisOptions { max_staleness: Some(Duration::ZERO), ..RedisOptions::default() };
    let response = keyspace.execute_redis(Request::Commands(commands), options).await?;
    match response.body {
        Response::Replies(replies) if response.failures.is_empty() && !replies.is_empty() => Ok(replies),
        _ => Err(RequestFailure::NotApplied),
    }
}
