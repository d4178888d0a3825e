//! Functions for scripts that are written in Rust.
//!
//! **Problem.** Scripts expect that the error of a command is a table, and that other errors start
//! with the position of the caller. mlua raises the error of a Rust function as an object of its
//! own. **Idea.** That object contains a [`Failure`]. Wherever a script can catch an error,
//! `sandbox.lua` converts it to the table or text.

use crate::lua::budget::{Budget, Spent};
use crate::lua::reply::error_table;
use bytes::{Bytes, BytesMut};
use mlua::{FromLua, Function, Lua, MultiValue, Number, Table, Value, Variadic};
use std::fmt;

/// The largest text that a function makes.
pub(crate) const TEXT_LEN_MAX_BYTES: usize = 64 << 20;
/// The size of all arguments of a function together. A script can pass the same long text many
/// times.
pub(crate) const ARGUMENTS_LEN_MAX_BYTES: usize = 128 << 20;
/// Values up to this size hardly change the heap.
pub(crate) const SHORT_LEN_BYTES: usize = 4 << 10;
/// Enough for the arguments of most commands.
const BUFFER_LEN_BYTES: usize = 256;
/// The maximum number of results that fit on the interpreter's stack.
const RESULTS_MAX: usize = 8000;
/// The size of an element of a Lua table.
const ELEMENT_LEN_BYTES: usize = 16;
/// How Lua's error for a lack of memory ends. `coroutine.wrap` puts a position before it.
const NO_MEMORY: &[u8] = b"not enough memory";

