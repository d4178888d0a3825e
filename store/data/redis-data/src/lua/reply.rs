//! Converts replies to Lua values and back, as Redis does.

use crate::lua::budget::{Budget, STEP_LEN_BYTES, Spent, Stopped};
use bytes::Bytes;
use mlua::{Lua, LuaString, Table, Value};
use quorate_lua_stack::Values;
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

/// Describes the replies of commands as the values that a script gets.
pub(crate) struct ReplyWriter<'a> {
    pub(crate) out: &'a mut Values,
    /// The version that the script uses.
    pub(crate) protocol: Protocol,
    pub(crate) budget: &'a Budget,
}

impl ReplyWriter<'_> {
    pub(crate) fn reply(&mut self, reply: &Reply) -> Result<(), Spent> {
        self.budget.spend(1)?;

        let is_3 = self.protocol == Protocol::Resp3;
        match reply {
            Reply::Memoized(memoized) => self.reply(memoized.reply())?,
            Reply::Status(status) => self.text_fields(&[("ok", status)]),
            Reply::Error(error) => {
                self.begin_field("err");
                self.out.text(&coded(error));
                self.out.text(b"ignore_error_stats_update");
                self.out.boolean(true);
                self.out.end();
            }
            Reply::Integer(number) => self.out.number(*number as mlua::Number),
            Reply::Bulk(bytes) => self.out.shared_text(bytes),

            Reply::Null | Reply::NullArray if is_3 => self.out.nil(),
            Reply::Null | Reply::NullArray => self.out.boolean(false),
            Reply::Bool(flag) if is_3 => self.out.boolean(*flag),
            Reply::Bool(flag) => self.out.number(u8::from(*flag).into()),
            Reply::Double(number) if is_3 => {
                self.begin_field("double");
                self.out.number(*number);
                self.out.end();
            }
            Reply::Double(number) => self.out.text(double_text(*number).as_bytes()),
            Reply::BigNumber(digits) if is_3 => self.text_fields(&[("big_number", digits)]),
            Reply::BigNumber(digits) => self.out.text(digits),
            Reply::Verbatim { kind, text } if is_3 => {
                self.begin_field("verbatim_string");
                self.text_fields(&[("format", kind), ("string", text)]);
                self.out.end();
            }
            Reply::Verbatim { text, .. } => self.out.text(text),

            Reply::Set(members) if is_3 => {
                let is_member = Reply::Bool(true);
                self.map("set", members.iter().map(|member| (member, &is_member)))?;
            }
            Reply::Map(pairs) | Reply::Table(pairs) if is_3 => {
                self.map("map", pairs.iter().map(|(key, value)| (key, value)))?;
            }
            // The table of version 3 is above.
            Reply::Pairs(pairs) | Reply::Table(pairs)
                if is_3 || matches!(reply, Reply::Table(_)) =>
            {
                self.out.begin_array(pairs.len());
                pairs.iter().try_for_each(|(first, second)| self.array([first, second]))?;
                self.out.end();
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
                self.array(pairs.iter().flat_map(|(first, second)| [first, second]))?;
            }
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => self.array(items)?,
        }
        Ok(())
    }

    /// A table with these texts.
    pub(crate) fn text_fields(&mut self, fields: &[(&str, &[u8])]) {
        self.out.begin_map(fields.len());
        for (name, text) in fields {
            self.out.text(name.as_bytes());
            self.out.text(text);
        }
        self.out.end();
    }

    /// Begins a table. The next value is its field `name`.
    fn begin_field(&mut self, name: &str) {
        self.out.begin_map(1);
        self.out.text(name.as_bytes());
    }

    /// A missing element leaves a gap in version 3, so each has its place.
    fn array<'r>(&mut self, items: impl IntoIterator<Item = &'r Reply>) -> Result<(), Spent> {
        let mut items = items.into_iter();
        self.out.begin_array(items.size_hint().0);
        items.try_for_each(|item| self.reply(item))?;
        self.out.end();
        Ok(())
    }

    /// A table whose field `name` is a table with these pairs.
    fn map<'r>(
        &mut self,
        name: &str,
        pairs: impl ExactSizeIterator<Item = (&'r Reply, &'r Reply)>,
    ) -> Result<(), Spent> {
        self.begin_field(name);
        self.out.begin_map(pairs.len());
        for (key, value) in pairs {
            self.reply(key)?;
            self.reply(value)?;
        }
        self.out.end();
        self.out.end();
        Ok(())
    }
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
