//! `FUNCTION` and `FCALL`.
//!
//! The text of each library is a string in a database that clients cannot select. So libraries are
//! replicated, stored and undone like all data, and survive `FLUSHALL`. The leader loads them into
//! its interpreter when they have changed.

use crate::argument::{integer, is, printed};
use crate::command::ResourceLimit;
use crate::context::Edit;
use crate::databases::effect::{Change, Expiry};
use crate::dataset::Dataset;
use crate::execution::script::{self, Rules};
use crate::execution::stored_scripts::COMPILE_STEPS;
use crate::failure::{Failure, known};
use crate::limits::write_limits::ENTRY_LEN_MAX_BYTES;
use crate::lua::{FunctionInfo, Libraries, Library, ScriptArguments};
use crate::rights::Rights;
use crate::spec::CommandResult;
use crate::value::StringEncoding;
use bytes::Bytes;
use quorate_resp::{Reply, glob_matches};
use std::sync::Arc;

/// How much of an unknown subcommand its error repeats.
const REPEATED_LEN_MAX_BYTES: usize = 128;
/// About how many elements describe a library or a function.
const DESCRIPTION_ELEMENTS: usize = 8;

/// `FCALL`, or `FCALL_RO` if it may only read.
pub(crate) fn call(
    edit: &mut Edit<'_>,
    must_only_read: bool,
    resource_limit: Option<ResourceLimit>,
    rights: Option<&Arc<Rights>>,
) -> CommandResult {
    let name = edit.argument(1);
    let info =
        edit.dataset.libraries().find(name).ok_or(Failure::fixed("ERR Function not found"))?;
    let rules = Rules {
        only_reads: must_only_read || info.only_reads(),
        resource_limit: resource_limit.filter(|_| !info.allows_growth()),
        rights: rights.cloned(),
    };
    let only_reads = info.only_reads();
    let rest = &edit.arguments[3..];
    let keys =
        integer(edit.argument(2)).map_err(|_| Failure::fixed("ERR Bad number of keys provided"))?;
    let (keys, arguments) = script::split_keys(keys, rest)?;
    if must_only_read && !only_reads {
        return Err(Failure::fixed(
            "ERR Can not execute a script with write flag using *_ro command.",
        ));
    }
    if let Some(resource_limit) = rules.resource_limit.filter(|_| !only_reads) {
        return Ok(resource_limit.refusal());
    }
    script::charge_copies(edit)?;
    let mut seeds = edit.view().rng();
    let call = ScriptArguments { keys, arguments, seed: seeds.next_u64() };
    let ran = script::run(edit, keys, seeds, rules, |interpreter, host| {
        interpreter.call(name, &call, host)
    });
    Ok(ran.unwrap_or_else(|refusal| refusal))
}

/// `FUNCTION`: loads, lists and removes libraries.
pub(crate) fn manage(edit: &mut Edit<'_>, resource_limit: Option<ResourceLimit>) -> CommandResult {
    let arg = edit.argument(1);
    let rest = &edit.arguments[2..];
    let known = [
        ("delete", 1..=1),
        ("dump", 0..=0),
        ("flush", 0..=usize::MAX),
        ("help", 0..=0),
        ("kill", 0..=0),
        ("list", 0..=usize::MAX),
        ("load", 1..=usize::MAX),
        ("restore", 1..=usize::MAX),
        ("stats", 0..=0),
    ];
    let Some((name, counts)) = known.into_iter().find(|(name, _)| is(arg, name)) else {
        let shown = printed(arg, REPEATED_LEN_MAX_BYTES);
        return Err(Failure::made(
            [b"ERR unknown subcommand '", shown, b"'. Try FUNCTION HELP."].concat(),
        ));
    };
    if !counts.contains(&rest.len()) {
        return Err(Failure::wrong_count(&format!("function|{name}")));
    }

    let adds = name == "load" || name == "restore";
    if let Some(resource_limit) = resource_limit.filter(|_| adds) {
        return Ok(resource_limit.refusal());
    }
    if adds {
        let len_bytes = rest.iter().map(Bytes::len).sum::<usize>();
        edit.reserve(len_bytes)?;
        edit.budget().spend(script::INTERPRETER_STEPS + COMPILE_STEPS * len_bytes)?;
    }
    if matches!(name, "dump" | "restore") {
        edit.budget()
            .allocate(edit.dataset.library_codes().iter().map(|code| 2 * code.len()).sum())?;
    }
    let parts = |library: &Library| 1 + library.functions().len();
    if matches!(name, "list" | "stats") {
        let count = edit.dataset.libraries().all().map(parts).sum::<usize>();
        edit.budget().allocate_elements(DESCRIPTION_ELEMENTS * count)?;
    }

    match name {
        "load" => load(edit, rest),
        "dump" => dump(edit.dataset),
        "restore" => restore(edit, rest),
        "delete" => {
            let library = edit.dataset.library_database();
            let is_gone = edit.make_in(library, Change::Delete { key: rest[0].clone() }).changed;
            if is_gone { Ok(Reply::OK) } else { Err(Failure::fixed(known::NO_LIBRARY)) }
        }
        "flush"
            if rest.len() <= 1 && rest.iter().all(|mode| is(mode, "async") || is(mode, "sync")) =>
        {
            flush(edit);
            Ok(Reply::OK)
        }
        "flush" if rest.len() > 1 => Err(wrong_use(edit)),
        "flush" => Err(Failure::fixed("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")),
        "list" => list(edit, rest),
        "stats" => Ok(stats(edit)),
        "kill" => Err(Failure::fixed("NOTBUSY No scripts in execution right now.")),
        _ => Ok(Reply::Array(
            HELP.iter().map(|line| Reply::Status(Bytes::from_static(line.as_bytes()))).collect(),
        )),
    }
}

