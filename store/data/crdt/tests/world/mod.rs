//! Three replicas that clients write to. The network delays, repeats and reorders updates, but
//! delivers causes first.

#![expect(clippy::unwrap_used, reason = "these functions are only used by tests")]

use quorate_crdt::{MergedData, Terms, rows_since};
use quorate_redis_data::value::Value;
use quorate_redis_data::{Command, Dataset, Eviction, EvictionPolicy, UnixMs};
use quorate_resp::Reply;
use quorate_table::{Batch, MemoryTables, Tables};
use quorate_types::{Bytes, Dot, NodeId, ReplicaId, Rng, VersionVector};
use std::collections::BTreeMap;

pub const DATABASES: u16 = 2;
/// The time of the first commands.
const START_MS: i64 = 1_000;
/// A time to live that is longer than all runs.
const LONG_MS: i64 = 1_000_000;

/// An update, and how it was made.
pub struct Sent {
    pub dot: Dot,
    pub time: u64,
    pub body: Bytes,
    /// The updates that its replica had seen.
    pub past: VersionVector,
    /// The commands that succeeded.
    pub commands: Vec<Command>,
}

/// The last status that one replica received from another.
#[derive(Clone, Default)]
struct PeerStatus {
    seen: VersionVector,
    now_ms: i64,
}

struct Replica {
    id: ReplicaId,
    data: MergedData,
    /// The same replica, but it never releases or spills a register. It must give the same replies
    /// and show the same data.
    cached: Option<MergedData>,
    cache_max_bytes: usize,
    seen: VersionVector,
    /// The updates that it merged or made, in order.
    log: Vec<usize>,
    peer_status: Vec<PeerStatus>,
    /// How far its wall clock is ahead.
    ahead_ms: i64,
    tables: MemoryTables,
    /// The updates in the tables, and the length of the log that they cover.
    saved: (VersionVector, usize),
}

impl Replica {
    fn next_dot(&self) -> Dot {
        Dot { replica: self.id, sequence: self.seen.get(self.id).unwrap_or(0) + 1 }
    }

    fn in_cached(&mut self, work: impl FnOnce(&mut MergedData, &MemoryTables)) {
        self.cached
            .as_mut()
            .into_iter()
            .zip([work])
            .for_each(|(cached, work)| work(cached, &MemoryTables::new()));
    }
}

pub struct World {
    rng: Rng,
    replicas: Vec<Replica>,
    pub sent: Vec<Sent>,
    now_ms: i64,
    /// Whether keys expire during the run.
    keys_expire: bool,
    /// The start of most keys.
    prefix: String,
    saves_often: bool,
    /// Decides when replicas spill.
    spills: Option<Rng>,
    /// Prints each step.
    pub trace: bool,
}

fn empty() -> MergedData {
    MergedData::new(DATABASES, "causal")
}

pub fn evict_all(
    data: &mut MergedData,
    tables: &MemoryTables,
    dot: Dot,
    now_ms: i64,
) -> Option<quorate_crdt::Update> {
    data.set_limit(Some(Eviction { policy: EvictionPolicy::AllkeysRandom, max_memory_bytes: 0 }));
    let update = data.evict(tables, dot, now_ms, 0).unwrap();
    data.set_limit(None);
    update
}

/// What clients see: the time to live and the content of each key.
pub fn contents(
    dataset: &Dataset,
    now_ms: i64,
) -> BTreeMap<(u16, Bytes), (Option<i64>, Vec<String>)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let content = |value: Value<'_>| {
        let mut content: Vec<String> = match value {
            Value::String(value) => vec![text(value.bytes())],
            Value::Hash(hash) => {
                hash.iter().map(|(name, value)| text(&name) + "=" + &text(&value)).collect()
            }
            Value::Set(set) => set.iter().map(|member| text(&member)).collect(),
            Value::SortedSet(set) => set
                .iter()
                .map(|(member, score)| format!("{}:{:?}", text(member), score.get()))
                .collect(),
            Value::List(_) | Value::Stream(_) => panic!("there are no lists or streams"),
        };
        content.sort();
        content.push(value.kind().to_owned());
        content
    };
    let entries = (0..DATABASES).flat_map(|database| {
        dataset.entries(database, UnixMs(now_ms)).map(move |held| (database, held))
    });
    entries
        .map(|(database, held)| {
            (
                (database, Bytes::copy_from_slice(held.key)),
                (held.expires_at_ms, content(held.value)),
            )
        })
        .collect()
}

