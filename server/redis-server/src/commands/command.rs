//! `COMMAND`: lists the data commands and the server commands.

use super::manual::{self, Entry};
use super::{is, syntax_error};
use crate::server_command::ServerCommand;
use bytes::Bytes;
use quorate_resp::Reply;

/// How many commands one request can name. There are fewer.
const NAMES_MAX: usize = 512;
/// Categories in Redis' order.
pub(crate) const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
    "stream",
];

/// A command from either table.
struct Row {
    name: &'static str,
    arity: i8,
    flags: Vec<&'static str>,
    /// First, last, step.
    keys: (i8, i8, i8),
}

impl Row {
    fn own(own: &'static ServerCommand) -> Row {
        let keys = match own.name {
            "watch" | "ssubscribe" | "sunsubscribe" => (1, -1, 1),
            "spublish" => (1, 1, 1),
            _ => (0, 0, 0),
        };
        Row { name: own.name, arity: own.arity, flags: own.flag_names().collect(), keys }
    }

    fn data(spec: &'static quorate_redis_data::Spec) -> Row {
        Row {
            name: spec.name,
            arity: spec.arity,
            flags: spec.flag_names().collect(),
            keys: spec.key_range(),
        }
    }

    /// The categories that follow from its flags, and those in the manual.
    fn categories(&self) -> impl Iterator<Item = &'static str> {
        let has = |flag| self.flags.contains(&flag);
        let own: Vec<_> =
            manual::entry(self.name).map(Entry::categories).into_iter().flatten().collect();
        CATEGORIES.into_iter().filter(move |category| {
            own.contains(category)
                || match *category {
                    "read" => has("readonly") && !own.contains(&"scripting"),
                    "slow" => !has("fast"),
                    "dangerous" => has("admin"),
                    "write" | "pubsub" | "admin" | "fast" | "blocking" => has(category),
                    _ => false,
                }
        })
    }
}

