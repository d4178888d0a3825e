//! Draws the calls of clients: in bursts, on few keys, with unique values.
//!
//! **Idea:** each workload is a table of steps. A step is a single call or a session, such as a
//! lease with its renewals or a lock with its release. The later calls of a session are inserted at
//! their times. **Invariant:** values, elements and leases are never used twice.

use super::choice::{Range, banded, some, weighted, within};
use super::classes::Workload;
use crate::scenario::{ApiCall, Operation};
use quorate_types::Rng;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy)]
enum Step {
    Get,
    GetLocal,
    Put,
    CompareAndSet,
    Transact,
    Increment,
    Delete,
    LeaseSession,
    StrayRenew,
    StrayRevoke,
    LockSession,
    Watch,
    WatchProgress,
    Compact,
    PutFor,
    Count,
    PipelineIncrements,
    Push,
    Pop,
    AwaitPop,
    Score,
    IncrementScore,
    RemovePlayer,
    Rank,
    Top,
    Transfer,
    Balances,
    ClearAccounts,
}

const OPERATIONS: Range = (60, 300);
const CLIENTS: Range = (2, 8);
/// The relative frequency of a workload.
const SHARE: Range = (1, 4);

/// The relative load of an interval. `SPELL_US` is its length.
const BUSY: [(u64, u64); 4] = [(2, 0), (3, 1), (2, 4), (2, 20)];
const SPELL_US: Range = (20_000, 500_000);

/// The probability, per thousand, that a client moves to another node before a call.
const MOVES_PER_MILLE: [(u64, u64); 4] = [(2, 0), (2, 10), (2, 80), (1, 500)];

const REGISTERS: Range = (2, 5);
const LISTS: Range = (2, 4);
const COUNTERS: u64 = 2;
const LOCKS: u64 = 2;
/// Key n is used with a frequency proportional to 1/n (Zipf distribution).
const ZIPF: [(u64, u64); 5] = [(60, 1), (30, 2), (20, 3), (15, 4), (12, 5)];

/// A conditional write expects one of the last `REMEMBERED` values, or no value at all 1 time in
/// `FROM_NOTHING_ONE_OF`.
const REMEMBERED: usize = 3;
const FROM_NOTHING_ONE_OF: u64 = 8;

const READS: Range = (0, 3);
const APPENDS: [(u64, u64); 3] = [(2, 0), (4, 1), (2, 2)];
const TTL_S: Range = (1, 3);
const RENEWALS: [(u64, Range); 3] = [(1, (0, 0)), (3, (1, 3)), (1, (4, 9))];
/// The time until a renewal, per thousand of the time to live. Above 1000, the renewal is too late.
const RENEW_AFTER_PER_MILLE: [(u64, Range); 2] = [(8, (200, 800)), (1, (900, 1_100))];
/// Of 10 sessions, this many end with a call of their client. The others expire.
const REVOKED_OF_TEN: u64 = 4;
const UNLOCKED_OF_TEN: u64 = 8;
const HELD_US: [(u64, Range); 2] = [(3, (1_000, 300_000)), (1, (300_000, 2_500_000))];
const WATCH_BACK: [(u64, Range); 3] = [(3, (0, 0)), (3, (1, 10)), (2, (10, 200))];
const EXPIRES_AFTER_MS: [(u64, Range); 2] = [(2, (1, 200)), (1, (200, 3_000))];
const PIPELINE: Range = (2, 12);
const QUEUES: u64 = 2;
const RANKINGS: u64 = 2;
const PLAYERS: u64 = 5;
const ACCOUNTS: u64 = 4;
const AMOUNTS: u64 = 10;
/// The number of distinct scores. It is small, so that players often have equal scores.
const SCORES: u64 = 9;
/// The timeout of a blocking command; 0: none.
const WAIT_MS: [(u64, Range); 3] = [(2, (0, 0)), (2, (1, 100)), (2, (100, 1_500))];
/// The time after which the client of a blocking command disconnects. It is usually long. Sometimes
/// the request has hardly left its node by then, or a follower has renewed it.
const LEAVE_MS: [(u64, Range); 4] =
    [(1, (1, 10)), (1, (10, 300)), (4, (1_000, 2_800)), (2, (3_100, 6_000))];
const MAX_STALENESS_MS: [(u64, Range); 2] = [(1, (1, 20)), (1, (20, 500))];
/// The seed of the random stream for staleness.
const OWN: u64 = 0x0073_7461_6c65_6e65;
const COMPACT_KEEP: [(u64, Range); 3] = [(1, (0, 0)), (2, (1, 10)), (2, (10, 50))];

