//! Clients that wait for elements of lists, members of sorted sets, entries of streams or cached
//! values.
//!
//! A command that found nothing (`Outcome::WouldBlock`) waits here, only on the leader. It is not
//! in the log; if the leader is lost, the command is sent again. When a list gets elements, the
//! client that has waited longest is served, then the next one, until the list is empty. The same
//! applies to sorted sets. Clients that wait for the other type get nothing. Entries of a stream
//! and cached values stay, so each client that waits for them is served. If serving a client adds
//! elements elsewhere, other clients may be served in turn, in the order of these changes.
//!
//! **Invariant:** a client waits for at most one command. It is in the queue of each of the
//! command's keys, for the expected type.

use crate::argument::{behind_option, stream_keys};
use crate::command::{Command, Mode};
use crate::commands::cache;
use crate::commands::pop::timeout;
use crate::commands::stream::{LAST, ReadArguments, only_stream};
use crate::databases::claims::Claims;
use crate::databases::effect::Effect;
use crate::databases::entry::UnixMs;
use crate::dataset::Dataset;
use crate::execution::evaluate::{Evaluated, Outcome};
use crate::limits::request_budget::NODE_FULL;
use crate::spec::{Group, Keys, Run};
use crate::value::{StreamId, Value};
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// After this much work for waiting clients, each one is served only if the node has memory.
const UNMEASURED_STEPS: u64 = 500_000;

/// A waiting client, by the number of its arrival.
#[derive(Debug)]
struct Waiter {
    client: u64,
    command: Command,
}

/// Waiting clients, identified by the caller's numbers.
#[derive(Debug)]
pub struct Waiting {
    clients_max: usize,
    arrivals: u64,
    waiters: BTreeMap<u64, Waiter>,
    by_client: BTreeMap<u64, u64>,
    by_queue: BTreeMap<QueueKey, BTreeSet<u64>>,
    /// How many of the waiters wait for a cached value.
    cache_waiters: usize,
    claims: Claims,
}

/// Where clients queue: a database and a key, the type that they expect, and the group of the
/// stream's consumers to which they belong.
type QueueKey = (u16, Bytes, Group, Option<Bytes>);

/// The result for a client that waited.
#[derive(Clone, PartialEq, Debug)]
pub struct Served {
    pub client: u64,
    /// Its reply, and the effects that must be in the log first. [`Outcome::WouldBlock`] if its
    /// cached value is there, but the replies to the others have used the memory for now: the
    /// caller must evaluate its command again.
    pub evaluated: Evaluated,
}

impl Command {
    /// Whether it blocks if it finds nothing.
    #[must_use]
    pub fn is_blocking(&self) -> bool {
        let is_always = !matches!(self.spec.keys, Keys::Streams);
        self.spec.is_blocking() && (is_always || behind_option(&self.arguments, "block").is_some())
    }

    /// The keys whose elements the command takes. For a move, this is only the first one.
    pub fn awaited_keys(&self) -> impl Iterator<Item = &Bytes> {
        let count =
            if matches!(self.spec.keys, Keys::Every { last: 2, .. }) { 1 } else { usize::MAX };
        self.keys().take(count)
    }

    /// The command with `key` as its only key.
    #[must_use]
    pub fn only_for(&self, key: &Bytes) -> Command {
        let arguments = &self.arguments;
        let one = || std::iter::once(key.clone());
        let narrowed = match self.spec.keys {
            Keys::Every { last: -2, .. } => arguments[..1]
                .iter()
                .cloned()
                .chain(one())
                .chain(arguments.last().cloned())
                .collect(),
            Keys::Counted(at) => {
                let (head, rest) = arguments.split_at(usize::from(at));
                let options = rest[1 + self.keys().count()..].iter().cloned();
                head.iter()
                    .cloned()
                    .chain([Bytes::from_static(b"1"), key.clone()])
                    .chain(options)
                    .collect()
            }
            Keys::Streams => only_stream(arguments, key),
            _ => arguments.clone(),
        };
        self.with_arguments(narrowed)
    }

    /// Whether it pops from the first of its keys that has elements.
    #[must_use]
    pub fn takes_from_first_key(&self) -> bool {
        matches!(
            self.spec.name,
            "blpop" | "brpop" | "bzpopmin" | "bzpopmax" | "blmpop" | "bzmpop" | "lmpop" | "zmpop"
        )
    }