impl World {
    pub fn new(seed: u64, trace: bool) -> World {
        let mut rng = Rng::new(seed);
        let replicas = (1..=3).map(|node| {
            let mut data = empty();
            let cache_max_bytes = [0, 0, 1_000, usize::MAX][rng.below(4) as usize];
            data.set_cache_limit(cache_max_bytes);
            let mut cached = empty();
            cached.set_cache_limit(usize::MAX);
            Replica {
                id: ReplicaId { node: NodeId(node), incarnation: 1 },
                data,
                cached: Some(cached),
                cache_max_bytes,
                seen: VersionVector::new(),
                log: Vec::new(),
                peer_status: vec![PeerStatus::default(); 3],
                ahead_ms: rng.below(3) as i64,
                tables: MemoryTables::new(),
                saved: Default::default(),
            }
        });
        let replicas = replicas.collect();
        // Names that do not fit into the key of a row.
        let prefix = if rng.chance(1, 16) { "k".repeat(1_100) } else { String::new() };
        let saves_often = rng.chance(1, 2);
        let keys_expire = rng.chance(1, 3);
        World {
            replicas,
            sent: Vec::new(),
            now_ms: START_MS,
            keys_expire,
            prefix,
            saves_often,
            spills: (!seed.is_multiple_of(3)).then(|| Rng::new(!seed)),
            trace,
            rng,
        }
    }

    fn say(&self, what: impl FnOnce() -> String) {
        if self.trace {
            println!("{}", what());
        }
    }

    /// Runs random steps, then delivers all updates and compares the replicas.
    pub fn run(&mut self, steps: u64) {
        for _ in 0..steps {
            let at = self.rng.below(3) as usize;
            let other = (at + 1 + self.rng.below(2) as usize) % 3;
            match self.rng.below(20) {
                0..7 => self.write(at),
                7..13 => self.deliver(at),
                13 | 14 => self.hear(at, other),
                15 => self.forget(at),
                16 => self.save(at),
                17 => self.restart(at),
                18 => self.catch_up(at, other),
                _ if self.keys_expire && self.rng.chance(1, 3) => {
                    self.say(|| format!("{} evicts all keys", at + 1));
                    let now_ms = self.now_ms + self.replicas[at].ahead_ms;
                    self.make(at, |data, tables, dot| {
                        Some((evict_all(data, tables, dot, now_ms)?, Vec::new()))
                    });
                }
                _ if self.keys_expire => {
                    self.now_ms += self.rng.below(4) as i64;
                    self.delete_expired(at);
                }
                _ => {}
            }
            if self.saves_often && self.rng.chance(1, 2) {
                self.save(at);
            }
            let Replica { data, cached, tables, .. } = &self.replicas[at];
            data.check_invariants(tables);
            assert!(
                cached.iter().all(|cached| cached.state_hash() == data.state_hash()),
                "releasing is invisible"
            );
        }
        self.finish();
    }

    fn write(&mut self, at: usize) {
        let count = if self.rng.chance(1, 4) { 1 + self.rng.below(3) } else { 1 };
        let commands: Vec<_> =
            (0..count).map(|_| command(&mut self.rng, &self.prefix, self.keys_expire)).collect();
        let now_ms = self.now_ms + self.replicas[at].ahead_ms;
        self.say(|| format!("{} at {now_ms}: {}", at + 1, described(&commands)));
        let seed = self.rng.next_u64();
        let replica = &mut self.replicas[at];
        let dot = replica.next_dot();
        let no_rows = MemoryTables::new();
        let mut cached = replica.cached.take();
        // No single order explains these, and such runs are not compared with one.
        let terms = Terms { has_local_conditions: self.keys_expire, ..Terms::of("causal") };
        cached.iter_mut().chain([&mut replica.data]).for_each(|data| data.set_terms(terms));
        let expect = cached
            .as_mut()
            .map(|cached| cached.evaluate(&no_rows, dot, now_ms, seed, &commands).unwrap());
        self.make(at, |data, tables, dot| {
            let evaluated = data.evaluate(tables, dot, now_ms, seed, &commands).unwrap();
            assert!(
                expect.is_none_or(|expect| expect.replies == evaluated.replies),
                "releasing is invisible"
            );
            let succeeded = |(command, reply): &(Command, Reply)| match command.spec().name {
                "expire" | "pexpire" | "persist" => *reply == Reply::Integer(1),
                _ => !reply.is_error(),
            };
            let done = commands.into_iter().zip(evaluated.replies).filter(succeeded);
            evaluated.update.map(|update| (update, done.map(|(command, _)| command).collect()))
        });
        self.replicas[at].cached = cached;
    }