fn steps(workload: Workload) -> &'static [(u64, Step)] {
    match workload {
        Workload::Register => &[(4, Step::Get), (1, Step::GetLocal), (4, Step::Put)],
        Workload::CompareAndSet => &[(5, Step::CompareAndSet), (3, Step::Get), (1, Step::Put)],
        Workload::Transactions => &[(1, Step::Transact)],
        Workload::Counters => &[(1, Step::Increment)],
        Workload::Leases => {
            &[(6, Step::LeaseSession), (2, Step::StrayRenew), (1, Step::StrayRevoke)]
        }
        Workload::Locks => &[(1, Step::LockSession)],
        Workload::Watches => &[(2, Step::Watch), (2, Step::WatchProgress), (5, Step::Put)],
        Workload::Compaction => &[(1, Step::Compact), (5, Step::Put), (1, Step::GetLocal)],
        Workload::Deletes => &[(2, Step::Delete), (4, Step::Put), (3, Step::Get)],
        Workload::Expiry => &[(3, Step::PutFor), (1, Step::Put), (5, Step::Get)],
        Workload::Pipelines => {
            &[(2, Step::PipelineIncrements), (1, Step::Increment), (2, Step::Count)]
        }
        Workload::Queues => &[(5, Step::Push), (2, Step::Pop), (3, Step::AwaitPop)],
        Workload::Rankings => &[
            (4, Step::Score),
            (2, Step::IncrementScore),
            (1, Step::RemovePlayer),
            (3, Step::Rank),
            (2, Step::Top),
        ],
        Workload::Transfers => {
            &[(18, Step::Transfer), (12, Step::Balances), (1, Step::ClearAccounts)]
        }
    }
}

/// The approximate number of calls in a step.
fn calls_per_step(workload: Workload) -> u64 {
    match workload {
        Workload::Leases => 3,
        Workload::Locks => 2,
        _ => 1,
    }
}

/// The calls to `nodes` nodes within `faulty_us`, in order of time. Empty without workloads.
pub fn draw(rng: &mut Rng, nodes: u64, faulty_us: u64, workloads: &[Workload]) -> Vec<Operation> {
    if workloads.is_empty() {
        return Vec::new();
    }
    let shares: Vec<(u64, Workload)> =
        workloads.iter().map(|workload| (within(rng, SHARE), *workload)).collect();
    // Some steps have several calls. So there are fewer steps than calls.
    let share: u64 = shares.iter().map(|(share, _)| share).sum();
    let calls: u64 = shares.iter().map(|(share, workload)| share * calls_per_step(*workload)).sum();
    let count = (within(rng, OPERATIONS) * share).div_ceil(calls);
    let moments = moments(&mut rng.fork(), count, faulty_us);
    let mut script = Script::new(rng, faulty_us);
    for at_us in moments {
        let workload = weighted(rng, &shares);
        let step = weighted(rng, steps(workload));
        script.take(rng, at_us, step);
    }
    script.calls.sort_by_key(|(at_us, ..)| *at_us);
    on_nodes(rng, script.calls, nodes)
}

/// Turns some of the local reads into reads with bounded staleness. They have their own random
/// stream.
pub fn bound_staleness(seed: u64, operations: &mut [Operation]) {
    let mut rng = Rng::new(Rng::new(seed ^ OWN).next_u64());
    for operation in operations {
        if let ApiCall::GetLocal { key } = operation.call
            && rng.chance(1, 2)
        {
            operation.call =
                ApiCall::GetRecent { key, max_staleness_ms: banded(&mut rng, &MAX_STALENESS_MS) };
        }
    }
}

/// Times in bursts, sorted.
fn moments(rng: &mut Rng, count: u64, faulty_us: u64) -> Vec<u64> {
    let mut spells = Vec::new();
    let mut start_us = 0;
    while start_us < faulty_us {
        let len_us = within(rng, SPELL_US).min(faulty_us - start_us);
        // There can be calls even in a quiet interval.
        let weight = 1 + len_us * weighted(rng, &BUSY);
        spells.push((weight, (start_us, start_us + len_us - 1)));
        start_us += len_us;
    }
    let mut moments: Vec<u64> = (0..count).map(|_| banded(rng, &spells)).collect();
    moments.sort_unstable();
    moments
}

