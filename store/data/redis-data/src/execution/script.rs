//! `EVAL`, `EVALSHA` and `SCRIPT`. `functions.rs` has the commands for libraries of functions, and
//! `stored_scripts.rs` keeps the texts.
//!
//! A script runs once, on the leader. Its commands are evaluated like any others, and all their
//! effects are logged together, so replicas need no interpreter. An error leaves the effects before
//! it, as in Redis. If a script is stopped, all its effects are undone.

use crate::argument::{integer, is, printed};
use crate::command::{Command, ResourceLimit};
use crate::commands::leaderboard::Spread;
use crate::context::Edit;
use crate::databases::effect::{Change, Effect};
use crate::databases::entry::UnixMs;
use crate::dataset::Dataset;
use crate::execution::stored_scripts::{Source, TEXTS_LEN_MAX_BYTES, compile, store};
use crate::failure::Failure;
use crate::interpreter::Interpreter;
use crate::key_span::KeySpan;
use crate::lua::{Host, Ran, Script, ScriptArguments, digest_of};
use crate::pubsub::Kind as Channel;
use crate::pubsub::{CHANNEL_RESERVED, SENTINEL_CHANNEL};
use crate::refusal::{self, Refusal};
use crate::rights::Rights;
use crate::scope::KeyScope;
use crate::spec::flag::NOSCRIPT;
use crate::spec::{BlockingResult, CommandResult, Group, Script as Kind};
use crate::table;
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::Rng;
use std::any::Any;
use std::sync::Arc;

/// How much of an unknown subcommand its error repeats.
const REPEATED_LEN_MAX_BYTES: usize = 128;
/// The length of a script's name.
const NAME_LEN_BYTES: usize = 40;
/// The work to start a script.
const START_STEPS: usize = 200;
/// The work to create an interpreter.
pub(crate) const INTERPRETER_STEPS: usize = 100_000;
const NO_SCRIPT: Failure = Failure::fixed(refusal::NO_SCRIPT);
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
    "exec.strict",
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
    "watch",
];

/// Commands that Redis has for scripts, too. They describe a node or a connection, but a script has
/// neither.
const ONLY_FOR_CLIENTS: [&str; 15] = [
    "asking",
    "command",
    "info",
    "keyspace",
    "lastsave",
    "pubsub",
    "quorum",
    "readonly",
    "readwrite",
    "sentinel",
    "session",
    "slowlog",
    "staleness",
    "wait",
    "waitaof",
];

/// Executes a command for scripts.
pub(crate) fn evaluate(
    edit: &mut Edit<'_>,
    kind: Kind,
    resource_limit: Option<ResourceLimit>,
    rights: Option<&Arc<Rights>>,
) -> CommandResult {
    match kind {
        // Redis checks this before other errors.
        Kind::Name { .. } if edit.argument(1).len() != NAME_LEN_BYTES => Err(NO_SCRIPT),
        Kind::Text { only_reads } | Kind::Name { only_reads } => {
            let named = edit.argument(1);
            let rest = &edit.arguments[3..];
            let (keys, arguments) = split_keys(integer(edit.argument(2))?, rest)?;
            let has_text = matches!(kind, Kind::Text { .. });
            let script = if has_text {
                compile(edit.dataset, digest_of(named), named)
            } else {
                find(edit.dataset, named)
            };
            let ran = script.and_then(|script| {
                let reply =
                    run_one(edit, &script, keys, arguments, only_reads, resource_limit, rights)?;
                if has_text {
                    store(edit, script.digest(), named, Source::Eval, resource_limit.is_some());
                }
                Ok(reply)
            });
            Ok(ran.unwrap_or_else(|error| error))
        }
        Kind::Cache => manage(edit, resource_limit),
        Kind::Function { .. } | Kind::Libraries => unreachable!("`functions` handles them"),
    }
}

