//! Converts replies to Lua values and back, as Redis does.

use crate::lua::budget::{Budget, STEP_LEN_BYTES, Stopped};
use crate::lua::item::{item, sequence};
use bytes::Bytes;
use mlua::{Either, Lua, LuaString, Table, Value};
use quorate_resp::{Protocol, Reply, double_text};

/// The maximum depth of nested tables in a reply. Beyond it, the reply contains an error.
pub(crate) const REPLY_DEPTH_MAX: usize = 100;
/// The size of a reply.
const REPLY_LEN_MAX_BYTES: usize = 128 << 20;

/// A text up to its first zero byte, where Redis uses C strings.
fn until_zero(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == 0).next().unwrap_or(text)
}

/// An error message with a code: `ERR`, unless the text has several words.
pub(crate) fn coded(text: &[u8]) -> Vec<u8> {
    let text = until_zero(text);
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let is_break = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let end = text.iter().rposition(|byte| !is_break(byte)).map_or(0, |last| last + 1);
    let text = &text[..end];
    if text.contains(&b' ') { text.to_vec() } else { [b"ERR ", text].concat() }
}

/// An error as scripts see it.
pub(crate) fn error_table(lua: &Lua, text: &[u8]) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("err", lua.create_string(text)?)?;
    Ok(table)
}

/// A table with a single field.
fn field(lua: &Lua, name: &str, value: Value) -> mlua::Result<Value> {
    let table = lua.create_table_with_capacity(0, 1)?;
    table.raw_set(name, value)?;
    Ok(Value::Table(table))
}

/// The reply of a command for a script that uses this version of the protocol.
pub(crate) fn to_lua(
    lua: &Lua,
    reply: &Reply,
    protocol: Protocol,
    budget: &Budget,
) -> mlua::Result<Value> {
    budget.spend(1)?;

    let is_3 = protocol == Protocol::Resp3;
    let text = |text: &[u8]| lua.create_string(text).map(Value::String);
    Ok(match reply {
        Reply::Memoized(memoized) => to_lua(lua, memoized.reply(), protocol, budget)?,
        Reply::Status(status) => field(lua, "ok", text(status)?)?,
        Reply::Error(error) => {
            let table = error_table(lua, &coded(error))?;
            table.raw_set("ignore_error_stats_update", true)?;
            Value::Table(table)
        }
        Reply::Integer(number) => Value::Number(*number as mlua::Number),
        Reply::Bulk(bytes) => text(bytes)?,

        Reply::Null | Reply::NullArray if is_3 => Value::Nil,
        Reply::Null | Reply::NullArray => Value::Boolean(false),
        Reply::Bool(flag) if is_3 => Value::Boolean(*flag),
        Reply::Bool(flag) => Value::Integer(i64::from(*flag)),
        Reply::Double(number) if is_3 => field(lua, "double", Value::Number(*number))?,
        Reply::Double(number) => text(double_text(*number).as_bytes())?,
        Reply::BigNumber(digits) if is_3 => field(lua, "big_number", text(digits)?)?,
        Reply::BigNumber(digits) => text(digits)?,
        Reply::Verbatim { kind, text: content } if is_3 => {
            let table = lua.create_table()?;
            table.raw_set("format", text(kind)?)?;
            table.raw_set("string", text(content)?)?;
            field(lua, "verbatim_string", Value::Table(table))?
        }
        Reply::Verbatim { text: content, .. } => text(content)?,

        Reply::Set(members) if is_3 => {
            let table = lua.create_table_with_capacity(0, members.len())?;
            for member in members {
                table.raw_set(to_lua(lua, member, protocol, budget)?, true)?;
            }
            field(lua, "set", Value::Table(table))?
        }
        Reply::Map(pairs) | Reply::Table(pairs) if is_3 => {
            let table = lua.create_table_with_capacity(0, pairs.len())?;
            for (key, value) in pairs {
                let key = to_lua(lua, key, protocol, budget)?;
                table.raw_set(key, to_lua(lua, value, protocol, budget)?)?;
            }
            field(lua, "map", Value::Table(table))?
        }
        // The table of version 3 is above.
        Reply::Pairs(pairs) | Reply::Table(pairs) if is_3 || matches!(reply, Reply::Table(_)) => {
            let table = lua.create_table_with_capacity(pairs.len(), 0)?;
            for (place, (first, second)) in (1i64..).zip(pairs) {
                table.raw_set(place, array(lua, [first, second].into_iter(), protocol, budget)?)?;
            }
            Value::Table(table)
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
            array(lua, pairs.iter().flat_map(|(first, second)| [first, second]), protocol, budget)?
        }
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
            array(lua, items.iter(), protocol, budget)?
        }
    })
}

/// A missing element leaves a gap in version 3, so each has its place.
fn array<'a>(
    lua: &Lua,
    items: impl Iterator<Item = &'a Reply>,
    protocol: Protocol,
    budget: &Budget,
) -> mlua::Result<Value> {
    let converted = |reply: &'a Reply| match reply {
        Reply::Bulk(text) => budget.spend(1).map_err(Into::into).and_then(|()| item(lua, text)),
        other => to_lua(lua, other, protocol, budget).map(Either::Right),
    };
    sequence(lua, items.map(converted)).map(Value::Table)
}