/// Assigns calls to nodes. A client usually stays on its node.
fn on_nodes(rng: &mut Rng, calls: Vec<(u64, u64, ApiCall)>, nodes: u64) -> Vec<Operation> {
    let moves_per_mille = weighted(rng, &MOVES_PER_MILLE);
    let mut homes: BTreeMap<u64, u64> = BTreeMap::new();
    let operation = |(at_us, client, call)| {
        let home = homes.entry(client).or_insert_with(|| rng.between(1, nodes));
        if rng.chance(moves_per_mille, 1_000) {
            *home = rng.between(1, nodes);
        }
        Operation { at_us, client, node: *home, call }
    };
    calls.into_iter().map(operation).collect()
}

fn pipeline_increments(rng: &mut Rng) -> ApiCall {
    ApiCall::PipelineIncrements { counter: rng.between(1, COUNTERS), times: within(rng, PIPELINE) }
}

/// A ranking and a player.
fn one_of_rankings(rng: &mut Rng) -> (u64, u64) {
    (rng.between(1, RANKINGS), rng.between(1, PLAYERS))
}

/// The calls so far (time, client, call), and the state that later calls need.
struct Script {
    calls: Vec<(u64, u64, ApiCall)>,
    clients: u64,
    faulty_us: u64,
    registers: u64,
    lists: Vec<u64>,
    values: u64,
    elements: u64,
    leases: u64,
    /// The last values written to each register.
    written: BTreeMap<u64, Vec<u64>>,
    /// Leases that do not belong to a lock.
    granted: Vec<u64>,
    watching: BTreeSet<u64>,
}

impl Script {
    fn new(rng: &mut Rng, faulty_us: u64) -> Script {
        Script {
            calls: Vec::new(),
            clients: within(rng, CLIENTS),
            faulty_us,
            registers: within(rng, REGISTERS),
            lists: (1..=within(rng, LISTS)).collect(),
            values: 0,
            elements: 0,
            leases: 0,
            written: BTreeMap::new(),
            granted: Vec::new(),
            watching: BTreeSet::new(),
        }
    }

    fn take(&mut self, rng: &mut Rng, at_us: u64, step: Step) {
        let client = rng.between(1, self.clients);
        let key = weighted(rng, &ZIPF[..self.registers as usize]);

        let call = match step {
            Step::LeaseSession => return self.lease_session(rng, at_us, client),
            Step::LockSession => return self.lock_session(rng, at_us, client),
            Step::Get => ApiCall::Get { key },
            Step::GetLocal => ApiCall::GetLocal { key },
            Step::Put => ApiCall::Put { key, value: self.value_for(key) },
            Step::CompareAndSet => {
                let from = self.expected(rng, key);
                ApiCall::CompareAndSet { key, from, to: self.value_for(key) }
            }
            Step::Transact => self.transact(rng),
            Step::Increment => ApiCall::Increment { counter: rng.between(1, COUNTERS) },
            Step::Delete => self.delete(rng, key),
            Step::StrayRenew | Step::StrayRevoke if self.granted.is_empty() => {
                return self.lease_session(rng, at_us, client);
            }
            Step::StrayRenew => ApiCall::Renew { lease: self.some_lease(rng) },
            Step::StrayRevoke => ApiCall::Revoke { lease: self.some_lease(rng) },
            Step::WatchProgress if self.watching.contains(&client) => ApiCall::WatchProgress,
            Step::Watch | Step::WatchProgress => {
                self.watching.insert(client);
                ApiCall::Watch { back: banded(rng, &WATCH_BACK) }
            }
            Step::Compact => ApiCall::Compact { keep: banded(rng, &COMPACT_KEEP) },

            Step::PutFor => ApiCall::PutFor {
                key,
                value: self.value_for(key),
                ttl_ms: banded(rng, &EXPIRES_AFTER_MS),
            },
            Step::Count => ApiCall::Count { counter: rng.between(1, COUNTERS) },
            Step::PipelineIncrements => pipeline_increments(rng),
            Step::Push => {
                self.elements += 1;
                ApiCall::Push { queue: rng.between(1, QUEUES), element: self.elements }
            }
            Step::Pop => ApiCall::Pop { queue: rng.between(1, QUEUES) },
            Step::AwaitPop => ApiCall::AwaitPop {
                queue: rng.between(1, QUEUES),
                wait_ms: banded(rng, &WAIT_MS),
                leave_ms: banded(rng, &LEAVE_MS),
            },

            Step::Score => {
                let (ranking, player) = one_of_rankings(rng);
                ApiCall::Score { ranking, player, score: rng.between(1, SCORES) }
            }
            Step::IncrementScore => {
                let (ranking, player) = one_of_rankings(rng);
                ApiCall::IncrementScore { ranking, player, by: rng.between(1, SCORES) }
            }
            Step::RemovePlayer => {
                let (ranking, player) = one_of_rankings(rng);
                ApiCall::RemovePlayer { ranking, player }
            }
            Step::Rank => {
                let (ranking, player) = one_of_rankings(rng);
                ApiCall::Rank { ranking, player }
            }
            Step::Top => {
                ApiCall::Top { ranking: rng.between(1, RANKINGS), count: rng.between(1, PLAYERS) }
            }

            Step::Transfer => {
                let from = rng.between(1, ACCOUNTS);
                let to = 1 + (from - 1 + rng.between(1, ACCOUNTS - 1)) % ACCOUNTS;
                ApiCall::Transfer { from, to, amount: rng.between(1, AMOUNTS) }
            }
            Step::Balances => ApiCall::Balances,
            Step::ClearAccounts => ApiCall::ClearAccounts,
        };

        self.calls.push((at_us, client, call));
    }