/// The stored script with this name.
fn find(dataset: &mut Dataset, name: &[u8]) -> Result<Script, Reply> {
    let digest = dataset.find_script(name).ok_or(NO_SCRIPT)?;
    if let Some(script) = dataset.interpreter().scripts.find(digest) {
        return Ok(script);
    }
    let text = dataset.script_text(&digest).ok_or(NO_SCRIPT)?;
    compile(dataset, digest, &text)
}

/// Runs a script with its keys and its other arguments.
///
/// # Errors
/// As [`run`].
fn run_one(
    edit: &mut Edit<'_>,
    script: &Script,
    keys: &[Bytes],
    arguments: &[Bytes],
    must_only_read: bool,
    resource_limit: Option<ResourceLimit>,
    rights: Option<&Arc<Rights>>,
) -> Result<Reply, Reply> {
    if must_only_read && !script.may_only_read() {
        return Ok(Reply::error(
            "ERR Can not execute a script with write flag using *_ro command.",
        ));
    }
    if let Some(resource_limit) = resource_limit.filter(|_| !script.may_start_when_full()) {
        return Ok(resource_limit.refusal());
    }
    let rules = Rules {
        only_reads: must_only_read || script.only_reads(),
        resource_limit: resource_limit.filter(|_| !script.allows_growth()),
        rights: rights.cloned(),
    };
    charge_copies(edit)?;
    let mut seeds = edit.view().rng();
    let call = ScriptArguments { keys, arguments, seed: seeds.next_u64() };
    run(edit, keys, seeds, rules, |interpreter, host| interpreter.scripts.run(script, &call, host))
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
    let count = usize::try_from(count)
        .map_err(|_| Failure::fixed("ERR Number of keys can't be negative"))?;
    Ok(all.split_at(count))
}

/// Runs a script with `work`. `keys` are those that it declares.
///
/// # Errors
/// The reply, if the script was stopped or needs keys of other shards. All its changes are undone
/// then.
pub(crate) fn run(
    edit: &mut Edit<'_>,
    keys: &[Bytes],
    seeds: Rng,
    rules: Rules,
    work: impl FnOnce(&mut Interpreter, Box<dyn Host>) -> Ran,
) -> Result<Reply, Reply> {
    let mut span = KeySpan::default();
    keys.iter().for_each(|key| span.add(key));

    edit.atomically(|edit| {
        // The host owns the dataset while the script runs, and returns it afterward.
        let mut interpreter = std::mem::take(edit.dataset.interpreter());
        let commands = Commands {
            dataset: std::mem::replace(edit.dataset, Dataset::nowhere()),
            effects: std::mem::take(edit.effects),
            database: edit.database,
            now: edit.now,
            seeds,
            rules,
            missing: Vec::new(),
            span,
            steps: 0,
            reported: Vec::new(),
        };
        let (result, host) = work(&mut interpreter, Box::new(commands));

        let host: Box<dyn Any> = host;
        let commands: Box<Commands> = host.downcast().expect("a script returns its host");
        *edit.dataset = commands.dataset;
        *edit.effects = commands.effects;
        *edit.dataset.interpreter() = interpreter;

        if !commands.missing.is_empty() {
            edit.dataset.scope_mut().note_missing(Refusal::MissingKeys(commands.missing));
            return Err(missing_keys());
        }
        edit.dataset.scope_mut().note_script(edit.now.0, &commands.span);

        edit.budget().check()?;
        let reply = result?;
        edit.budget().allocate(reply.memory_bytes())?;
        Ok(reply)
    })
    .inspect_err(|error| {
        // Its commands on large keys cannot be undone alone.
        if edit.dataset.scope().is_dry_run() && !edit.dataset.scope().is_guessing() {
            edit.dataset.scope_mut().note_missing(Refusal::Error(error.clone()));
        }
    })
}

