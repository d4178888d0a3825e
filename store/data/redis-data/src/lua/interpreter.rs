//! An interpreter that runs one script at a time.
//!
//! **Limits.** The [`Budget`] limits the work of a script, and the allocator its memory. After
//! either limit, the interpreter is not used again. A script that the supervisor stops leaves it
//! intact.

use crate::lua::budget::{Budget, Stopped, Supervisor};
use crate::lua::native::{SHORT_LEN_BYTES, unlimited, visible};
use crate::lua::redis_functions::{self, Current, Session};
use crate::lua::registry::{self, Registry};
use crate::lua::reply::{error_table, failure_text, from_lua};
use crate::lua::{Host, binary, bits, json, message_pack, pattern, source};
use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, LuaString, RegistryKey, StdLib, Table, Value};
use quorate_lua_stack::Values;
use quorate_resp::{Protocol, Reply};
use quorate_types::Rng;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The memory of an interpreter, with everything that the last scripts left.
const MEMORY_MAX_LEN_BYTES: usize = 128 << 20;
/// If this much more is in use after a script than after the last collection, the garbage collector
/// runs.
const COLLECT_LEN_BYTES: usize = 4 << 20;
/// The memory of a script with an allowance. One instruction on a long string can take longer than
/// all of that.
const ALLOWED_GROWTH_BYTES: usize = 256 << 10;
/// Its steps. Functions charge them before they fill a buffer.
const ALLOWED_STEPS: u64 = 200_000;
/// After a new library has loaded, the interpreter may always hold this much.
const LIBRARIES_LEN_BYTES: usize = 2 << 20;
/// The interpreter may hold this many more bytes for each byte of a new library's text.
const LIBRARY_FACTOR: usize = 32;
/// A new library may always take this many steps to load: about 20 ms.
const LIBRARY_STEPS: u64 = 2_000_000;
/// It may take this many more for each byte of its text. That is enough to register the most
/// functions.
const LIBRARY_STEPS_PER_BYTE: u64 = 128;
/// About how many steps take a second, and how many a call of `os.clock` takes.
const STEPS_PER_SECOND: u64 = 100_000_000;
const CLOCK_STEPS: u64 = 20;
/// Where the functions of the sandbox are, as the interpreter names it.
const SANDBOX: &str = "=sandbox";
/// How many calls are searched for the position of an error. Each tail call counts, and there can
/// be millions.
const LEVELS_MAX: usize = 100;

/// The content of the table `redis` while a library is loaded, besides `register_function`.
const WHILE_LOADING: [&str; 7] = [
    "log",
    "LOG_DEBUG",
    "LOG_VERBOSE",
    "LOG_NOTICE",
    "LOG_WARNING",
    "REDIS_VERSION",
    "REDIS_VERSION_NUM",
];

