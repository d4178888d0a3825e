//! Commands are evaluated once, on the leader. The other replicas apply the resulting effects.
//!
//! The evaluation changes the state immediately, before the effects are in any log, so that
//! commands do not wait for each other. ADR 0012 describes who may see this state, and what happens
//! if the leadership is lost.

use crate::command::{Command, Mode, ResourceLimit};
use crate::commands::leaderboard;
use crate::context::{Edit, View};
use crate::databases::effect::{Change, Effect};
use crate::databases::entry::{UnixMs, Version};
use crate::dataset::Dataset;
use crate::execution::functions;
use crate::execution::notify::notify;
use crate::execution::prefetch::{self, TOGETHER};
use crate::execution::requeue::requeue;
use crate::execution::script;
use crate::failure::Failure;
use crate::refusal::Refusal;
use crate::spec::{BlockingResult, CommandResult, Group, Run, Script, Spec};
use crate::value::Value;
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::Rng;

/// The work to load libraries, which run any code.
const UNKNOWN_STEPS: usize = usize::MAX;

/// The result of a command.
#[derive(Clone, PartialEq, Debug)]
pub enum Outcome {
    /// The reply for the client.
    Reply(Reply),
    /// Nothing was taken. The client blocks until one of its keys has elements (see
    /// [`crate::Waiting`]).
    WouldBlock {
        /// The timeout; `None` means forever.
        timeout_ms: Option<u64>,
    },
}

impl Outcome {
    /// The replies to the commands of a transaction with this outcome.
    ///
    /// # Errors
    /// If the transaction was not executed.
    pub fn of_transaction(self) -> Result<Vec<Reply>, Refusal> {
        match self {
            Outcome::Reply(Reply::Array(replies)) => Ok(replies),
            Outcome::Reply(Reply::NullArray) => Err(Refusal::Changed),
            Outcome::Reply(error) => Err(Refusal::Error(error)),
            Outcome::WouldBlock { .. } => unreachable!("commands of a transaction never block"),
        }
    }
}

/// A command's result, and the effects that must be in the log before anybody sees it.
#[derive(Clone, PartialEq, Debug)]
pub struct Evaluated {
    pub outcome: Outcome,
    /// In order. Empty if nothing changed.
    pub effects: Vec<Effect>,
}

impl Evaluated {
    pub(crate) fn without_effects(reply: Reply) -> Evaluated {
        Evaluated { outcome: Outcome::Reply(reply), effects: Vec::new() }
    }
}

/// Commands that are evaluated atomically, if no watched key has changed.
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    /// Database and key, with the result of [`Dataset::version`] when the watch began.
    pub watched: Vec<(u16, Bytes, Version)>,
    pub commands: Vec<Command>,
}

impl Dataset {
    /// Whether a read of the keys that `command` names may find something that has expired and is
    /// not removed yet.
    #[must_use]
    pub fn may_find_expired(&self, command: &Command, now: UnixMs) -> bool {
        let database = self.database(command.database);
        if database.next_deadline_ms().is_none_or(|at_ms| now.0 <= at_ms) {
            return false;
        }

        // The scores of a leaderboard are in other keys.
        let has_scores = matches!(command.spec.group, Group::Leaderboard | Group::SortedSet);
        let is_leaderboard = |key| {
            has_scores
                && database
                    .get(key)
                    .is_some_and(|entry| !matches!(entry.value, Value::SortedSet(_)))
        };
        command.keys().any(|key| database.overdue(key, now).is_some() || is_leaderboard(key))
    }

    /// Executes a command that only reads.
    ///
    /// # Panics
    /// If the command can write, or its database does not exist.
    #[must_use]
    pub fn read(&self, now: UnixMs, seed: u64, command: &Command) -> Reply {
        let Run::Read(read) = command.spec.run else {
            panic!("`{}` does not only read", command.spec.name)
        };
        // A keyspace that can split refuses a command that would copy too much between shards. Any
        // other keyspace only records such a command.
        if !self.scope().is_limited() {
            self.note_size(now, command);
        } else if let Some(refusal) = self.size_refusal(command) {
            return refusal;
        }

        self.state().uses().begin(now.0, seed);
        let database = command.database;
        let arguments = &command.arguments[..];
        let view = View { dataset: self, database, now, seed, arguments, counts: true };

        self.budget().begin();
        self.state().uses().ignore_reads(!command.touches);
        let response =
            self.charge_arguments(command).and_then(|()| respond(&view, command.spec, read));
        self.state().uses().ignore_reads(false);
        self.end_request();
        response.unwrap_or_else(|failure| command.reply_to(failure))
    }