    /// A command that blocks as this one does on the keys of its shard, but takes nothing. Its
    /// reply is `true`.
    #[must_use]
    pub fn probe(&self) -> Command {
        Command { mode: Mode::Probe, ..self.clone() }
    }

    #[must_use]
    pub fn is_probe(&self) -> bool {
        self.mode == Mode::Probe
    }

    /// The streams that it reads from their end (`$`): the positions of their keys and ids.
    fn read_from_end(&self) -> Vec<(usize, usize)> {
        if !matches!(self.spec.keys, Keys::Streams) || !self.spec.only_reads() {
            return Vec::new();
        }
        let keys = stream_keys(&self.arguments);
        let count = keys.len();
        keys.map(|key| (key, key + count)).filter(|(_, id)| self.arguments[*id] == LAST).collect()
    }

    /// The commands that read the last entry of each stream that it reads from the end (`$`).
    #[must_use]
    pub fn last_entries(&self) -> Vec<Command> {
        let read = |(key, _): (usize, usize)| {
            let mut args = ["XREVRANGE", "", "+", "-", "COUNT", "1"].map(Bytes::from).to_vec();
            args[1] = self.arguments[key].clone();
            Command::parse(args, self.database).expect("the command exists")
        };
        self.read_from_end().into_iter().map(read).collect()
    }

    /// Replaces each `$` with the id of the last entry, so that it can be executed later as if it
    /// had been executed now.
    pub fn read_after(&mut self, last_entries: &[Reply]) {
        for ((_, id), found) in self.read_from_end().into_iter().zip(last_entries) {
            // If the key has another type, executing the command says so.
            let Reply::Array(entries) = found else { continue };
            let last = entries.first().and_then(|entry| match entry {
                Reply::Array(parts) => parts.first(),
                _ => None,
            });
            self.arguments[id] = match last {
                Some(Reply::Bulk(last)) => last.clone(),
                _ => StreamId::MIN.to_string().into(),
            };
        }
    }

    /// The same with the entries in `dataset`.
    fn since_now(mut self, dataset: &Dataset) -> Command {
        for (key, id) in self.read_from_end() {
            let entry = dataset.database(self.database).get(&self.arguments[key]);
            let last = match entry.map(|entry| entry.value) {
                Some(Value::Stream(stream)) => stream.counters().last,
                _ => StreamId::MIN,
            };
            self.arguments[id] = last.to_string().into();
        }
        self
    }

    /// The timeout in milliseconds; `None` means forever. It is meaningless if the command does not
    /// block or its timeout is invalid, which its reply then says.
    #[must_use]
    pub fn timeout_ms(&self) -> Option<u64> {
        if matches!(self.spec.keys, Keys::Streams) {
            return ReadArguments::parse(&self.arguments).ok()?.block?;
        }
        // After the name if keys are counted, otherwise at the end.
        let at =
            if matches!(self.spec.keys, Keys::Counted(_)) { 1 } else { self.arguments.len() - 1 };
        self.arguments.get(at).and_then(|text| timeout(text).ok().flatten())
    }
}

impl Waiting {
    /// Allows `clients_max` waiting clients.
    #[must_use]
    pub fn new(clients_max: usize) -> Waiting {
        Waiting {
            clients_max,
            arrivals: 0,
            waiters: BTreeMap::new(),
            by_client: BTreeMap::new(),
            by_queue: BTreeMap::new(),
            cache_waiters: 0,
            claims: Claims::default(),
        }
    }

    /// The number of waiting clients.
    #[must_use]
    pub fn len(&self) -> usize {
        self.waiters.len()
    }

    /// Whether no client is waiting.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Removes all waiting clients. The claims stay, because their owners do not wait.
    pub fn clear(&mut self) {
        *self =
            Waiting { claims: std::mem::take(&mut self.claims), ..Waiting::new(self.clients_max) };
    }

