//! The table `redis`.

use crate::lua::Host;
use crate::lua::budget::Budget;
use crate::lua::native::{
    ARGUMENTS_LEN_MAX_BYTES, Argument, Arguments, Raised, Results, SHORT_LEN_BYTES, add, one, raise,
};
use crate::lua::reply::{ReplyWriter, coded, error_table};
use bytes::{Bytes, BytesMut};
use mlua::{Function, Lua, Table, Value, Variadic};
use quorate_lua_stack::{Argument as Borrowed, Epilogue, Values};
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

const OUTSIDE_OF_SCRIPT: &str = "redis.call/pcall can only be called inside a script invocation";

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
    table.raw_set("call", command_function(lua, current, OnError::Raise)?)?;
    table.raw_set("pcall", command_function(lua, current, OnError::Return)?)?;
    for (name, run) in [
        ("setresp", Session::set_protocol as fn(&mut Session, &Arguments<'_>) -> Results),
        ("acl_check_cmd", Session::may_call),
    ] {
        let current = current.clone();
        add(lua, &table, name, move |_, arguments| match &mut *current.get() {
            Some(session) => run(session, arguments),
            None => raise(OUTSIDE_OF_SCRIPT),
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

/// What a function does with the error of a command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnError {
    Raise,
    Return,
}

/// `redis.call` or `redis.pcall`. Scripts spend most of their time here, so it uses no handles.
fn command_function(lua: &Lua, current: &Current, on_error: OnError) -> mlua::Result<Function> {
    let current = current.clone();
    let budget = Budget::of(lua);
    quorate_lua_stack::function(lua, move |arguments, results| {
        results.set_limit(budget.values_max_bytes());
        let called = match &mut *current.get() {
            Some(session) => session.call(arguments, on_error, &budget, results),
            None => raise(OUTSIDE_OF_SCRIPT),
        };

        let epilogue: Epilogue = match called {
            Ok(()) if results.len_bytes() <= SHORT_LEN_BYTES => return None,
            Ok(()) => Box::new(|lua| Budget::of(lua).follow_heap(lua)),
            Err(Raised::Here(text)) => Box::new(|lua| Err(Raised::Above(text).into_error(lua))),
            Err(raised) => Box::new(|lua| Err(raised.into_error(lua))),
        };
        Some(epilogue)
    })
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

    fn call(
        &mut self,
        arguments: &[Borrowed<'_>],
        on_error: OnError,
        budget: &Budget,
        out: &mut Values,
    ) -> Result<(), Raised> {
        let mut writer = ReplyWriter { out, protocol: self.protocol, budget };
        let command = match command(arguments, budget) {
            Err(Raised::Reply(text)) if on_error == OnError::Return => {
                writer.text_fields(&[("err", &text)]);
                return Ok(());
            }
            other => other?,
        };

        // A command can take long, too.
        budget.check()?;
        match self.execute(command, budget) {
            Reply::Error(text) if on_error == OnError::Raise => Err(Raised::Reply(coded(&text))),
            reply => Ok(writer.reply(&reply)?),
        }
    }

    fn set_protocol(&mut self, arguments: &Arguments<'_>) -> Results {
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
    fn may_call(&mut self, arguments: &Arguments<'_>) -> Results {
        let borrowed: Vec<_> = arguments.all.iter().map(borrowed).collect();
        let command = command(&borrowed, arguments.budget)?;
        if self.host.knows(&command) {
            one(Value::Boolean(self.host.permits(&command)))
        } else {
            raise("Invalid command passed to redis.acl_check_cmd()")
        }
    }
}

fn borrowed(argument: &Argument) -> Borrowed<'_> {
    match argument {
        Argument::Text(text) => Borrowed::Text(text),
        Argument::Other(Value::Integer(number)) => Borrowed::Number(*number as mlua::Number),
        Argument::Other(Value::Number(number)) => Borrowed::Number(*number),
        Argument::Other(_) => Borrowed::Other,
    }
}

/// The arguments of a command. Its texts share one buffer.
fn command(arguments: &[Borrowed<'_>], budget: &Budget) -> Result<Vec<Bytes>, Raised> {
    if arguments.is_empty() {
        return raise("Please specify at least one argument for this redis lib call");
    }

    let len_of = |argument: &Borrowed<'_>| match argument {
        Borrowed::Text(text) => text.len(),
        _ => 0,
    };
    let len_bytes: usize = arguments.iter().map(len_of).sum();
    if len_bytes > ARGUMENTS_LEN_MAX_BYTES {
        return Err(Raised::Here("the arguments are too long".to_owned()));
    }
    budget.spend_bytes(len_bytes)?;

    let mut buffer = BytesMut::with_capacity(len_bytes);
    let mut texts = Vec::with_capacity(arguments.len());
    for argument in arguments {
        texts.push(match argument {
            Borrowed::Text(text) => {
                buffer.extend_from_slice(text);
                buffer.split().freeze()
            }
            // Redis passes -0 as the integer 0.
            Borrowed::Number(number) => double_text(*number + 0.0).into(),
            Borrowed::Other => {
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
