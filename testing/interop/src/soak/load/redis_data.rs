//! The loads of Redis clients: a cache, a job queue, keys that expire, and counters.

use super::{Clients, Fault, Load, Running};
use crate::soak::nodes::{Addresses, MIB};
use crate::soak::redis::{Redis, Request, request};
use crate::soak::values::value;
use quorate_resp::Reply;
use quorate_types::{Bytes, Rng};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

pub const KEYSPACES: &str = r#"
[[keyspace]]
name = "cache"
level = "linearizable"
data = "redis"
select = 1
maxmemory = "16mb"
eviction = "allkeys-lru"

[[keyspace]]
name = "causal"
level = "causal"
data = "redis"
select = 2

[[keyspace]]
name = "sharded"
level = "linearizable"
data = "redis"
select = 3
shards = 8
"#;
/// The databases. The first and the last are in the default keyspace for Redis clients.
const QUEUE: u8 = 0;
const CACHE: u8 = 1;
const CAUSAL: u8 = 2;
const SHARDED: u8 = 3;
const EXPIRING: u8 = 4;

const PERIOD: Duration = Duration::from_millis(100);
/// A client changes its node after this many steps. Otherwise, all would end up at the node that never restarts.
const STEPS_PER_NODE: u64 = 10;
/// The keys or jobs of one step.
const BATCH_LEN: u64 = 20;
const VALUE_LEN_BYTES: usize = 1000;
/// As in [`KEYSPACES`].
const CACHE_LEN_BYTES: u64 = 16 * MIB;
const QUEUE_LEN: u64 = 2000;
const TTL_MS: u64 = 20_000;
const COUNTERS: u64 = 1000;
const COUNTERS_PER_STEP: usize = 4;
pub const LIVE_LEN_BYTES: u64 = CACHE_LEN_BYTES
    + (QUEUE_LEN + 2 * COUNTERS + BATCH_LEN * TTL_MS / PERIOD.as_millis() as u64) * VALUE_LEN_BYTES as u64;

pub fn start(clients: &Rc<Clients>) -> Vec<Running> {
    let session = |database| Session { redis: clients.redis(database), database, steps: 0 };
    let counters = |database| Counters {
        session: session(database),
        rng: Rng::new(database.into()),
        ranges: vec![(0, 0); COUNTERS as usize],
    };
    let waiting = BTreeSet::new();
    let uncertain = BTreeSet::new();
    vec![
        clients.spawn("cache", PERIOD, Cache { session: session(CACHE), rng: Rng::new(0) }),
        clients.spawn("job queue", PERIOD, Queue { session: session(QUEUE), waiting, uncertain, unseen: 0 }),
        clients.spawn("expiring keys", PERIOD, Expiring(session(EXPIRING))),
        clients.spawn("causal counters", PERIOD, counters(CAUSAL)),
        clients.spawn("counters in shards", PERIOD, counters(SHARDED)),
    ]
}

struct Session {
    redis: Redis,
    database: u8,
    steps: u64,
}

impl Session {
    /// Begins a step. Returns a batch of numbers that were not used before.
    fn next_batch(&mut self) -> std::ops::Range<u64> {
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_PER_NODE) {
            self.redis.change_node();
        }
        self.steps * BATCH_LEN..(self.steps + 1) * BATCH_LEN
    }

    /// A client of the same database at one node.
    fn at(&self, node: &Addresses) -> Redis {
        Redis::new(vec![node.redis.clone()], self.database)
    }
}

/// Writes new keys, and reads older ones, of which some were evicted.
struct Cache {
    session: Session,
    rng: Rng,
}

impl Load for Cache {
    async fn step(&mut self) -> Result<u64, Fault> {
        let new = self.session.next_batch();
        let recent = new.start.min(2 * CACHE_LEN_BYTES / VALUE_LEN_BYTES as u64);
        let read: Vec<u64> = new.clone().map(|_| new.start - self.rng.below(recent)).collect();
        let gets = read.iter().map(|key| request(&format!("GET {key}"), []));
        let sets = new.map(|key| request(&format!("SET {key}"), [value(key, VALUE_LEN_BYTES)]));
        let replies = match self.session.redis.send(&gets.chain(sets).collect::<Vec<_>>()).await {
            Err(error) if error.starts_with("OOM") => return Err(Fault::Wrong(error)),
            replies => replies?,
        };
        for (key, reply) in read.into_iter().zip(&replies) {
            if *reply != Reply::Null && *reply != Reply::Bulk(value(key, VALUE_LEN_BYTES)) {
                return Err(Fault::Wrong(format!("key {key} has a value that was not written")));
            }
        }
        Ok(replies.len() as u64)
    }

    async fn verify(&mut self, node: &Addresses) -> Result<(), Fault> {
        let keys = self.session.at(node).count(request("DBSIZE", [])).await?;
        let fits = (1..=CACHE_LEN_BYTES / VALUE_LEN_BYTES as u64).contains(&keys);
        if fits { Ok(()) } else { Err(Fault::Wrong(format!("the cache has {keys} keys"))) }
    }
}

