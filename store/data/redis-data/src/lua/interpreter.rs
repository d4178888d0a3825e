//! An interpreter that runs one script at a time.
//!
//! **Limits.** The [`Budget`] limits the work of a script, and the allocator its memory. After either limit, the
//! interpreter is not used again. A script that the supervisor stops leaves it intact.

use crate::lua::budget::{Budget, Stopped, Supervisor};
use crate::lua::item::{item, sequence};
use crate::lua::native::{unlimited, visible};
use crate::lua::redis_functions::{self, Current, Session};
use crate::lua::registry::Registry;
use crate::lua::reply::{error_table, failure_text, from_lua};
use crate::lua::{Host, binary, bits, json, message_pack, pattern, source};
use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, LuaString, StdLib, Table, Value};
use quorate_resp::{Protocol, Reply};
use quorate_types::Rng;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The memory of an interpreter, with everything that the last scripts left.
const MEMORY_MAX_LEN_BYTES: usize = 128 << 20;
/// If this much more is in use after a script than after the last collection, the garbage collector runs.
const COLLECT_LEN_BYTES: usize = 4 << 20;
/// Where the functions of the sandbox are, as the interpreter names it.
const SANDBOX: &str = "=sandbox";

/// What the table `redis` contains while a library is loaded, besides `register_function`.
const WHILE_LOADING: [&str; 7] =
    ["log", "LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING", "REDIS_VERSION", "REDIS_VERSION_NUM"];

/// The arguments of a script.
#[derive(Clone, Copy, Debug)]
pub struct ScriptArguments<'a> {
    pub keys: &'a [Bytes],
    pub arguments: &'a [Bytes],
    /// Determines all random numbers.
    pub seed: u64,
}

/// The reply of a script, and its host.
pub type Ran = (Result<Reply, Stopped>, Box<dyn Host>);

pub(crate) struct Interpreter {
    lua: Lua,
    /// The variables that scripts can read.
    globals: Table,
    /// Lua's own `xpcall`.
    protect: Function,
    /// Adds the position to an error.
    locate: Function,
    current: Current,
    /// The random numbers of the current script.
    seed: Arc<AtomicU64>,
    budget: Arc<Budget>,
    /// The memory in use after the last collection.
    used_len_bytes: AtomicUsize,
    /// The settings of `cjson`.
    json: json::Shared,
    /// What `sandbox.lua` has for libraries.
    libraries: Table,
    /// Compiled scripts by number. Each value that Rust holds takes the place of an argument of `redis.call`, so Rust
    /// holds only their table.
    kept: Table,
}

