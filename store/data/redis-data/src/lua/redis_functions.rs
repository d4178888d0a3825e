//! The table `redis`.

use crate::lua::Host;
use crate::lua::budget::Budget;
use crate::lua::native::{
    Argument, Arguments, Raised, Results, SHORT_LEN_BYTES, add, one, raise, unlimited,
};
use crate::lua::reply::{coded, error_table, to_lua};
use bytes::Bytes;
use mlua::{Lua, Table, Value, Variadic};
use quorate_resp::{Protocol, Reply, double_text};
use quorate_types::Lock;
use sha1::{Digest, Sha1};
use std::sync::{Arc, Mutex, MutexGuard};

/// The levels of `redis.log`.
const LEVELS: [&str; 4] = ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"];
/// Where `redis.set_repl` would send changes. All changes are replicated.
const REPLICATION: [(&str, i32); 5] =
    [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", 2), ("REPL_REPLICA", 2), ("REPL_ALL", 3)];

/// The version whose behavior scripts can expect.
const VERSION: (&str, i32) = ("7.4.0", 7 << 16 | 4 << 8);

/// The number of elements in a short reply.
const SHORT_LEN: usize = 256;

/// The script that is running.
pub(crate) struct Session {
    pub(crate) host: Box<dyn Host>,
    /// The version of the protocol that decides how replies are converted.
    pub(crate) protocol: Protocol,
}

/// The session while a script is running. Scripts can keep the functions of the table `redis`
/// beyond it.
#[derive(Clone, Default)]
pub(crate) struct Current(Arc<Mutex<Option<Session>>>);

impl Current {
    pub(crate) fn get(&self) -> MutexGuard<'_, Option<Session>> {
        self.0.hold()
    }
}

pub(crate) fn table(lua: &Lua, current: &Current) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for (name, run) in [
        ("call", Session::call as fn(&mut Session, &Lua, &Arguments<'_>) -> Results),
        ("pcall", Session::pcall),
        ("setresp", Session::set_protocol),
        ("acl_check_cmd", Session::may_call),
    ] {
        let current = current.clone();
        add(lua, &table, name, move |lua, arguments| {
            // A command can take long, too.
            arguments.budget.check()?;
            match &mut *current.get() {
                Some(session) => run(session, lua, arguments),
                None => raise("redis.call/pcall can only be called inside a script invocation"),
            }
        })?;
    }
    add(lua, &table, "sha1hex", sha1hex)?;
    add(lua, &table, "error_reply", error_reply)?;
    add(lua, &table, "status_reply", status_reply)?;
    add(lua, &table, "log", |_, arguments| log(arguments))?;
    add(lua, &table, "set_repl", |_, arguments| set_repl(arguments))?;
    add(lua, &table, "replicate_commands", |_, _| one(Value::Boolean(true)))?;
    add(lua, &table, "breakpoint", |_, _| one(Value::Boolean(false)))?;
    add(lua, &table, "debug", |_, _| Ok(Variadic::new()))?;
    for (level, name) in (0..).zip(LEVELS) {
        table.raw_set(name, level)?;
    }
    for (name, value) in REPLICATION {
        table.raw_set(name, value)?;
    }
    table.raw_set("REDIS_VERSION", VERSION.0)?;
    table.raw_set("REDIS_VERSION_NUM", VERSION.1)?;
    Ok(table)
}

/// The steps that a script may take after its first guessed reply.
const GUESSING_STEPS: u64 = 4_000_000;

impl Session {
    fn execute(&mut self, command: Vec<Bytes>, budget: &Budget) -> Reply {
        let reply = self.host.call(command);
        // If none are left, the next instructions stop the script.
        let _ = budget.spend(self.host.last_steps());
        if self.host.is_guessing() {
            // A wrong reply can send a correct script into an endless loop.
            budget.shorten(GUESSING_STEPS);
        }
        if self.host.has_given_up() {
            budget.kill();
        }
        reply
    }

    fn call(&mut self, lua: &Lua, arguments: &Arguments<'_>) -> Results {
        match self.execute(command(arguments)?, arguments.budget) {
            Reply::Error(text) => Err(Raised::Reply(coded(&text))),
            reply => one(self.converted(lua, &reply, arguments.budget)?),
        }
    }

    fn converted(&self, lua: &Lua, reply: &Reply, budget: &Budget) -> mlua::Result<Value> {
        let convert = || to_lua(lua, reply, self.protocol, budget);
        let needs_memory = !matches!(reply, Reply::Integer(_) | Reply::Null | Reply::NullArray);
        if needs_memory && is_short(reply, &mut { SHORT_LEN }) {
            unlimited(lua, convert)
        } else {
            convert()
        }
    }

    fn pcall(&mut self, lua: &Lua, arguments: &Arguments<'_>) -> Results {
        match command(arguments) {
            Ok(command) => {
                let reply = self.execute(command, arguments.budget);
                one(self.converted(lua, &reply, arguments.budget)?)
            }
            Err(Raised::Reply(text)) => one(Value::Table(error_table(lua, &text)?)),
            Err(other) => Err(other),
        }
    }

    fn set_protocol(&mut self, _: &Lua, arguments: &Arguments<'_>) -> Results {
        let [version] = arguments.all else {
            return raise("redis.setresp() requires one argument.");
        };
        self.protocol = match number(version) {
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            _ => return raise("RESP version must be 2 or 3."),
        };
        Ok(Variadic::new())
    }

    /// `redis.acl_check_cmd`.
    fn may_call(&mut self, _: &Lua, arguments: &Arguments<'_>) -> Results {
        let command = command(arguments)?;
        if self.host.knows(&command) {
            one(Value::Boolean(self.host.permits(&command)))
        } else {
            raise("Invalid command passed to redis.acl_check_cmd()")
        }
    }
}

/// Whether a reply takes little memory: its texts are short, and it has at most `left` elements.
fn is_short(reply: &Reply, left: &mut usize) -> bool {
    let Some(rest) = left.checked_sub(1) else { return false };
    *left = rest;
    match reply {
        Reply::Bulk(text) | Reply::Status(text) => text.len() <= SHORT_LEN_BYTES,
        Reply::Integer(_) | Reply::Double(_) | Reply::Bool(_) | Reply::Null | Reply::NullArray => {
            true
        }
        Reply::Array(items) | Reply::Set(items) => items.iter().all(|item| is_short(item, left)),
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            pairs.iter().all(|(first, second)| is_short(first, left) && is_short(second, left))
        }
        _ => false,
    }
}

