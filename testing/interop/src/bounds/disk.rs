//! Checks that disk usage follows the size of the data.

use super::nodes::{Node, disk_bound};
use super::redis::{Redis, Request, request};
use super::values::value;
use super::wait::until;
use super::{
    BATCH_LEN_BYTES, BATCH_VALUES, Check, SEGMENT_LEN_BYTES, VALUE_LEN_BYTES, batch_prefix,
    batches, compact, put_batch, put_segments, unless_exited,
};
use quorate_client::{Client, Keys};
use quorate_processes::SmallDisk;
use std::time::Duration;
use tokio::time::sleep;

const KEYSPACES: &str = r#"
[[keyspace]]
name = "sharded"
level = "linearizable"
data = "redis"
select = 1
shards = 4

[[keyspace]]
name = "causal"
level = "causal"
data = "redis"
select = 2
"#;
/// The database whose keys expire, and those that are flushed.
const EXPIRING: u8 = 0;
const FLUSHED: [u8; 2] = [1, 2];
const LIVE_SEGMENTS: u64 = 1;
/// A round rewrites the live data this often. So its history is in files, not in write buffers,
/// when it is compacted.
const REWRITES: u64 = 6;
const ROUNDS: u64 = 10;
/// Each kind of garbage alone exceeds the bound of an empty database.
const GARBAGE_SEGMENTS: u64 = 20;

const SMALL_DISK_SEGMENTS: u64 = 96;
/// A node can free space by itself. So the disk counts as full only after this many refusals in a
/// row.
const REFUSALS: u32 = 10;
const REFUSAL_PAUSE: Duration = Duration::from_millis(200);

/// Rewritten, deleted, expired and flushed data leaves the disk.
pub async fn space_is_freed(check: &Check<'_>) -> Result<(), String> {
    let mut nodes = check.setup(KEYSPACES, &[]).start::<3>().await?;
    let outcome = async {
        rewrite(&nodes).await.map_err(|reason| format!("rewrites and Compact: {reason}"))?;
        remove_all(&nodes).await.map_err(|reason| format!("deletes, expiry and FLUSHALL: {reason}"))
    };
    let outcome = outcome.await;
    unless_exited(&mut nodes, outcome)
}

/// Compacts to the round before, as Kubernetes does. So the history of one round is kept.
async fn rewrite(nodes: &[Node]) -> Result<(), String> {
    let client = nodes[0].client();
    let mut previous = put_segments(&client, "live", LIVE_SEGMENTS).await?;
    for _ in 0..ROUNDS {
        let mut revision = previous;
        for _ in 0..REWRITES {
            revision = put_segments(&client, "live", LIVE_SEGMENTS).await?;
        }
        compact(&client, std::mem::replace(&mut previous, revision)).await?;
    }
    all_within_bound(nodes, (1 + REWRITES) * LIVE_SEGMENTS).await
}

async fn remove_all(nodes: &[Node]) -> Result<(), String> {
    let client = nodes[0].client();
    let redis = |database| Redis::new(vec![nodes[0].addresses.redis.clone()], database);
    for database in FLUSHED.into_iter().chain([EXPIRING]) {
        let set = |key| request(&format!("SET {key}"), [value(key, VALUE_LEN_BYTES)]);
        for_each_key(&mut redis(database), set).await?;
    }
    // This also gives the Redis data time to reach the tables.
    put_segments(&client, "deleted", GARBAGE_SEGMENTS).await?;

    for_each_key(&mut redis(EXPIRING), |key| request(&format!("PEXPIRE {key} 500"), [])).await?;
    for database in FLUSHED {
        until("FLUSHALL succeeds", async || {
            redis(database).send_request(request("FLUSHALL", [])).await
        })
        .await?;
    }
    delete_and_compact(&client, Keys::prefix("deleted/")).await?;
    delete_and_compact(&client, Keys::prefix("live/")).await?;
    all_within_bound(nodes, 0).await
}

async fn for_each_key(redis: &mut Redis, command: impl Fn(u64) -> Request) -> Result<(), String> {
    for batch in batches(GARBAGE_SEGMENTS) {
        let requests: Vec<Request> =
            (0..BATCH_VALUES).map(|at| command(batch * BATCH_VALUES + at)).collect();
        until("a Redis write succeeds", async || redis.send(&requests).await).await?;
    }
    Ok(())
}

async fn delete_and_compact(client: &Client, keys: Keys) -> Result<(), String> {
    let deleted = until("a delete succeeds", async || client.delete(keys.clone()).await).await?;
    compact(client, deleted.header.unwrap_or_default().revision).await
}

async fn all_within_bound(nodes: &[Node], data_segments: u64) -> Result<(), String> {
    for node in nodes {
        // A node that has not received the data yet would pass.
        node.caught_up().await?;
        node.disk_within(disk_bound(data_segments * SEGMENT_LEN_BYTES, SEGMENT_LEN_BYTES)).await?;
    }
    Ok(())
}

/// A full disk refuses writes, but accepts deletes and compactions. Afterwards, it accepts writes
/// again.
pub async fn full_disk_recovers(check: &Check<'_>) -> Result<(), String> {
    let setup = check.setup("", &[]);
    let _disk = SmallDisk::mount(&setup.data_dir(), SMALL_DISK_SEGMENTS * SEGMENT_LEN_BYTES);
    let mut nodes = setup.start::<1>().await?;
    let client = nodes[0].client();
    let outcome = async {
        let written = fill(&client).await?;
        for batch in 0..written {
            delete_and_compact(&client, Keys::prefix(batch_prefix("first", batch))).await?;
        }
        // One write could fit by chance.
        let again =
            put_segments(&client, "second", written * BATCH_LEN_BYTES / SEGMENT_LEN_BYTES / 2)
                .await;
        again
            .map(drop)
            .map_err(|reason| format!("all keys were deleted and compacted, but {reason}"))
    };
    let outcome = outcome.await;
    unless_exited(&mut nodes, outcome)
}

/// Writes until the node refuses. Returns the number of batches.
async fn fill(client: &Client) -> Result<u64, String> {
    for batch in batches(SMALL_DISK_SEGMENTS) {
        let mut refusals = 0;
        let is_full = until("a write succeeds or is refused for lack of space", async || {
            loop {
                match put_batch(client, "first", batch).await {
                    Ok(_) => return Ok(false),
                    Err(error) if !error.to_string().contains("database space exceeded") => {
                        return Err(error);
                    }
                    Err(_) if refusals == REFUSALS => return Ok(true),
                    Err(_) => refusals += 1,
                }
                sleep(REFUSAL_PAUSE).await;
            }
        });
        if is_full.await? {
            let is_early = batch < batches(SMALL_DISK_SEGMENTS / 8).end;
            return if is_early {
                Err(format!("the disk was full after only {batch} writes"))
            } else {
                Ok(batch)
            };
        }
    }
    Err("the node accepted more data than fits on its disk".to_owned())
}
