//! A client that fills one keyspace with large values, and then deletes them.
//!
//! As in production, the node that gets a write refuses it if its shard cannot grow, and a paused
//! node serves nothing. So only the decisions of the nodes keep them from overflowing.

use crate::client::RequestId;
use crate::scenario::Keyspace;
use crate::world::clients::probes::{call, request};
use crate::world::clients::requests::PROBE_TIMEOUT;
use crate::world::{MS, World};
use quorate_consensus::raft::Configuration;
use quorate_kv::{Command, DeleteRequest, KeyRange, PutRequest};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Group, Growth, Rooms, ShardStatus};
use quorate_redis_data::bucket;
use quorate_types::{NodeId, Time, reach};

/// A new cluster has opened its keyspaces by then.
const WRITES_FROM_MS: u64 = 1_000;
const WRITE_EVERY_MS: u64 = 60;
pub const DELETES_FROM_MS: u64 = 10_000;
/// Until then, the values would fill a small disk.
const VALUE_BYTES: usize = 32 << 10;
/// A deleted etcd value stays in the history. So a compaction follows this many deletes.
const DELETES_PER_COMPACTION: u64 = 4;

#[derive(Clone, Copy)]
enum Step {
    Write,
    Delete,
    Compact,
}

/// It has one request at a time, and uses the nodes in turn.
#[derive(Default)]
pub struct BulkLoad {
    /// The keys with lower numbers may exist.
    keys: u64,
    open: Option<(RequestId, Step)>,
    attempts: u64,
    wrote_at: Time,
    needs_compaction: bool,
}

impl BulkLoad {
    /// Whether all that it has written is deleted again.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.keys == 0 && !self.needs_compaction
    }

    /// Sends the next request with the id `next`, if one is due.
    pub fn poll(&mut self, world: &mut World, next: &mut RequestId) {
        let Some(keyspace) = world.env.scenario.settings.bulk_load else { return };
        if let Some((request, step)) = self.open {
            if world.requests.open_among(&[request]).is_some() {
                return;
            }
            self.open = None;
            if world.requests.failed_among(&[request]).is_none() {
                self.on_success(step, keyspace);
            }
        }

        let Some(step) = self.due(world.now()) else { return };
        self.attempts += 1;
        let node = NodeId(1 + self.attempts % world.env.scenario.nodes);
        let number = if let Step::Write = step { self.keys } else { self.keys.saturating_sub(1) };
        let key = format!("bulk/{number}");
        let Some(growth) = growth_at(world, node, keyspace, &key) else { return };

        match (step, growth) {
            (Step::Write, Growth::Refused(_)) => {
                return reach!("sim: a full shard refused a write");
            }
            (Step::Write, Growth::Admitted) => {
                self.keys += 1;
                self.wrote_at = world.now();
            }
            (_, Growth::Refused(_)) => reach!("sim: a full shard got a delete"),
            (_, Growth::Admitted) => {}
        }

        self.open = Some((*next, step));
        send(world, node, *next, step, keyspace, &key);
        *next += 1;
    }

    fn due(&self, now: Time) -> Option<Step> {
        if now < Time::from_millis(DELETES_FROM_MS) {
            let at = Time(self.wrote_at.0 + WRITE_EVERY_MS * MS);
            let is_due = now >= at.max(Time::from_millis(WRITES_FROM_MS));
            is_due.then_some(Step::Write)
        } else if self.needs_compaction {
            Some(Step::Compact)
        } else {
            (self.keys > 0).then_some(Step::Delete)
        }
    }

    fn on_success(&mut self, step: Step, keyspace: Keyspace) {
        match step {
            Step::Write => {}
            Step::Delete => {
                self.keys -= 1;
                self.needs_compaction = keyspace == Keyspace::Default
                    && self.keys.is_multiple_of(DELETES_PER_COMPACTION);
            }
            Step::Compact => self.needs_compaction = false,
        }
    }
}

/// What a node with these rooms decides for a shard that needs memory. A simulated node has no
/// check of its own for each request, so it decides like one that is no member.
pub fn decide_memory(rooms: &Rooms, replicas: &Configuration, has_leader: bool) -> Growth {
    rooms.decide_memory(NodeId(0), replicas, has_leader)
}

/// What `node` decides for the shard of `key`. `None` if it takes no requests.
fn growth_at(world: &World, node: NodeId, keyspace: Keyspace, key: &str) -> Option<Growth> {
    let shard = match keyspace {
        Keyspace::Default => DEFAULT_GROUP,
        _ => {
            let declared = world.env.checks.catalog().serving(keyspace.name())?;
            declared.id.shard(declared.shard_set().owner(bucket(key.as_bytes())))
        }
    };

    let running = world.hosts.running(node).filter(|running| !running.has_failed())?;
    let with_leader = running.group(shard).map(Group::status);
    let status = with_leader.or_else(|| running.replica(shard).map(ShardStatus::of_replica))?;
    let rooms = running.monitor.disks().rooms();
    let growth = match rooms.decide(&status.members, keyspace.has_leader()) {
        Growth::Admitted if keyspace != Keyspace::Default => {
            decide_memory(rooms, &status.members, keyspace.has_leader())
        }
        by_disks => by_disks,
    };
    (!running.group(DEFAULT_GROUP)?.is_paused()).then_some(growth)
}

fn send(world: &mut World, node: NodeId, id: RequestId, step: Step, keyspace: Keyspace, key: &str) {
    let value = || "x".repeat(VALUE_BYTES);
    if keyspace != Keyspace::Default {
        let body = match step {
            Step::Write => request([vec!["SET", key, &value()]]),
            Step::Delete => request([vec!["DEL", key]]),
            Step::Compact => unreachable!("Redis data has no history"),
        };
        return world.redis().request(node, id, call(keyspace, body));
    }

    let key = key.to_owned().into();
    let command = match step {
        Step::Write => {
            Command::Put(PutRequest { key, value: value().into(), ..PutRequest::default() })
        }
        Step::Delete => {
            Command::Delete(DeleteRequest { range: KeyRange::one(key), prev_kv: false })
        }
        Step::Compact => {
            let revision = world.host(node).up().machine(DEFAULT_GROUP).view().revision();
            Command::Compact { revision }
        }
    };
    world.kv(node).write(id, command.into(), PROBE_TIMEOUT);
}
