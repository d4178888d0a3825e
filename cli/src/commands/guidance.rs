//! Helps people to find a command: the first help, the verbs of other tools, and suggestions.

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::ffi::OsString;

/// The first help. A summary is shorter than the description of its command, so that it fits in a
/// line.
const GROUPS: [(&str, &[(&str, &str)]); 4] = [
    (
        "Start",
        &[
            ("up", "Start a cluster on this machine"),
            ("demo", "Watch a cluster work while nodes and links fail"),
            ("init", "Write the files for a cluster on several machines"),
            ("serve", "Run one node"),
        ],
    ),
    (
        "Data and services",
        &[
            ("kv", "Read, write and watch keys"),
            ("redis", "Send any Redis command"),
            ("keyspace", "Manage keyspaces and their consistency levels"),
            ("import", "Move data in from Redis, Valkey or etcd"),
            ("backup", "Back up continuously, and restore any moment"),
            ("snapshot", "Save and restore files in the formats of etcd and Redis"),
            ("saga", "Run steps over several services: all of them, or none"),
            ("service", "Run an outbox relay, a consumer, a gateway or two-phase commit"),
        ],
    ),
    (
        "Operation",
        &[
            ("status", "Show what is wrong, and how to fix it"),
            ("member", "Add, replace and remove nodes"),
            ("job", "Follow and cancel long operations"),
            ("user", "Manage users and their home keyspaces"),
            ("role", "Manage roles and their permissions"),
            ("audit", "Show who changed what"),
        ],
    ),
    (
        "Testing",
        &[
            ("sim", "Simulate a cluster under faults"),
            ("chaos", "Inject faults into your own system"),
            ("analyze", "Check a history, or find the cause of an incident in traces"),
            ("bench", "Measure throughput and latency"),
        ],
    ),
];

/// The verb for each action, and what etcdctl, toxiproxy-cli, SQL and shells call it.
pub(super) const VERBS: [(&str, &[&str]); 6] = [
    ("put", &["set"]),
    ("create", &["add"]),
    ("list", &["ls"]),
    ("show", &["inspect", "describe"]),
    ("alter", &["update", "edit"]),
    ("delete", &["del", "remove", "rm", "drop"]),
];

/// Words that people try, and that are the name of no command.
const GUESSES: [(&str, &[&str]); 7] = [
    ("analyze history", &["check"]),
    ("analyze traces", &["diagnose"]),
    ("status --check", &["doctor", "health", "check", "diagnose"]),
    ("member", &["node", "cluster"]),
    ("user", &["auth", "acl", "team"]),
    ("backup restore", &["undo"]),
    ("keyspace explain", &["plan"]),
];

/// Gives the program its first help, and lets it understand the other [`VERBS`].
pub(super) fn add(program: Command) -> Command {
    let styles = program.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let mut help = "{about}\n\n{usage-heading} {usage} [--help]\n".to_owned();
    for (title, commands) in GROUPS {
        help += &format!("\n{header}{title}:{header:#}");
        help.extend(
            commands
                .iter()
                .map(|(name, summary)| format!("\n  {literal}{name:<8}{literal:#}  {summary}")),
        );
    }
    help += "\n\nAlso: etcd (a node with etcd's flags), completions, man, --version\n";
    with_synonyms(program.help_template(help))
}

fn with_synonyms(command: Command) -> Command {
    let name = command.get_name().to_owned();
    let action =
        VERBS.iter().find(|(verb, others)| *verb == name || others.contains(&name.as_str()));
    let words = action.into_iter().flat_map(|(verb, others)| others.iter().chain([verb]));
    command.aliases(words.filter(|word| **word != name)).mut_subcommands(with_synonyms)
}

/// All commands below this one, each with the words that select it.
pub(super) fn walk(command: &Command) -> Vec<(String, &Command)> {
    let mut all = Vec::new();
    for child in command.get_subcommands().filter(|child| child.get_name() != "help") {
        let name = child.get_name();
        all.push((name.to_owned(), child));
        all.extend(walk(child).into_iter().map(|(path, below)| (format!("{name} {path}"), below)));
    }
    all
}

/// Adds the commands that an unknown first word may mean. Clap only looks for misspellings at the
/// same level.
pub(super) fn suggest(program: &Command, first: Option<&OsString>, error: &mut clap::Error) {
    let unknown = error
        .get(ContextKind::InvalidSubcommand)
        .filter(|_| error.kind() == ErrorKind::InvalidSubcommand);
    let Some(word) = unknown
        .map(ToString::to_string)
        .filter(|word| first.is_some_and(|first| first == word.as_str()))
    else {
        return;
    };
    let named = walk(program)
        .into_iter()
        .filter(|(_, command)| command.get_name() == word)
        .map(|(path, _)| path);
    let guessed = GUESSES
        .iter()
        .filter(|(_, words)| words.contains(&word.as_str()))
        .map(|(path, _)| (*path).to_owned());
    let all: Vec<String> = named.chain(guessed).map(|path| format!("quorate {path}")).collect();
    if !all.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(all));
    }
}
