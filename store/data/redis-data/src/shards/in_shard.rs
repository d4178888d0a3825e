//! How a command runs in a keyspace that can split, so that its reply does not depend on the number
//! of shards.
//!
//! **Problem:** a dry run needs keys of other shards, but a queue can be too large to copy for each
//! script. **Idea:** a large value stays in its shard, which *rehearses* the commands on it: it
//! evaluates them, and undoes them. The next dry run gets their replies. Until then, it guesses, so
//! that one run finds many keys and commands.
//!
//! **Invariant:** a run with a guess does not count. A rehearsed command takes effect only with the
//! same reply.
//!
//! Source: ADR 59.

use crate::call::Rehearsal;
use crate::command::{Command, Mode};
use crate::databases::effect::Effect;
use crate::databases::entry::UnixMs;
use crate::databases::slot::slot;
use crate::dataset::Dataset;
use crate::key_span::SpanningScript;
use crate::refusal::Refusal;
use crate::scope::{Key, Unshardable};
use crate::shards::element_move::{ElementMove, MoveDecision};
use crate::spec::{BlockingResult, Keys};
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::{Rng, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum size of the values that one command combines across hash slots. They travel in one
/// message, and the shard that evaluates the command does nothing else meanwhile.
pub const WHOLE_VALUES_MAX_BYTES: usize = 16 << 20;

/// The error for values above [`WHOLE_VALUES_MAX_BYTES`].
#[must_use]
pub fn too_large() -> Reply {
    Reply::error(
        "ERR nothing was done: the keys can be in several shards, and their values are too large (16 MiB in total). \
         Put the same {tag} into the names of all keys (docs/reference/limits.md)",
    )
}

/// How a command with several keys consists of commands with one.
enum Division {
    /// It does the same with each key, which has this many arguments.
    EachKey(usize),
    /// It takes from the first key that has elements.
    FirstKey,
    Streams,
    Move(ElementMove),
}

impl Division {
    fn of(command: &Command) -> Option<Division> {
        match command.spec.name {
            "del" | "unlink" | "exists" | "touch" | "mget" => Some(Division::EachKey(1)),
            "mset" => (command.arguments.len() % 2 == 1).then_some(Division::EachKey(2)),
            _ if command.takes_from_first_key() => Some(Division::FirstKey),
            _ if matches!(command.spec.keys, Keys::Streams) => Some(Division::Streams),
            _ => ElementMove::of(std::slice::from_ref(command)).map(Division::Move),
        }
    }
}

/// The key whose value a command replaces without reading it.
fn replaced_key(command: &Command) -> Option<&Bytes> {
    let key = match command.spec.name {
        "rename" => command.keys().nth(1),
        "copy" | "sort" if command.other_database().is_none() && !command.reads_computed_keys() => {
            command.keys().nth(1)
        }
        name if name.ends_with("store") || name == "bitop" => {
            command.keys().nth(1).and(command.first_key())
        }
        _ => None,
    };
    key.filter(|key| command.keys().filter(|other| other == key).count() == 1)
}

/// A command without keyspace notifications.
pub(crate) fn silent(database: u16, args: Vec<Bytes>) -> Command {
    Command { mode: Mode::Silent, ..Command::parse(args, database).expect("the command exists") }
}

fn reply_of(result: BlockingResult) -> Reply {
    let (BlockingResult::Done(reply) | BlockingResult::Empty { otherwise: reply, .. }) = result;
    reply.plain()
}

/// The reply of a command, from those for its earlier keys and for the next one.
fn joined(earlier: Reply, next: Reply) -> Reply {
    match (earlier, next) {
        (error @ Reply::Error(_), _) | (_, error @ Reply::Error(_)) => error,
        (Reply::Integer(sum), Reply::Integer(count)) => Reply::Integer(sum + count),
        (Reply::Array(mut values), Reply::Array(more)) => {
            values.extend(more);
            Reply::Array(values)
        }
        (Reply::Table(mut streams), Reply::Table(more)) => {
            streams.extend(more);
            Reply::Table(streams)
        }
        (Reply::NullArray, reply) | (reply, _) => reply,
    }
}

impl Dataset {
    /// The error if a command would have to copy too much, once a split has separated its keys.
    pub(crate) fn size_refusal(&self, command: &Command) -> Option<Reply> {
        command
            .keys()
            .nth(1)
            .filter(|_| !command.runs_script() && Division::of(command).is_none())?;
        let first = command.first_key().map(|key| slot(key));
        command.keys().find(|key| Some(slot(key)) != first)?;
        let replaced = replaced_key(command);
        let keys: BTreeSet<_> = command.keys().filter(|key| Some(*key) != replaced).collect();
        let values = keys.into_iter().filter_map(|key| self.get(command.database, key));
        let len_bytes: usize = values.map(|held| held.value.memory_bytes()).sum();
        (len_bytes > WHOLE_VALUES_MAX_BYTES).then(too_large)
    }

    /// The last command on this replica that a keyspace with shards would have refused.
    #[must_use]
    pub fn unshardable(&self) -> Option<Unshardable> {
        self.scope().unshardable()
    }

    /// The last script on this replica whose keys a split would separate, or has separated.
    #[must_use]
    pub fn spanning_script(&self) -> Option<SpanningScript> {
        self.scope().spanning_script()
    }

    /// In a keyspace without shards, records whether a command is too large for one with shards.
    #[inline]
    pub(crate) fn note_size(&self, now: UnixMs, command: &Command) {
        let has_one_key = matches!(command.spec.keys, Keys::Every { first: 1, last: 1, .. });
        if !has_one_key && self.size_refusal(command).is_some() {
            self.scope().note_unshardable(now.0, command.spec.name);
        }
    }

    pub(crate) fn run_in_shard(
        &mut self,
        now: UnixMs,
        seed: u64,
        command: &Command,
        effects: &mut Vec<Effect>,
    ) -> BlockingResult {
        if let Some(rehearsal) = &command.rehearsal {
            let reply =
                reply_of(self.run_here(UnixMs(rehearsal.at_ms), rehearsal.seed, command, effects));
            if reply != rehearsal.reply {
                self.scope_mut().note_missing(if reply.is_error() {
                    Refusal::Error(reply.clone())
                } else {
                    Refusal::Changed
                });
            }
            return BlockingResult::Done(reply);
        }
        if command.is_probe() {
            return self.probe(now, command);
        }
        if self.scope().is_dry_run() && !command.runs_script() {
            if let Some(reply) = self.run_on_large(now, seed, command, effects) {
                return BlockingResult::Done(reply);
            }
            self.need_values(command);
        }
        match self.size_refusal(command) {
            Some(refusal) => BlockingResult::Done(refusal),
            None => self.run_here(now, seed, command, effects),
        }
    }

    fn need_values(&self, command: &Command) {
        command.database_keys().for_each(|(database, key)| self.scope().note_use(database, &key));
    }

    /// Finds out whether a key of this shard could serve a blocking command. Changes nothing.
    fn probe(&mut self, now: UnixMs, command: &Command) -> BlockingResult {
        for key in command.awaited_keys() {
            if !self.scope().contains(key) {
                continue;
            }
            match self.tentatively(|dataset| {
                dataset.run_here(now, 0, &command.only_for(key), &mut Vec::new())
            }) {
                BlockingResult::Done(error @ Reply::Error(_)) => {
                    return BlockingResult::Done(error);
                }
                BlockingResult::Done(_) => return BlockingResult::Done(Reply::Bool(true)),
                BlockingResult::Empty { .. } => {}
            }
        }
        BlockingResult::Empty { timeout_ms: command.timeout_ms(), otherwise: Reply::NullArray }
    }

    /// The reply in a dry run. `None` if the command has no large key, or needs its whole value.
    fn run_on_large(
        &mut self,
        now: UnixMs,
        seed: u64,
        command: &Command,
        effects: &mut Vec<Effect>,
    ) -> Option<Reply> {
        let large = command.database_keys().find(|key| self.scope().is_large(key))?;
        if command.database_keys().all(|key| key == large) {
            // An undo can change the order from which `SPOP` draws. A call carries no rights.
            let needs_value = command.reads_computed_keys()
                || command.spec.name == "spop"
                || command.rights.is_some();
            return (!needs_value).then(|| self.call(now, seed, command));
        }

        let replaced = replaced_key(command).map(|key| (command.database, key.clone()));
        if let Some(key) = replaced.filter(|key| self.scope().is_large(key)) {
            return Some(self.replace_large(now, seed, command, &key, effects));
        }

        let mut run = |part: &Command| reply_of(self.run(now, seed, part, effects));
        match Division::of(command)? {
            Division::EachKey(width) => {
                let (name, rest) = command.arguments.split_at(1);
                let parts =
                    rest.chunks(width).map(|group| command.with_arguments([name, group].concat()));
                parts.map(|part| run(&part)).reduce(joined)
            }
            Division::FirstKey => {
                let mut replies = command.keys().map(|key| run(&command.only_for(key)));
                Some(replies.find(|reply| *reply != Reply::NullArray).unwrap_or(Reply::NullArray))
            }
            Division::Streams => {
                let first_id = command.arguments.len() - command.keys().count();
                let options = &command.arguments[..first_id - command.keys().count()];
                let streams =
                    command.keys().cloned().zip(command.arguments[first_id..].iter().cloned());
                let parts =
                    streams.map(|(key, id)| command.with_arguments([options, &[key, id]].concat()));
                let reply = parts.map(|part| run(&part)).reduce(joined)?;
                // After an error, the other streams must not have delivered anything.
                (!reply.is_error() || command.spec.only_reads() || self.scope().is_guessing())
                    .then_some(reply)
            }
            Division::Move(element) => {
                let found: Vec<Reply> = element.reads().iter().map(&mut run).collect();
                match element.decide(&found) {
                    MoveDecision::Reply(reply) => Some(reply),
                    MoveDecision::Write(changes) => {
                        // Each change is made. The reply is that of the first one.
                        changes.iter().map(run).reduce(|first, _| first)
                    }
                }
            }
        }
    }

    /// Runs a command that only needs to know whether a large key exists. If it replaces the value,
    /// this run has the new one.
    fn replace_large(
        &mut self,
        now: UnixMs,
        seed: u64,
        command: &Command,
        key: &Key,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let of_key = |name: &'static str, rest: &[Bytes]| {
            silent(key.0, [&[name.into(), key.1.clone()], rest].concat())
        };
        let exists = self.call(now, seed, &of_key("EXISTS", &[])) == Reply::Integer(1);
        self.scope_mut().dry_run().iter_mut().for_each(|keys| _ = keys.copied.insert(key.clone()));
        let placeholder = if exists { of_key("SET", &[Bytes::new()]) } else { of_key("DEL", &[]) };
        self.run_here(now, seed, &placeholder, &mut Vec::new());
        let first = effects.len();
        let reply = reply_of(self.run(now, seed, command, effects));
        if !effects[first..]
            .iter()
            .flat_map(|effect| effect.change.keys())
            .any(|changed| changed == Some(&key.1))
        {
            self.scope_mut().dry_run().iter_mut().for_each(|keys| _ = keys.copied.remove(key));
        }
        reply
    }

    /// The rehearsed reply to a command on one large key, or a guess.
    fn call(&mut self, now: UnixMs, seed: u64, command: &Command) -> Reply {
        // Whatever this shard has under the name gives a reply of the right type.
        self.scope_mut().dry_run().iter_mut().for_each(|keys| keys.is_in_call = true);
        let unnoticed = Command { mode: Mode::Silent, ..command.clone() };
        let guess = reply_of(self.run_here(now, seed, &unnoticed, &mut Vec::new()));
        let keys = self.scope_mut().dry_run().as_mut().expect("only a dry run has large keys");
        keys.is_in_call = false;
        let calls = keys.large.get_mut(&command.database_key()).expect("the caller has found it");
        let known =
            calls.expected.pop_front().filter(|expected| expected.arguments == command.arguments);
        let reply = known.as_ref().and_then(|known| Some(known.rehearsal.as_ref()?.reply.clone()));
        calls.made.push(known.unwrap_or_else(|| command.to_call()));
        if reply.is_none() {
            calls.expected.clear();
            bug!(GUESS_COUNTS, return guess);
            keys.guesses += 1;
        }
        reply.unwrap_or(guess)
    }

    /// Evaluates commands with one key each, and undoes them. Returns them with their replies.
    ///
    /// # Errors
    /// If they exceed the budget of a request, or one that was rehearsed before has another reply
    /// now.
    ///
    /// # Panics
    /// If a command's database does not exist, or recording is off.
    pub fn rehearse(
        &mut self,
        now: UnixMs,
        seed: u64,
        commands: &[Command],
    ) -> Result<Vec<Command>, Refusal> {
        self.budget().begin();
        let rehearsed =
            self.tentatively_without_eviction(|dataset| dataset.rehearse_all(now, seed, commands));
        self.end_request();
        self.take_missing().map_or(rehearsed, Err)
    }

    fn rehearse_all(
        &mut self,
        now: UnixMs,
        seed: u64,
        commands: &[Command],
    ) -> Result<Vec<Command>, Refusal> {
        let mut seeds = Rng::new(seed);
        // A key must not expire between two commands of a script.
        let mut times = BTreeMap::new();
        let mut len_bytes = 0;
        let mut rehearsed = Vec::with_capacity(commands.len());
        for command in commands {
            let earlier = command.rehearsal.clone();
            let at_ms = *times
                .entry(command.database_key())
                .or_insert(earlier.as_ref().map_or(now.0, |earlier| earlier.at_ms));
            let rehearsal = match earlier {
                Some(earlier) if !earlier.has_effects => earlier,
                earlier => {
                    let seed = seeds.next_u64();
                    let mut effects = Vec::new();
                    let reply = reply_of(self.run(UnixMs(at_ms), seed, command, &mut effects));
                    let has_effects = !effects.is_empty() && !reply.is_error();
                    earlier
                        .unwrap_or_else(|| Arc::new(Rehearsal { at_ms, seed, reply, has_effects }))
                }
            };
            self.budget().check().map_err(|failure| Refusal::Error(failure.into()))?;
            len_bytes += rehearsal.reply.len_bytes();
            if len_bytes > WHOLE_VALUES_MAX_BYTES {
                return Err(Refusal::Error(too_large()));
            }
            rehearsed.push(Command { rehearsal: Some(rehearsal), ..command.clone() });
        }
        Ok(rehearsed)
    }
}
