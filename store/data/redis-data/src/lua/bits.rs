//! The table `bit`: operations on 32-bit integers.

use crate::lua::native::{Arguments, Raised, add, one};
use mlua::{Lua, Number, Table, Value};

/// Adding this to a double leaves its lowest 32 integer bits, rounded, at the end of the mantissa.
const ROUNDING: Number = 6_755_399_441_055_744.0;
const HEX_DIGITS: i32 = 8;

/// An operation on one integer.
type Unary = fn(u32) -> u32;
/// An operation on two integers.
type Binary = fn(u32, u32) -> u32;

fn bits(lua: &Lua, arguments: &Arguments<'_>, place: usize) -> Result<u32, Raised> {
    Ok((arguments.number(lua, place)? + ROUNDING).to_bits() as u32)
}

fn result(bits: u32) -> Value {
    Value::Number(Number::from(bits as i32))
}

pub(crate) fn table(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let of_one: [(&'static str, Unary); 3] =
        [("tobit", |bits| bits), ("bnot", |bits| !bits), ("bswap", u32::swap_bytes)];
    for (name, run) in of_one {
        add(lua, &table, name, move |lua, arguments| one(result(run(bits(lua, arguments, 1)?))))?;
    }

    let of_all: [(&'static str, Binary); 3] =
        [("band", |a, b| a & b), ("bor", |a, b| a | b), ("bxor", |a, b| a ^ b)];
    for (name, run) in of_all {
        add(lua, &table, name, move |lua, arguments| {
            let mut all = bits(lua, arguments, 1)?;
            for place in 2..=arguments.all.len() {
                all = run(all, bits(lua, arguments, place)?);
            }
            one(result(all))
        })?;
    }

    let shifts: [(&'static str, Binary); 5] = [
        ("lshift", |bits, by| bits << by),
        ("rshift", |bits, by| bits >> by),
        ("arshift", |bits, by| ((bits as i32) >> by) as u32),
        ("rol", u32::rotate_left),
        ("ror", u32::rotate_right),
    ];
    for (name, run) in shifts {
        add(lua, &table, name, move |lua, arguments| {
            let value = bits(lua, arguments, 1)?;
            one(result(run(value, bits(lua, arguments, 2)? % u32::BITS)))
        })?;
    }

    add(lua, &table, "tohex", |lua, arguments| {
        let value = bits(lua, arguments, 1)?;
        let digits =
            if arguments.all.len() > 1 { bits(lua, arguments, 2)? as i32 } else { HEX_DIGITS };
        let count = digits.unsigned_abs().min(HEX_DIGITS as u32) as usize;
        let text = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
        one(Value::String(lua.create_string(&text[text.len() - count..])?))
    })?;
    Ok(table)
}
