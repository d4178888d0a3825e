//! `EVAL`, `EVALSHA` and `SCRIPT`. `functions.rs` has the commands for libraries of functions.
//!
//! A script runs once, on the leader. Its commands are evaluated like any others, and all their effects are logged
//! together, so replicas need no interpreter. An error leaves the effects before it, as in Redis. If a script is
//! stopped, all its effects are undone.

use crate::argument::{integer, is, printed};
use crate::command::{Command, ResourceLimit};
use crate::context::Edit;
use crate::dataset::Dataset;
use crate::effect::Effect;
use crate::entry::UnixMs;
use crate::failure::Failure;
use crate::interpreter::Interpreter;
use crate::lua::{Host, Ran, Script, ScriptArguments};
use crate::missing_keys::{MissingKeys, all_shards};
use crate::pubsub::{Kind as Channel, Message};
use crate::spec::flag::NOSCRIPT;
use crate::spec::{CommandResult, Group, Script as Kind, Tried};
use crate::table;
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::Rng;
use std::any::Any;

/// How much of an unknown subcommand its error repeats.
const REPEATED_LEN_MAX_BYTES: usize = 128;
/// The length of a script's name.
const NAME_LEN_BYTES: usize = 40;
/// A cached script needs about this many times the memory of its text.
const COMPILED_FACTOR: usize = 4;
/// The work to compile a byte.
pub(crate) const COMPILE_STEPS: usize = 4;
/// The work to start a script.
const START_STEPS: usize = 200;
/// The work to create an interpreter.
pub(crate) const INTERPRETER_STEPS: usize = 100_000;
const NO_SCRIPT: Failure = Failure::fixed("NOSCRIPT No matching script. Please use EVAL.");
/// Commands of connections and servers that exist, but not for scripts.
const NOT_FOR_SCRIPTS: [&str; 35] = [
    "acl",
    "auth",
    "bgrewriteaof",
    "bgsave",
    "client",
    "cluster",
    "config",
    "debug",
    "discard",
    "exec",
    "failover",
    "hello",
    "latency",
    "module",
    "monitor",
    "multi",
    "psubscribe",
    "psync",
    "punsubscribe",
    "quit",
    "replconf",
    "replicaof",
    "reset",
    "role",
    "save",
    "shutdown",
    "slaveof",
    "ssubscribe",
    "subscribe",
    "sunsubscribe",
    "sync",
    "unsubscribe",
    "unwatch",
    "wait",
    "watch",
];

/// Commands that Redis has for scripts, too. They describe a node or a connection, but a script has neither.
const ONLY_FOR_CLIENTS: [&str; 12] = [
    "asking",
    "command",
    "info",
    "lastsave",
    "pubsub",
    "quorum",
    "readonly",
    "readwrite",
    "sentinel",
    "session",
    "slowlog",
    "staleness",
];

/// Executes a command for scripts.
pub(crate) fn evaluate(
    edit: &mut Edit<'_>,
    kind: Kind,
    resource_limit: Option<ResourceLimit>,
) -> CommandResult {
    match kind {
        Kind::Text { only_reads } => run_one(edit, only_reads, resource_limit, load),
        // Redis checks this before other errors.
        Kind::Name { .. } if edit.argument(1).len() != NAME_LEN_BYTES => Err(NO_SCRIPT),
        Kind::Name { only_reads } => run_one(edit, only_reads, resource_limit, |dataset, name| {
            dataset.interpreter().scripts.find(name).ok_or(NO_SCRIPT.into())
        }),
        Kind::Cache => manage(edit),
        Kind::Function { .. } | Kind::Libraries => unreachable!("`functions` handles them"),
    }
}

type ScriptOf = fn(&mut Dataset, &Bytes) -> Result<Script, Reply>;

/// Caches a script. If the node has no memory for more data, the cache loses the others.
fn load(dataset: &mut Dataset, text: &Bytes) -> Result<Script, Reply> {
    let compiled_bytes = COMPILED_FACTOR * text.len();
    dataset.budget().allocate(compiled_bytes)?;
    let scripts = &mut dataset.interpreter().scripts;
    let (loaded, script) = (scripts.loaded(), scripts.load(text)?);
    if scripts.loaded() == loaded {
        return Ok(script);
    }
    dataset.budget().note_steps((COMPILE_STEPS * text.len()) as u64);
    if dataset.reserve(compiled_bytes, 0) {
        return Ok(script);
    }
    let scripts = &mut dataset.interpreter().scripts;
    scripts.flush();
    scripts.load(text)
}