    /// Lets a replica make an update, and sends it.
    fn make(
        &mut self,
        at: usize,
        work: impl FnOnce(
            &mut MergedData,
            &MemoryTables,
            Dot,
        ) -> Option<(quorate_crdt::Update, Vec<Command>)>,
    ) {
        let replica = &mut self.replicas[at];
        let dot = replica.next_dot();
        let past = replica.seen.clone();
        if let Some((update, commands)) = work(&mut replica.data, &replica.tables, dot) {
            replica.in_cached(|cached, tables| {
                cached.merge(tables, dot, update.time, &update.body).unwrap();
            });
            replica.seen.raise(dot.replica, dot.sequence);
            replica.log.push(self.sent.len());
            self.sent.push(Sent { dot, time: update.time, body: update.body, past, commands });
        }
    }

    /// Delivers one update whose causal dependencies were delivered.
    fn deliver(&mut self, at: usize) {
        let seen = &self.replicas[at].seen;
        let is_next = |sent: &&usize| {
            let Sent { dot, past, .. } = &self.sent[**sent];
            !seen.contains(*dot) && seen.includes(past)
        };
        let next: Vec<usize> = (0..self.sent.len()).filter(|sent| is_next(&sent)).collect();
        if !next.is_empty() {
            let next = next[self.rng.below(next.len() as u64) as usize];
            self.say(|| format!("{} merges {}", at + 1, self.sent[next].dot));
            self.merge(at, next);
            if self.rng.chance(1, 8) {
                self.merge(at, next);
            }
        }
    }

    fn merge(&mut self, at: usize, sent: usize) {
        let Sent { dot, time, body, .. } = &self.sent[sent];
        let replica = &mut self.replicas[at];
        replica.data.merge(&replica.tables, *dot, *time, body).unwrap();
        replica.in_cached(|cached, tables| cached.merge(tables, *dot, *time, body).unwrap());
        replica.seen.raise(dot.replica, dot.sequence);
        replica.log.push(sent);
    }

    fn hear(&mut self, at: usize, other: usize) {
        let seen = self.replicas[other].seen.clone();
        let now_ms = self.now_ms + self.replicas[other].ahead_ms;
        self.replicas[at].peer_status[other] = PeerStatus { seen, now_ms };
    }

    /// The updates that all replicas have and the time that all clocks have passed, as far as this
    /// replica knows. `None` if it lacks an update that another one had.
    fn common(&self, at: usize) -> Option<PeerStatus> {
        let replica = &self.replicas[at];
        let mut common =
            PeerStatus { seen: replica.seen.clone(), now_ms: self.now_ms + replica.ahead_ms };
        for (other, peer_status) in
            replica.peer_status.iter().enumerate().filter(|(other, _)| *other != at)
        {
            if !replica.seen.includes(&peer_status.seen) {
                return None;
            }
            self.say(|| format!("{} knows that {} has {}", at + 1, other + 1, peer_status.seen));
            common.seen.intersect(&peer_status.seen);
            common.now_ms = common.now_ms.min(peer_status.now_ms);
        }
        Some(common)
    }

    fn forget(&mut self, at: usize) {
        if let Some(common) = self.common(at) {
            self.say(|| format!("{} forgets tombstones up to {}", at + 1, common.seen));
            self.replicas[at].data.forget(&common.seen);
            self.replicas[at].in_cached(|cached, _| cached.forget(&common.seen));
            self.sweep(at, self.now_ms + self.replicas[at].ahead_ms, None);
        }
    }

    fn delete_expired(&mut self, at: usize) {
        if let Some(common) = self.common(at) {
            let now_ms = self.now_ms + self.replicas[at].ahead_ms;
            self.say(|| {
                format!("{} at {now_ms}: deletes what expired before {}", at + 1, common.now_ms)
            });
            self.make(at, |data, tables, dot| {
                Some((
                    data.delete_expired(tables, dot, now_ms, common.now_ms, 2).unwrap()?,
                    Vec::new(),
                ))
            });
            self.sweep(at, now_ms, Some(common.now_ms));
        }
    }

    fn sweep(&mut self, at: usize, now_ms: i64, before_ms: Option<i64>) {
        self.make(at, |data, tables, dot| {
            Some((data.sweep(tables, dot, now_ms, before_ms).unwrap()?, Vec::new()))
        });
    }

