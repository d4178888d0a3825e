//! Executes requests on the leader's data.

use crate::coverage_points;
use crate::machine::redis::entry::EntryKind;
use crate::machine::redis::reply_limit::ReplyLimit;
use crate::machine::redis::waiters::Waiters;
use crate::redis_messages::{Origin, RedisRequest};
use quorate_redis_data::{
    Command, Dataset, Effect, Evaluated, MissingKeys, OptimisticRequest, Outcome, Request, ResourceLimit,
    Response, Savepoint, TOGETHER, Transaction, TransactionId, UnixMs, Watched,
};
use quorate_resp::Reply;
use quorate_types::{Bytes, Rng, Time, bug};

/// The maximum size of the changes of a dry run, and of its replies.
const DRY_RUN_LEN_MAX_BYTES: usize = 32 << 20;
const TOO_LARGE: &str = "ERR nothing was done: the keys are in several shards of this keyspace, and their values are too large (16 MiB in \
                         total). Put the same {tag} into the names of all keys";

/// Requests that are executed together, and the effects that become one entry.
pub(super) struct Batch {
    /// When they are executed.
    pub at: UnixMs,
    /// Identifies the leadership, which counts the versions of keys.
    pub epoch: u64,
    /// The data before them.
    pub before: Savepoint,
    pub effects: Vec<Effect>,
    pub kind: EntryKind,
    /// How many requests were taken from the queue.
    pub taken: usize,
    pub responses: Vec<(RedisRequest, Response)>,
}