/// The arguments of a command.
fn command(arguments: &Arguments<'_>) -> Result<Vec<Bytes>, Raised> {
    if arguments.all.is_empty() {
        return raise("Please specify at least one argument for this redis lib call");
    }
    let mut texts = Vec::with_capacity(arguments.all.len());
    for argument in arguments.all {
        texts.push(match argument {
            Argument::Text(text) => text.clone(),
            Argument::Other(Value::Integer(number)) => double_text(*number as mlua::Number).into(),
            Argument::Other(Value::Number(number)) => double_text(*number).into(),
            Argument::Other(_) => {
                return raise("Lua redis lib command arguments must be strings or integers");
            }
        });
    }
    Ok(texts)
}

/// The integer part of a number, or of a text that is a number.
fn number(argument: &Argument) -> Option<i64> {
    match argument {
        Argument::Other(Value::Integer(number)) => Some(*number),
        Argument::Other(Value::Number(number)) => Some(*number as i64),
        Argument::Text(text) => std::str::from_utf8(text).ok()?.trim().parse().ok(),
        Argument::Other(_) => None,
    }
}

fn sha1hex(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    if arguments.all.len() != 1 {
        return raise("wrong number of arguments");
    }
    // Redis treats a value that is no text as an empty one.
    let digest = Sha1::digest(arguments.text(lua, 1).unwrap_or_default());
    let digits: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    one(Value::String(lua.create_string(digits)?))
}

/// The functions that create replies return this error, and do not raise it.
fn wrong(lua: &Lua) -> Results {
    one(Value::Table(error_table(lua, b"ERR wrong number or type of arguments")?))
}

fn error_reply(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    let [Argument::Text(text)] = arguments.all else { return wrong(lua) };
    one(Value::Table(error_table(lua, &coded(text))?))
}

fn status_reply(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    let [Argument::Text(text)] = arguments.all else { return wrong(lua) };
    let table = lua.create_table()?;
    table.raw_set("ok", lua.create_string(text)?)?;
    one(Value::Table(table))
}

/// `redis.log`: only checks its arguments, because the messages would be in the log of whichever
/// node leads.
fn log(arguments: &Arguments<'_>) -> Results {
    if arguments.all.len() < 2 {
        return raise("redis.log() requires two arguments or more.");
    }
    match number(&arguments.all[0]) {
        None => raise("First argument must be a number (log level)."),
        Some(0..=3) => Ok(Variadic::new()),
        Some(_) => raise("Invalid log level."),
    }
}

/// `redis.set_repl`: only checks its arguments, because all changes are replicated.
fn set_repl(arguments: &Arguments<'_>) -> Results {
    let [flags] = arguments.all else { return raise("redis.set_repl() requires one argument.") };
    match number(flags).unwrap_or(0) {
        0..=3 => Ok(Variadic::new()),
        _ => raise("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."),
    }
}