    /// Whether [`Waiting::serve`] has nothing to do, whatever the effects are.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.waiters.is_empty() && self.claims.is_empty()
    }

    /// Whether the client whose `command` blocks must compute a missing value, instead of waiting
    /// for it. Its reply is then null. Later clients wait until the key is written, or until a
    /// timeout.
    pub fn claim(&mut self, now: UnixMs, command: &Command) -> bool {
        let timeout_ms = command.timeout_ms().filter(|_| command.spec.group == Group::Cache);
        timeout_ms
            .is_some_and(|ms| self.claims.take(command.database, &command.arguments[1], ms, now))
    }

    /// Adds a client whose `command` blocks, with the data for which it does. False if there are
    /// too many, or this client already waits.
    ///
    /// # Panics
    /// If the command never blocks.
    pub fn wait(&mut self, dataset: &Dataset, client: u64, command: Command) -> bool {
        assert!(matches!(command.spec.run, Run::Wait(_)), "`{}` does not wait", command.spec.name);
        if self.waiters.len() >= self.clients_max || self.by_client.contains_key(&client) {
            return false;
        }
        self.arrivals += 1;
        let mut command = command.since_now(dataset);
        if command.spec.group == Group::Cache {
            // The value that it waits for is new, so it must not be computed again early.
            command.arguments[cache::COST] = Bytes::from_static(b"0");
            self.cache_waiters += 1;
        }
        for queue_key in queues(&command) {
            self.by_queue.entry(queue_key).or_default().insert(self.arrivals);
        }
        self.by_client.insert(client, self.arrivals);
        self.waiters.insert(self.arrivals, Waiter { client, command });
        true
    }

    /// Removes a client, because of a timeout or because it has disconnected. False if it did not
    /// wait.
    pub fn leave(&mut self, client: u64) -> bool {
        let Some(arrival) = self.by_client.remove(&client) else { return false };
        let Waiter { command, .. } =
            self.waiters.remove(&arrival).expect("a client's arrival is that of a waiter");
        self.cache_waiters -= usize::from(command.spec.group == Group::Cache);
        for queue_key in queues(&command) {
            let is_last = self.by_queue.get_mut(&queue_key).is_some_and(|queue| {
                queue.remove(&arrival);
                queue.is_empty()
            });
            if is_last {
                self.by_queue.remove(&queue_key);
            }
        }
        true
    }

    /// Serves the clients that get elements from `effects`, which were just applied to `dataset`.
    /// Returns them in order, each with its own effects.
    pub fn serve(
        &mut self,
        dataset: &mut Dataset,
        now: UnixMs,
        seed: u64,
        effects: &[Effect],
    ) -> Vec<Served> {
        let mut seeds = Rng::new(seed);
        let steps = dataset.steps();
        let mut ready = self.ready_keys(dataset, now, effects);
        let mut served = self.end_groups(dataset, now, effects);
        let mut copies_bytes = 0;

        while let Some((database, key)) = ready.pop_front() {
            for queue_key in self.queues_at(database, Some(&key)) {
                let mut last = 0;
                let mut wakeups = wakeups(dataset, &queue_key);
                while let Some(arrival) = self.next_at(&queue_key, last, dataset, now) {
                    last = arrival;
                    let Waiter { client, command } = &self.waiters[&arrival];
                    let client = *client;
                    if command.is_probe() && wakeups.next().is_none() {
                        continue;
                    }

                    // Each reader gets a copy of the new entries or value. Together, the copies are
                    // limited like the replies to one request. Many small ones also need a new
                    // measurement.
                    let copies = matches!(queue_key, (.., Group::Stream | Group::Cache, None));
                    let is_full = copies && dataset.check_replies(copies_bytes).is_err()
                        || dataset.steps() - steps > UNMEASURED_STEPS
                            && dataset.budget().is_node_full();
                    // A refusal must not hit the request that has pushed the element.
                    let is_held = dataset.running_merge().is_some()
                        && command.keys().any(|key| dataset.is_held(command.database, Some(key)));
                    if is_held || is_full && queue_key.2 == Group::Cache {
                        let outcome = Outcome::WouldBlock { timeout_ms: command.timeout_ms() };
                        self.leave(client);
                        served.push(Served {
                            client,
                            evaluated: Evaluated { outcome, effects: Vec::new() },
                        });
                        continue;
                    }

                    let evaluated = if is_full {
                        Evaluated::without_effects(NODE_FULL.clone().into())
                    } else if queue_key.3.is_some() {
                        read_as_consumer(dataset, now, seeds.next_u64(), &command.only_for(&key))
                    } else if !copies && command.keys().all(|key| dataset.state().is_free(key)) {
                        // As in Redis, an earlier key of the command comes first, also with an
                        // error.
                        dataset.evaluate(now, seeds.next_u64(), command)
                    } else {
                        dataset.evaluate(now, seeds.next_u64(), &command.only_for(&key))
                    };

                    match (&evaluated.outcome, &queue_key) {
                        (Outcome::Reply(reply), _) => {
                            copies_bytes += if copies { reply.memory_bytes() } else { 0 }
                        }
                        // The others in the group get nothing either.
                        (_, (.., Group::Stream, Some(_))) => break,
                        (_, (.., Group::Stream, None)) => continue,
                        _ => unreachable!("the key has elements"),
                    }

                    self.leave(client);
                    // A served command, such as `BLMOVE`, can give elements to further clients.
                    ready.extend(self.ready_keys(dataset, now, &evaluated.effects));
                    served.push(Served { client, evaluated });
                }
            }
        }
        served
    }

    /// The keys whose waiters may be served after `effects`. Ends the claims for those that were
    /// written.
    fn ready_keys(
        &mut self,
        dataset: &Dataset,
        now: UnixMs,
        effects: &[Effect],
    ) -> VecDeque<(u16, Bytes)> {
        let grown = effects.iter().filter_map(Effect::grown);
        let mut ready: VecDeque<_> = grown.map(|(database, key)| (database, key.clone())).collect();
        if self.cache_waiters == 0 && self.claims.is_empty() {
            return ready;
        }

        for effect in effects {
            let written = effect.grown().or(effect.change.key().map(|key| (effect.database, key)));
            if let Some((database, key)) = written
                && dataset.live(database, key, now).is_some()
            {
                self.claims.release(database, key);
                ready.push_back((database, key.clone()));
            }
        }
        self.claims.trim(now);
        ready
    }

    /// Whether these commands are [merged](Command::begin_merged), and a client may have to be
    /// served between them.
    #[must_use]
    pub fn must_divide(&self, commands: &[Command]) -> bool {
        let is_awaited = |command: &Command| {
            command.keys().any(|key| !self.queues_at(command.database, Some(key)).is_empty())
        };
        !self.is_empty() && Command::are_merged(commands) && commands.iter().any(is_awaited)
    }

    /// The queues of a key, or of all keys of the database.
    fn queues_at(&self, database: u16, key: Option<&Bytes>) -> Vec<QueueKey> {
        let first = (database, key.cloned().unwrap_or_default(), Group::Generic, None);
        let queues = self.by_queue.range(first..).map(|(queue_key, _)| queue_key);
        let is_here = |queue_key: &&QueueKey| {
            queue_key.0 == database && key.is_none_or(|key| *key == queue_key.1)
        };
        queues.take_while(is_here).cloned().collect()
    }

    /// Ends the waiting of clients that read as part of a group, if its stream is gone.
    fn end_groups(
        &mut self,
        dataset: &mut Dataset,
        now: UnixMs,
        effects: &[Effect],
    ) -> Vec<Served> {
        let ended = effects.iter().filter_map(Effect::ended);
        let queues = ended.flat_map(|(database, key)| self.queues_at(database, key));
        let is_ended = |(database, key, _, readers): &QueueKey| {
            let value = dataset.live(*database, key, now).map(|entry| entry.value);
            readers.is_some() && !matches!(value, Some(Value::Stream(_)))
        };
        let waiting = |queue_key: QueueKey| {
            self.by_queue[&queue_key].iter().map(move |at| (*at, queue_key.1.clone()))
        };
        let arrivals: BTreeMap<u64, Bytes> = queues.filter(is_ended).flat_map(waiting).collect();
        let end = |(arrival, key)| {
            let Waiter { client, command } = &self.waiters[&arrival];
            // The command finds the reason itself.
            let served = Served {
                client: *client,
                evaluated: dataset.evaluate(now, 0, &command.only_for(&key)),
            };
            self.leave(served.client);
            served
        };
        arrivals.into_iter().map(end).collect()
    }

    /// The client that has waited longest in this queue, among those that came after `arrival`.
    /// None if the key is missing, or has another type.
    fn next_at(
        &self,
        queue_key: &QueueKey,
        arrival: u64,
        dataset: &Dataset,
        now: UnixMs,
    ) -> Option<u64> {
        let can_serve = matches!(
            (dataset.live(queue_key.0, &queue_key.1, now)?.value, queue_key.2),
            (Value::List(_), Group::List)
                | (Value::SortedSet(_), Group::SortedSet)
                | (Value::Stream(_), Group::Stream)
                // With another type than a string, its reply is an error.
                | (_, Group::Cache)
        );
        let queue = self.by_queue.get(queue_key).filter(|_| can_serve)?;
        queue.range(arrival + 1..).next().copied()
    }
}