/// The integer part, as C converts it on x86-64.
fn integer(number: mlua::Number) -> i64 {
    let limit = i64::MIN as mlua::Number;
    if number >= limit && number < -limit { number as i64 } else { i64::MIN }
}

/// The reply for a value that a script returned. `protocol` is the version that the script uses.
///
/// # Errors
/// If the reply is too large. A few tables that contain each other several times are enough for
/// that.
pub(crate) fn from_lua(
    value: &Value,
    protocol: Protocol,
    budget: &Budget,
) -> Result<Reply, Stopped> {
    Converter { protocol, budget, left_len_bytes: REPLY_LEN_MAX_BYTES }.reply(value, 0)
}

struct Converter<'a> {
    protocol: Protocol,
    budget: &'a Budget,
    /// How much larger the reply may become.
    left_len_bytes: usize,
}

impl Converter<'_> {
    fn count(&mut self, len: usize) -> Result<(), Stopped> {
        self.budget.spend_bytes(STEP_LEN_BYTES + len)?;
        self.left_len_bytes = self.left_len_bytes.checked_sub(len).ok_or(Stopped::TOO_LARGE)?;
        Ok(())
    }

    fn text(&mut self, text: &LuaString) -> Result<Bytes, Stopped> {
        let text = text.as_bytes();
        self.count(text.len())?;
        Ok(Bytes::copy_from_slice(&text))
    }

    fn line(&mut self, text: &LuaString) -> Result<Bytes, Stopped> {
        let text = text.as_bytes();
        self.count(text.len())?;
        Ok(Bytes::copy_from_slice(until_zero(&text)))
    }

    fn reply(&mut self, value: &Value, depth: usize) -> Result<Reply, Stopped> {
        self.count(size_of::<Reply>())?;
        Ok(match value {
            Value::String(text) => Reply::Bulk(self.text(text)?),
            Value::Integer(number) => Reply::Integer(*number),
            Value::Number(number) => Reply::Integer(integer(*number)),
            Value::Boolean(flag) if self.protocol == Protocol::Resp3 => Reply::Bool(*flag),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Table(_) if depth >= REPLY_DEPTH_MAX => {
                Reply::error("ERR reached lua stack limit")
            }
            Value::Table(table) => self.table(table, depth + 1)?,
            _ => Reply::Null,
        })
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<Reply, Stopped> {
        let get = |name: &str| table.raw_get::<Value>(name);
        if let Value::String(text) = get("err")? {
            return Ok(Reply::Error(self.line(&text)?));
        }
        if let Value::String(text) = get("ok")? {
            return Ok(Reply::Status(self.line(&text)?));
        }
        match get("double")? {
            Value::Number(number) => return Ok(Reply::Double(number)),
            Value::Integer(number) => return Ok(Reply::Double(number as mlua::Number)),
            _ => {}
        }
        if let Value::String(digits) = get("big_number")? {
            return Ok(Reply::BigNumber(self.text(&digits)?));
        }
        if let Value::Table(verbatim) = get("verbatim_string")?
            && let Value::String(format) = verbatim.raw_get("format")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            let mut kind = *b"   ";
            for (to, from) in kind.iter_mut().zip(format.as_bytes().iter()) {
                *to = *from;
            }
            return Ok(Reply::Verbatim { kind, text: self.text(&text)? });
        }

        if let Value::Table(map) = get("map")? {
            let mut pairs = Vec::new();
            for pair in map.pairs::<Value, Value>() {
                let (key, value) = pair?;
                pairs.push((self.reply(&key, depth)?, self.reply(&value, depth)?));
            }
            return Ok(Reply::Map(pairs));
        }
        if let Value::Table(set) = get("set")? {
            let mut members = Vec::new();
            for pair in set.pairs::<Value, Value>() {
                members.push(self.reply(&pair?.0, depth)?);
            }
            return Ok(Reply::Set(members));
        }

        // Any other table is an array, which ends at its first `nil`.
        let mut items = Vec::new();
        for place in 1i64.. {
            let item: Value = table.raw_get(place)?;
            if item.is_nil() {
                break;
            }
            items.push(self.reply(&item, depth)?);
        }
        Ok(Reply::Array(items))
    }
}

/// The error reply for an error that the script `name` did not catch.
pub(crate) fn failure_text(failure: &Table, name: &str) -> Vec<u8> {
    let text = |field: &str| match failure.raw_get::<Value>(field) {
        Ok(Value::String(text)) => Some(until_zero(&text.as_bytes()).to_vec()),
        Ok(Value::Integer(number)) => Some(number.to_string().into_bytes()),
        _ => None,
    };
    let mut message = text("err").unwrap_or_else(|| b"ERR unknown error".to_vec());
    if let (Some(source), Some(line)) = (text("source"), text("line")) {
        message.extend(
            [format!(" script: {name}, on ").as_bytes(), &source, b":", &line, b"."].concat(),
        );
    }
    message
}
