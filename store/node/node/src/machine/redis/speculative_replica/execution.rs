//! Executes requests on the leader's data.

use crate::coverage_points;
use crate::machine::redis::entry::EntryKind;
use crate::machine::redis::reply_limit::ReplyLimit;
use crate::machine::redis::waiters::Waiters;
use crate::messages::redis_messages::RedisRequest;
use quorate_redis_data::{
    Command, Dataset, Effect, EncodedEffects, Evaluated, Group, Outcome, Refusal, ResourceLimit,
    Savepoint, ShardRequest, ShardResponse, TOGETHER, Transaction, TransactionId, UnixMs, Watched,
};
use quorate_resp::Reply;
use quorate_types::{Bytes, Rng, Time, bug};

/// An entry is closed after this many effects.
pub(super) const EFFECTS_PER_ENTRY: usize = 8_192;
/// An entry is also closed after this many bytes of requests.
pub(super) const REQUESTS_PER_ENTRY_LEN_BYTES: usize = 1 << 20;
/// After this much work for one entry, the replica first handles its other inputs: about ten
/// milliseconds.
pub(super) const STEPS_PER_TURN: u64 = 1_000_000;
/// The maximum size of the changes of a dry run, and of its replies.
const DRY_RUN_LEN_MAX_BYTES: usize = 32 << 20;

/// Why a command has no reply.
enum Unfinished {
    Blocks,
    /// Its script needs something from another shard. It has changed nothing.
    Lacks(Refusal),
}

/// Requests that are executed together, and the effects that become one entry.
pub(super) struct Batch {
    /// When they are executed.
    pub at: UnixMs,
    /// Identifies the leadership, which counts the versions of keys.
    pub epoch: u64,
    /// The data before them.
    pub before: Savepoint,
    pub effects: Vec<Effect>,
    /// The effects before those, in an open entry.
    pub encoded: EncodedEffects,
    pub kind: EntryKind,
    /// Whether keys have expired that no effect has removed yet.
    pub has_expired_keys: bool,
    /// How many requests were taken from the queue.
    pub taken: usize,
    pub responses: Vec<(RedisRequest, ShardResponse)>,
}

impl Batch {
    pub fn effect_count(&self) -> usize {
        self.encoded.count() + self.effects.len()
    }

    /// A batch without requests.
    pub fn new(at: UnixMs, epoch: u64, before: Savepoint, effects: Vec<Effect>) -> Batch {
        Batch {
            at,
            epoch,
            before,
            effects,
            kind: EntryKind::Plain,
            has_expired_keys: false,
            taken: 0,
            encoded: EncodedEffects::default(),
            responses: Vec::new(),
        }
    }
}

/// The state that a request is executed on.
pub(super) struct Execution<'a> {
    pub dataset: &'a mut Dataset,
    pub waiters: &'a mut Waiters,
    pub rng: &'a mut Rng,
    pub batch: &'a mut Batch,
}