    /// Evaluates a command and applies its effects. All random choices depend on `seed`.
    ///
    /// # Panics
    /// If the command's database does not exist.
    pub fn evaluate(&mut self, now: UnixMs, seed: u64, command: &Command) -> Evaluated {
        let commands = std::slice::from_ref(command);
        if !self.must_measure(commands) {
            return self.evaluate_unmeasured(now, seed, command);
        }

        match self
            .measured(commands, |dataset| Some(dataset.evaluate_unmeasured(now, seed, command)))
        {
            Ok(evaluated) => evaluated.expect("a command has an outcome"),
            Err(limit) => Evaluated::without_effects(limit.refusal()),
        }
    }

    #[inline]
    fn evaluate_unmeasured(&mut self, now: UnixMs, seed: u64, command: &Command) -> Evaluated {
        let mut effects = Vec::new();
        self.budget().begin();
        let tried = self.run(now, seed, command, &mut effects);
        self.end_request();

        let outcome = match tried {
            BlockingResult::Done(reply) => Outcome::Reply(reply),
            BlockingResult::Empty { timeout_ms, .. } => Outcome::WouldBlock { timeout_ms },
        };
        Evaluated { outcome, effects }
    }

    /// Evaluates the commands in order, without blocking. If a watched key has changed, nothing is
    /// done and the reply is null. If the commands exceed their budget together, nothing is done
    /// and the reply is an error.
    ///
    /// # Panics
    /// If a command's database does not exist.
    pub fn evaluate_transaction(
        &mut self,
        now: UnixMs,
        seed: u64,
        transaction: &Transaction,
    ) -> Evaluated {
        self.evaluate_short(now, seed, transaction, usize::MAX).expect("no replies are that long")
    }

    /// The same with a limit for the size of the replies. `None` if they exceed it; nothing is done
    /// then.
    ///
    /// # Panics
    /// As [`Dataset::evaluate_transaction`].
    pub fn evaluate_short(
        &mut self,
        now: UnixMs,
        seed: u64,
        transaction: &Transaction,
        len_max_bytes: usize,
    ) -> Option<Evaluated> {
        let is_as_seen = |(database, key, seen): &(u16, Bytes, Version)| {
            self.version(*database, key, now) == *seen
        };
        if !transaction.watched.iter().all(is_as_seen) {
            return Some(Evaluated::without_effects(Reply::NullArray));
        }

        let commands = &transaction.commands;
        let evaluate =
            |dataset: &mut Dataset| dataset.evaluate_together(now, seed, commands, len_max_bytes);
        if !self.must_measure(commands) {
            return evaluate(self);
        }
        self.measured(commands, evaluate)
            .unwrap_or_else(|limit| Some(Evaluated::without_effects(limit.transaction_refusal())))
    }

    fn evaluate_together(
        &mut self,
        now: UnixMs,
        seed: u64,
        commands: &[Command],
        len_max_bytes: usize,
    ) -> Option<Evaluated> {
        self.budget().begin();
        let result = self.atomically(|dataset| dataset.run_all(now, seed, commands, len_max_bytes));
        self.end_request();

        match result {
            Ok(evaluated) => Some(evaluated),
            Err(Some(failure)) => Some(Evaluated::without_effects(failure.into())),
            // The replies are too long, or merged commands are too costly.
            Err(None) => None,
        }
    }

    /// The error that [`Dataset::evaluate_transaction`] would return for these commands because of
    /// their budget. Changes nothing.
    ///
    /// # Panics
    /// If a command's database does not exist.
    pub fn refusal(&mut self, now: UnixMs, seed: u64, commands: &[Command]) -> Option<Reply> {
        self.budget().begin();
        // The closure always fails, so all changes are undone.
        let undone = self.atomically(|dataset| {
            Err::<(), _>(match dataset.run_all(now, seed, commands, usize::MAX) {
                Ok(Evaluated { outcome: Outcome::Reply(reply), .. }) => {
                    dataset.check_replies(reply.memory_bytes()).err()
                }
                Ok(_) => None,
                Err(failure) => failure.map(Reply::from),
            })
        });
        self.end_request();
        undone.err().flatten()
    }

    /// Runs the commands of a transaction. They fail without a reason if their replies exceed
    /// `len_max_bytes`.
    fn run_all(
        &mut self,
        now: UnixMs,
        seed: u64,
        commands: &[Command],
        len_max_bytes: usize,
    ) -> Result<Evaluated, Option<Failure>> {
        let mut seeds = Rng::new(seed);
        let steps = self.steps();
        let is_merged = Command::are_merged(commands);
        let mut len_bytes = 0;
        let mut replies = Vec::with_capacity(commands.len());
        let mut effects = Vec::new();
        for (position, command) in commands.iter().enumerate() {
            if position % TOGETHER == 0 {
                self.read_ahead(commands[position..].iter().take(TOGETHER));
            }

            let start = self.budget().begin_command();
            // A blocking command does not block in a transaction.
            let (BlockingResult::Done(reply) | BlockingResult::Empty { otherwise: reply, .. }) =
                self.run(now, seeds.next_u64(), command, &mut effects);
            self.budget().check()?;
            self.budget().end_command(start, reply.memory_bytes());

            len_bytes += reply.len_bytes();
            if len_bytes > len_max_bytes || is_merged && is_costly(self.steps() - steps, len_bytes)
            {
                return Err(None);
            }
            replies.push(reply);
        }
        Ok(Evaluated { outcome: Outcome::Reply(Reply::Array(replies)), effects })
    }