/// Runs the script that `script_of` finds with the first argument.
fn run_one(
    edit: &mut Edit<'_>,
    must_only_read: bool,
    resource_limit: Option<ResourceLimit>,
    script_of: ScriptOf,
) -> CommandResult {
    let (text, rest) = (edit.argument(1), &edit.arguments[3..]);
    let (keys, arguments) = split_keys(integer(edit.argument(2))?, rest)?;
    let script = match script_of(edit.dataset, text) {
        Ok(script) => script,
        Err(error) => return Ok(error),
    };
    if must_only_read && !script.may_only_read() {
        return Err(Failure::fixed("ERR Can not execute a script with write flag using *_ro command."));
    }
    if let Some(resource_limit) = resource_limit.filter(|_| !script.may_start_when_full()) {
        return Ok(resource_limit.refusal());
    }
    let rules = Rules {
        only_reads: must_only_read || script.only_reads(),
        resource_limit: resource_limit.filter(|_| !script.allows_growth()),
    };
    charge_copies(edit)?;
    let mut seeds = edit.view().rng();
    let call = ScriptArguments { keys, arguments, seed: seeds.next_u64() };
    Ok(run(edit, seeds, rules, |interpreter, host| interpreter.scripts.run(&script, &call, host)))
}

/// Charges the start of a script. The interpreter copies its arguments.
pub(crate) fn charge_copies(edit: &Edit<'_>) -> Result<(), Failure> {
    edit.budget().spend(START_STEPS)?;
    edit.budget().allocate(edit.arguments[3..].iter().map(Bytes::len).sum())
}

/// The keys and the other arguments of a script.
pub(crate) fn split_keys(count: i64, all: &[Bytes]) -> Result<(&[Bytes], &[Bytes]), Failure> {
    if count > all.len() as i64 {
        return Err(Failure::fixed("ERR Number of keys can't be greater than number of args"));
    }
    let count = usize::try_from(count).map_err(|_| Failure::fixed("ERR Number of keys can't be negative"))?;
    Ok(all.split_at(count))
}

/// Runs a script with `work`, and undoes all its changes if it was stopped or needs keys of other shards.
pub(crate) fn run(
    edit: &mut Edit<'_>,
    seeds: Rng,
    rules: Rules,
    work: impl FnOnce(&mut Interpreter, Box<dyn Host>) -> Ran,
) -> Reply {
    let result = edit.atomically(|edit| {
        let mut interpreter = std::mem::take(edit.dataset.interpreter());
        let commands = Commands {
            dataset: std::mem::replace(edit.dataset, Dataset::nowhere()),
            effects: std::mem::take(edit.effects),
            database: edit.database,
            now: edit.now,
            seeds,
            rules,
            missing: Vec::new(),
            steps: 0,
        };
        let (result, host) = work(&mut interpreter, Box::new(commands));
        let host: Box<dyn Any> = host;
        let commands: Box<Commands> = host.downcast().expect("a script returns its host");
        (*edit.dataset, *edit.effects) = (commands.dataset, commands.effects);
        *edit.dataset.interpreter() = interpreter;
        if !commands.missing.is_empty() {
            edit.dataset.scope_mut().note_missing(commands.missing);
            return Err(MissingKeys::reply());
        }
        edit.budget().check()?;
        let reply = result?;
        edit.budget().allocate(reply.memory_bytes())?;
        Ok(reply)
    });
    result.unwrap_or_else(|refusal| refusal)
}

/// Restrictions for the commands of a script.
pub(crate) struct Rules {
    pub(crate) only_reads: bool,
    /// Why they may not add data. This ends with the first write, so that no script is stopped halfway.
    pub(crate) resource_limit: Option<ResourceLimit>,
}