/// Restrictions for the commands of a script.
pub(crate) struct Rules {
    pub(crate) only_reads: bool,
    /// Why they may not add data. This ends with the first write, so that no script is stopped
    /// halfway.
    pub(crate) resource_limit: Option<ResourceLimit>,
    /// Those of the user. `None`: everything.
    pub(crate) rights: Option<Arc<Rights>>,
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
    span: KeySpan,
    /// The work of the last command.
    steps: u64,
    /// The names of the flushes that it has reported.
    reported: Vec<&'static str>,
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

    fn has_allowance(&self) -> bool {
        self.dataset.budget().has_allowance()
    }

    fn exceed_allowance(&self) {
        let _ = self.dataset.budget().expect(usize::MAX);
    }

    fn has_given_up(&self) -> bool {
        !self.missing.is_empty()
            || self.dataset.scope().has_guessed_enough()
            || self.dataset.budget().check().is_err()
    }

    fn is_guessing(&self) -> bool {
        self.dataset.scope().is_guessing()
    }

    fn permits(&self, arguments: &[Bytes]) -> bool {
        let Some(spec) = table::find(&arguments[0]) else {
            let publishes = is(&arguments[0], "publish") || is(&arguments[0], "spublish");
            let channel = arguments.get(1).filter(|_| publishes);
            return self
                .rules
                .rights
                .iter()
                .zip(channel)
                .all(|(rights, channel)| rights.may_publish(channel));
        };
        Command::new(spec, arguments.to_vec(), self.database)
            .ok()
            .and_then(|command| self.denial(&command))
            .is_none()
    }

    fn knows(&self, arguments: &[Bytes]) -> bool {
        let name = &arguments[0];
        let others = ["echo", "ping", "publish", "select", "spublish", "time"];
        table::find(name).is_some()
            || others
                .iter()
                .chain(&NOT_FOR_SCRIPTS)
                .chain(&ONLY_FOR_CLIENTS)
                .any(|other| is(name, other))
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
        let Ok(mut command) = Command::new(spec, arguments, self.database) else {
            return wrong_count();
        };
        if !is_allowed {
            return not_allowed();
        }
        if let Some(denial) = self.denial(&command) {
            return Reply::error(denial);
        }
        if let Some(rights) = &self.rules.rights {
            rights.restrict(&mut command);
        }

        if self.rules.only_reads && !spec.only_reads() {
            return only_reads();
        }
        if command.leaves_database() {
            return other_database();
        }

        // Also if it is refused: the application may hide that error, so health must show it.
        if command.first_key().is_none() {
            self.span.add_all(spec.name);
        }
        if let Some(refusal) =
            all_shards(self.dataset.scope(), &command).or_else(|| self.lacks_keys(&command))
        {
            return refusal;
        }

        command.keys().for_each(|key| self.span.add(key));

        if let Some(resource_limit) = self.rules.resource_limit.filter(|_| spec.may_take_memory()) {
            return resource_limit.refusal();
        }
        // After its first write, a script is no longer refused for this limit.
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
        let (BlockingResult::Done(mut reply) | BlockingResult::Empty { otherwise: mut reply, .. }) =
            self.dataset.run(self.now, seed, &command, &mut self.effects);

        if self.rules.rights.is_some() && !reply.is_error() {
            self.report_flush(spec.name);
        }
        if let Some(rights) = self.rules.rights.as_ref().filter(|_| command.lists_keys()) {
            rights.filter(&mut reply);
        }
        reply
    }