    /// Charges what every command may do with each of its arguments.
    fn charge_arguments(&self, command: &Command) -> Result<(), Failure> {
        self.budget().allocate_elements(2 * command.arguments.len())
    }

    /// Prefetches the data for the next commands, about [`TOGETHER`] at a time. Changes nothing.
    ///
    /// # Panics
    /// If a command's database does not exist.
    pub fn read_ahead<'a>(&self, commands: impl Iterator<Item = &'a Command>) {
        prefetch::for_commands(self.state().all(), commands);
    }

    /// As [`Dataset::read_ahead`], for keys with their databases.
    pub fn read_keys_ahead<'a>(&self, keys: impl Iterator<Item = (u16, &'a [u8])>) {
        prefetch::for_keys(self.state().all(), keys);
    }

    /// Applies consecutive effects from the log, which were evaluated at `at`.
    ///
    /// # Panics
    /// As [`Dataset::apply`].
    pub fn apply_all(&mut self, at: UnixMs, effects: &[Effect]) {
        self.state().uses().begin(at.0, at.0 as u64);
        for effects in effects.chunks(TOGETHER) {
            prefetch::for_effects(self.state().all(), effects);
            for effect in effects {
                self.apply(effect);
            }
        }
    }

    /// Publishes notifications about effects that were just applied: those of a command, or of
    /// expired and evicted keys.
    pub fn notify(&mut self, command: Option<&Command>, effects: &[Effect]) {
        notify(self, command, effects);
    }

    /// Removes a key or its fields if they have expired, unless it is locked. Returns the effect,
    /// which was applied.
    ///
    /// # Panics
    /// If the database does not exist.
    pub fn expire(&mut self, now: UnixMs, database: u16, key: &Bytes) -> Option<Effect> {
        let change =
            self.database(database).overdue(key, now).filter(|_| self.state().is_free(key))?;
        let effect = Effect { database, change };
        self.apply(&effect);
        self.notify(None, std::slice::from_ref(&effect));
        Some(effect)
    }

    /// Puts back what `command` took, if `reply` was its reply. Returns 1, or 0 if there was
    /// nothing to put back.
    ///
    /// # Panics
    /// If the command's database does not exist.
    pub fn requeue(&mut self, now: UnixMs, command: &Command, reply: &Reply) -> Evaluated {
        let mut effects = Vec::new();
        let database = command.database;
        let arguments = &command.arguments[..];
        let mut edit =
            Edit { dataset: self, database, now, seed: 0, arguments, effects: &mut effects };
        edit.budget().begin();
        let is_done = requeue(&mut edit, command, reply);
        self.end_request();
        Evaluated { outcome: Outcome::Reply(Reply::flag(is_done)), effects }
    }

    /// Evicts up to `limit` keys until the data is within its limit. Locked keys stay, so it may
    /// end earlier. Returns the effects, which were applied.
    pub fn evict(&mut self, now: UnixMs, seed: u64, limit: usize) -> Vec<Effect> {
        let mut rng = Rng::new(seed);
        let mut effects = Vec::new();
        self.state().uses().begin(now.0, rng.next_u64());
        for _ in 0..limit {
            let eviction = self.eviction().filter(|_| self.must_evict());
            let chosen = eviction.and_then(|eviction| eviction.choose(self.state(), &mut rng));
            let Some((database, key)) = chosen else { break };

            let mut edit = Edit {
                dataset: self,
                database,
                now,
                seed: 0,
                arguments: &[],
                effects: &mut effects,
            };

            // A leaderboard is evicted together with its scores.
            let mut keys = leaderboard::scores_of(&edit.view(), &key);
            keys.push(key);
            if !keys.iter().all(|key| edit.dataset.state().is_free(key)) {
                break;
            }
            for key in keys {
                edit.make(Change::Delete { key });
            }
        }
        effects
    }

    /// Notes if this is a shard that lacks the script of `EVALSHA`, and the router has not searched
    /// for it yet.
    fn check_script(&mut self, command: &Command) {
        if self.scope().is_limited() && command.mode != Mode::Searched && self.lacks_script(command)
        {
            self.scope_mut().note_missing(Refusal::MissingScript(command.arguments[1].clone()));
        }
    }

    #[inline]
    pub(crate) fn run(
        &mut self,
        now: UnixMs,
        seed: u64,
        command: &Command,
        effects: &mut Vec<Effect>,
    ) -> BlockingResult {
        if self.scope().is_limited() || command.is_rehearsed() {
            self.run_in_shard(now, seed, command, effects)
        } else {
            self.note_size(now, command);
            self.run_here(now, seed, command, effects)
        }
    }

    /// Runs a command on the values that this dataset has.
    pub(crate) fn run_here(
        &mut self,
        now: UnixMs,
        seed: u64,
        command: &Command,
        effects: &mut Vec<Effect>,
    ) -> BlockingResult {
        if let Err(failure) = self.charge_arguments(command) {
            return BlockingResult::Done(failure.into());
        }

        let database = command.database;
        let arguments = &command.arguments[..];
        let first = effects.len();
        self.state().uses().begin(now.0, seed);
        // The commands of a script inherit whether their reads count as uses of keys.
        let ignored_reads = self.state().uses().ignore_reads(false);
        self.state().uses().ignore_reads(ignored_reads || !command.touches);

        let is_due = self.database(database).next_deadline_ms().is_some_and(|at_ms| now.0 > at_ms);
        let mut edit = Edit { dataset: self, database, now, seed, arguments, effects };
        // A write must not use an expired value, so it removes that first. A read only ignores it.
        if is_due && !command.spec.is_read() {
            for key in command.keys() {
                edit.expire(database, key);
            }
        }

        let full = |edit: &Edit<'_>| edit.dataset.is_full().then_some(ResourceLimit::Memory);
        let resource_limit = command.resource_limit.or_else(|| full(&edit));
        let tried = edit.check_arguments(command.spec).and_then(|()| match command.spec.run {
            Run::Read(read) => {
                let view = View { counts: true, ..edit.view() };
                respond(&view, command.spec, read).map(BlockingResult::Done)
            }
            Run::Write(write) => run_write(&mut edit, command, write).map(BlockingResult::Done),
            Run::Script(Script::Function { only_reads }) => {
                // An undo does not restore the variables of its library, so it must not be tried
                // first.
                edit.budget().expect(UNKNOWN_STEPS)?;
                functions::call(&mut edit, only_reads, resource_limit, command.rights.as_ref())
                    .map(BlockingResult::Done)
            }
            Run::Script(Script::Libraries) => {
                edit.budget().expect(UNKNOWN_STEPS)?;
                functions::manage(&mut edit, resource_limit).map(BlockingResult::Done)
            }
            Run::Script(kind) => {
                edit.dataset.check_script(command);
                script::evaluate(&mut edit, kind, resource_limit, command.rights.as_ref())
                    .map(BlockingResult::Done)
            }
            Run::Wait(attempt) => {
                edit.dataset.remember_expiries(database, command.keys());
                attempt(&mut edit)
            }
        });
        self.state().uses().ignore_reads(ignored_reads);

        // The commands of a script have published their own notifications.
        if !matches!(command.spec.run, Run::Script(_))
            && effects.len() > first
            && command.mode != Mode::Silent
        {
            self.notify(Some(command), &effects[first..]);
        }
        tried.unwrap_or_else(|failure| BlockingResult::Done(command.reply_to(failure)))
    }
}