impl Batch {
    /// A batch without requests.
    pub fn new(at: UnixMs, epoch: u64, before: Savepoint, effects: Vec<Effect>) -> Batch {
        Batch { at, epoch, before, effects, kind: EntryKind::Plain, taken: 0, responses: Vec::new() }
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
    /// Executes one request. Either its response joins the batch, or its client waits for elements.
    ///
    /// # Errors
    /// The origin of a request that cannot wait, because too many clients do. It has changed nothing.
    pub fn execute(&mut self, now: Time, request: RedisRequest) -> Result<(), Origin> {
        let mut reply_limit = ReplyLimit::new(request.origin, self.dataset);
        let response = match &request.body {
            Request::Commands(commands) => {
                // A blocking command is alone in its request, so that no other response waits for it.
                let may_wait = request.may_wait() && request.deadline > now;
                let mut replies = Vec::with_capacity(commands.len());
                for (at, command) in commands.iter().enumerate() {
                    if at > 0 && !reply_limit.is_left_for(command, self.dataset) {
                        break;
                    }
                    if at > 0 && at % TOGETHER == 0 {
                        self.dataset.read_ahead(commands[at..].iter().take(TOGETHER));
                    }
                    let Some(reply) = self.run(command, may_wait, &mut reply_limit) else {
                        return self.waiters.wait(self.dataset, request);
                    };
                    if MissingKeys::is(&reply) {
                        // The script runs again elsewhere, and the next commands must follow it.
                        replies.resize(commands.len(), reply);
                        break;
                    }
                    replies.push(reply);
                }
                Response::Replies(replies)
            }
            Request::Watch(keys) => Response::Watching(self.watch(keys)),
            Request::Transaction { watched, commands } => {
                Response::Replies(vec![self.run_transaction(None, watched, commands, &mut reply_limit)])
            }
            Request::Requeue { command, reply } => {
                coverage_points::TAKEN_REQUEUED.reach();
                let evaluated = self.dataset.requeue(self.batch.at, command, reply);
                let Outcome::Reply(reply) = self.take_effects(evaluated) else {
                    unreachable!("putting something back does not block")
                };
                Response::Replies(vec![reply])
            }
            Request::Optimistic(request) => self.run_optimistic(request, &mut reply_limit),
            Request::CrossShard(_) | Request::Shard(_) | Request::Barrier(_) | Request::Shrink(_) => {
                unreachable!("other modules execute them")
            }
            Request::Session { .. } | Request::ReadRows { .. } => {
                Response::Replies(vec![Reply::error("ERR this keyspace has a leader")])
            }
        };
        self.batch.responses.push((request, response));
        Ok(())
    }

    /// The reply to a command. `None` if it blocks, and may.
    fn run(&mut self, command: &Command, may_wait: bool, reply_limit: &mut ReplyLimit) -> Option<Reply> {
        let (at, seed) = (self.batch.at, self.rng.next_u64());
        if command.spec().is_read() {
            let reply = self.dataset.read(at, seed, command);
            return Some(reply_limit.take(&reply, self.dataset).err().unwrap_or(reply));
        }
        if command.spec().may_take_memory() && self.dataset.is_full() {
            return Some(ResourceLimit::Memory.refusal());
        }
        if command.spec().may_wait() && !may_wait {
            // Commands of a transaction never block, so this one becomes a transaction.
            let commands = vec![command.clone()];
            return match self.run_transaction(None, &[], &commands, reply_limit) {
                // After waiting, Redis always returns the null of arrays.
                Reply::Array(only) if only == [Reply::Null] => Some(Reply::NullArray),
                Reply::Array(mut only) => only.pop(),
                refusal => Some(refusal),
            };
        }
        let before = self.dataset.savepoint();
        let evaluated = self.dataset.evaluate(at, seed, command);
        if let Outcome::Reply(reply) = &evaluated.outcome {
            // A script can also return this error by itself.
            let missing = MissingKeys::is(reply).then(MissingKeys::reply);
            if let Some(refusal) = missing.or_else(|| reply_limit.take(reply, self.dataset).err()) {
                self.dataset.retract(before);
                return Some(refusal);
            }
        }
        match self.take_effects(evaluated) {
            Outcome::Reply(reply) => Some(reply),
            Outcome::WouldBlock { .. } => None,
        }
    }

    /// Adds effects to the batch, and serves blocking commands that waited for them.
    fn take_effects(&mut self, evaluated: Evaluated) -> Outcome {
        let Evaluated { outcome, effects: new } = evaluated;
        let (at, seed) = (self.batch.at, self.rng.next_u64());
        let served = self.waiters.serve(self.dataset, at, seed, &new);
        self.batch.effects.extend(new);
        for (request, served) in served {
            let Evaluated { outcome, effects: more } = served.evaluated;
            self.batch.effects.extend(more);
            let Outcome::Reply(reply) = outcome else { unreachable!("a command that is served has a reply") };
            self.batch.responses.push((request, Response::Replies(vec![reply])));
        }
        outcome
    }

    /// Executes a step that changes nothing.
    fn run_optimistic(&mut self, request: &OptimisticRequest, reply_limit: &mut ReplyLimit) -> Response {
        let refusal = match request {
            OptimisticRequest::Read { watched, keys, len_max_bytes } => {
                match self.dataset.read_states(keys, *len_max_bytes) {
                    Some(commands) => self.run_transaction(None, watched, &commands, reply_limit),
                    None => Reply::error(TOO_LARGE),
                }
            }
            OptimisticRequest::DryRun { state, commands } => {
                let seed = self.rng.next_u64();
                self.batch.effects.extend(self.dataset.store_scripts(self.batch.at, commands));
                match self.dataset.dry_run(self.batch.at, seed, state, commands, DRY_RUN_LEN_MAX_BYTES) {
                    Some(response) => return response,
                    None => Reply::error(TOO_LARGE),
                }
            }
            OptimisticRequest::Write { .. } => unreachable!("`cross_shard` executes it"),
        };
        Response::Replies(vec![refusal])
    }

    fn watch(&self, keys: &[(u16, Bytes)]) -> Vec<Watched> {
        let watched = |(database, key): &(u16, Bytes)| Watched {
            epoch: self.batch.epoch,
            database: *database,
            key: key.clone(),
            version: self.dataset.version(*database, key, self.batch.at),
        };
        keys.iter().map(watched).collect()
    }

    /// The reply to a transaction. With an id, it is only prepared, and its effects are not applied yet.
    pub fn run_transaction(
        &mut self,
        prepared: Option<TransactionId>,
        watched: &[Watched],
        commands: &[Command],
        reply_limit: &mut ReplyLimit,
    ) -> Reply {
        // Versions of another leader cannot be compared: the keys may have changed since.
        let mut is_of_other_leader = watched.iter().any(|watched| watched.epoch != self.batch.epoch);
        bug!(WatchOutlivesLeader, is_of_other_leader = false);
        if is_of_other_leader {
            return Reply::NullArray;
        }
        if commands.iter().any(|command| command.spec().may_take_memory()) && self.dataset.is_full() {
            return ResourceLimit::Memory.transaction_refusal();
        }
        let watched = watched.iter().map(|one| (one.database, one.key.clone(), one.version)).collect();
        let transaction = Transaction { watched, commands: commands.to_vec() };
        let (before, seed) = (self.dataset.savepoint(), self.rng.next_u64());
        let (at, len_max_bytes) = (self.batch.at, reply_limit.len_max_bytes());
        let evaluated = match prepared {
            Some(id) => self.dataset.prepare(at, seed, id, &transaction, len_max_bytes),
            None => self.dataset.evaluate_short(at, seed, &transaction, len_max_bytes),
        };
        let Some(evaluated) = evaluated else {
            self.dataset.retract(before);
            return reply_limit.refusal();
        };
        if matches!(&evaluated.outcome, Outcome::Reply(Reply::Array(all)) if all.iter().any(MissingKeys::is))
        {
            self.dataset.retract(before);
            return MissingKeys::reply();
        }
        if let Outcome::Reply(reply) = &evaluated.outcome
            && let Err(refusal) = reply_limit.take(reply, self.dataset)
        {
            self.dataset.retract(before);
            return refusal;
        }
        match self.take_effects(evaluated) {
            Outcome::Reply(reply) => reply,
            Outcome::WouldBlock { .. } => unreachable!("commands of a transaction never block"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Batch, Execution, Waiters};
    use crate::redis_messages::{Origin, RedisRequest};
    use quorate_redis_data::{Command, Dataset, Request, Response, UnixMs, Watched};
    use quorate_resp::Reply;
    use quorate_types::{Bug, Bytes, Rng, Time};

    fn commands(lines: &[&'static str]) -> Vec<Command> {
        let args =
            |line: &'static str| line.split(' ').map(|arg| Bytes::from_static(arg.as_bytes())).collect();
        lines.iter().map(|line| Command::parse(args(line), 0).unwrap()).collect()
    }

    /// Executes these requests in one batch of the leadership `epoch`. Returns the responses, and the number of
    /// effects.
    fn run(dataset: &mut Dataset, epoch: u64, bodies: Vec<Request>) -> (Vec<(Origin, Response)>, usize) {
        dataset.record();
        let (at, before) = (UnixMs(1_000), dataset.savepoint());
        let mut batch = Batch::new(at, epoch, before, Vec::new());
        let (mut waiters, mut rng) = (Waiters::new(), Rng::new(1));
        for (client, body) in (1..).zip(bodies) {
            let (origin, deadline) = (Origin::Here(client), Time(9));
            let request = RedisRequest::new(origin, body, deadline);
            let mut execution =
                Execution { dataset, waiters: &mut waiters, rng: &mut rng, batch: &mut batch };
            execution.execute(Time(1), request).unwrap();
        }
        let responses = batch.responses.into_iter().map(|(request, response)| (request.origin, response));
        (responses.collect(), batch.effects.len())
    }

    #[test]
    fn a_client_that_waits_is_served_before_the_response_to_who_served_it() {
        let bodies = [["BLPOP l 0"].as_slice(), &["RPUSH l x"], &["LLEN l"]];
        let bodies = bodies.map(|lines| Request::Commands(commands(lines))).to_vec();
        let (responses, effects) = run(&mut Dataset::new(1), 1, bodies);
        let clients: Vec<Origin> = responses.iter().map(|(origin, _)| *origin).collect();
        assert_eq!((clients, effects), ([1, 2, 3].map(Origin::Here).to_vec(), 2));
        assert_eq!(responses[2].1, Response::Replies(vec![Reply::Integer(0)]));
    }

    #[test]
    fn versions_of_another_leader_are_noticed() {
        let test = a_transaction_fails_if_another_leader_knows_what_was_watched;
        assert!(Bug::WatchOutlivesLeader.inject_into(test).is_err());
    }

    #[test]
    fn a_transaction_fails_if_another_leader_knows_what_was_watched() {
        let mut dataset = Dataset::new(1);
        let (watching, _) = run(&mut dataset, 1, vec![Request::Watch(vec![(0, Bytes::from_static(b"a"))])]);
        let [(_, Response::Watching(watched))] = &watching[..] else { panic!("{watching:?}") };
        let mut set = |epoch, watched: Vec<Watched>| {
            let (responses, _) = run(
                &mut dataset,
                epoch,
                vec![Request::Transaction { watched, commands: commands(&["SET a 1"]) }],
            );
            responses[0].1.clone()
        };
        assert_eq!(set(2, watched.clone()), Response::Replies(vec![Reply::NullArray]));
        let done = Response::Replies(vec![Reply::Array(vec![Reply::OK])]);
        assert_eq!(set(1, watched.clone()), done);
        assert_eq!(set(1, watched.clone()), Response::Replies(vec![Reply::NullArray]), "it has changed");
    }
}