fn wrong_use(edit: &Edit<'_>) -> Failure {
    let shown = printed(edit.argument(1), REPEATED_LEN_MAX_BYTES);
    let start = b"ERR unknown subcommand or wrong number of arguments for '";
    Failure::made([start, shown, b"'. Try FUNCTION HELP."].concat())
}

fn load(edit: &mut Edit<'_>, arguments: &[Bytes]) -> CommandResult {
    let (code, options) = arguments.split_last().expect("the number of arguments was checked");
    if let Some(other) = options.iter().find(|option| !is(option, "replace")) {
        return Err(Failure::made([b"ERR Unknown option given: ", &other[..]].concat()));
    }
    let name = match Libraries::name_of(code) {
        Ok(name) => name,
        Err(error) => return Ok(error),
    };
    // This also loads what is in the database, so that no function gets the name of another one.
    let exists = edit.dataset.libraries().all().any(|library| library.name == name);
    if options.is_empty() && exists {
        return Err(Failure::made(format!("ERR Library '{name}' already exists").into_bytes()));
    }
    if let Err(error) = edit.dataset.interpreter().load(code) {
        return Ok(error);
    }
    put(edit, &name, code);
    Ok(Reply::Bulk(name.into()))
}

fn put(edit: &mut Edit<'_>, name: &str, code: &Bytes) {
    let key = Bytes::copy_from_slice(name.as_bytes());
    let value = Bytes::copy_from_slice(code);
    let change =
        Change::PutString { key, value, encoding: StringEncoding::Auto, expiry: Expiry::Never };
    edit.make_in(edit.dataset.library_database(), change);
}

/// Removes all libraries.
fn flush(edit: &mut Edit<'_>) {
    edit.make_in(edit.dataset.library_database(), Change::Flush);
}

fn dump(dataset: &Dataset) -> CommandResult {
    let mut writer = crate::rdb::Writer::of_value(Vec::new());
    let written = dataset.library_codes().into_iter().try_for_each(|code| writer.function(&code));
    let dumped = written.and_then(|()| writer.finish());
    let (dumped, _) = dumped.map_err(|error| Failure::made(format!("ERR {error}")))?;
    Ok(Reply::Bulk(dumped.into()))
}

