//! The table `cmsgpack`.
//!
//! **Source.** The MessagePack specification, and the choices and error texts of `lua-cmsgpack` in
//! the version of Redis.

use crate::lua::budget::Budget;
use crate::lua::native::{
    Argument, Arguments, Ignored, Raised, Results, add, check_len, check_results, one,
};
use mlua::{Lua, Number, Table, Value, Variadic};
use quorate_lua_stack::Values;

/// Tables that are nested deeper are written as nil.
const PACK_DEPTH_MAX: usize = 16;
/// Data that is nested deeper is refused.
const UNPACK_DEPTH_MAX: usize = 150;

pub(crate) fn table(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    add(lua, &table, "pack", |lua, arguments| {
        if arguments.all.is_empty() {
            return Err(arguments.wrong(0, "MessagePack pack needs input."));
        }
        let mut out = Vec::new();
        arguments.all.iter().try_for_each(|value| put(&mut out, value, 0, arguments.budget))?;
        one(Value::String(lua.create_string(out)?))
    })?;
    add(lua, &table, "unpack", |lua, arguments| unpack(lua, arguments, None, 0.0))?;
    add(lua, &table, "unpack_one", |lua, arguments| {
        unpack(lua, arguments, Some(1.0), arguments.number_or(lua, 2, 0.0)?)
    })?;
    add(lua, &table, "unpack_limit", |lua, arguments| {
        let limit = arguments.number(lua, 2)?;
        unpack(lua, arguments, Some(limit), arguments.number_or(lua, 3, 0.0)?)
    })?;
    table.raw_set("_NAME", "cmsgpack")?;
    table.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    Ok(table)
}

fn put(out: &mut Vec<u8>, value: &Argument, depth: usize, budget: &Budget) -> Result<(), Raised> {
    budget.spend(1)?;
    check_len(out.len())?;
    match value {
        Argument::Text(text) => {
            budget.spend_bytes(text.len())?;
            check_len(out.len() + text.len())?;
            match text.len() {
                len @ 0..32 => out.push(0xa0 | len as u8),
                len => put_len(out, [Some(0xd9), Some(0xda), Some(0xdb)], len),
            }
            out.extend_from_slice(text);
        }
        Argument::Other(Value::Boolean(flag)) => out.push(if *flag { 0xc3 } else { 0xc2 }),
        Argument::Other(Value::Integer(number)) => put_integer(out, *number),
        Argument::Other(Value::Number(number)) => put_number(out, *number),
        Argument::Other(Value::Table(table)) if depth < PACK_DEPTH_MAX => {
            put_table(out, table, depth + 1, budget)?;
        }
        Argument::Other(_) => out.push(0xc0),
    }
    Ok(())
}

/// Writes a length with the tag for one, two or four bytes.
fn put_len(out: &mut Vec<u8>, tags: [Option<u8>; 3], len: usize) {
    match (tags, len) {
        ([Some(tag), ..], 0..=0xff) => out.extend([tag, len as u8]),
        ([_, Some(tag), _], 0..=0xffff) => {
            out.push(tag);
            out.extend((len as u16).to_be_bytes());
        }
        ([.., tag], _) => {
            out.extend(tag);
            out.extend((len as u32).to_be_bytes());
        }
    }
}

fn put_integer(out: &mut Vec<u8>, number: i64) {
    match number {
        -32..=0x7f => out.push(number as u8),
        0x80..=0xff => out.extend([0xcc, number as u8]),
        -0x80..-32 => out.extend([0xd0, number as u8]),
        0x100..=0xffff => {
            out.push(0xcd);
            out.extend((number as u16).to_be_bytes());
        }
        -0x8000..-0x80 => {
            out.push(0xd1);
            out.extend((number as i16).to_be_bytes());
        }
        0x1_0000..=0xffff_ffff => {
            out.push(0xce);
            out.extend((number as u32).to_be_bytes());
        }
        -0x8000_0000..-0x8000 => {
            out.push(0xd2);
            out.extend((number as i32).to_be_bytes());
        }
        _ => {
            out.push(if number < 0 { 0xd3 } else { 0xcf });
            out.extend(number.to_be_bytes());
        }
    }
}

fn put_number(out: &mut Vec<u8>, number: Number) {
    let short = number as f32; // tidy: allow(f32) a type of MessagePack
    if Number::from(short) == number {
        out.push(0xca);
        out.extend(short.to_be_bytes());
    } else {
        out.push(0xcb);
        out.extend(number.to_be_bytes());
    }
}

/// A table is an array if its keys are the numbers from 1 to their count.
fn put_table(
    out: &mut Vec<u8>,
    table: &Table,
    depth: usize,
    budget: &Budget,
) -> Result<(), Raised> {
    let mut count = 0usize;
    let mut last = 0;
    let mut is_array = true;
    for pair in table.pairs::<Value, Ignored>() {
        match pair?.0 {
            Value::Integer(place) if place > 0 => last = last.max(place as usize),
            _ => is_array = false,
        }
        count += 1;
    }
    if is_array && last == count {
        match count {
            0..16 => out.push(0x90 | count as u8),
            _ => put_len(out, [None, Some(0xdc), Some(0xdd)], count),
        }
        return (1..=count).try_for_each(|place| put(out, &table.raw_get(place)?, depth, budget));
    }
    match count {
        0..16 => out.push(0x80 | count as u8),
        _ => put_len(out, [None, Some(0xde), Some(0xdf)], count),
    }
    for pair in table.pairs::<Argument, Argument>() {
        let (key, value) = pair?;
        put(out, &key, depth, budget)?;
        put(out, &value, depth, budget)?;
    }
    Ok(())
}