/// Adds jobs to a list, and takes the oldest ones. Each job must come out exactly once.
struct Queue {
    session: Session,
    /// The jobs that were acknowledged and have not come out.
    waiting: BTreeSet<u64>,
    /// The jobs that may have been added.
    uncertain: BTreeSet<u64>,
    /// How many jobs may have been taken by requests without a reply.
    unseen: u64,
}

fn job(id: u64) -> Bytes {
    [&id.to_be_bytes()[..], &value(id, VALUE_LEN_BYTES)].concat().into()
}

fn job_ids(reply: Reply) -> Result<Vec<u64>, Fault> {
    let id = |reply: &Reply| {
        let Reply::Bulk(found) = reply else { return None };
        Some(u64::from_be_bytes(*found.first_chunk()?)).filter(|id| job(*id) == found)
    };
    let Reply::Array(jobs) = reply else { return Err(Fault::Wrong("the queue is empty".to_owned())) };
    jobs.iter().map(id).collect::<Option<_>>().ok_or_else(|| Fault::Wrong("a job is damaged".to_owned()))
}

impl Load for Queue {
    async fn step(&mut self) -> Result<u64, Fault> {
        let new = self.session.next_batch();
        let pushed = self.session.redis.count(request("RPUSH jobs", new.clone().map(job))).await;
        if pushed.is_ok() { &mut self.waiting } else { &mut self.uncertain }.extend(new);
        let excess = pushed?.saturating_sub(QUEUE_LEN);
        if excess == 0 {
            return Ok(1);
        }
        let taken = self.session.redis.send_request(request(&format!("LPOP jobs {excess}"), [])).await;
        for id in job_ids(taken.inspect_err(|_| self.unseen += excess)?)? {
            if !self.waiting.remove(&id) && !self.uncertain.remove(&id) {
                return Err(Fault::Wrong(format!("job {id} came out twice")));
            }
        }
        Ok(2)
    }

    async fn verify(&mut self, node: &Addresses) -> Result<(), Fault> {
        let found = job_ids(self.session.at(node).send_request(request("LRANGE jobs 0 -1", [])).await?)?;
        if let Some(id) = found.iter().find(|id| !self.waiting.contains(id) && !self.uncertain.contains(id)) {
            return Err(Fault::Wrong(format!("job {id} was taken, but is still in the queue")));
        }
        let missing = self.waiting.difference(&found.into_iter().collect()).count() as u64;
        if missing <= self.unseen { Ok(()) } else { Err(Fault::Wrong(format!("{missing} jobs are missing"))) }
    }
}

/// Writes keys that nobody reads or deletes.
struct Expiring(Session);

impl Load for Expiring {
    async fn step(&mut self) -> Result<u64, Fault> {
        let set = |key| request(&format!("PSETEX {key} {TTL_MS}"), [value(key, VALUE_LEN_BYTES)]);
        let sets: Vec<Request> = self.0.next_batch().map(set).collect();
        Ok(self.0.redis.send(&sets).await?.len() as u64)
    }

    async fn verify(&mut self, node: &Addresses) -> Result<(), Fault> {
        match self.0.at(node).count(request("DBSIZE", [])).await? {
            0 => Ok(()),
            count => Err(Fault::Failed(format!("{count} keys have not expired"))),
        }
    }
}

/// Increments random counters, and rewrites a value beside each. With shards, a step is one cross-shard transaction.
struct Counters {
    session: Session,
    rng: Rng,
    /// For each counter, the acknowledged and the attempted increments.
    ranges: Vec<(u64, u64)>,
}

impl Load for Counters {
    async fn step(&mut self) -> Result<u64, Fault> {
        let seeds = self.session.next_batch();
        let chosen = [(); COUNTERS_PER_STEP].map(|()| self.rng.below(COUNTERS) as usize);
        let mut requests = Vec::new();
        for (counter, seed) in chosen.into_iter().zip(seeds) {
            requests.push(request(&format!("INCR count:{counter}"), []));
            requests.push(request(&format!("SET value:{counter}"), [value(seed, VALUE_LEN_BYTES)]));
            self.ranges[counter].1 += 1;
        }
        if self.session.database == SHARDED {
            requests = [vec![request("MULTI", [])], requests, vec![request("EXEC", [])]].concat();
        }
        self.session.redis.send(&requests).await?;
        chosen.into_iter().for_each(|counter| self.ranges[counter].0 += 1);
        Ok(requests.len() as u64)
    }

    async fn verify(&mut self, node: &Addresses) -> Result<(), Fault> {
        let gets: Vec<Request> =
            (0..COUNTERS).map(|counter| request(&format!("GET count:{counter}"), [])).collect();
        for (reply, (least, most)) in self.session.at(node).send(&gets).await?.iter().zip(&self.ranges) {
            let count = match reply {
                Reply::Bulk(digits) => String::from_utf8_lossy(digits).parse()?,
                _ => 0,
            };
            if !(*least..=*most).contains(&count) {
                let what = format!("a counter is {count} after {least} to {most} increments");
                // A replica without a leader can still get the missing increments.
                let may_lag = self.session.database == CAUSAL && count < *least;
                return Err(if may_lag { Fault::Failed(what) } else { Fault::Wrong(what) });
            }
        }
        Ok(())
    }
}