impl Execution<'_> {
    /// Executes one request. `None`: its client must wait for elements, and nothing has changed.
    pub fn respond_to(&mut self, now: Time, request: &RedisRequest) -> Option<ShardResponse> {
        let mut reply_limit = ReplyLimit::new(request.origin, self.dataset);
        let at = self.batch.at;

        let response = match &request.body {
            ShardRequest::Commands(commands) => {
                // A blocking command is alone in its request, so that no other response waits for
                // it.
                let may_block = request.is_blocking() && request.deadline > now;
                self.run_all(commands, may_block, &mut reply_limit)?
            }
            ShardRequest::Watch(keys) => self.watch(keys),
            ShardRequest::Transaction { watched, commands } => {
                let replies = self.run_transaction(None, watched, commands, &mut reply_limit);
                replies.map_or_else(ShardResponse::Refused, |replies| {
                    ShardResponse::Replies(vec![Reply::Array(replies)])
                })
            }
            ShardRequest::Requeue { command, reply } => {
                coverage_points::TAKEN_REQUEUED.reach();
                let evaluated = self.dataset.requeue(at, command, reply);
                let Outcome::Reply(reply) = self.take_effects(evaluated) else {
                    unreachable!("putting something back does not block")
                };
                ShardResponse::Replies(vec![reply])
            }
            // An empty transaction checks the watched keys.
            ShardRequest::ReadValues { watched, keys, value_max_bytes, len_max_bytes } => {
                let is_unchanged = self.run_transaction(None, watched, &[], &mut reply_limit);
                let values = is_unchanged.and_then(|_| {
                    self.dataset.read_values(at, keys, *value_max_bytes, *len_max_bytes)
                });
                values.map_or_else(ShardResponse::Refused, ShardResponse::Values)
            }
            ShardRequest::Rehearse { watched, commands } => {
                let is_unchanged = self.run_transaction(None, watched, &[], &mut reply_limit);
                let rehearsed = is_unchanged
                    .and_then(|_| self.dataset.rehearse(at, self.rng.next_u64(), commands));
                rehearsed.map_or_else(ShardResponse::Refused, ShardResponse::Values)
            }
            ShardRequest::DryRun(input) => {
                self.batch.effects.extend(self.dataset.store_scripts(at, &input.commands));
                let result = self.dataset.dry_run(at, input, DRY_RUN_LEN_MAX_BYTES);
                result.map_or_else(ShardResponse::Refused, ShardResponse::DryRun)
            }
            // Other modules execute the rest, except what only replicas without a leader
            // understand.
            other => other.refusal(Reply::error("ERR this keyspace has a leader")),
        };
        Some(response)
    }

    /// The response to independent commands. `None` if the only one blocks, and may.
    fn run_all(
        &mut self,
        commands: &[Command],
        may_block: bool,
        reply_limit: &mut ReplyLimit,
    ) -> Option<ShardResponse> {
        let mut replies = Vec::with_capacity(commands.len());
        for (at, command) in commands.iter().enumerate() {
            // The client's node sends the remaining commands again.
            if at > 0
                && (!reply_limit.is_left_for(command, self.dataset)
                    || self.dataset.is_over_allowance())
            {
                break;
            }
            if at > 0 && at % TOGETHER == 0 {
                self.dataset.read_ahead(commands[at..].iter().take(TOGETHER));
            }
            match self.run(command, may_block, reply_limit) {
                Ok(reply) => replies.push(reply),
                Err(Unfinished::Blocks) => return None,
                // The router continues the script, and the next commands must follow it.
                Err(Unfinished::Lacks(refusal)) => {
                    return Some(ShardResponse::Stopped { replies, refusal });
                }
            }
        }
        Some(ShardResponse::Replies(replies))
    }

    fn run(
        &mut self,
        command: &Command,
        may_block: bool,
        reply_limit: &mut ReplyLimit,
    ) -> Result<Reply, Unfinished> {
        let at = self.batch.at;
        let seed = self.rng.next_u64();

        if command.spec().is_read() {
            let reply = self.dataset.read(at, seed, command);
            return Ok(reply_limit.take(&reply, self.dataset).err().unwrap_or(reply));
        }
        if command.spec().may_take_memory() && self.dataset.is_full() {
            return Ok(ResourceLimit::Memory.refusal());
        }

        if command.spec().is_blocking() && !may_block {
            // Commands of a transaction never block, so this one becomes a transaction.
            let replies =
                self.run_transaction(None, &[], std::slice::from_ref(command), reply_limit);
            // After waiting, Redis always returns the null of arrays.
            let only = |mut replies: Vec<Reply>| {
                replies.pop().filter(|reply| *reply != Reply::Null).unwrap_or(Reply::NullArray)
            };
            return Ok(replies.map_or_else(Refusal::reply, only));
        }

        let before = self.dataset.savepoint();
        let evaluated = self.dataset.evaluate(at, seed, command);
        // A script can find that it needs something from another shard.
        if command.spec().group == Group::Script
            && let Some(missing) = self.dataset.take_missing()
        {
            self.dataset.retract(before);
            return Err(Unfinished::Lacks(missing));
        }
        if let Outcome::Reply(reply) = &evaluated.outcome
            && let Err(refusal) = reply_limit.take(reply, self.dataset)
        {
            self.dataset.retract(before);
            return Ok(refusal);
        }

        match self.take_effects(evaluated) {
            Outcome::Reply(reply) => Ok(reply),
            Outcome::WouldBlock { .. } => Err(Unfinished::Blocks),
        }
    }

    /// Adds effects to the batch, and serves blocking commands that waited for them.
    fn take_effects(&mut self, evaluated: Evaluated) -> Outcome {
        let Evaluated { outcome, effects: new } = evaluated;
        let at = self.batch.at;
        let seed = self.rng.next_u64();
        let served = self.waiters.serve(self.dataset, at, seed, &new);
        self.batch.effects.extend(new);

        for (request, served) in served {
            let Evaluated { outcome, effects: more } = served.evaluated;
            self.batch.effects.extend(more);
            let Outcome::Reply(reply) = outcome else {
                unreachable!("a command that is served has a reply")
            };
            self.batch.responses.push((request, ShardResponse::Replies(vec![reply])));
        }
        outcome
    }

    /// The versions of these databases and keys.
    pub fn watch(&self, keys: &[(u16, Bytes)]) -> ShardResponse {
        let watched = |(database, key): &(u16, Bytes)| Watched {
            epoch: self.batch.epoch,
            database: *database,
            key: key.clone(),
            version: self.dataset.version(*database, key, self.batch.at),
        };
        ShardResponse::Watching(keys.iter().map(watched).collect())
    }

    /// The replies to the commands of a transaction. With an id, it is only prepared, and its
    /// effects are not applied yet.
    ///
    /// # Errors
    /// If nothing was done.
    pub fn run_transaction(
        &mut self,
        prepared: Option<TransactionId>,
        watched: &[Watched],
        commands: &[Command],
        reply_limit: &mut ReplyLimit,
    ) -> Result<Vec<Reply>, Refusal> {
        // Versions of another leader cannot be compared: the keys may have changed since.
        let mut is_of_other_leader =
            watched.iter().any(|watched| watched.epoch != self.batch.epoch);
        bug!(WATCH_OUTLIVES_LEADER, is_of_other_leader = false);
        if is_of_other_leader || self.waiters.must_divide(commands) {
            return Err(Refusal::Changed);
        }
        if commands.iter().any(|command| command.spec().may_take_memory()) && self.dataset.is_full()
        {
            return Err(Refusal::Error(ResourceLimit::Memory.transaction_refusal()));
        }

        let watched = watched
            .iter()
            .map(|watched| (watched.database, watched.key.clone(), watched.version))
            .collect();
        let transaction = Transaction { watched, commands: commands.to_vec() };

        let before = self.dataset.savepoint();
        let seed = self.rng.next_u64();
        let at = self.batch.at;
        let len_max_bytes = reply_limit.len_max_bytes();
        let evaluated = match prepared {
            Some(id) => self.dataset.prepare(at, seed, id, &transaction, len_max_bytes),
            None => self.dataset.evaluate_short(at, seed, &transaction, len_max_bytes),
        };

        let accepted = match (self.dataset.take_missing(), evaluated) {
            (Some(missing), _) => Err(missing),
            (None, None) => Err(Refusal::Error(reply_limit.refusal())),
            (None, Some(evaluated)) => match &evaluated.outcome {
                Outcome::Reply(reply) => reply_limit
                    .take(reply, self.dataset)
                    .map(|()| evaluated)
                    .map_err(Refusal::Error),
                Outcome::WouldBlock { .. } => unreachable!("commands of a transaction never block"),
            },
        };
        let evaluated = accepted.inspect_err(|_| self.dataset.retract(before))?;
        self.take_effects(evaluated).of_transaction()
    }
}