/// Both tables. The caller passes the server commands, because their table refers to functions in
/// this module.
struct CommandTables(&'static [ServerCommand]);

impl CommandTables {
    /// All commands, including subcommands.
    fn all(&self) -> impl Iterator<Item = Row> {
        quorate_redis_data::commands().iter().map(Row::data).chain(self.0.iter().map(Row::own))
    }

    fn find(&self, name: &[u8]) -> Option<Row> {
        let name = name.to_ascii_lowercase();
        self.all().find(|row| row.name.as_bytes() == name)
    }

    /// The subcommands of a command.
    fn below(&self, name: &'static str) -> impl Iterator<Item = Row> {
        let is_below = move |row: &Row| {
            row.name.split_once('|').is_some_and(|(container, _)| container == name)
        };
        self.all().filter(is_below)
    }

    fn info(&self, row: &Row) -> Reply {
        let (first, last, step) = row.keys;
        let entry = manual::entry(row.name);
        let status = |text: &str| Reply::Status(text.to_owned().into());
        let categories = row.categories().map(|name| status(&format!("@{name}")));
        let hints = entry.map_or(&[][..], |entry| &entry.hints);
        Reply::Array(vec![
            Reply::text(row.name),
            Reply::Integer(row.arity.into()),
            Reply::Set(row.flags.iter().map(|flag| status(flag)).collect()),
            Reply::Integer(first.into()),
            Reply::Integer(last.into()),
            Reply::Integer(step.into()),
            Reply::Set(categories.collect()),
            Reply::Set(hints.iter().map(|hint| Reply::text(hint)).collect()),
            entry.map_or(Reply::Set(Vec::new()), Entry::key_specifications),
            Reply::Set(self.below(row.name).map(|row| self.info(&row)).collect()),
        ])
    }

    fn docs(&self, row: &Row) -> (Reply, Reply) {
        let mut docs = manual::entry(row.name).map(Entry::docs).unwrap_or_default();
        let below: Vec<_> = self.below(row.name).map(|row| self.docs(&row)).collect();
        if !below.is_empty() {
            docs.push((Reply::text("subcommands"), Reply::Map(below)));
        }
        (Reply::text(row.name), Reply::Map(docs))
    }

    /// `COMMAND` and its subcommands.
    fn respond(&self, arguments: &[Bytes]) -> Reply {
        let is_whole = |row: &Row| !row.name.contains('|');
        let names = arguments.get(2..).unwrap_or_default();
        let subcommand = arguments.get(1).map(|name| name.to_ascii_lowercase()).unwrap_or_default();
        match &subcommand[..] {
            b"count" => Reply::count(self.all().filter(is_whole).count()),
            b"list" => self.list(names),
            b"getkeys" => self.keys(names),
            // The description of a command is hundreds of times as long as its name.
            _ if names.len() > NAMES_MAX => {
                Reply::error("ERR too many command names: leave them out to get all")
            }
            b"docs" if names.is_empty() => {
                Reply::Map(self.all().filter(is_whole).map(|row| self.docs(&row)).collect())
            }
            b"docs" => Reply::Map(
                names
                    .iter()
                    .filter_map(|name| self.find(name))
                    .map(|row| self.docs(&row))
                    .collect(),
            ),
            _ if names.is_empty() => {
                Reply::Array(self.all().filter(is_whole).map(|row| self.info(&row)).collect())
            }
            _ => {
                let info =
                    |name: &Bytes| self.find(name).map_or(Reply::Null, |row| self.info(&row));
                Reply::Array(names.iter().map(info).collect())
            }
        }
    }

    fn list(&self, filter: &[Bytes]) -> Reply {
        let is_chosen: Box<dyn Fn(&Row) -> bool> = match filter {
            [] => Box::new(|_| true),
            [by, kind, _] if is(by, "FILTERBY") && is(kind, "MODULE") => Box::new(|_| false),
            [by, kind, category] if is(by, "FILTERBY") && is(kind, "ACLCAT") => {
                Box::new(move |row| row.categories().any(|name| is(category, name)))
            }
            [by, kind, pattern] if is(by, "FILTERBY") && is(kind, "PATTERN") => {
                let pattern = pattern.to_ascii_lowercase();
                Box::new(move |row| quorate_resp::glob_matches(&pattern, row.name.as_bytes()))
            }
            _ => return syntax_error(),
        };
        Reply::Array(self.all().filter(is_chosen).map(|row| Reply::text(row.name)).collect())
    }

    fn keys(&self, command: &[Bytes]) -> Reply {
        let Some(spec) = quorate_redis_data::find(&command[0]) else {
            return Reply::error(match self.find(&command[0]) {
                Some(row) if row.name == "watch" => {
                    return Reply::Array(command[1..].iter().cloned().map(Reply::Bulk).collect());
                }
                Some(_) => "ERR The command has no key arguments",
                None => "ERR Invalid command specified",
            });
        };
        if quorate_redis_data::Command::new(spec, command.to_vec(), 0).is_err() {
            return Reply::error("ERR Invalid number of arguments specified for command");
        }
        let keys: Vec<_> = spec.keys(command).cloned().map(Reply::Bulk).collect();
        if keys.is_empty() && !spec.flag_names().any(|name| name == "no_mandatory_keys") {
            Reply::error("ERR The command has no key arguments")
        } else {
            Reply::Array(keys)
        }
    }

    /// The help text of a container command.
    fn help(&self, container: &str) -> Reply {
        let container = container.to_ascii_lowercase();
        let mut lines = vec![format!(
            "{} <subcommand> [argument ...]. Subcommands are:",
            container.to_uppercase()
        )];
        for row in self.all() {
            let Some((_, name)) = row.name.split_once('|').filter(|(above, _)| *above == container)
            else {
                continue;
            };
            lines.push(name.to_uppercase());
            lines.extend(manual::entry(row.name).map(|entry| format!("    {}", entry.summary)));
        }
        Reply::Array(lines.into_iter().map(|line| Reply::Status(line.into())).collect())
    }
}

pub(crate) fn respond(own: &'static [ServerCommand], arguments: &[Bytes]) -> Reply {
    CommandTables(own).respond(arguments)
}

pub(crate) fn help(own: &'static [ServerCommand], arguments: &[Bytes]) -> Reply {
    CommandTables(own).help(&String::from_utf8_lossy(&arguments[0]))
}

/// The subcommands of data commands, which no table has, with their categories besides `slow`.
const DATA_SUBCOMMANDS: [(&str, &str, &str); 8] = [
    ("function", "delete flush load restore", "write scripting"),
    ("function", "dump help kill list stats", "scripting"),
    ("memory", "doctor help malloc-stats purge stats usage", "read"),
    ("object", "encoding freq help idletime refcount", "keyspace read"),
    ("script", "exists flush help kill load show", "scripting"),
    ("xgroup", "create createconsumer delconsumer destroy setid", "write stream"),
    ("xgroup", "help", "stream"),
    ("xinfo", "consumers groups help stream", "read stream"),
];

/// All commands and subcommands, with their categories.
pub(crate) fn categorized(own: &'static [ServerCommand]) -> Vec<(String, Vec<&'static str>)> {
    let mut all: Vec<_> = CommandTables(own)
        .all()
        .map(|row| (row.name.to_owned(), row.categories().collect()))
        .collect();
    for (container, names, categories) in DATA_SUBCOMMANDS {
        all.extend(names.split(' ').map(|name| {
            (format!("{container}|{name}"), categories.split(' ').chain(["slow"]).collect())
        }));
    }
    all
}
