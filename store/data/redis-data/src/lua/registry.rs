//! The functions that a library registers while it is loaded.

use crate::lua::budget::{Budget, STEP_LEN_BYTES};
use crate::lua::native::{Argument, Arguments, Raised, Results, add, raise, reservation};
use bytes::Bytes;
use mlua::{Function, Lua, RegistryKey, Table, Value, Variadic};
use quorate_types::Lock;
use std::sync::{Arc, Mutex, MutexGuard};

/// The maximum number of functions in a library.
const FUNCTIONS_MAX: usize = 10_000;
pub(crate) const INVALID_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) and must be at least one \
                            character long";
/// In the order in which Redis lists them.
const FLAGS: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// A function, as its library describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FunctionInfo {
    pub name: String,
    pub description: Option<Bytes>,
    /// As a subset of Redis' flags.
    pub flags: Vec<&'static str>,
}

impl FunctionInfo {
    /// Names of functions have no case.
    pub(crate) fn is_called(&self, name: &[u8]) -> bool {
        self.name.as_bytes().eq_ignore_ascii_case(name)
    }

    /// Whether it declares that it never writes.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        self.flags.contains(&"no-writes")
    }

    /// Whether it declares that it may add data even if the node is full.
    #[must_use]
    pub fn allows_growth(&self) -> bool {
        self.flags.contains(&"allow-oom")
    }
}

/// A function that a library has registered.
pub(crate) struct Registered {
    pub(crate) info: FunctionInfo,
    /// A table with the [`callback`], and a reservation for `info`. Rust can hold only a few
    /// thousand values directly.
    pub(crate) run: RegistryKey,
}

/// The Lua function of a [`Registered`].
pub(crate) fn callback(lua: &Lua, run: &RegistryKey) -> mlua::Result<Function> {
    lua.registry_value::<Table>(run)?.raw_get(1)
}

/// The functions of the library that is being loaded; `None` at other times.
#[derive(Clone, Default)]
pub(crate) struct Registry(Arc<Mutex<Option<Vec<Registered>>>>);

impl Registry {
    pub(crate) fn get(&self) -> MutexGuard<'_, Option<Vec<Registered>>> {
        self.0.hold()
    }

    /// Adds `register_function` to a table.
    pub(crate) fn add_to(&self, lua: &Lua, table: &Table) -> mlua::Result<()> {
        let registry = self.clone();
        add(lua, table, "register_function", move |lua, arguments| match &mut *registry.get() {
            Some(functions) => register(lua, arguments, functions),
            None => raise("redis.register_function can only be called on FUNCTION LOAD command"),
        })
    }
}

/// A text, or a number as text.
fn text(lua: &Lua, value: Value) -> Option<Bytes> {
    let text = lua.coerce_string(value).ok().flatten();
    text.map(|text| Bytes::copy_from_slice(&text.as_bytes()))
}

fn register(lua: &Lua, arguments: &Arguments<'_>, functions: &mut Vec<Registered>) -> Results {
    let (name, run, flags, description) = match arguments.all {
        [Argument::Other(Value::Table(named))] => named_arguments(lua, named, arguments.budget)?,
        [_] => {
            return raise(
                "calling redis.register_function with a single argument is only applicable to Lua table (representing \
                 named arguments).",
            );
        }
        [name, run] => {
            let name = match name {
                Argument::Text(name) => Some(name.clone()),
                Argument::Other(value) => text(lua, value.clone()),
            };
            let Some(name) = name else {
                return raise("first argument to redis.register_function must be a string");
            };
            let Argument::Other(Value::Function(run)) = run else {
                return raise("second argument to redis.register_function must be a function");
            };
            (name, run.clone(), Vec::new(), None)
        }
        _ => return raise("wrong number of arguments to redis.register_function"),
    };
    let Some(name) = valid_name(&name) else { return raise(INVALID_NAME) };
    arguments.budget.spend_bytes((1 + functions.len()) * name.len().max(STEP_LEN_BYTES))?;
    if functions.iter().any(|function| function.info.is_called(name.as_bytes())) {
        return raise("Function already exists in the library");
    }
    if functions.len() >= FUNCTIONS_MAX {
        return raise("the library has too many functions");
    }
    let len_bytes =
        size_of::<Registered>() + name.len() + description.as_ref().map_or(0, Bytes::len);
    let entry = [Value::Function(run), Value::Table(reservation(lua, len_bytes)?)];
    let run = lua.create_registry_value(lua.create_sequence_from(entry)?)?;
    functions.push(Registered { info: FunctionInfo { name, description, flags }, run });
    Ok(Variadic::new())
}

type NameTable = (Bytes, Function, Vec<&'static str>, Option<Bytes>);

fn named_arguments(lua: &Lua, named: &Table, budget: &Budget) -> Result<NameTable, Raised> {
    let mut name = None;
    let mut run = None;
    let mut flags = Vec::new();
    let mut description = None;

    for pair in named.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let key = match key {
            Value::String(key) => key,
            Value::Integer(_) | Value::Number(_) => {
                return raise("unknown argument given to redis.register_function");
            }
            _ => {
                return raise(
                    "named argument key given to redis.register_function is not a string",
                );
            }
        };

        match &key.as_bytes()[..] {
            b"function_name" => {
                let Some(text) = text(lua, value) else {
                    return raise(
                        "function_name argument given to redis.register_function must be a string",
                    );
                };
                name = Some(text);
            }
            b"description" => {
                let Some(text) = text(lua, value) else {
                    return raise(
                        "description argument given to redis.register_function must be a string",
                    );
                };
                description = Some(text);
            }
            b"callback" => match value {
                Value::Function(function) => run = Some(function),
                _ => {
                    return raise(
                        "callback argument given to redis.register_function must be a function",
                    );
                }
            },
            b"flags" => match value {
                Value::Table(names) => flags = known_flags(&names, budget)?,
                _ => {
                    return raise(
                        "flags argument to redis.register_function must be a table representing function flags",
                    );
                }
            },
            _ => return raise("unknown argument given to redis.register_function"),
        }
    }

    let Some(name) = name else {
        return raise("redis.register_function must get a function name argument");
    };
    let Some(run) = run else {
        return raise("redis.register_function must get a callback argument");
    };
    Ok((name, run, flags, description))
}

fn known_flags(names: &Table, budget: &Budget) -> Result<Vec<&'static str>, Raised> {
    let mut given = Vec::new();
    for name in names.sequence_values::<Value>() {
        let Value::String(name) = name? else { return raise("unknown flag given") };
        budget.spend(1)?;
        let known = FLAGS.iter().find(|flag| *name.as_bytes() == *flag.as_bytes());
        let known = *known.map_or_else(|| raise("unknown flag given"), Ok)?;
        if !given.contains(&known) {
            given.push(known);
        }
    }
    Ok(FLAGS.into_iter().filter(|flag| given.contains(flag)).collect())
}

pub(crate) fn valid_name(name: &[u8]) -> Option<String> {
    let is_valid =
        !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    is_valid.then(|| String::from_utf8_lossy(name).into_owned())
}