/// The commands of a script. They own the data while it runs.
struct Commands {
    dataset: Dataset,
    effects: Vec<Effect>,
    database: u16,
    now: UnixMs,
    seeds: Rng,
    rules: Rules,
    /// The keys of other shards that it has tried to access.
    missing: Vec<(u16, Bytes)>,
    /// The work of the last command.
    steps: u64,
}

impl Host for Commands {
    fn call(&mut self, arguments: Vec<Bytes>) -> Reply {
        let start = self.dataset.budget().begin_script_command();
        let reply = self.execute(arguments);
        // The interpreter copies the reply into its own memory.
        self.steps = self.dataset.budget().end_command(start, 0);
        reply
    }

    fn last_steps(&self) -> u64 {
        self.steps
    }

    fn has_given_up(&self) -> bool {
        !self.missing.is_empty() || self.dataset.budget().check().is_err()
    }

    fn knows(&self, arguments: &[Bytes]) -> bool {
        let name = &arguments[0];
        let others = ["echo", "ping", "publish", "select", "spublish", "time"];
        table::find(name).is_some()
            || others.iter().chain(&NOT_FOR_SCRIPTS).chain(&ONLY_FOR_CLIENTS).any(|other| is(name, other))
    }
}

impl Commands {
    fn execute(&mut self, arguments: Vec<Bytes>) -> Reply {
        let Some(spec) = table::find(&arguments[0]) else {
            let reply = self.call_server(&arguments);
            if !matches!(reply, Reply::Error(_)) {
                self.show(&arguments);
            }
            return reply;
        };
        let is_allowed = spec.flags & NOSCRIPT == 0 && spec.group != Group::Script;
        let Ok(command) = Command::new(spec, arguments, self.database) else { return wrong_count() };
        if !is_allowed {
            return not_allowed();
        }
        if spec.group == Group::Stream && command.may_wait() {
            let name = String::from_utf8_lossy(&command.arguments[0]);
            return Reply::error(format!("ERR {name} command is not allowed with BLOCK option from scripts"));
        }
        if self.rules.only_reads && !spec.only_reads() {
            return only_reads();
        }
        if command.leaves_database() {
            return other_database();
        }
        if let Some(refusal) =
            all_shards(self.dataset.scope(), &command).or_else(|| self.lacks_keys(&command))
        {
            return refusal;
        }
        if let Some(resource_limit) = self.rules.resource_limit.filter(|_| spec.may_take_memory()) {
            return resource_limit.refusal();
        }
        if !spec.is_read() {
            self.rules.resource_limit = None;
        }
        // A short script can create long arguments.
        let len_bytes = command.arguments.iter().map(Bytes::len).sum();
        if spec.may_take_memory()
            && let Err(failure) = self.dataset.reserve_data(len_bytes, 0)
        {
            return failure.into();
        }
        if self.dataset.is_blocked(&command, self.now) {
            self.dataset.meet_lock();
            return Reply::error("ERR a transaction has locked this key");
        }
        self.show(&command.arguments);
        let seed = self.seeds.next_u64();
        let (Tried::Done(reply) | Tried::Empty { otherwise: reply, .. }) =
            self.dataset.run(self.now, seed, &command, &mut self.effects);
        reply
    }

    /// The error if a key of this command, or of an earlier one, is in another shard.
    fn lacks_keys(&mut self, command: &Command) -> Option<Reply> {
        let scope = self.dataset.scope();
        if scope.is_limited() && self.missing.is_empty() {
            let missing = command.keys().filter(|key| !scope.contains(command.database, key));
            self.missing.extend(missing.map(|key| (command.database, key.clone())));
        }
        (!self.missing.is_empty()).then(MissingKeys::reply)
    }

    /// Shows a command to clients that use `MONITOR`.
    fn show(&self, arguments: &[Bytes]) {
        if let Some(monitors) = self.dataset.interest().and_then(|interest| interest.script_monitors()) {
            monitors.show(self.database, arguments);
        }
    }