    fn value_for(&mut self, key: u64) -> u64 {
        self.values += 1;
        let written = self.written.entry(key).or_default();
        written.push(self.values);
        if written.len() > REMEMBERED {
            written.remove(0);
        }
        self.values
    }

    /// A value that a client could expect in a register.
    fn expected(&self, rng: &mut Rng, key: u64) -> u64 {
        match self.written.get(&key) {
            Some(written) if !rng.chance(1, FROM_NOTHING_ONE_OF) => {
                // With a probability of more than one half, the newest value.
                let newest = written.len() - 1;
                let back = rng.below(2 * written.len() as u64) as usize;
                written[newest.saturating_sub(back.saturating_sub(newest))]
            }
            _ => 0,
        }
    }

    fn transact(&mut self, rng: &mut Rng) -> ApiCall {
        let reads = within(rng, READS) as usize;
        let appends = weighted(rng, &APPENDS) as usize;
        let mut reads = some(rng, &self.lists, reads);
        let appends = some(rng, &self.lists, appends);
        if reads.is_empty() && appends.is_empty() {
            reads = self.lists.clone();
        }
        let first = self.elements + 1;
        self.elements += appends.len() as u64;
        ApiCall::Transact { reads, appends: appends.into_iter().zip(first..).collect() }
    }

    fn delete(&self, rng: &mut Rng, key: u64) -> ApiCall {
        let end = if rng.chance(2, 3) { key + 1 } else { rng.between(key + 1, self.registers + 1) };
        ApiCall::Delete { key, end }
    }

    fn new_lease(&mut self) -> u64 {
        self.leases += 1;
        self.leases
    }

    fn some_lease(&self, rng: &mut Rng) -> u64 {
        // Usually one of the newer half. Most of the older leases have ended, which must also
        // occur.
        let low = if rng.chance(3, 4) { self.granted.len() / 2 } else { 0 };
        self.granted[rng.between(low as u64, self.granted.len() as u64 - 1) as usize]
    }

    /// A lease that is renewed for some time and then revoked, or expires.
    fn lease_session(&mut self, rng: &mut Rng, at_us: u64, client: u64) {
        let lease = self.new_lease();
        let ttl_s = within(rng, TTL_S);
        self.granted.push(lease);
        self.calls.push((at_us, client, ApiCall::Grant { lease, ttl_s }));
        let mut at_us = at_us;
        for _ in 0..banded(rng, &RENEWALS) {
            at_us += 1_000 * ttl_s * banded(rng, &RENEW_AFTER_PER_MILLE);
            self.later(at_us, client, ApiCall::Renew { lease });
        }
        if rng.chance(REVOKED_OF_TEN, 10) {
            at_us += rng.below(1_000_000 * ttl_s);
            self.later(at_us, client, ApiCall::Revoke { lease });
        }
    }

    /// A lock that is released, or whose lease expires.
    fn lock_session(&mut self, rng: &mut Rng, at_us: u64, client: u64) {
        let lock = rng.between(1, LOCKS);
        let lease = self.new_lease();
        let ttl_s = within(rng, TTL_S);
        self.calls.push((at_us, client, ApiCall::Lock { lock, lease, ttl_s }));
        let held_us = banded(rng, &HELD_US);
        if rng.chance(UNLOCKED_OF_TEN, 10) {
            self.later(at_us + held_us, client, ApiCall::Unlock { lock });
        }
    }

    /// Adds a call of a session, unless it is too late.
    fn later(&mut self, at_us: u64, client: u64, call: ApiCall) {
        if at_us < self.faulty_us {
            self.calls.push((at_us, client, call));
        }
    }
}