    /// The error if the user may not run this command in a script.
    fn denial(&self, command: &Command) -> Option<&'static str> {
        let is_denied = self.rules.rights.as_ref()?.permit(command).is_err();
        is_denied
            .then_some("NOPERM the user has no permissions for a key or a command in this script")
    }

    /// Reports each kind of flush in a user's script. The front end, which records other flushes,
    /// cannot see it.
    fn report_flush(&mut self, name: &'static str) {
        if let Some((rights, interest)) = self.rules.rights.as_ref().zip(self.dataset.interest())
            && matches!(name, "flushall" | "flushdb")
            && !self.reported.contains(&name)
        {
            self.reported.push(name);
            interest.on_script_flush(name, rights);
        }
    }

    /// The error if a key of this command, or of an earlier one, is in another shard.
    fn lacks_keys(&mut self, command: &Command) -> Option<Reply> {
        let scope = self.dataset.scope();
        // A dry run continues, to find more of them.
        if scope.is_partial() && !scope.is_dry_run() && self.missing.is_empty() {
            let missing = command
                .keys()
                .filter(|key| !scope.contains(key) || command.may_reach_other_slots());
            self.missing.extend(missing.map(|key| (command.database, key.clone())));
        }
        (!self.missing.is_empty()).then(missing_keys)
    }

    /// Shows a command to clients that use `MONITOR`.
    fn show(&self, arguments: &[Bytes]) {
        if let Some(monitors) =
            self.dataset.interest().and_then(|interest| interest.script_monitors())
        {
            monitors.show(self.database, arguments);
        }
    }

    /// Executes a command that needs no data.
    fn call_server(&mut self, arguments: &[Bytes]) -> Reply {
        let name = arguments[0].to_ascii_lowercase();
        if self.rules.rights.as_ref().is_some_and(|rights| !rights.may_run(&name)) {
            return Reply::error("NOPERM the user has no permissions for a command in this script");
        }

        match (&name[..], &arguments[1..]) {
            (b"ping", []) => Reply::Status(Bytes::from_static(b"PONG")),
            (b"ping" | b"echo", [text]) => Reply::Bulk(text.clone()),
            (b"time", []) => {
                let now_us = self.dataset.script_time_us(self.now);
                let parts = [now_us.div_euclid(1_000_000), now_us.rem_euclid(1_000_000)];
                Reply::Array(parts.map(|part| Reply::Bulk(part.to_string().into())).to_vec())
            }
            (b"select", [number]) => match integer(number) {
                Ok(number) if number == i64::from(self.database) => Reply::OK,
                Ok(_) => other_database(),
                Err(failure) => failure.into(),
            },
            (b"publish" | b"spublish", [_, _]) if self.rules.only_reads => only_reads(),
            (b"publish" | b"spublish", [channel, _])
                if self
                    .rules
                    .rights
                    .as_ref()
                    .is_some_and(|rights| !rights.may_publish(channel)) =>
            {
                Reply::error("NOPERM the user has no permissions for a channel in this script")
            }
            (b"publish" | b"spublish", [channel, _]) if *channel == SENTINEL_CHANNEL => {
                CHANNEL_RESERVED
            }
            (name @ (b"publish" | b"spublish"), [channel, payload]) => {
                let kind =
                    if name == b"publish" { Channel::Channel } else { Channel::ShardChannel };
                match self.dataset.budget().allocate(channel.len() + payload.len()) {
                    Ok(()) => {
                        Reply::count(self.dataset.publish(kind, channel.clone(), payload.clone()))
                    }
                    Err(failure) => failure.into(),
                }
            }
            (b"ping" | b"echo" | b"time" | b"select" | b"publish" | b"spublish", _) => {
                wrong_count()
            }
            _ if NOT_FOR_SCRIPTS.iter().any(|other| is(&arguments[0], other)) => not_allowed(),
            _ if ONLY_FOR_CLIENTS.iter().any(|other| is(&arguments[0], other)) => Reply::error(
                "ERR This command describes a node or a connection, and is not available for scripts",
            ),
            _ => Reply::error("ERR Unknown Redis command called from script"),
        }
    }
}

