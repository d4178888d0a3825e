//! `OBJECT`: how Redis would store a value, and how the key is used. `MEMORY USAGE`: how much
//! memory it needs.

use crate::argument::{integer, is, printed};
use crate::context::View;
use crate::databases::keys::memory_bytes;
use crate::databases::usage::Measure;
use crate::failure::Failure;
use crate::spec::CommandResult;
use bytes::Bytes;
use quorate_resp::Reply;

/// How much of an unknown subcommand its error repeats.
const REPEATED_LEN_MAX_BYTES: usize = 128;

pub(crate) fn object(view: &View<'_>) -> CommandResult {
    let arg = view.argument(1);
    let known = ["encoding", "refcount", "freq", "idletime"];
    let Some(name) = known.into_iter().find(|name| is(arg, name)) else {
        let shown = printed(arg, REPEATED_LEN_MAX_BYTES);
        let parts = [b"ERR unknown subcommand '", shown, b"'. Try OBJECT HELP."];
        return Err(Failure::made(parts.concat()));
    };
    if view.count() != 3 {
        return Err(Failure::wrong_count(&format!("object|{name}")));
    }
    let Some(entry) = view.peek(view.argument(2)) else { return Ok(Reply::Null) };
    let uses = view.dataset.state().uses();
    let counts_uses = uses.measure == Measure::Frequency;
    match name {
        "encoding" => {
            if let crate::value::Value::List(list) = entry.value {
                view.budget().spend(list.len().min(crate::value::List::MEASURED_MAX))?;
            }
            Ok(Reply::Bulk(Bytes::from_static(entry.value.encoding().as_bytes())))
        }
        "refcount" => Ok(Reply::Integer(1)),
        "idletime" if !counts_uses => Ok(Reply::count((uses.idle_s(&entry.record.usage)) as usize)),
        "idletime" => Err(Failure::fixed(
            "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching \
             between policies at runtime LRU and LFU data will take some time to adjust.",
        )),
        _ if counts_uses => Ok(Reply::Integer(uses.frequency(&entry.record.usage).into())),
        _ => Err(Failure::fixed(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
             switching between policies at runtime LRU and LFU data will take some time to adjust.",
        )),
    }
}

pub(crate) fn memory(view: &View<'_>) -> CommandResult {
    let arg = view.argument(1);
    if !is(arg, "usage") {
        let shown = printed(arg, REPEATED_LEN_MAX_BYTES);
        let parts = [b"ERR unknown subcommand '", shown, b"'. Only MEMORY USAGE is available."];
        return Err(Failure::made(parts.concat()));
    }
    match &view.arguments[2..] {
        [] => return Err(Failure::wrong_count("memory|usage")),
        [_] => {}
        // The size is known without samples.
        [_, option, count] if is(option, "samples") => {
            if integer(count)? < 0 {
                return Err(Failure::SYNTAX);
            }
        }
        _ => return Err(Failure::SYNTAX),
    }
    let key = view.argument(2);
    Ok(view.peek(key).map_or(Reply::Null, |entry| Reply::count(memory_bytes(&entry.record.body))))
}
