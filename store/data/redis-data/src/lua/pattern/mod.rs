//! Lua's functions for strings that can take long, above all those that search with patterns.
//!
//! **Problem.** Lua's own implementation calls itself for each part of a pattern, and tries all
//! combinations. So a single call can overflow the stack or run for years, and the interpreter
//! cannot interrupt it. **Idea.** This implementation counts its depth, and what it reads.
//! `sandbox.lua` adds `gmatch` and `gsub`, which call functions of scripts.

mod matcher;

use crate::lua::budget::{Budget, STEP_LEN_BYTES, Spent};
use crate::lua::native::{Argument, Arguments, Raised, Results, add, check_len, one};
use matcher::{Found, Pattern};
use mlua::{Lua, LuaString, Number, Table, Value, Variadic};

/// A pattern without these characters is plain text.
const SPECIAL: &[u8] = b"^$*+?.([%-";

pub(crate) fn table(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    add(lua, &table, "find", |lua, arguments| find(lua, arguments, true))?;
    add(lua, &table, "match", |lua, arguments| find(lua, arguments, false))?;
    add(lua, &table, "rep", repeat)?;
    add(lua, &table, "gsub", |lua, arguments| above(substitute(lua, arguments)))?;
    add(lua, &table, "gmatch", |lua, arguments| above(text_and_pattern(lua, arguments)))?;
    table.raw_set("search", searcher(lua)?)?;
    for (name, change) in [
        ("lower", <[u8]>::make_ascii_lowercase as fn(&mut [u8])),
        ("upper", <[u8]>::make_ascii_uppercase),
        ("reverse", <[u8]>::reverse),
    ] {
        add(lua, &table, name, move |lua, arguments| {
            let mut text = arguments.text(lua, 1)?.to_vec();
            change(&mut text);
            one(Value::String(lua.create_string(text)?))
        })?;
    }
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

/// The first two arguments as strings.
fn text_and_pattern(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    let string = |place| Ok(Value::String(lua.create_string(arguments.text(lua, place)?)?));
    [1, 2].into_iter().map(string).collect()
}

/// A function that finds the first match from a position on. If its last argument is true, `^`
/// anchors the pattern. It is called for each match, so it does not copy the text.
fn searcher(lua: &Lua) -> mlua::Result<mlua::Function> {
    let budget = Budget::of(lua);
    lua.create_function(
        move |lua, (text, pattern, start, can_be_anchored): (LuaString, LuaString, usize, bool)| {
            let text = text.as_bytes();
            let pattern = pattern.as_bytes();
            budget.spend_bytes(pattern.len())?;
            let found = Pattern::new(&pattern, can_be_anchored, &budget).search(&text, start - 1);
            let results = found
                .map_err(Raised::from)
                .and_then(|found| ends_and_captures(lua, &text, found, true));
            above(results).map_err(|raised| raised.into_error(lua))
        },
    )
}

/// The start of a search. A negative one counts from the end.
fn start_of(start: Number, len: usize) -> usize {
    let start = start as i64;
    let len = len as i64;
    let start = if start < 0 { (len + start).max(0) } else { (start - 1).max(0) };
    start.min(len) as usize
}

fn find(lua: &Lua, arguments: &Arguments<'_>, wants_ends: bool) -> Results {
    let text = arguments.text(lua, 1)?;
    let pattern = arguments.text(lua, 2)?;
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

/// The first and last position of a match if `wants_ends`, and its captures. Without captures,
/// `match` and the iterators return the whole match.
fn ends_and_captures(lua: &Lua, text: &[u8], found: Option<Found>, wants_ends: bool) -> Results {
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

fn capture(lua: &Lua, text: &[u8], found: &Found, index: usize) -> Result<Value, Raised> {
    Ok(match found.capture(index)? {
        Ok(range) => Value::String(lua.create_string(&text[range])?),
        Err(position) => Value::Number(position as Number),
    })
}

/// `string.gsub` with a text. Returns the result and the number of matches.
fn substitute(lua: &Lua, arguments: &Arguments<'_>) -> Results {
    let text = arguments.text(lua, 1)?;
    let pattern = arguments.text(lua, 2)?;
    let by = arguments.text(lua, 3)?;
    let max = arguments.number_or(lua, 4, (text.len() + 1) as Number)? as i64;
    let pattern = Pattern::new(&pattern, true, arguments.budget);
    let mut out = Vec::new();
    let mut at = 0;
    let mut count = 0;
    while count < max {
        let Some(found) = pattern.search(&text, at)? else { break };
        count += 1;
        // The result does not grow if the replacement consists of empty captures.
        arguments.budget.spend_bytes(by.len())?;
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
    Ok([Value::String(lua.create_string(out)?), Value::Number(count as Number)]
        .into_iter()
        .collect())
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
    let text = arguments.text(lua, 1)?;
    let count = arguments.number(lua, 2)?;
    let count = count.max(0.0) as usize;
    let len = text.len().saturating_mul(count);
    check_len(len)?;
    arguments.budget.spend_bytes(len)?;
    let count = if text.is_empty() { 0 } else { count };
    one(Value::String(lua.create_string(text.repeat(count))?))
}