fn restore(edit: &mut Edit<'_>, arguments: &[Bytes]) -> CommandResult {
    let (replaces, flushes) = match arguments {
        [_] => (false, false),
        [_, policy] if is(policy, "append") => (false, false),
        [_, policy] if is(policy, "replace") => (true, false),
        [_, policy] if is(policy, "flush") => (true, true),
        [_, _] => {
            return Err(Failure::fixed(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
        _ => return Err(wrong_use(edit)),
    };

    let codes =
        crate::rdb::functions(&arguments[0], ENTRY_LEN_MAX_BYTES).map_err(|error| match error {
            crate::rdb::ReadError::Damaged { .. } => {
                Failure::fixed("ERR given type is not a function")
            }
            _ => Failure::fixed("ERR DUMP payload version or checksum are wrong"),
        })?;

    // All of them are loaded elsewhere first, so that nothing changes if one is refused.
    let mut libraries = edit.dataset.libraries().clone();
    if !flushes {
        let before: Vec<Bytes> = edit.dataset.library_codes();
        libraries.keep(before.iter());
    }
    let mut names = Vec::with_capacity(codes.len());
    for code in &codes {
        let name = match Libraries::name_of(code) {
            Ok(name) => name,
            Err(error) => return Ok(error),
        };
        if !replaces && libraries.all().any(|library| library.name == name) {
            return Err(Failure::made(format!("ERR Library {name} already exists")));
        }
        if let Err(error) = libraries.load(code) {
            return Ok(error);
        }
        names.push(name);
    }

    if flushes {
        flush(edit);
    }
    for (name, code) in names.iter().zip(&codes) {
        put(edit, name, code);
    }
    Ok(Reply::OK)
}

fn list(edit: &mut Edit<'_>, arguments: &[Bytes]) -> CommandResult {
    let mut pattern = None;
    let mut has_code = false;
    let mut args = arguments.iter();
    while let Some(arg) = args.next() {
        if is(arg, "withcode") && !has_code {
            has_code = true;
        } else if is(arg, "libraryname") && pattern.is_none() {
            pattern =
                Some(args.next().ok_or(Failure::fixed("ERR library name argument was not given"))?);
        } else {
            return Err(Failure::made([b"ERR Unknown argument ", &arg[..]].concat()));
        }
    }
    let is_wanted = |library: &&Library| {
        pattern.is_none_or(|pattern| glob_matches(pattern, library.name.as_bytes()))
    };
    let libraries = edit.dataset.libraries().all().filter(is_wanted);
    Ok(Reply::Array(libraries.map(|library| described(library, has_code)).collect()))
}

fn described(library: &Library, has_code: bool) -> Reply {
    let function = |info: &FunctionInfo| {
        let flags =
            info.flags.iter().map(|flag| Reply::Status(Bytes::from_static(flag.as_bytes())));
        Reply::Map(vec![
            (Reply::text("name"), Reply::Bulk(info.name.clone().into())),
            (Reply::text("description"), info.description.clone().into()),
            (Reply::text("flags"), Reply::Set(flags.collect())),
        ])
    };
    let mut fields = vec![
        (Reply::text("library_name"), Reply::Bulk(library.name.clone().into())),
        (Reply::text("engine"), Reply::text("LUA")),
        (Reply::text("functions"), Reply::Array(library.functions().map(function).collect())),
    ];
    if has_code {
        fields.push((Reply::text("library_code"), Reply::Bulk(library.code.clone())));
    }
    Reply::Map(fields)
}

fn stats(edit: &mut Edit<'_>) -> Reply {
    let libraries = edit.dataset.libraries();
    let functions = libraries.all().map(|library| library.functions().len()).sum();
    let engine = Reply::Map(vec![
        (Reply::text("libraries_count"), Reply::count(libraries.all().len())),
        (Reply::text("functions_count"), Reply::count(functions)),
    ]);
    Reply::Map(vec![
        (Reply::text("running_script"), Reply::Null),
        (Reply::text("engines"), Reply::Map(vec![(Reply::text("LUA"), engine)])),
    ])
}

const HELP: [&str; 19] = [
    "FUNCTION <subcommand> [argument ...]. Subcommands are:",
    "DELETE <library name>",
    "    Delete a library.",
    "DUMP",
    "    All libraries in the format of RESTORE.",
    "FLUSH [ASYNC|SYNC]",
    "    Delete all libraries.",
    "KILL",
    "    Stop the running function and undo its changes.",
    "LIST [LIBRARYNAME pattern] [WITHCODE]",
    "    List the libraries and their functions.",
    "LOAD [REPLACE] <code>",
    "    Add a library.",
    "RESTORE <payload> [FLUSH|APPEND|REPLACE]",
    "    Add the libraries that DUMP returned.",
    "STATS",
    "    The number of libraries and functions.",
    "HELP",
    "    This text.",
];