/// One item for each probe that this key may end. The others would only compete for its elements.
/// If a woken client takes nothing, they find the element when their routers probe again.
fn wakeups(dataset: &Dataset, (database, key, ..): &QueueKey) -> std::ops::RangeInclusive<usize> {
    0..=match dataset.get(*database, key).map(|held| held.value) {
        Some(Value::List(list)) => list.len(),
        Some(Value::SortedSet(set)) => set.len(),
        _ => usize::MAX,
    }
}

/// Evaluates `XREADGROUP` again. If it keeps waiting, nothing is logged, so its attempt must leave
/// no trace.
fn read_as_consumer(dataset: &mut Dataset, now: UnixMs, seed: u64, command: &Command) -> Evaluated {
    let served = dataset.atomically(|dataset| match dataset.evaluate(now, seed, command) {
        Evaluated { outcome: outcome @ Outcome::WouldBlock { .. }, .. } => Err(outcome),
        served => Ok(served),
    });
    served.unwrap_or_else(|outcome| Evaluated { outcome, effects: Vec::new() })
}

fn queues(command: &Command) -> impl Iterator<Item = QueueKey> {
    let readers = match command.spec.keys {
        Keys::Streams => ReadArguments::parse(&command.arguments).ok().and_then(|read| read.group),
        _ => None,
    };
    let readers = readers.map(|[group, _]| group.clone());
    command
        .awaited_keys()
        .map(move |key| (command.database, key.clone(), command.spec.group, readers.clone()))
}

