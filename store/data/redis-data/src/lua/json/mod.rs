//! The table `cjson`.
//!
//! **Source.** Mark Pulford's library `lua-cjson`, in the version of Redis, with its error texts.

mod decode;
mod encode;

use crate::lua::native::{Argument, Arguments, Raised, Results, add, one};
use decode::Parser;
use encode::Writer;
use mlua::{LightUserData, Lua, Number, Table, Value, Variadic};
use quorate_types::Lock;
use std::sync::{Arc, Mutex};

/// How deep tables can be nested, whatever the settings are: encoding and decoding call themselves
/// for each level.
const DEPTH_MAX: usize = 3000;

/// The settings that a script can change. They return to the defaults before the next script.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    encode_depth_max: usize,
    decode_depth_max: usize,
    /// The number of digits.
    precision: usize,
    sparse: Sparse,
    invalid: Invalid,
    accepts_invalid: bool,
}

/// How to encode a sparse array: a table with few elements and large indices.
#[derive(Clone, Copy, Debug)]
struct Sparse {
    /// Whether it becomes an object; otherwise, it is an error.
    is_object: bool,
    /// A table is sparse if its largest index exceeds `safe`, and this many times the number of
    /// elements.
    ratio: usize,
    /// A table whose largest index is at most this is never sparse.
    safe: usize,
}

/// How to encode infinite numbers.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Invalid {
    Refused,
    Text,
    Null,
}

impl Settings {
    fn can_encode(&self, depth: usize) -> bool {
        depth <= self.encode_depth_max.min(DEPTH_MAX)
    }

    fn can_decode(&self, depth: usize) -> bool {
        depth <= self.decode_depth_max.min(DEPTH_MAX)
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            encode_depth_max: 1000,
            decode_depth_max: 1000,
            precision: 14,
            sparse: Sparse { is_object: false, ratio: 2, safe: 10 },
            invalid: Invalid::Refused,
            accepts_invalid: true,
        }
    }
}

/// Shared with the functions.
#[derive(Clone, Default)]
pub(crate) struct Shared(Arc<Mutex<Settings>>);

impl Shared {
    /// Returns to the defaults.
    pub(crate) fn reset(&self) {
        *self.0.hold() = Settings::default();
    }
}

fn null() -> Value {
    Value::LightUserData(LightUserData(std::ptr::null_mut()))
}

fn check_count(arguments: &Arguments<'_>) -> Result<(), Raised> {
    if arguments.all.len() == 1 { Ok(()) } else { Err(arguments.wrong(1, "expected 1 argument")) }
}

pub(crate) fn table(lua: &Lua, shared: &Shared) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let settings = shared.clone();
    // Numbers are printed by C's `%.14g`.
    let print: mlua::Function = lua.globals().get::<Table>("string")?.get("format")?;
    add(lua, &table, "encode", move |lua, arguments| {
        check_count(arguments)?;
        let settings = *settings.0.hold();
        let mut writer =
            Writer { settings, print: &print, budget: arguments.budget, out: Vec::new() };
        writer.put(&arguments.all[0], 0)?;
        one(Value::String(lua.create_string(writer.out)?))
    })?;
    let settings = shared.clone();
    add(lua, &table, "decode", move |lua, arguments| {
        check_count(arguments)?;
        let text = arguments.text(lua, 1)?;
        let settings = *settings.0.hold();
        one(Parser::new(&text, settings, arguments.budget).parse()?.create(lua)?)
    })?;
    add_settings(lua, &table, shared)?;
    table.raw_set("null", null())?;
    table.raw_set("_NAME", "cjson")?;
    table.raw_set("_VERSION", "2.1.0")?;
    Ok(table)
}

/// A setting that is a number between 1 and `max`.
fn number_setting(
    lua: &Lua,
    arguments: &Arguments<'_>,
    place: usize,
    max: usize,
    field: &mut usize,
) -> Result<(), Raised> {
    let value = arguments.number_or(lua, place, *field as Number)?;
    let least = usize::from(place == 1);
    if !(least as Number..=max as Number).contains(&value) {
        return Err(arguments.wrong(place, &format!("expected integer between {least} and {max}")));
    }
    *field = value as usize;
    Ok(())
}

fn flag(argument: Option<&Argument>) -> Option<bool> {
    match argument {
        Some(Argument::Other(Value::Boolean(flag))) => Some(*flag),
        _ => None,
    }
}

fn add_settings(lua: &Lua, table: &Table, shared: &Shared) -> mlua::Result<()> {
    type Field = fn(&mut Settings) -> &mut usize;
    let numbers: [(&'static str, usize, Field); 3] = [
        ("encode_max_depth", i32::MAX as usize, |settings| &mut settings.encode_depth_max),
        ("decode_max_depth", i32::MAX as usize, |settings| &mut settings.decode_depth_max),
        ("encode_number_precision", 14, |settings| &mut settings.precision),
    ];
    for (name, max, field) in numbers {
        let shared = shared.clone();
        add(lua, table, name, move |lua, arguments| {
            let mut settings = shared.0.hold();
            let field = field(&mut settings);
            number_setting(lua, arguments, 1, max, field)?;
            one(Value::Number(*field as Number))
        })?;
    }

    let settings = shared.clone();
    add(lua, table, "encode_sparse_array", move |lua, arguments| {
        let sparse = &mut settings.0.hold().sparse;
        sparse.is_object = flag(arguments.all.first()).unwrap_or(sparse.is_object);
        number_setting(lua, arguments, 2, i32::MAX as usize, &mut sparse.ratio)?;
        number_setting(lua, arguments, 3, i32::MAX as usize, &mut sparse.safe)?;
        let numbers = [sparse.ratio, sparse.safe].map(|number| Value::Number(number as Number));
        Ok([Value::Boolean(sparse.is_object)].into_iter().chain(numbers).collect())
    })?;

    let settings = shared.clone();
    add(lua, table, "encode_invalid_numbers", move |lua, arguments| {
        let invalid = &mut settings.0.hold().invalid;
        match arguments.all.first() {
            Some(Argument::Text(text)) if &text[..] == b"null" => *invalid = Invalid::Null,
            other => match flag(other) {
                Some(true) => *invalid = Invalid::Text,
                Some(false) => *invalid = Invalid::Refused,
                None => {}
            },
        }
        one(match invalid {
            Invalid::Null => Value::String(lua.create_string("null")?),
            other => Value::Boolean(*other == Invalid::Text),
        })
    })?;

    let settings = shared.clone();
    add(lua, table, "decode_invalid_numbers", move |_, arguments| {
        let accepts = &mut settings.0.hold().accepts_invalid;
        *accepts = flag(arguments.all.first()).unwrap_or(*accepts);
        one(Value::Boolean(*accepts))
    })?;

    // The buffer is never kept, and nobody can see that.
    add(lua, table, "encode_keep_buffer", |_, arguments| keep_buffer(arguments))
}

fn keep_buffer(arguments: &Arguments<'_>) -> Results {
    Ok(Variadic::from_iter([Value::Boolean(flag(arguments.all.first()).unwrap_or(true))]))
}