/// The error of a command that concerns all shards of the keyspace.
fn all_shards(scope: &KeyScope, command: &Command) -> Option<Reply> {
    if command.spec.name == "lb.create" {
        let name = &command.arguments[1];
        let options = &command.arguments[2..];
        if Spread::declared(name, options, scope.is_limited()).is_some() {
            return Some(Reply::error(
                "ERR a leaderboard with SHARDS must be created outside of scripts",
            ));
        }
    }
    let has_all_keys = !scope.is_partial() && !scope.is_dry_run();
    (!has_all_keys && command.first_key().is_none()).then(|| {
        let name = command.spec.name.to_uppercase();
        Reply::error(format!("ERR '{name}' concerns all shards of this keyspace: use it outside of scripts (docs/reference/limits.md)"))
    })
}

fn missing_keys() -> Reply {
    Refusal::MissingKeys(Vec::new()).reply()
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
fn manage(edit: &mut Edit<'_>, resource_limit: Option<ResourceLimit>) -> CommandResult {
    let arg = edit.argument(1);
    let rest = &edit.arguments[2..];
    let known = [
        ("load", 1..=1),
        ("exists", 1..=usize::MAX),
        ("flush", 0..=1),
        ("show", 1..=1),
        ("kill", 0..=0),
        ("help", 0..=0),
    ];
    let Some((name, counts)) = known.into_iter().find(|(name, _)| is(arg, name)) else {
        let shown = printed(arg, REPEATED_LEN_MAX_BYTES);
        return Err(Failure::made(
            [b"ERR unknown subcommand '", shown, b"'. Try SCRIPT HELP."].concat(),
        ));
    };
    if !counts.contains(&rest.len()) {
        return Err(Failure::wrong_count(&format!("script|{name}")));
    }

    match name {
        "load" => Ok(load(edit, &rest[0], resource_limit).unwrap_or_else(|error| error)),
        "exists" => Ok(Reply::Array(
            rest.iter().map(|name| Reply::flag(edit.dataset.find_script(name).is_some())).collect(),
        )),
        "show" => {
            let text = edit
                .dataset
                .find_script(&rest[0])
                .and_then(|digest| edit.dataset.script_text(&digest));
            text.map(Reply::Bulk).ok_or(NO_SCRIPT)
        }
        "flush" if rest.iter().all(|mode| is(mode, "async") || is(mode, "sync")) => {
            edit.budget().spend(INTERPRETER_STEPS)?;
            edit.dataset.interpreter().scripts.flush();
            edit.make_in(edit.dataset.script_database(), Change::Flush);
            Ok(Reply::OK)
        }
        "flush" => Err(Failure::fixed("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
        "kill" => Err(Failure::fixed("NOTBUSY No scripts in execution right now.")),
        _ => Ok(Reply::Array(
            HELP.iter().map(|line| Reply::Status(Bytes::from_static(line.as_bytes()))).collect(),
        )),
    }
}

/// `SCRIPT LOAD`.
fn load(
    edit: &mut Edit<'_>,
    text: &Bytes,
    resource_limit: Option<ResourceLimit>,
) -> Result<Reply, Reply> {
    if text.len() > TEXTS_LEN_MAX_BYTES {
        return Err(Reply::error(
            "ERR the script is too long to be stored (8 MiB): run it with EVAL",
        ));
    }
    let script = compile(edit.dataset, digest_of(text), text)?;
    // Before a dry run, the script was stored already.
    if store(edit, script.digest(), text, Source::Load, resource_limit.is_some()) {
        Ok(Reply::Bulk(script.name().into()))
    } else {
        Err(resource_limit.unwrap_or(ResourceLimit::Memory).refusal())
    }
}

const HELP: [&str; 13] = [
    "SCRIPT <subcommand> [argument ...]. Subcommands are:",
    "EXISTS <sha1> [<sha1> ...]",
    "    Whether these scripts are stored.",
    "FLUSH [ASYNC|SYNC]",
    "    Forget all scripts.",
    "KILL",
    "    Stop the running script and undo its changes.",
    "LOAD <script>",
    "    Store a script without running it.",
    "SHOW <sha1>",
    "    The text of a stored script.",
    "HELP",
    "    This text.",
];