/// The error of a Rust function.
#[derive(Debug)]
pub(crate) enum Failure {
    /// An error reply, which scripts see as a table.
    Reply(Vec<u8>),
    /// A text that starts with a position.
    Text(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Reply(text) => f.write_str(&String::from_utf8_lossy(text)),
            Failure::Text(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Failure {}

/// A table that takes `len_bytes` of the heap. It stands for memory outside of the heap, so that
/// the limit and the garbage collector see that, too.
pub(crate) fn reservation(lua: &Lua, len_bytes: usize) -> mlua::Result<Table> {
    lua.create_table_with_capacity(len_bytes / ELEMENT_LEN_BYTES, 0)
}

/// What scripts see of an error: mlua's objects are converted, and everything else stays. An object
/// comes with a [`reservation`] for its message and its traceback.
///
/// A lack of memory stops the script, so that it cannot be caught.
pub(crate) fn visible(lua: &Lua, error: Value) -> mlua::Result<(Value, Option<Table>)> {
    let seen = match &error {
        Value::Error(object) => {
            converted(lua, object).map(|(value, reservation)| (value, Some(reservation)))
        }
        Value::String(text) if text.as_bytes().ends_with(NO_MEMORY) => Err(Spent.into()),
        _ => Ok((error, None)),
    };
    seen.or_else(|_| {
        Budget::of(lua).stop_for_memory();
        Ok((Value::Nil, None))
    })
}

/// Fails only for a lack of memory, which may be the error itself.
fn converted(lua: &Lua, object: &mlua::Error) -> mlua::Result<(Value, Table)> {
    let mut cause = object;
    while let mlua::Error::CallbackError { cause: inner, .. } = cause {
        cause = inner;
    }
    let value = match (cause, cause.downcast_ref::<Failure>()) {
        (mlua::Error::MemoryError(_), _) => return Err(cause.clone()),
        (_, Some(Failure::Reply(text))) => Value::Table(error_table(lua, text)?),
        _ => Value::String(lua.create_string(cause.to_string())?),
    };
    Ok((value, reservation(lua, object.to_string().len())?))
}

/// Runs `work`, whose memory must be bounded otherwise, without the limit on memory: with a limit,
/// the interpreter protects each value that it creates, which takes longer than a short script.
/// What was allocated still counts: if the limit is reached already, it stays.
pub(crate) fn unlimited<T>(lua: &Lua, work: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
    let limit = lua.set_memory_limit(0)?;
    if lua.used_memory() >= limit {
        lua.set_memory_limit(limit)?;
    }
    let result = work();
    lua.set_memory_limit(limit)?;
    result
}

/// An argument. Texts are copied, because an interpreter can only lend a few thousand values at a
/// time.
pub(crate) enum Argument {
    Text(Bytes),
    Other(Value),
}

impl FromLua for Argument {
    fn from_lua(value: Value, _: &Lua) -> mlua::Result<Argument> {
        Ok(match value {
            Value::String(text) => Argument::Text(Bytes::copy_from_slice(&text.as_bytes())),
            other => Argument::Other(other),
        })
    }
}

/// A value that is not needed.
pub(crate) struct Ignored;

impl FromLua for Ignored {
    fn from_lua(_: Value, _: &Lua) -> mlua::Result<Ignored> {
        Ok(Ignored)
    }
}

/// The arguments of a function, which errors name.
pub(crate) struct Arguments<'a> {
    pub(crate) function: &'static str,
    pub(crate) all: &'a [Argument],
    /// The budget that the function spends if it can take long.
    pub(crate) budget: &'a Budget,
}

impl Arguments<'_> {
    /// An error about the argument at `place`, which counts from 1.
    pub(crate) fn wrong(&self, place: usize, why: &str) -> Raised {
        Raised::Argument { function: self.function, place, why: why.to_owned() }
    }

    fn wrong_type(&self, place: usize, expected: &str) -> Raised {
        let found = match self.all.get(place - 1) {
            None => "no value",
            Some(Argument::Text(_)) => "string",
            Some(Argument::Other(value)) => kind(value),
        };
        self.wrong(place, &format!("{expected} expected, got {found}"))
    }

    /// The argument at `place` as text. A number is converted.
    pub(crate) fn text(&self, lua: &Lua, place: usize) -> Result<Bytes, Raised> {
        match self.all.get(place - 1) {
            Some(Argument::Text(text)) => Ok(text.clone()),
            Some(Argument::Other(number @ (Value::Integer(_) | Value::Number(_)))) => {
                let text = lua.coerce_string(number.clone())?;
                Ok(text.map(|text| Bytes::copy_from_slice(&text.as_bytes())).unwrap_or_default())
            }
            _ => Err(self.wrong_type(place, "string")),
        }
    }

    /// The argument at `place` as a number. A text is converted.
    pub(crate) fn number(&self, lua: &Lua, place: usize) -> Result<Number, Raised> {
        let number = match self.all.get(place - 1) {
            Some(Argument::Other(Value::Integer(number))) => Some(*number as Number),
            Some(Argument::Other(Value::Number(number))) => Some(*number),
            Some(Argument::Text(text)) => {
                lua.coerce_number(Value::String(lua.create_string(text)?))?
            }
            _ => None,
        };
        number.ok_or_else(|| self.wrong_type(place, "number"))
    }

    /// The argument at `place` as a number, or `default` if it is missing.
    pub(crate) fn number_or(
        &self,
        lua: &Lua,
        place: usize,
        default: Number,
    ) -> Result<Number, Raised> {
        match self.all.get(place - 1) {
            None | Some(Argument::Other(Value::Nil)) => Ok(default),
            Some(_) => self.number(lua, place),
        }
    }
}

/// Lua's name for the type of a value.
pub(crate) fn kind(value: &Value) -> &'static str {
    match value {
        Value::Nil => "nil",
        Value::Boolean(_) => "boolean",
        Value::Integer(_) | Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Table(_) => "table",
        Value::Function(_) => "function",
        Value::Thread(_) => "thread",
        _ => "userdata",
    }
}

/// Raises an error with the code `ERR`.
pub(crate) fn raise<T>(text: &str) -> Result<T, Raised> {
    Err(Raised::Reply(format!("ERR {text}").into_bytes()))
}

