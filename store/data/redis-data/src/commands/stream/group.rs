//! `XGROUP`: creates, changes and removes groups of consumers.

use super::arguments::{any_id, id};
use super::read_arguments::LAST;
use super::{change_group, naming};
use crate::argument::{integer, is, printed};
use crate::context::Edit;
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::limits::request_budget::STEP_LEN_BYTES;
use crate::spec::CommandResult;
use crate::value::{
    GroupChange, GroupPosition, Stream, StreamChange, StreamCounters, StreamGroup, StreamId,
};
use bytes::Bytes;
use quorate_resp::Reply;

/// How much of an unknown subcommand its error repeats.
const REPEATED_LEN_MAX_BYTES: usize = 128;
/// A consumer that polls an empty stream causes at most one write in this time.
const SEEN_INTERVAL_MS: i64 = 100;
const NO_STREAM: Failure = Failure::fixed(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM \
     option to create an empty stream automatically.",
);

/// The subcommands with their numbers of arguments after the name.
const SUBCOMMANDS: [(&str, usize, usize); 6] = [
    ("create", 3, usize::MAX),
    ("createconsumer", 3, 3),
    ("delconsumer", 3, 3),
    ("destroy", 2, 2),
    ("help", 0, 0),
    ("setid", 3, usize::MAX),
];