#[cfg(test)]
mod tests {
    use super::{Batch, Execution, Waiters};
    use crate::bugs;
    use crate::messages::redis_messages::{Origin, RedisRequest};
    use quorate_redis_data::{
        Command, Dataset, Refusal, ShardRequest, ShardResponse, UnixMs, Watched,
    };
    use quorate_resp::Reply;
    use quorate_types::{Bytes, Rng, Time};

    fn commands(lines: &[&'static str]) -> Vec<Command> {
        let args = |line: &'static str| {
            line.split(' ').map(|arg| Bytes::from_static(arg.as_bytes())).collect()
        };
        lines.iter().map(|line| Command::parse(args(line), 0).unwrap()).collect()
    }

    /// Executes these requests in one batch of the leadership `epoch`. Returns the responses, and
    /// the number of effects.
    fn run(
        dataset: &mut Dataset,
        epoch: u64,
        bodies: Vec<ShardRequest>,
    ) -> (Vec<(Origin, ShardResponse)>, usize) {
        dataset.record();
        let at = UnixMs(1_000);
        let before = dataset.savepoint();
        let mut batch = Batch::new(at, epoch, before, Vec::new());
        let mut waiters = Waiters::new();
        let mut rng = Rng::new(1);
        for (client, body) in (1..).zip(bodies) {
            let origin = Origin::Here(client);
            let deadline = Time(9);
            let request = RedisRequest::new(origin, body, deadline);
            let mut execution =
                Execution { dataset, waiters: &mut waiters, rng: &mut rng, batch: &mut batch };
            match execution.respond_to(Time(1), &request) {
                Some(response) => batch.responses.push((request, response)),
                None => waiters.wait(dataset, request).unwrap(),
            }
        }
        let responses =
            batch.responses.into_iter().map(|(request, response)| (request.origin, response));
        (responses.collect(), batch.effects.len())
    }