impl Interpreter {
    /// An interpreter for scripts; with a registry, one for libraries of functions.
    pub(crate) fn new(
        supervisor: Option<Arc<dyn Supervisor>>,
        registry: Option<&Registry>,
    ) -> mlua::Result<Interpreter> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new().catch_rust_panics(false))?;
        let budget = Arc::new(Budget::new(supervisor));
        budget.limit(&lua)?;
        let (globals, current) = (lua.globals(), Current::default());
        let protect = globals.raw_get("xpcall")?;
        let library = lua.create_table()?;
        library.raw_set("redis", redis_functions::table(&lua, &current)?)?;
        library.raw_set("bit", bits::table(&lua)?)?;
        let json = json::Shared::default();
        library.raw_set("cjson", json::table(&lua, &json)?)?;
        library.raw_set("cmsgpack", message_pack::table(&lua)?)?;
        library.raw_set("struct", binary::table(&lua)?)?;
        let seed = Arc::new(AtomicU64::new(0));
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name(SANDBOX);
        let native = (pattern::table(&lua)?, natives(&lua, &seed)?);
        let (view, libraries): (Table, Table) = sandbox.call((library, native.0, native.1))?;
        lua.set_globals(view)?;
        if let Some(registry) = registry {
            registry.add_to(&lua, &libraries)?;
        }
        lua.set_memory_limit(MEMORY_MAX_LEN_BYTES)?;
        let (locate, kept, used_len_bytes) =
            (lua.create_function(locate)?, lua.create_table()?, AtomicUsize::new(0));
        Ok(Interpreter {
            lua,
            globals,
            protect,
            locate,
            current,
            seed,
            budget,
            used_len_bytes,
            json,
            libraries,
            kept,
        })
    }

    /// Keeps a compiled script under this number, until it is replaced with `None`.
    pub(crate) fn keep(&self, number: u64, script: Option<&Function>) -> mlua::Result<()> {
        self.kept.raw_set(number, script)
    }

    pub(crate) fn kept(&self, number: u64) -> mlua::Result<Function> {
        self.kept.raw_get(number)
    }

    /// Compiles a script.
    ///
    /// # Errors
    /// The message of the compiler.
    pub(crate) fn compile(&self, text: &[u8], name: &str) -> Result<Function, String> {
        source::check(text).map_err(|why| format!("{name}:1: {why}"))?;
        let chunk = self.lua.load(text).set_name(format!("@{name}")).set_mode(ChunkMode::Text);
        chunk.into_function().map_err(|error| match error {
            mlua::Error::SyntaxError { message, .. } => message,
            other => other.to_string(),
        })
    }

    /// Runs a script. `name` is for errors. The host is returned in any case.
    pub(crate) fn run(
        &self,
        script: &Function,
        name: impl FnOnce() -> String,
        call: &ScriptArguments<'_>,
        host: Box<dyn Host>,
    ) -> Ran {
        self.run_with(name, call.seed, host, || {
            unlimited(&self.lua, || {
                self.globals.raw_set("KEYS", self.texts(call.keys)?)?;
                self.globals.raw_set("ARGV", self.texts(call.arguments)?)
            })?;
            self.protect.call((script, &self.locate))
        })
    }

    /// Runs a function of a library.
    pub(crate) fn run_function(
        &self,
        function: &Function,
        name: &str,
        call: &ScriptArguments<'_>,
        host: Box<dyn Host>,
    ) -> Ran {
        self.run_with(
            || name.to_owned(),
            call.seed,
            host,
            || {
                let bind: Function = self.libraries.raw_get("bind")?;
                let texts = || Ok((self.texts(call.keys)?, self.texts(call.arguments)?));
                let (keys, arguments) = unlimited(&self.lua, texts)?;
                let bound: Function = bind.call((function, keys, arguments))?;
                self.protect.call((bound, &self.locate))
            },
        )
    }

    /// `work` returns whether the script ended without an error, and its result or the error.
    fn run_with(
        &self,
        name: impl FnOnce() -> String,
        seed: u64,
        host: Box<dyn Host>,
        work: impl FnOnce() -> mlua::Result<(bool, Value)>,
    ) -> Ran {
        self.seed.store(seed, Ordering::Relaxed);
        self.begin();
        self.json.reset();
        *self.current.get() = Some(Session { host, protocol: Protocol::Resp2 });
        let result = work();
        let Session { host, protocol } = self.current.get().take().expect("only this function takes it");
        let reply = match result {
            // This creates only the names of a few fields.
            Ok((true, value)) => unlimited(&self.lua, || Ok(from_lua(&value, protocol, &self.budget)))
                .unwrap_or(Err(Stopped::TOO_LARGE)),
            Ok((false, Value::Table(failure))) => Ok(Reply::error(failure_text(&failure, &name()))),
            // Lua reports only a lack of memory, and errors of the error handler, without calling the handler.
            Ok((false, _)) | Err(_) => Err(Stopped::TOO_LARGE),
        };
        let reply = if self.budget.is_spent() {
            self.budget.count_again(&self.lua).map_err(Stopped::from).and(Err(self.budget.reason()))
        } else {
            reply
        };
        (self.collect().and(reply), host)
    }

    /// Sets the limits of a script.
    fn begin(&self) {
        self.budget.begin();
        let kept = self.used_len_bytes.load(Ordering::Relaxed);
        let limit = self.budget.memory_max_bytes().saturating_add(kept + COLLECT_LEN_BYTES);
        // This fails only for an interpreter with another allocator.
        let _ = self.lua.set_memory_limit(limit.min(MEMORY_MAX_LEN_BYTES));
    }

    /// Frees the memory that scripts have left, if it is much. What cached scripts need stays.
    fn collect(&self) -> Result<(), Stopped> {
        let kept = self.used_len_bytes.load(Ordering::Relaxed);
        if self.lua.used_memory() > kept + COLLECT_LEN_BYTES {
            self.lua.gc_collect()?;
            self.used_len_bytes.store(self.lua.used_memory(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Runs the text of a library, which registers its functions.
    ///
    /// # Errors
    /// The message of an error in the library, or that it was stopped. Then the interpreter must not be used again.
    pub(crate) fn load_library(&self, body: &Function) -> Result<Result<(), Vec<u8>>, Stopped> {
        self.begin();
        let run = || -> mlua::Result<(bool, Value)> {
            body.set_environment(self.libraries.raw_get("globals")?)?;
            let redis: Table = self.globals.raw_get("redis")?;
            let content = self.lua.create_table()?;
            for name in WHILE_LOADING {
                content.raw_set(name, redis.get::<Value>(name)?)?;
            }
            let register: Function = self.libraries.raw_get("register_function")?;
            content.raw_set("register_function", register)?;
            self.libraries.raw_get::<Function>("begin_loading")?.call::<()>(content)?;
            let result = self.protect.call((body, &self.locate));
            self.libraries.raw_get::<Function>("end_loading")?.call::<()>(())?;
            result
        };
        match run() {
            _ if self.budget.is_spent() => Err(self.budget.reason()),
            Ok((true, _)) => Ok(Ok(())),
            Ok((false, Value::Table(failure))) => match failure.raw_get::<Value>("err") {
                Ok(Value::String(text)) => Ok(Err(text.as_bytes().to_vec())),
                _ => Ok(Err(b"ERR the library raised a table without `err`".to_vec())),
            },
            Ok((false, _)) | Err(_) => Err(Stopped::TOO_LARGE),
        }
    }

    fn texts(&self, texts: &[Bytes]) -> mlua::Result<Table> {
        let items = texts.iter().map(|text| {
            self.budget.spend(1)?;
            item(&self.lua, text)
        });
        sequence(&self.lua, items)
    }
}

/// The functions that only the sandbox calls.
fn natives(lua: &Lua, seed: &Arc<AtomicU64>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("visible", lua.create_function(visible)?)?;
    let next = seed.clone();
    let uniform = lua.create_function(move |_, ()| {
        let mut rng = Rng::new(next.load(Ordering::Relaxed));
        let value = rng.next_u64();
        next.store(rng.next_u64(), Ordering::Relaxed);
        // The 53 bits that a number can have.
        Ok((value >> 11) as mlua::Number / (1u64 << 53) as mlua::Number)
    })?;
    table.raw_set("uniform", uniform)?;
    let seed = seed.clone();
    let reseed = lua.create_function(move |_, number: mlua::Number| {
        seed.store(number.to_bits(), Ordering::Relaxed);
        Ok(())
    })?;
    table.raw_set("seed", reseed)?;
    let budget = Budget::of(lua);
    table.raw_set(
        "spend",
        lua.create_function(move |_, steps: mlua::Number| Ok(budget.spend(steps as u64)?))?,
    )?;
    let check = |_: &Lua, text: LuaString| Ok(source::check(&text.as_bytes()).err());
    table.raw_set("check_source", lua.create_function(check)?)?;
    Ok(table)
}

/// Handles an error where it was raised: makes it a table with the message and its position.
fn locate(lua: &Lua, failure: Value) -> mlua::Result<Table> {
    let position = position(lua);
    let located = match visible(lua, failure)? {
        Value::Table(table) => table,
        Value::String(text) => {
            error_table(lua, &[b"ERR ", &of_script(&text.as_bytes(), position.as_ref())[..]].concat())?
        }
        other => error_table(lua, format!("ERR {}", other.to_string()?).as_bytes())?,
    };
    if let Some((source, line)) = position {
        located.raw_set("source", source)?;
        located.raw_set("line", line)?;
    }
    Ok(located)
}

/// The source and the line of the script that is running. Functions that are not written in Lua have no lines: the
/// caller's line counts.
fn position(lua: &Lua) -> Option<(String, usize)> {
    for level in 1.. {
        let position = lua.inspect_stack(level, |frame| {
            let source = frame.source();
            let text = source.source.filter(|text| source.what != "C" && text != SANDBOX);
            text.map(|text| text.into_owned()).zip(frame.current_line())
        })?;
        if position.is_some() {
            return position;
        }
    }
    None
}

/// An error text that names the script instead of the function of the sandbox that it called.
fn of_script(text: &[u8], position: Option<&(String, usize)>) -> Vec<u8> {
    let Some(rest) = text.strip_prefix(b"sandbox:") else { return text.to_vec() };
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let caller = position.map(|(source, line)| format!("{}:{line}", source.trim_start_matches('@')));
    match caller {
        Some(caller) => [caller.as_bytes(), &rest[digits..]].concat(),
        None => rest[digits..].iter().copied().skip(": ".len()).collect(),
    }
}