#[cfg(test)]
mod tests {
    use super::{Served, Waiting};
    use crate::{Command, Dataset, Outcome, UnixMs};
    use bytes::Bytes;

    const NOW: UnixMs = UnixMs(1_000);

    fn command(line: &str) -> Command {
        let args = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes()));
        Command::parse(args.collect(), 0).unwrap()
    }

    fn blocked(dataset: &mut Dataset, waiting: &mut Waiting, client: u64, line: &str) {
        let outcome = dataset.evaluate(NOW, 0, &command(line)).outcome;
        assert!(matches!(outcome, Outcome::WouldBlock { .. }), "{line}: {outcome:?}");
        assert!(waiting.wait(dataset, client, command(line)));
    }

    fn served(dataset: &mut Dataset, waiting: &mut Waiting, line: &str) -> Vec<(u64, String)> {
        let effects = dataset.evaluate(NOW, 0, &command(line)).effects;
        let reply_of = |Served { client, evaluated }| {
            let Outcome::Reply(reply) = evaluated.outcome else {
                panic!("a served client has its reply")
            };
            let mut out = Vec::new();
            reply.write(quorate_resp::Protocol::Resp2, &mut out);
            (client, String::from_utf8(out).unwrap().replace("\r\n", " "))
        };
        waiting.serve(dataset, NOW, 0, &effects).into_iter().map(reply_of).collect()
    }

    #[derive(Debug)]
    struct TenMegabytes;

    impl crate::MemoryMeter for TenMegabytes {
        fn measure(&self) -> Option<crate::ProcessMemory> {
            Some(crate::ProcessMemory { max: 10 << 20, used: 0 })
        }

        fn request_max_bytes(&self) -> Option<u64> {
            Some(4 << 20)
        }
    }

    /// A leader copies each reply once more to forward it, after all measurements.
    #[test]
    fn the_readers_of_a_stream_share_the_memory_for_replies() {
        let mut dataset = Dataset::new(1);
        let mut waiting = Waiting::new(99);
        dataset.set_memory_meter(Some(std::sync::Arc::new(TenMegabytes)));
        (0..20).for_each(|client| {
            blocked(&mut dataset, &mut waiting, client, "XREAD BLOCK 0 STREAMS a 0");
        });
        let replies =
            served(&mut dataset, &mut waiting, &format!("XADD a * f {}", "x".repeat(1 << 20)));
        let refused =
            replies.iter().filter(|(_, reply)| reply.starts_with("-OOM nothing was done"));
        assert_eq!((replies.len(), refused.count()), (20, 16));
    }

    #[test]
    fn the_longest_waiting_is_served_first() {
        let mut dataset = Dataset::new(1);
        let mut waiting = Waiting::new(9);
        blocked(&mut dataset, &mut waiting, 1, "BLPOP a b 0");
        blocked(&mut dataset, &mut waiting, 2, "BRPOP b 0");
        blocked(&mut dataset, &mut waiting, 3, "BLMPOP 0 2 c b LEFT COUNT 5");
        assert_eq!(
            served(&mut dataset, &mut waiting, "RPUSH b x y z w"),
            [
                (1, "*2 $1 b $1 x ".to_owned()),
                (2, "*2 $1 b $1 w ".to_owned()),
                (3, "*2 $1 b *2 $1 y $1 z ".to_owned())
            ]
        );
        assert!(waiting.is_empty());
        assert_eq!(dataset.keys(0, NOW).count(), 0);
    }

    #[test]
    fn what_a_served_client_pushes_serves_others() {
        let mut dataset = Dataset::new(1);
        let mut waiting = Waiting::new(9);
        blocked(&mut dataset, &mut waiting, 1, "BLPOP c 0");
        blocked(&mut dataset, &mut waiting, 2, "BLMOVE b c LEFT RIGHT 0");
        blocked(&mut dataset, &mut waiting, 3, "BRPOPLPUSH a b 0");
        assert_eq!(
            served(&mut dataset, &mut waiting, "LPUSH a x"),
            [(3, "$1 x ".to_owned()), (2, "$1 x ".to_owned()), (1, "*2 $1 c $1 x ".to_owned())]
        );
    }

    #[test]
    fn other_types_serve_nobody_and_a_wrong_target_is_an_error() {
        let mut dataset = Dataset::new(1);
        let mut waiting = Waiting::new(9);
        blocked(&mut dataset, &mut waiting, 1, "BLMOVE a s LEFT RIGHT 0");
        dataset.evaluate(NOW, 0, &command("SADD s 1"));
        assert_eq!(served(&mut dataset, &mut waiting, "SET a 1"), []);
        dataset.evaluate(NOW, 0, &command("DEL a"));
        let all = served(&mut dataset, &mut waiting, "RPUSH a x");
        assert!(all[0].1.starts_with("-WRONGTYPE"), "{all:?}");
        assert_eq!(dataset.keys(0, NOW).count(), 2);
    }

    #[test]
    fn each_kind_serves_its_own() {
        let mut dataset = Dataset::new(1);
        let mut waiting = Waiting::new(9);
        blocked(&mut dataset, &mut waiting, 1, "BLPOP a 0");
        blocked(&mut dataset, &mut waiting, 2, "BZPOPMAX b a 0");
        blocked(&mut dataset, &mut waiting, 3, "BZMPOP 0 2 a b MIN COUNT 5");
        let expect = [
            (2, "*3 $1 a $1 z $1 3 ".to_owned()),
            (3, "*2 $1 a *2 *2 $1 x $1 1 *2 $1 y $1 2 ".to_owned()),
        ];
        assert_eq!(served(&mut dataset, &mut waiting, "ZADD a 1 x 2 y 3 z"), expect);
        assert_eq!(
            served(&mut dataset, &mut waiting, "RPUSH a x"),
            [(1, "*2 $1 a $1 x ".to_owned())]
        );
    }

    #[test]
    fn all_clients_that_wait_for_a_stream_are_served() {
        let mut dataset = Dataset::new(1);
        let mut waiting = Waiting::new(9);
        dataset.evaluate(NOW, 0, &command("XADD s 1-1 a b"));
        blocked(&mut dataset, &mut waiting, 1, "XREAD BLOCK 0 STREAMS other s 0 $");
        blocked(&mut dataset, &mut waiting, 2, "XREAD BLOCK 0 STREAMS s 2");
        blocked(&mut dataset, &mut waiting, 3, "XREAD COUNT 1 BLOCK 0 STREAMS s 1-1");
        let reply = "*1 *2 $1 s *1 *2 $3 1-2 *2 $1 c $1 d ".to_owned();
        assert_eq!(
            served(&mut dataset, &mut waiting, "XADD s 1-2 c d"),
            [(1, reply.clone()), (3, reply)]
        );
        assert_eq!(waiting.len(), 1);
        assert_eq!(served(&mut dataset, &mut waiting, "XADD s 3-0 c d").len(), 1);
    }

    #[test]
    fn a_read_from_the_end_can_be_executed_later() {
        let mut dataset = Dataset::new(1);
        for line in ["XADD s 1-1 a b", "XADD s 1-2 a b", "SET text a"] {
            dataset.evaluate(NOW, 0, &command(line));
        }
        let mut read = command("XREAD BLOCK 0 STREAMS s missing s text $ $ 1-1 $");
        let found: Vec<_> =
            read.last_entries().iter().map(|read| dataset.read(NOW, 0, read)).collect();
        read.read_after(&found);
        assert_eq!(read, command("XREAD BLOCK 0 STREAMS s missing s text 1-2 0-0 1-1 $"));
        assert!(command("BLPOP $ $ 0").last_entries().is_empty());
    }

    /// Whether the client must compute the value. Otherwise it waits.
    fn computes(dataset: &mut Dataset, waiting: &mut Waiting, client: u64, line: &str) -> bool {
        let is_first = waiting.claim(NOW, &command(line));
        if !is_first {
            blocked(dataset, waiting, client, line);
        }
        is_first
    }

    #[test]
    fn one_client_computes_a_missing_value_and_the_others_get_it() {
        let writes = [
            ("SET a v PX 1", "$1 v "),
            ("MSET b w a v", "$1 v "),
            ("APPEND a v", "$1 v "),
            ("RENAME other a", "$1 v "),
            ("INCR a", "$1 1 "),
            ("SADD a v", "-WRONGTYPE Operation against a key holding the wrong kind of value "),
        ];
        for (write, reply) in writes {
            let mut dataset = Dataset::new(1);
            let mut waiting = Waiting::new(9);
            // With this cost, a new caller would compute the value early.
            let line = "CACHE.BGET a 1000000 5";
            let computing =
                [1, 2, 3].map(|client| computes(&mut dataset, &mut waiting, client, line));
            assert_eq!(computing, [true, false, false]);

            assert_eq!(served(&mut dataset, &mut waiting, "SET other v"), []);
            let replies = served(&mut dataset, &mut waiting, write);
            assert_eq!(replies, [(2, reply.to_owned()), (3, reply.to_owned())], "{write}");
            assert!(waiting.is_idle() && waiting.cache_waiters == 0);
        }
    }

    #[test]
    fn those_beyond_the_memory_for_replies_read_a_cached_value_later() {
        let mut dataset = Dataset::new(1);
        let mut waiting = Waiting::new(99);
        dataset.set_memory_meter(Some(std::sync::Arc::new(TenMegabytes)));
        (0..20).for_each(|client| blocked(&mut dataset, &mut waiting, client, "CACHE.BGET a 1 5"));

        let effects =
            dataset.evaluate(NOW, 0, &command(&format!("SET a {}", "x".repeat(1 << 20)))).effects;
        let served = waiting.serve(&mut dataset, NOW, 0, &effects);
        let later = served
            .iter()
            .filter(|served| matches!(served.evaluated.outcome, Outcome::WouldBlock { .. }));
        assert_eq!((served.len(), later.count()), (20, 16));
    }

    #[test]
    fn nobody_waits_for_a_value_that_was_written_and_deleted() {
        let mut dataset = Dataset::new(1);
        let mut waiting = Waiting::new(9);
        assert!(computes(&mut dataset, &mut waiting, 1, "CACHE.BGET a 1 5"));
        served(&mut dataset, &mut waiting, "SET a v");
        served(&mut dataset, &mut waiting, "DEL a");
        assert!(computes(&mut dataset, &mut waiting, 2, "CACHE.BGET a 1 5"));
        assert!(!computes(&mut dataset, &mut waiting, 3, "BLPOP b 5"));

        waiting.clear();
        assert!(!computes(&mut dataset, &mut waiting, 3, "CACHE.BGET a 1 5"));
    }

    #[test]
    fn leaving_and_the_bound() {
        let mut dataset = Dataset::new(1);
        let mut waiting = Waiting::new(2);
        blocked(&mut dataset, &mut waiting, 1, "BLPOP a b 0");
        blocked(&mut dataset, &mut waiting, 2, "BLPOP a 0.5");
        assert!(!waiting.wait(&dataset, 3, command("BLPOP a 0")));
        assert!(waiting.leave(1) && !waiting.leave(1));
        assert!(!waiting.wait(&dataset, 2, command("BLPOP a 0")));
        assert_eq!(
            served(&mut dataset, &mut waiting, "RPUSH a x"),
            [(2, "*2 $1 a $1 x ".to_owned())]
        );
    }
}