    fn save(&mut self, at: usize) {
        self.say(|| format!("{} writes its rows", at + 1));
        let replica = &mut self.replicas[at];
        let mut batch = Batch::new();
        replica.data.stage(&mut batch);
        replica.tables.commit(batch).unwrap();
        replica.data.release();
        replica.saved = (replica.seen.clone(), replica.log.len());

        if self.spills.as_mut().is_some_and(|rng| rng.chance(2, 3)) {
            replica.data.spill(self.now_ms + replica.ahead_ms);
            self.say(|| format!("{} spills", at + 1));
        }
    }

    /// Opens a replica's tables, and merges the end of its log again.
    fn restart(&mut self, at: usize) {
        self.say(|| format!("{} restarts", at + 1));
        let replica = &mut self.replicas[at];
        replica.data =
            MergedData::open(&replica.tables, DATABASES, "causal", quorate_redis_data::HashSeed(7))
                .unwrap();
        replica.data.set_cache_limit(replica.cache_max_bytes);
        for sent in &replica.log[replica.saved.1..] {
            let Sent { dot, time, body, .. } = &self.sent[*sent];
            replica.data.merge(&replica.tables, *dot, *time, body).unwrap();
        }
    }

    /// Merges rows of another replica instead of updates.
    fn catch_up(&mut self, at: usize, from: usize) {
        let seen = self.replicas[at].seen.clone();
        let rows = rows_since(&self.replicas[from].tables, &seen, None).unwrap();
        let upto = self.replicas[from].saved.0.clone();
        self.say(|| format!("{} merges rows of {}, up to {upto}", at + 1, from + 1));
        if upto.includes(&seen) || !seen.includes(&upto) {
            let replica = &mut self.replicas[at];
            replica.data.merge_rows(&replica.tables, &rows.rows).unwrap();
            replica.in_cached(|cached, tables| cached.merge_rows(tables, &rows.rows).unwrap());
            replica.seen.merge(&upto);
            self.save(at);
        }
    }

    fn finish(&mut self) {
        self.deliver_all();
        // The comparison includes expired values.
        for replica in &mut self.replicas {
            replica.data.load_unexpired(&replica.tables, i64::MIN).unwrap();
        }
        self.compare("everything is delivered");
        self.compare_with_any_order();
        if !self.keys_expire {
            super::one_order::compare(&self.sent, self.replicas[0].data.dataset());
        }
        self.now_ms += 2 * LONG_MS;
        let now_ms = self.now_ms;
        (0..3).for_each(|at| self.save(at));
        self.sweep(0, now_ms, Some(now_ms));
        self.make(0, |data, tables, dot| {
            Some((
                data.delete_expired(tables, dot, now_ms, now_ms, usize::MAX).unwrap()?,
                Vec::new(),
            ))
        });
        self.deliver_all();
        for replica in &mut self.replicas {
            replica.data.forget(&replica.seen);
            let dot = replica.next_dot();
            assert_eq!(replica.data.sweep(&replica.tables, dot, now_ms, None).unwrap(), None);
            replica.data.check_invariants(&replica.tables);
            assert_eq!(replica.data.tombstones(), 0);
        }
        for at in 0..3 {
            self.save(at);
            let data = &self.replicas[at].data;
            assert_eq!(
                data.memory_bytes(),
                data.dataset().memory_bytes(),
                "no merge state is in memory"
            );
        }
        self.restart(0);
        self.compare("all tombstones are forgotten");
        let live = contents(self.replicas[0].data.dataset(), now_ms);
        let live: usize = live.values().map(|(_, content)| content.len() - 1).sum();
        for replica in &self.replicas {
            assert_eq!(replica.data.registers(), live, "only visible registers are left");
        }
    }

    fn deliver_all(&mut self) {
        for at in 0..3 {
            while (0..self.sent.len())
                .any(|sent| !self.replicas[at].seen.contains(self.sent[sent].dot))
            {
                self.deliver(at);
            }
        }
    }

    fn compare(&self, when: &str) {
        let first = &self.replicas[0].data;
        for replica in &self.replicas[1..] {
            let shown = |data: &MergedData| contents(data.dataset(), i64::MIN);
            assert_eq!(shown(first), shown(&replica.data), "1 and {} when {when}", replica.id);
            assert_eq!(first.state_hash(), replica.data.state_hash());
        }
    }

    /// A replica that merges all updates in random order, without causality, has the same data.
    fn compare_with_any_order(&mut self) {
        let mut data = empty();
        let no_rows = MemoryTables::new();
        let mut order: Vec<usize> = (0..self.sent.len()).collect();
        while !order.is_empty() {
            let next = order.swap_remove(self.rng.below(order.len() as u64) as usize);
            let Sent { dot, time, body, .. } = &self.sent[next];
            self.say(|| format!("a new replica merges {dot}"));
            data.merge(&no_rows, *dot, *time, body).unwrap();
        }
        data.check_invariants(&no_rows);
        assert_eq!(
            contents(data.dataset(), i64::MIN),
            contents(self.replicas[0].data.dataset(), i64::MIN)
        );
    }
}