/// Reads up to `limit` values, or all. With a limit, the position after them comes first, or -1 at
/// the end.
fn unpack(lua: &Lua, arguments: &Arguments<'_>, limit: Option<Number>, offset: Number) -> Results {
    let data = arguments.text(lua, 1)?;
    let offset = offset as i64;
    let limit = limit.map(|limit| limit as i64);
    let len = data.len();
    if offset < 0 || limit.is_some_and(|limit| limit < 0) {
        let text = format!("Invalid request to unpack with offset of {offset} and limit of {len}.");
        return Err(Raised::Here(text));
    }
    let Some(rest) = data.get(offset as usize..) else {
        return Err(Raised::Here(format!(
            "Start offset {offset} greater than input length {len}."
        )));
    };
    // A limit of 0 is none.
    let limit = limit.filter(|limit| *limit > 0);
    let out = Values::new(arguments.budget.values_max_bytes());
    let mut reader = Reader { out, rest, budget: arguments.budget };
    let mut count = 0;
    while !reader.rest.is_empty() && limit.is_none_or(|limit| (count as i64) < limit) {
        check_results(count)?;
        reader.value(0)?;
        count += 1;
    }

    let mut values: Variadic<Value> = reader.out.create(lua)?;
    if limit.is_some() {
        let position = if reader.rest.is_empty() { -1 } else { (len - reader.rest.len()) as i64 };
        values.insert(0, Value::Integer(position));
    }
    Ok(values)
}

struct Reader<'a> {
    out: Values,
    rest: &'a [u8],
    budget: &'a Budget,
}

impl<'a> Reader<'a> {
    fn bytes(&mut self, len: usize) -> Result<&'a [u8], Raised> {
        let missing = || Raised::Here("Missing bytes in input.".to_owned());
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or_else(missing)?;
        self.rest = rest;
        Ok(bytes)
    }

    /// An unsigned integer of up to 8 bytes.
    fn integer(&mut self, len: usize) -> Result<u64, Raised> {
        Ok(self.bytes(len)?.iter().fold(0, |value, byte| value << 8 | u64::from(*byte)))
    }

    fn value(&mut self, depth: usize) -> Result<(), Raised> {
        let wrong = || Raised::Here("Bad data format in input.".to_owned());
        if depth > UNPACK_DEPTH_MAX {
            return Err(wrong());
        }
        self.budget.spend(1)?;

        let tag = self.integer(1)? as u8;
        match tag {
            0x80..0x90 => self.map(u64::from(tag & 15), depth)?,
            0x90..0xa0 => self.array(u64::from(tag & 15), depth)?,
            0xa0..0xc0 => self.text(u64::from(tag & 31))?,
            0xc0 => self.out.nil(),
            0xc2 | 0xc3 => self.out.boolean(tag == 0xc3),
            0xc4..=0xc6 | 0xd9..=0xdb => {
                let first = if tag < 0xd9 { 0xc4 } else { 0xd9 };
                let len = self.integer(1 << (tag - first))?;
                self.text(len)?;
            }
            0xdc | 0xdd => {
                let len = self.integer(2 << (tag - 0xdc))?;
                self.array(len, depth)?;
            }
            0xde | 0xdf => {
                let len = self.integer(2 << (tag - 0xde))?;
                self.map(len, depth)?;
            }
            _ => {
                let number = self.number(tag)?.ok_or_else(wrong)?;
                self.out.number(number);
            }
        }
        Ok(())
    }

    /// `None` if this is no tag of a number.
    fn number(&mut self, tag: u8) -> Result<Option<Number>, Raised> {
        Ok(Some(match tag {
            0..0x80 | 0xe0.. => (tag as i8).into(),
            0xca => f32::from_bits(self.integer(4)? as u32).into(), // tidy: allow(f32) a type of MessagePack
            0xcb => Number::from_bits(self.integer(8)?),
            0xcc..=0xcf => self.integer(1 << (tag - 0xcc))? as Number,
            0xd0 => (self.integer(1)? as i8).into(),
            0xd1 => (self.integer(2)? as i16).into(),
            0xd2 => (self.integer(4)? as i32).into(),
            0xd3 => self.integer(8)? as i64 as Number,
            _ => return Ok(None),
        }))
    }

    fn text(&mut self, len: u64) -> Result<(), Raised> {
        let text = self.bytes(len as usize)?;
        self.out.text(text);
        Ok(())
    }

    /// The input may lack most of its elements, so `len` is no capacity.
    fn array(&mut self, len: u64, depth: usize) -> Result<(), Raised> {
        self.out.begin_array(0);
        (0..len).try_for_each(|_| self.value(depth + 1))?;
        self.out.end();
        Ok(())
    }

    fn map(&mut self, len: u64, depth: usize) -> Result<(), Raised> {
        self.out.begin_map(0);
        (0..2 * len).try_for_each(|_| self.value(depth + 1))?;
        self.out.end();
        Ok(())
    }
}
