//! Checks that a cache evicts when the process reaches its memory limit before the keyspace does.

use super::nodes::MIB;
use super::redis::{Redis, Request, request};
use super::values::value;
use super::wait::until;
use super::{Check, unless_exited};

/// The process needs more than the difference for itself.
const NODE_LEN_BYTES: u64 = 128 * MIB;
const CACHE_LEN_BYTES: u64 = 112 * MIB;
const FIELDS: u64 = 8;
const FIELD_LEN_BYTES: u64 = 512;
/// One and a half times what fits into the cache.
const KEYS: u64 = CACHE_LEN_BYTES * 3 / 2 / (FIELDS * FIELD_LEN_BYTES);
/// A cache keeps at least a sixteenth of the node's limit. Half of that is surely values.
const KEPT_KEYS_MIN: u64 = NODE_LEN_BYTES / 32 / (FIELDS * FIELD_LEN_BYTES);
const BATCH_KEYS: u64 = 64;

/// A full cache accepts all writes, and does not evict nearly everything for that.
pub async fn cache_evicts(check: &Check<'_>) -> Result<(), String> {
    let keyspace = format!(
        "[[keyspace]]\nname = \"cache\"\nlevel = \"linearizable\"\ndata = \"redis\"\nselect = 1\n\
         maxmemory = \"{}mb\"\neviction = \"allkeys-lru\"\n",
        CACHE_LEN_BYTES / MIB
    );
    let limit = ["--memory-limit", &format!("{}mb", NODE_LEN_BYTES / MIB)];
    let mut nodes = check.setup(&keyspace, &limit).start::<1>().await?;
    let outcome = overfill(&mut Redis::new(vec![nodes[0].addresses.redis.clone()], 1)).await;
    unless_exited(&mut nodes, outcome)
}

async fn overfill(redis: &mut Redis) -> Result<(), String> {
    for first in (0..KEYS).step_by(BATCH_KEYS as usize) {
        let requests: Vec<Request> = (first..first + BATCH_KEYS).map(hash).collect();
        let refusal = until("a write succeeds", async || match redis.send(&requests).await {
            Err(error) if error.starts_with("OOM") => Ok(Some(error)),
            other => other.map(|_| None),
        });
        if let Some(error) = refusal.await? {
            return Err(format!(
                "the cache should evict, but after {first} keys it answered: {error}"
            ));
        }
    }
    let kept = until("DBSIZE succeeds", async || redis.count(request("DBSIZE", [])).await).await?;
    if (KEPT_KEYS_MIN..KEYS).contains(&kept) {
        Ok(())
    } else {
        Err(format!("the cache kept {kept} of {KEYS} keys"))
    }
}

fn hash(key: u64) -> Request {
    let field =
        |at| [format!("field{at}").into(), value(key * FIELDS + at, FIELD_LEN_BYTES as usize)];
    request(&format!("HSET {key}"), (0..FIELDS).flat_map(field))
}