    #[test]
    fn a_client_that_waits_is_served_before_the_response_to_who_served_it() {
        let bodies = [["BLPOP l 0"].as_slice(), &["RPUSH l x"], &["LLEN l"]];
        let bodies = bodies.map(|lines| ShardRequest::Commands(commands(lines))).to_vec();
        let (responses, effects) = run(&mut Dataset::new(1), 1, bodies);
        let clients: Vec<Origin> = responses.iter().map(|(origin, _)| *origin).collect();
        assert_eq!((clients, effects), ([1, 2, 3].map(Origin::Here).to_vec(), 2));
        assert_eq!(responses[2].1, ShardResponse::Replies(vec![Reply::Integer(0)]));
    }

    #[test]
    fn merged_transactions_are_refused_if_they_are_costly_or_meet_a_blocked_client() {
        for (last, is_refused) in
            [("RPUSH other x", false), ("RPUSH l x", true), ("GET long", true)]
        {
            let mut merged = commands(&["INCR n", last]);
            merged[0].begin_merged();
            let plain = |line| ShardRequest::Commands(commands(&[line]));
            let merged = ShardRequest::Transaction { watched: Vec::new(), commands: merged };
            let bodies = vec![
                plain("SETRANGE long 5000000 x"),
                plain("BLPOP l 0"),
                merged,
                plain("EXISTS n"),
            ];
            let (responses, _) = run(&mut Dataset::new(1), 1, bodies);
            assert_eq!(matches!(responses[1].1, ShardResponse::Refused(_)), is_refused, "{last}");
            assert_eq!(
                responses[2].1,
                ShardResponse::Replies(vec![Reply::flag(!is_refused)]),
                "{last}"
            );
        }
    }

    #[test]
    fn versions_of_another_leader_are_noticed() {
        let test = a_transaction_fails_if_another_leader_knows_what_was_watched;
        assert!(bugs::WATCH_OUTLIVES_LEADER.inject_into(test).is_err());
    }

    #[test]
    fn a_transaction_fails_if_another_leader_knows_what_was_watched() {
        let mut dataset = Dataset::new(1);
        let (watching, _) =
            run(&mut dataset, 1, vec![ShardRequest::Watch(vec![(0, Bytes::from_static(b"a"))])]);
        let [(_, ShardResponse::Watching(watched))] = &watching[..] else { panic!("{watching:?}") };
        let mut set = |epoch, watched: Vec<Watched>| {
            let (responses, _) = run(
                &mut dataset,
                epoch,
                vec![ShardRequest::Transaction { watched, commands: commands(&["SET a 1"]) }],
            );
            responses[0].1.clone()
        };
        assert_eq!(set(2, watched.clone()), ShardResponse::Refused(Refusal::Changed));
        let done = ShardResponse::Replies(vec![Reply::Array(vec![Reply::OK])]);
        assert_eq!(set(1, watched.clone()), done);
        assert_eq!(
            set(1, watched.clone()),
            ShardResponse::Refused(Refusal::Changed),
            "it has changed"
        );
    }
}