/// Why a function raises an error.
pub(crate) enum Raised {
    /// An error reply, with its code.
    Reply(Vec<u8>),
    /// This text, after the position of the caller.
    Here(String),
    /// An argument is wrong, also with the position of the caller.
    Argument { function: &'static str, place: usize, why: String },
    /// The same as `Here` for functions that the sandbox calls for a script, and for an epilogue.
    Above(String),
    /// The interpreter has no memory left.
    Interpreter(mlua::Error),
}

impl From<mlua::Error> for Raised {
    fn from(error: mlua::Error) -> Raised {
        Raised::Interpreter(error)
    }
}

impl From<Spent> for Raised {
    fn from(_: Spent) -> Raised {
        Raised::Here(Spent::TEXT.to_owned())
    }
}

/// Checks the length of a text that a function makes.
pub(crate) fn check_len(len: usize) -> Result<(), Raised> {
    if len <= TEXT_LEN_MAX_BYTES {
        Ok(())
    } else {
        Err(Raised::Here("resulting string too large".to_owned()))
    }
}

/// Checks the number of results of a function before it makes more.
pub(crate) fn check_results(count: usize) -> Result<(), Raised> {
    if count <= RESULTS_MAX {
        Ok(())
    } else {
        Err(Raised::Here("stack overflow (too many results)".to_owned()))
    }
}

impl Raised {
    pub(crate) fn into_error(self, lua: &Lua) -> mlua::Error {
        let (level, text) = match self {
            Raised::Interpreter(error) => return error,
            Raised::Reply(text) => return mlua::Error::external(Failure::Reply(text)),
            Raised::Here(text) => (1, text),
            Raised::Argument { function, place, why } => {
                // The object before the colon of a method call does not count.
                let is_method =
                    lua.inspect_stack(0, |frame| frame.names().name_what == Some("method"));
                let place = place - usize::from(is_method == Some(true) && place > 0);
                (1, format!("bad argument #{place} to '{function}' ({why})"))
            }
            Raised::Above(text) => (2, text),
        };
        let position = lua.inspect_stack(level, |frame| {
            let line = frame.current_line()?;
            Some(format!("{}:{line}: ", frame.source().short_src.unwrap_or_default()))
        });
        mlua::Error::external(Failure::Text(position.flatten().unwrap_or_default() + &text))
    }
}

pub(crate) type Results = Result<Variadic<Value>, Raised>;

/// A single result.
pub(crate) fn one(value: Value) -> Results {
    Ok(std::iter::once(value).collect())
}

/// The texts among the arguments share one buffer, so that they are cheap to clone.
fn copied(values: MultiValue, budget: &Budget) -> Result<Vec<Argument>, Raised> {
    let mut all = Vec::with_capacity(values.len());
    let mut buffer = BytesMut::with_capacity(BUFFER_LEN_BYTES);
    let mut len = 0;
    for value in values {
        let Value::String(text) = value else {
            all.push(Argument::Other(value));
            continue;
        };
        let text = text.as_bytes();
        len += text.len();
        if len > ARGUMENTS_LEN_MAX_BYTES {
            return Err(Raised::Here("the arguments are too long".to_owned()));
        }
        buffer.extend_from_slice(&text);
        all.push(Argument::Text(buffer.split().freeze()));
    }
    budget.spend_bytes(len)?;
    Ok(all)
}

/// A function for scripts. Errors call it `name`.
pub(crate) fn function(
    lua: &Lua,
    name: &'static str,
    run: impl Fn(&Lua, &Arguments<'_>) -> Results + Send + 'static,
) -> mlua::Result<Function> {
    boxed_function(lua, name, Box::new(run))
}

type Native = Box<dyn Fn(&Lua, &Arguments<'_>) -> Results + Send>;

/// mlua's wrapper of a function is large. Without a type parameter, it is compiled once.
fn boxed_function(lua: &Lua, name: &'static str, run: Native) -> mlua::Result<Function> {
    let budget = Budget::of(lua);
    lua.create_function(move |lua, values: MultiValue| {
        let all = copied(values, &budget);
        let results =
            all.and_then(|all| run(lua, &Arguments { function: name, all: &all, budget: &budget }));
        budget.follow_heap(lua)?;
        results.map_err(|raised| raised.into_error(lua))
    })
}

/// Adds a function for scripts to a table.
pub(crate) fn add(
    lua: &Lua,
    table: &Table,
    name: &'static str,
    run: impl Fn(&Lua, &Arguments<'_>) -> Results + Send + 'static,
) -> mlua::Result<()> {
    table.raw_set(name, function(lua, name, run)?)
}