pub fn described(commands: &[Command]) -> String {
    let described = |command: &Command| {
        let args = command.arguments().iter().map(|arg| String::from_utf8_lossy(arg).into_owned());
        format!("{}> {}", command.database(), args.collect::<Vec<_>>().join(" "))
    };
    commands.iter().map(described).collect::<Vec<_>>().join("; ")
}

fn command(rng: &mut Rng, prefix: &str, keys_expire: bool) -> Command {
    let database = u16::from(rng.chance(1, 10));
    let key = prefix.to_owned() + ["a", "b", "c"][rng.below(3) as usize];
    let name = ["x", "y", "z"][rng.below(3) as usize];
    let number = rng.below(100);
    let end_ms = if keys_expire { START_MS + rng.below(40) as i64 } else { START_MS + LONG_MS };
    let board = [("l", "max"), ("s", "sum")][rng.below(2) as usize];
    // Most of these are refused, or are errors.
    let options = [0; 2].map(|_| match rng.below(16) {
        0..8 => String::new(),
        8 | 9 => format!("pxat {end_ms}"),
        other => ["keepttl", "persist", "nx", "xx", "fnx", "fxx"][other as usize - 10].to_owned(),
    });
    let mut options = options.into_iter();
    let mut option = || options.next().unwrap();
    let args = match rng.below(if keys_expire { 66 } else { 51 }) {
        51.. => unordered_command(rng, &key, &format!("{prefix}c")),
        50 => format!("msetex 1 {key} {number} {}", option()),
        48 => format!("hsetex {key} {} fields 2 {name} {number} y ex {}", option(), option()),
        49 => format!("hgetex {key} {} fields 1 {name}", option()),
        40 | 41 => format!("lb.create {} merge {}", board.0, board.1),
        42 | 43 => format!("lb.add {} {number}.5 {name} {} y", board.0, number / 2),
        44 | 45 => format!("zadd {} {number} {name}", board.0),
        46 => format!("lb.rem {} {name}", board.0),
        47 => format!("lb.drop {}", board.0),
        0..4 => format!("set {key} {number}"),
        4 => format!("set {key} {number} pxat {end_ms}"),
        5 => format!("set {key} {number} keepttl"),
        6 => format!("mset {key} {number} {prefix}c {name}"),
        7..12 => format!("incr {key}"),
        12 => format!("decrby {key} {number}"),
        13 => format!("incrbyfloat {key} {number}.5"),
        14..18 => format!("sadd {key} {name} {number}"),
        18..20 => format!("srem {key} {name}"),
        20..22 => format!("hset {key} {name} {number} y 1"),
        22 => format!("hdel {key} {name}"),
        23 => format!("hincrby {key} {name} 3"),
        24 => format!("hincrbyfloat {key} {name} 0.25"),
        25..27 => format!("zadd {key} {number} {name}"),
        27 => format!("zadd {key} incr 2 {name}"),
        28 => format!("zincrby {key} 0.5 {name}"),
        29 => format!("zrem {key} {name}"),
        30 => format!("zremrangebyscore {key} (10 50"),
        31 => format!("zremrangebyrank {key} 0 0"),
        32..35 => format!("del {key}"),
        35 => "flushdb".to_owned(),
        36 | 37 => format!("pexpireat {key} {end_ms}"),
        38 => format!("getex {key} pxat {end_ms}"),
        _ => format!("persist {key}"),
    };
    let args = args.split_whitespace().map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
    Command::parse(args, database).unwrap()
}

/// A command whose result depends on what its replica has seen.
fn unordered_command(rng: &mut Rng, key: &str, other: &str) -> String {
    let number = rng.below(100);
    match rng.below(16) {
        0..4 => format!("setbit {key} {} {}", number % 5 * 20, rng.below(2)),
        4 => format!("pfadd {key} {number}"),
        5 | 6 => format!("zadd {key} gt {number} x"),
        7 => format!("zadd {key} lt {number} x"),
        8 => format!("geoadd {key} {number} 1 x"),
        9 => format!("rename {key} {other}"),
        10 => format!("sunionstore {other} {key} {other}"),
        11 => format!("append {key} {number}"),
        12 => format!("zpopmin {key} 2"),
        13 => format!("hsetnx {key} x {number}"),
        14 => format!("move {key} 1"),
        _ => format!("getdel {key}"),
    }
}