#[inline]
fn run_write(
    edit: &mut Edit<'_>,
    command: &Command,
    write: fn(&mut Edit<'_>) -> CommandResult,
) -> CommandResult {
    if command.rights.is_some() {
        return leaderboard::without_declaring(edit, command.keys().last(), write);
    }

    if command.mode == Mode::OneKey {
        return Ok(Reply::count(edit.make(Change::Delete { key: edit.argument(1).clone() }).count));
    }

    let response = write(edit);
    if may_be_leaderboard(command.spec, &response) {
        leaderboard::evaluate(edit, command.spec, write)
    } else {
        response
    }
}

fn respond(view: &View<'_>, spec: &Spec, read: fn(&View<'_>) -> CommandResult) -> CommandResult {
    let response = read(view);
    if may_be_leaderboard(spec, &response) { leaderboard::read(view, spec, read) } else { response }
}

/// Whether a sorted set command found another type. So commands that find a sorted set do not pay
/// for leaderboards.
fn may_be_leaderboard(spec: &Spec, response: &CommandResult) -> bool {
    spec.group == Group::SortedSet
        && response.as_ref().is_err_and(|failure| *failure == Failure::WRONG_TYPE)
}

/// Whether commands with this much work, and replies of this size, must let other requests run: a
/// few milliseconds.
#[must_use]
pub fn is_costly(steps: u64, replies_len_bytes: usize) -> bool {
    const COSTLY_STEPS: u64 = 250_000;
    const LONG_LEN_BYTES: usize = 4 << 20;
    steps >= COSTLY_STEPS || replies_len_bytes >= LONG_LEN_BYTES
}