/// Finds a subcommand and checks the number of its arguments.
pub(super) fn subcommand(
    arguments: &[Bytes],
    all: &[(&'static str, usize, usize)],
) -> Result<&'static str, Failure> {
    let container = &arguments[0];
    let arg = &arguments[1];
    let container = String::from_utf8_lossy(container).to_lowercase();
    let Some((name, least, most)) = all.iter().find(|(name, ..)| is(arg, name)) else {
        let shown = printed(arg, REPEATED_LEN_MAX_BYTES);
        let end = format!("'. Try {} HELP.", container.to_uppercase());
        return Err(Failure::made([b"ERR unknown subcommand '", shown, end.as_bytes()].concat()));
    };
    if !(*least..=*most).contains(&(arguments.len() - 2)) {
        return Err(Failure::wrong_count(&format!("{container}|{name}")));
    }
    Ok(name)
}

/// The error for options that a subcommand does not have.
pub(super) fn unknown_options(arguments: &[Bytes]) -> Failure {
    let container = String::from_utf8_lossy(&arguments[0]).to_uppercase();
    let start = b"ERR unknown subcommand or wrong number of arguments for '";
    let shown = printed(&arguments[1], REPEATED_LEN_MAX_BYTES);
    Failure::made([start, shown, format!("'. Try {container} HELP.").as_bytes()].concat())
}

/// The options of `CREATE` and `SETID`.
struct Options {
    creates_stream: bool,
    read: Option<u64>,
}

impl Options {
    fn parse(arguments: &[Bytes], creates: bool) -> Result<Options, Failure> {
        let mut options = Options { creates_stream: false, read: None };
        let mut args = arguments[5..].iter();
        while let Some(arg) = args.next() {
            if creates && is(arg, "mkstream") {
                options.creates_stream = true;
            } else if let Some(value) = args.next().filter(|_| is(arg, "entriesread")) {
                options.read = match integer(value)? {
                    -1 => None,
                    read => Some(u64::try_from(read).map_err(|_| {
                        Failure::fixed("ERR value for ENTRIESREAD must be positive or -1")
                    })?),
                };
            } else {
                return Err(unknown_options(arguments));
            }
        }
        Ok(options)
    }
}

pub(crate) fn xgroup(edit: &mut Edit<'_>) -> CommandResult {
    let name = subcommand(edit.arguments, &SUBCOMMANDS)?;
    if name == "help" {
        return Ok(Reply::Array(HELP.iter().map(|line| Reply::Status((*line).into())).collect()));
    }

    let takes_options = ["create", "setid"].contains(&name);
    let mut options = if takes_options {
        Options::parse(edit.arguments, name == "create")?
    } else {
        Options { creates_stream: false, read: None }
    };

    let key = edit.argument(2).clone();
    let group = edit.argument(3).clone();
    let view = edit.view();
    let stream = view.stream(&key)?;
    if stream.is_none() && !options.creates_stream {
        return Err(NO_STREAM);
    }

    // A group cannot have read more entries than the stream ever had.
    options.read =
        options.read.map(|read| read.min(stream.map_or(0, |stream| stream.counters().added)));
    let known = stream.and_then(|stream| stream.group(&group));
    if known.is_none() && !["create", "destroy"].contains(&name) {
        return Err(naming(
            ["NOGROUP No such consumer group '", "' for key name '", "'"],
            [&group, &key],
        ));
    }

    match name {
        "create" => create(edit, &key, &group, &options),
        "setid" => {
            let last = match edit.argument(4) {
                text if text == LAST => {
                    stream.map_or(StreamId::MIN, |stream| stream.counters().last)
                }
                text => any_id(text, 0)?,
            };
            let position = GroupPosition { last, read: options.read };
            change_group(edit, &key, &group, GroupChange::SetPosition(position));
            Ok(Reply::OK)
        }
        "destroy" => {
            let is_there = known.is_some();
            edit.budget().remove(known.map_or(0, StreamGroup::pending_len))?;
            change_group(edit, &key, &group, GroupChange::Remove);
            Ok(Reply::flag(is_there))
        }
        "createconsumer" => {
            let consumer = edit.argument(4);
            let known = known.expect("the group was found");
            let is_new = known.consumer(consumer).is_none();
            if is_new {
                see(edit, &key, &group, consumer)?;
            }
            Ok(Reply::flag(is_new))
        }
        _ => {
            let consumer = edit.argument(4).clone();
            // Its entries are among those of all consumers.
            let pending = known.map_or(0, StreamGroup::pending_len);
            edit.budget().read(pending.saturating_mul(STEP_LEN_BYTES + consumer.len()))?;
            Ok(Reply::count(change_group(
                edit,
                &key,
                &group,
                GroupChange::RemoveConsumer { consumer },
            )))
        }
    }
}

/// Creates a consumer of an existing group, or notes that it has asked for entries and got none.
pub(super) fn see(
    edit: &mut Edit<'_>,
    key: &Bytes,
    name: &Bytes,
    consumer: &Bytes,
) -> Result<(), Failure> {
    let now_ms = edit.now.0;
    let Some(group) = edit.view().stream(key)?.and_then(|stream| stream.group(name)) else {
        return Ok(());
    };
    if group
        .consumer(consumer)
        .is_none_or(|known| now_ms.saturating_sub(known.seen_ms) >= SEEN_INTERVAL_MS)
    {
        let consumer = consumer.clone();
        let position = group.position();
        let entries = Vec::new();
        let change = GroupChange::Deliver { consumer, now_ms, is_active: false, position, entries };
        change_group(edit, key, name, change);
    }
    Ok(())
}

fn create(edit: &mut Edit<'_>, key: &Bytes, group: &Bytes, options: &Options) -> CommandResult {
    let stream = edit.view().stream(key)?;
    let last = match edit.argument(4) {
        text if text == LAST => stream.map_or(StreamId::MIN, |stream| stream.counters().last),
        text => id(text, 0)?,
    };
    let is_known = |stream: &Stream| stream.group(group).map(StreamGroup::position).is_some();
    if stream.is_some_and(is_known) {
        return Err(Failure::fixed("BUSYGROUP Consumer Group name already exists"));
    }
    if stream.is_none() {
        let change = StreamChange::SetCounters(StreamCounters::default());
        edit.make(Change::Stream { key: key.clone(), change });
    }
    let position = GroupPosition { last, read: options.read };
    change_group(edit, key, group, GroupChange::SetPosition(position));
    Ok(Reply::OK)
}

const HELP: [&str; 13] = [
    "XGROUP <subcommand> [argument ...]. Subcommands are:",
    "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "    Create a group that reads the entries after this one. MKSTREAM also creates the stream.",
    "CREATECONSUMER <key> <group> <consumer>",
    "    Create a consumer. Reading does this, too.",
    "DELCONSUMER <key> <group> <consumer>",
    "    Remove a consumer with the entries that it has not acknowledged.",
    "DESTROY <key> <group>",
    "    Remove a group.",
    "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
    "    Let the group continue after this entry.",
    "HELP",
    "    This text.",
];