/// What a new library may use to load. Every shard loads it, so the limits are small, and do not
/// depend on the memory or the speed of the node: all shards decide the same.
#[derive(Clone, Copy)]
pub(crate) struct LibraryLimit {
    /// The memory in use afterward.
    len_bytes: usize,
    steps: u64,
}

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
    /// The helpers that `sandbox.lua` provides to this type, mostly for libraries.
    libraries: Table,
    /// Compiled scripts by number. Each value that Rust holds takes the place of an argument of
    /// `redis.call`, so Rust holds only their table.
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

        let globals = lua.globals();
        let current = Current::default();
        let protect = globals.raw_get("xpcall")?;

        let library = lua.create_table()?;
        library.raw_set("redis", redis_functions::table(&lua, &current)?)?;
        library.raw_set("bit", bits::table(&lua)?)?;
        let json = json::Shared::default();
        library.raw_set("cjson", json::table(&lua, &json)?)?;
        library.raw_set("cmsgpack", message_pack::table(&lua)?)?;
        library.raw_set("struct", binary::table(&lua)?)?;
        library.raw_set("os", os(&lua)?)?;

        let seed = Arc::new(AtomicU64::new(0));
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name(SANDBOX);
        let native = (pattern::table(&lua)?, natives(&lua, &seed)?);
        let (view, libraries): (Table, Table) = sandbox.call((library, native.0, native.1))?;
        lua.set_globals(view)?;
        if let Some(registry) = registry {
            registry.add_to(&lua, &libraries)?;
        }

        lua.set_memory_limit(MEMORY_MAX_LEN_BYTES)?;
        let locate = libraries.raw_get("locate")?;
        let kept = lua.create_table()?;
        let used_len_bytes = AtomicUsize::new(0);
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

    /// Whether data left by scripts takes half of the memory.
    pub(crate) fn is_crowded(&self) -> bool {
        self.used_len_bytes.load(Ordering::Relaxed) > MEMORY_MAX_LEN_BYTES / 2
    }

    /// Compiles a script. The inner error is the message of the compiler.
    ///
    /// # Errors
    /// If the compiler was stopped, like a script.
    pub(crate) fn compile(
        &self,
        text: &[u8],
        name: &str,
    ) -> Result<Result<Function, String>, Stopped> {
        if let Err(why) = source::check(text) {
            return Ok(Err(format!("{name}:1: {why}")));
        }
        let name = format!("@{name}");
        let compiled = if text.len() <= source::SHORT_LEN_BYTES {
            match self.lua.load(text).set_name(name).set_mode(ChunkMode::Text).into_function() {
                Err(mlua::Error::SyntaxError { message, .. }) => Err(message),
                other => Ok(other?),
            }
        } else {
            self.begin();
            let compile: Function = self.libraries.raw_get("compile")?;
            let result =
                compile.call::<(Option<Function>, Value)>((self.lua.create_string(text)?, name));
            self.end()?;
            let (compiled, why) = result?;
            compiled.ok_or_else(|| why.to_string().unwrap_or_else(|_| "invalid text".to_owned()))
        };
        self.collect()?;
        Ok(compiled)
    }

    /// Ends a compilation or run that has spent steps of the budget.
    ///
    /// # Errors
    /// If it was stopped.
    fn end(&self) -> Result<(), Stopped> {
        self.budget.count_again(&self.lua)?;
        if self.budget.is_spent() { Err(self.budget.reason()) } else { Ok(()) }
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
            self.with_arguments(call, |keys, arguments| {
                self.globals.raw_set("KEYS", keys)?;
                self.globals.raw_set("ARGV", arguments)
            })?;
            self.protect.call((script, &self.locate))
        })
    }

    /// Runs a function of a library.
    pub(crate) fn run_function(
        &self,
        function: &RegistryKey,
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
                let function = registry::callback(&self.lua, function)?;
                let (keys, arguments) =
                    self.with_arguments(call, |keys, arguments| Ok((keys, arguments)))?;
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
        let limit = self.begin();
        let used_before = self.lua.used_memory();
        let has_allowance = host.has_allowance();
        if has_allowance {
            self.budget.shorten(ALLOWED_STEPS);
            let _ = self.lua.set_memory_limit(limit.min(used_before + ALLOWED_GROWTH_BYTES));
        }

        self.json.reset();
        *self.current.get() = Some(Session { host, protocol: Protocol::Resp2 });
        let result = work();
        if has_allowance {
            let _ = self.lua.set_memory_limit(limit);
        }

        let Session { host, protocol } =
            self.current.get().take().expect("only this function takes it");
        let reply = match result {
            // This creates only the names of a few fields.
            Ok((true, value)) => {
                unlimited(&self.lua, || Ok(from_lua(&value, protocol, &self.budget)))
                    .unwrap_or(Err(Stopped::TOO_LARGE))
            }
            Ok((false, Value::Table(failure))) => Ok(Reply::error(failure_text(&failure, &name()))),
            // Lua reports only a lack of memory, and errors of the error handler, without calling
            // the handler.
            Ok((false, _)) | Err(_) => Err(Stopped::TOO_LARGE),
        };

        let reply = self.end().and(reply);
        if has_allowance && reply.is_err() {
            host.exceed_allowance();
        }

        if self.lua.used_memory() > used_before + used_before.max(ALLOWED_GROWTH_BYTES) {
            // The next script could use this garbage in addition to its allowance.
            let _ = self.lua.gc_collect();
        }
        (self.collect().and(reply), host)
    }

    /// Sets the limits of a script, and returns that of the memory.
    fn begin(&self) -> usize {
        let kept = self.used_len_bytes.load(Ordering::Relaxed);
        let limit = self
            .budget
            .memory_max_bytes()
            .saturating_add(kept + COLLECT_LEN_BYTES)
            .min(MEMORY_MAX_LEN_BYTES);
        self.budget.begin(limit);
        // This fails only for an interpreter with another allocator.
        let _ = self.lua.set_memory_limit(limit);
        limit
    }

    /// Frees the memory that scripts have left, if it is much. What cached scripts need stays.
    fn collect(&self) -> Result<(), Stopped> {
        let kept = self.used_len_bytes.load(Ordering::Relaxed);
        if self.lua.used_memory() > kept + COLLECT_LEN_BYTES {
            self.globals.raw_set("KEYS", Value::Nil)?;
            self.globals.raw_set("ARGV", Value::Nil)?;
            self.lua.gc_collect()?;
            self.used_len_bytes.store(self.lua.used_memory(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// The limit of a new library with a text of this size.
    pub(crate) fn library_limit(&self, text_len_bytes: usize) -> LibraryLimit {
        LibraryLimit {
            len_bytes: self.lua.used_memory().max(LIBRARIES_LEN_BYTES)
                + LIBRARY_FACTOR * text_len_bytes,
            steps: LIBRARY_STEPS + LIBRARY_STEPS_PER_BYTE * text_len_bytes as u64,
        }
    }

    /// Runs the text of a library, which registers its functions. A new one has a
    /// [limit](Interpreter::library_limit).
    ///
    /// # Errors
    /// The message of an error in the library, or that it was stopped. Then the interpreter must
    /// not be used again.
    pub(crate) fn load_library(
        &self,
        body: &Function,
        limit: Option<LibraryLimit>,
    ) -> Result<Result<(), Vec<u8>>, Stopped> {
        // The functions of deleted libraries.
        self.lua.expire_registry_values();
        self.begin();
        if let Some(limit) = limit {
            self.budget.shorten(limit.steps);
            self.lua.set_memory_limit(
                (limit.len_bytes + COLLECT_LEN_BYTES).min(MEMORY_MAX_LEN_BYTES),
            )?;
        }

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
        let result = run();

        self.end()?;
        self.collect()?;
        let is_too_large = || limit.is_some_and(|limit| self.lua.used_memory() > limit.len_bytes);
        if is_too_large() {
            self.lua.gc_collect()?;
        }

        match result {
            Ok((true, _)) if is_too_large() => Err(Stopped::TOO_LARGE),
            Ok((true, _)) => Ok(Ok(())),
            Ok((false, Value::Table(failure))) => match failure.raw_get::<Value>("err") {
                Ok(Value::String(text)) => Ok(Err(text.as_bytes().to_vec())),
                _ => Ok(Err(b"ERR the library raised a table without `err`".to_vec())),
            },
            Ok((false, _)) | Err(_) => Err(Stopped::TOO_LARGE),
        }
    }

    /// Converts the keys and the other arguments of a script for `work`.
    fn with_arguments<T>(
        &self,
        call: &ScriptArguments<'_>,
        work: impl FnOnce(Table, Table) -> mlua::Result<T>,
    ) -> mlua::Result<T> {
        let mut values = Values::new(self.budget.values_max_bytes());
        for texts in [call.keys, call.arguments] {
            self.budget.spend(texts.len() as u64)?;
            values.begin_array(texts.len());
            texts.iter().for_each(|text| values.shared_text(text));
            values.end();
        }

        let convert = || values.create(&self.lua).and_then(|(keys, others)| work(keys, others));
        if values.len_bytes() <= SHORT_LEN_BYTES {
            return unlimited(&self.lua, convert);
        }
        let converted = convert()?;
        self.budget.follow_heap(&self.lua)?;
        Ok(converted)
    }
}

/// The table `os`. Its `clock` estimates the time of the script from its steps, so that it is the
/// same on every machine.
fn os(lua: &Lua) -> mlua::Result<Table> {
    let budget = Budget::of(lua);
    let clock = lua.create_function(move |_, ()| {
        budget.spend(CLOCK_STEPS)?;
        Ok(budget.spent() as mlua::Number / STEPS_PER_SECOND as mlua::Number)
    })?;
    lua.create_table_from([("clock", clock)])
}

/// The functions that only the sandbox calls.
fn natives(lua: &Lua, seed: &Arc<AtomicU64>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("visible", lua.create_function(visible)?)?;
    table.raw_set("locate", lua.create_function(locate)?)?;
    table.raw_set("SHORT_SOURCE_LEN_BYTES", source::SHORT_LEN_BYTES)?;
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

/// Handles an error where it was raised: returns a new table with the message and its position.
fn locate(lua: &Lua, failure: Value) -> mlua::Result<Table> {
    let position = position(lua);
    let located = match failure {
        // The script may have raised a sealed table.
        Value::Table(table) => lua.create_table_from([("err", table.raw_get::<Value>("err")?)])?,
        Value::String(text) => error_table(
            lua,
            &[b"ERR ", &of_script(&text.as_bytes(), position.as_ref())[..]].concat(),
        )?,
        other => error_table(lua, format!("ERR {}", other.to_string()?).as_bytes())?,
    };
    if let Some((source, line)) = position {
        located.raw_set("source", source)?;
        located.raw_set("line", line)?;
    }
    Ok(located)
}

/// The source and the line of the script that is running. Functions that are not written in Lua
/// have no lines: the caller's line counts.
fn position(lua: &Lua) -> Option<(String, usize)> {
    for level in 1..=LEVELS_MAX {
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
    let caller =
        position.map(|(source, line)| format!("{}:{line}", source.trim_start_matches('@')));
    match caller {
        Some(caller) => [caller.as_bytes(), &rest[digits..]].concat(),
        None => rest[digits..].iter().copied().skip(": ".len()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Interpreter, Registry};
    use mlua::{LuaString, Table, Value};
    use std::collections::{BTreeMap, BTreeSet};

    /// Lua's own C functions. Each accepts any number, calls no function in a loop, and takes a
    /// time that is at most proportional to the heap.
    const IN_C: &str = "assert coroutine.running coroutine.status coroutine.yield error gcinfo math.abs math.acos \
        math.asin math.atan math.atan2 math.ceil math.cos math.cosh math.deg math.exp math.floor math.fmod math.frexp \
        math.ldexp math.log math.log10 math.max math.min math.mod math.modf math.pow math.rad math.sin math.sinh \
        math.sqrt math.tan math.tanh next rawequal rawget select string.byte string.char string.dump string.format \
        string.len string.sub table.getn table.maxn table.setn tonumber tostring type";
    /// The same holds for `pairs` and `ipairs`, and for the iterators that they return. The others
    /// are written in Rust: their loops spend the budget, and they keep no memory outside of the
    /// heap without a reservation.
    const NATIVE_CLOSURES: &str = "bit.arshift bit.band bit.bnot bit.bor bit.bswap bit.bxor bit.lshift bit.rol bit.ror \
        bit.rshift bit.tobit bit.tohex cjson.decode cjson.decode_invalid_numbers cjson.decode_max_depth cjson.encode \
        cjson.encode_invalid_numbers cjson.encode_keep_buffer cjson.encode_max_depth cjson.encode_number_precision \
        cjson.encode_sparse_array cmsgpack.pack cmsgpack.unpack cmsgpack.unpack_limit cmsgpack.unpack_one ipairs os.clock pairs \
        redis.acl_check_cmd redis.breakpoint redis.call redis.debug redis.error_reply redis.log redis.pcall \
        redis.register_function redis.replicate_commands redis.set_repl redis.setresp redis.sha1hex redis.status_reply \
        string.find string.lower string.match string.rep string.reverse string.upper struct.pack struct.size \
        struct.unpack";
    /// In `sandbox.lua`. They check what they pass to C.
    const IN_LUA: &str = "collectgarbage coroutine.create coroutine.resume coroutine.wrap getmetatable load loadstring \
        math.random math.randomseed pcall rawset setmetatable string.gfind string.gmatch string.gsub table.concat \
        table.foreach table.foreachi table.insert table.remove table.sort unpack xpcall";

    #[derive(Default)]
    struct Walk {
        seen: BTreeSet<usize>,
        functions: BTreeMap<&'static str, BTreeSet<String>>,
    }

    impl Walk {
        fn value(&mut self, path: String, value: Value) {
            match value {
                Value::Function(function) => {
                    let info = function.info();
                    let list = match (info.what, info.num_upvalues) {
                        ("C", 0) => IN_C,
                        ("C", _) => NATIVE_CLOSURES,
                        _ => IN_LUA,
                    };
                    self.functions
                        .entry(list)
                        .or_default()
                        .insert(path.replace("server.", "redis."));
                }
                Value::Table(table) => {
                    let metatable =
                        table.metatable().unwrap_or_else(|| panic!("{path} is not sealed"));
                    assert!(
                        table.is_empty() && metatable.contains_key("__newindex").unwrap(),
                        "{path}"
                    );
                    self.content(&format!("{path}."), &table);
                    self.value(path, metatable.raw_get("__metatable").unwrap());
                }
                // Only userdata can have `__gc`, which Lua calls without counting instructions.
                Value::UserData(_) | Value::Thread(_) => panic!("{path} needs a review"),
                _ => {}
            }
        }

        /// Visits the content of a sealed table.
        fn content(&mut self, prefix: &str, sealed: &Table) {
            let content: Table = sealed.metatable().unwrap().raw_get("__index").unwrap();
            if self.seen.insert(content.to_pointer() as usize) {
                for pair in content.pairs::<String, Value>() {
                    let (name, value) = pair.unwrap();
                    self.value(format!("{prefix}{name}"), value);
                }
            }
        }
    }

    /// Before you add a name, review the function as the comment of its list says.
    #[test]
    fn all_functions_that_scripts_can_reach_are_reviewed() {
        let interpreter = Interpreter::new(None, Some(&Registry::default())).unwrap();
        let mut walk = Walk::default();
        walk.content("", &interpreter.lua.globals());
        let of_strings = interpreter.lua.type_metatable::<LuaString>().unwrap();
        walk.value("getmetatable('')".to_owned(), of_strings.raw_get("__metatable").unwrap());
        // Libraries see the same globals, and this function.
        let register = interpreter.libraries.raw_get("register_function").unwrap();
        walk.value("redis.register_function".to_owned(), register);
        let methods: Table = of_strings.raw_get("__index").unwrap();
        assert!(
            walk.seen.contains(&(methods.to_pointer() as usize)),
            "strings have other methods than `string`"
        );
        for list in [IN_C, NATIVE_CLOSURES, IN_LUA] {
            assert_eq!(Vec::from_iter(&walk.functions[list]), Vec::from_iter(list.split(' ')));
        }
    }
}