    /// Executes a command that needs no data.
    fn call_server(&mut self, arguments: &[Bytes]) -> Reply {
        let name = arguments[0].to_ascii_lowercase();
        match (&name[..], &arguments[1..]) {
            (b"ping", []) => Reply::Status(Bytes::from_static(b"PONG")),
            (b"ping" | b"echo", [text]) => Reply::Bulk(text.clone()),
            (b"time", []) => {
                let now_us = self.dataset.script_time_us(self.now);
                let shards = [now_us.div_euclid(1_000_000), now_us.rem_euclid(1_000_000)];
                Reply::Array(shards.map(|shard| Reply::Bulk(shard.to_string().into())).to_vec())
            }
            (b"select", [number]) => match integer(number) {
                Ok(number) if number == i64::from(self.database) => Reply::OK,
                Ok(_) => other_database(),
                Err(failure) => failure.into(),
            },
            (b"publish" | b"spublish", [_, _]) if self.rules.only_reads => only_reads(),
            (name @ (b"publish" | b"spublish"), [channel, payload]) => {
                let kind = if name == b"publish" { Channel::Channel } else { Channel::ShardChannel };
                let message = Message { kind, channel: channel.clone(), payload: payload.clone() };
                match self.dataset.budget().allocate(channel.len() + payload.len()) {
                    Ok(()) => Reply::count(self.dataset.publish(message)),
                    Err(failure) => failure.into(),
                }
            }
            (b"ping" | b"echo" | b"time" | b"select" | b"publish" | b"spublish", _) => wrong_count(),
            _ if NOT_FOR_SCRIPTS.iter().any(|other| is(&arguments[0], other)) => not_allowed(),
            _ if ONLY_FOR_CLIENTS.iter().any(|other| is(&arguments[0], other)) => Reply::error(
                "ERR This command describes a node or a connection, and is not available for scripts",
            ),
            _ => Reply::error("ERR Unknown Redis command called from script"),
        }
    }
}

fn only_reads() -> Reply {
    Reply::error("ERR Write commands are not allowed from read-only scripts.")
}

fn other_database() -> Reply {
    Reply::error("ERR a script can only use the database that its client has selected")
}

fn not_allowed() -> Reply {
    Reply::error("ERR This Redis command is not allowed from script")
}

fn wrong_count() -> Reply {
    Reply::error("ERR Wrong number of args calling Redis command from script")
}

/// `SCRIPT`: loads, finds and removes scripts.
fn manage(edit: &mut Edit<'_>) -> CommandResult {
    let (arg, rest) = (edit.argument(1), &edit.arguments[2..]);
    let known =
        [("load", 1..=1), ("exists", 1..=usize::MAX), ("flush", 0..=1), ("kill", 0..=0), ("help", 0..=0)];
    let Some((name, counts)) = known.into_iter().find(|(name, _)| is(arg, name)) else {
        let shown = printed(arg, REPEATED_LEN_MAX_BYTES);
        return Err(Failure::made([b"ERR unknown subcommand '", shown, b"'. Try SCRIPT HELP."].concat()));
    };
    if !counts.contains(&rest.len()) {
        return Err(Failure::wrong_count(&format!("script|{name}")));
    }
    if name == "load" {
        return Ok(load(edit.dataset, &rest[0])
            .map_or_else(|error| error, |script| Reply::Bulk(script.name().into())));
    }
    if name == "flush" {
        edit.budget().spend(INTERPRETER_STEPS)?;
    }
    let scripts = &mut edit.dataset.interpreter().scripts;
    match name {
        "exists" => {
            Ok(Reply::Array(rest.iter().map(|name| Reply::flag(scripts.find(name).is_some())).collect()))
        }
        "flush" if rest.iter().all(|mode| is(mode, "async") || is(mode, "sync")) => {
            scripts.flush();
            Ok(Reply::OK)
        }
        "flush" => Err(Failure::fixed("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
        "kill" => Err(Failure::fixed("NOTBUSY No scripts in execution right now.")),
        _ => Ok(Reply::Array(
            HELP.iter().map(|line| Reply::Status(Bytes::from_static(line.as_bytes()))).collect(),
        )),
    }
}

const HELP: [&str; 11] = [
    "SCRIPT <subcommand> [argument ...]. Subcommands are:",
    "EXISTS <sha1> [<sha1> ...]",
    "    Whether these scripts are cached.",
    "FLUSH [ASYNC|SYNC]",
    "    Forget all scripts.",
    "KILL",
    "    Stop the running script and undo its changes.",
    "LOAD <script>",
    "    Cache a script without running it.",
    "HELP",
    "    This text.",
];
