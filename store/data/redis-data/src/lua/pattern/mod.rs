//! Lua's functions that search with patterns.
//!
//! **Problem.** Lua's own implementation calls itself for each part of a pattern, and tries all combinations. So a
//! single call can overflow the stack or run for years, and the interpreter cannot interrupt it. **Idea.** This
//! implementation counts its depth, and what it reads. `sandbox.lua` adds `gmatch` and `gsub`, which call functions of
//! scripts.

mod matcher;

use crate::lua::budget::{Budget, STEP_LEN_BYTES, Spent};
use crate::lua::native::{Argument, Arguments, Raised, Results, add, check_len, function, one};
use bytes::Bytes;
use matcher::{Found, Pattern};
use mlua::{Lua, Number, Table, Value, Variadic};

/// A pattern without these characters is plain text.
const SPECIAL: &[u8] = b"^$*+?.([%-";

pub(crate) fn table(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    add(lua, &table, "find", |lua, arguments| find(lua, arguments, true))?;
    add(lua, &table, "match", |lua, arguments| find(lua, arguments, false))?;
    add(lua, &table, "rep", repeat)?;
    add(lua, &table, "gsub", |lua, arguments| above(substitute(lua, arguments)))?;
    add(lua, &table, "gmatch", |lua, arguments| above(searcher(lua, arguments)))?;
    Ok(table)
}

/// The sandbox calls these functions, so errors are about its caller.
fn above(results: Results) -> Results {
    results.map_err(|raised| match raised {
        Raised::Here(text) => Raised::Above(text),
        Raised::Argument { function, place, why } => {
            Raised::Above(format!("bad argument #{place} to '{function}' ({why})"))
        }
        other => other,
    })
}

/// Returns a function that finds the first match from a position on. If the third argument is true, `^` anchors the
/// pattern.
fn searcher(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    let (text, pattern) = (arguments.text(lua, 1)?, arguments.text(lua, 2)?);
    let can_be_anchored = matches!(arguments.all.get(2), Some(Argument::Other(Value::Boolean(true))));
    let search = function(lua, "gmatch", move |lua, arguments| {
        let start = arguments.number(lua, 1)? as usize - 1;
        let found = Pattern::new(&pattern, can_be_anchored, arguments.budget).search(&text, start);
        let found = found.map_err(Raised::from);
        above(found.and_then(|found| ends_and_captures(lua, &text, found, true)))
    })?;
    one(Value::Function(search))
}

/// The start of a search. A negative one counts from the end.
fn start_of(start: Number, len: usize) -> usize {
    let (start, len) = (start as i64, len as i64);
    let start = if start < 0 { (len + start).max(0) } else { (start - 1).max(0) };
    start.min(len) as usize
}

fn find(lua: &Lua, arguments: &Arguments<'_>, wants_ends: bool) -> Results {
    let (text, pattern) = (arguments.text(lua, 1)?, arguments.text(lua, 2)?);
    let start = start_of(arguments.number_or(lua, 3, 1.0)?, text.len());
    let is_plain = match arguments.all.get(3) {
        None | Some(Argument::Other(Value::Nil | Value::Boolean(false))) => {
            !pattern.iter().any(|byte| SPECIAL.contains(byte))
        }
        Some(_) => true,
    };
    if wants_ends && is_plain {
        let at = position(&text[start..], &pattern, arguments.budget)?;
        let ends = at.map(|at| [start + at + 1, start + at + pattern.len()]);
        return Ok(match ends {
            None => std::iter::once(Value::Nil).collect(),
            Some(ends) => ends.into_iter().map(|end| Value::Number(end as Number)).collect(),
        });
    }
    let found = Pattern::new(&pattern, true, arguments.budget).search(&text, start)?;
    ends_and_captures(lua, &text, found, wants_ends)
}

/// Where `part` first occurs in `text`.
fn position(text: &[u8], part: &[u8], budget: &Budget) -> Result<Option<usize>, Spent> {
    let Some((first, rest)) = part.split_first() else { return Ok(Some(0)) };
    let mut from = 0;
    while let Some(at) = text[from..].iter().position(|byte| byte == first) {
        budget.spend_bytes(STEP_LEN_BYTES + rest.len())?;
        if text[from + at + 1..].starts_with(rest) {
            return Ok(Some(from + at));
        }
        from += at + 1;
    }
    Ok(None)
}

/// The first and last position of a match if `wants_ends`, and its captures. Without captures, `match` and the
/// iterators return the whole match.
fn ends_and_captures(lua: &Lua, text: &Bytes, found: Option<Found>, wants_ends: bool) -> Results {
    let Some(found) = found else { return one(Value::Nil) };
    let mut values = Variadic::new();
    if wants_ends {
        values.extend([found.start + 1, found.end].map(|end| Value::Number(end as Number)));
    }
    let count = if wants_ends { found.captures.len() } else { found.captures.len().max(1) };
    for index in 0..count {
        values.push(capture(lua, text, &found, index)?);
    }
    Ok(values)
}

fn capture(lua: &Lua, text: &Bytes, found: &Found, index: usize) -> Result<Value, Raised> {
    Ok(match found.capture(index)? {
        Ok(range) => Value::String(lua.create_string(&text[range])?),
        Err(position) => Value::Number(position as Number),
    })
}

/// `string.gsub` with a text. Returns the result and the number of matches.
fn substitute(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    let (text, pattern, by) = (arguments.text(lua, 1)?, arguments.text(lua, 2)?, arguments.text(lua, 3)?);
    let max = arguments.number_or(lua, 4, (text.len() + 1) as Number)? as i64;
    let pattern = Pattern::new(&pattern, true, arguments.budget);
    let (mut out, mut at, mut count) = (Vec::new(), 0, 0);
    while count < max {
        let Some(found) = pattern.search(&text, at)? else { break };
        count += 1;
        out.extend_from_slice(&text[at..found.start]);
        put_replacement(&mut out, &text, &found, &by)?;
        at = found.end;
        if found.end == found.start {
            let Some(next) = text.get(at) else { break };
            out.push(*next);
            at += 1;
        }
        if pattern.is_anchored() {
            break;
        }
    }
    out.extend_from_slice(&text[at..]);
    check_len(out.len())?;
    arguments.budget.spend_bytes(out.len())?;
    Ok([Value::String(lua.create_string(out)?), Value::Number(count as Number)].into_iter().collect())
}

/// Appends `by`, in which `%0` to `%9` stand for the match and its captures.
fn put_replacement(out: &mut Vec<u8>, text: &[u8], found: &Found, by: &[u8]) -> Result<(), Raised> {
    let mut rest = by.iter();
    while let Some(byte) = rest.next() {
        check_len(out.len())?;
        match byte {
            b'%' => match rest.next() {
                Some(b'0') => out.extend_from_slice(&text[found.start..found.end]),
                Some(digit @ b'1'..=b'9') => match found.capture(usize::from(digit - b'1'))? {
                    Ok(range) => out.extend_from_slice(&text[range]),
                    Err(position) => out.extend_from_slice(position.to_string().as_bytes()),
                },
                other => out.push(*other.unwrap_or(&0)),
            },
            _ => out.push(*byte),
        }
    }
    Ok(())
}

/// `string.rep`.
fn repeat(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    let (text, count) = (arguments.text(lua, 1)?, arguments.number(lua, 2)?);
    let count = count.max(0.0) as usize;
    let len = text.len().saturating_mul(count);
    check_len(len)?;
    arguments.budget.spend_bytes(len)?;
    let count = if text.is_empty() { 0 } else { count };
    one(Value::String(lua.create_string(text.repeat(count))?))
}
