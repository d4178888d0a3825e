//! Walks all commands, and checks the rules of the command line (ADR 61).

use super::Cli;
use super::guidance::{self, VERBS, walk};
use clap::{Arg, Command, CommandFactory};
use std::collections::{BTreeMap, BTreeSet};

fn program() -> Command {
    let mut program = guidance::add(Cli::command());
    program.build();
    program
}

/// The commands that do something themselves.
fn runnable(program: &Command) -> impl Iterator<Item = (String, &Command)> {
    walk(program).into_iter().filter(|(_, command)| !command.is_subcommand_required_set())
}

/// Checks which commands have a flag, or lack it. A name in `expect` can end with `*`.
#[track_caller]
fn check_commands(flag: &str, has_it: bool, expect: &str) {
    let program = program();
    let mut wrong = Vec::new();
    for (path, command) in runnable(&program) {
        let is_listed = expect.split(", ").any(|listed| {
            listed.strip_suffix('*').map_or(listed == path, |start| path.starts_with(start))
        });
        let is_found = command.get_arguments().any(|arg| arg.get_long() == Some(flag)) == has_it;
        wrong.extend((is_listed != is_found).then_some(path));
    }
    assert!(wrong.is_empty(), "--{flag}: {wrong:?}");
}

/// What a flag takes, whether once or as a list. Empty for a switch.
fn value_of(arg: &Arg) -> &str {
    let names = arg.get_value_names().filter(|_| arg.get_action().takes_values());
    names.and_then(|names| names.first()?.split(',').next()).unwrap_or_default()
}

#[test]
fn the_first_help_fits_on_a_screen_and_names_all_commands() {
    let mut program = program();
    let help = program.render_long_help().to_string();
    assert!(help.lines().count() <= 32 && help.lines().all(|line| line.len() <= 80), "{help}");
    let last = help.lines().last().unwrap();
    for name in program.get_subcommands().map(Command::get_name).filter(|name| *name != "help") {
        assert!(help.contains(&format!("\n  {name} ")) || last.contains(name), "{name}");
    }
}

#[test]
fn the_help_of_serve_begins_with_the_usual_settings() {
    let help = program().find_subcommand_mut("serve").unwrap().render_long_help().to_string();
    let flags = help.lines().filter_map(|line| line.strip_prefix("      --")?.split(' ').next());
    assert_eq!(flags.take(10).collect::<Vec<_>>(), quorate_serve::headings::USUAL);
}

#[test]
fn an_action_has_one_verb() {
    let program = program();
    let is_synonym = |name| VERBS.iter().any(|(_, others)| others.contains(&name));
    let found = walk(&program).into_iter().filter(|(_, command)| is_synonym(command.get_name()));
    // A node exists before and after these.
    assert_eq!(found.map(|(path, _)| path).collect::<Vec<_>>(), ["member add", "member remove"]);
}

#[test]
fn a_flag_takes_the_same_value_in_all_commands() {
    let program = program();
    let mut values = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (path, command) in walk(&program) {
        for arg in command.get_arguments().filter(|arg| !arg.is_positional()) {
            values.entry(arg.get_long()).or_default().insert(value_of(arg), path.clone());
        }
    }
    values.retain(|_, kinds| kinds.len() > 1);
    assert!(values.is_empty(), "{values:?}");
}

#[test]
fn sizes_and_times_take_units() {
    let program = program();
    let mut wrong = BTreeSet::new();
    for arg in walk(&program).into_iter().flat_map(|(_, command)| command.get_arguments()) {
        let name = arg.get_long().unwrap_or(arg.get_id().as_str());
        let ending = name.rsplit(['-', '_']).next().unwrap();
        // Some flags have a range, so one example is enough.
        let examples = match (value_of(arg), ending) {
            _ if name.ends_with("-per-s") => continue,
            ("SIZE" | "BYTES", _) | (_, "bytes" | "size" | "memory") => ["1.5mb", "1gb"],
            ("TIME" | "MS" | "SECONDS", _)
            | (_, "ms" | "s" | "minutes" | "ttl" | "timeout" | "interval" | "duration") => {
                ["0m10s", "0.1s"]
            }
            _ => continue,
        };
        let alone = Command::new("test")
            .arg(Arg::new("value").value_parser(arg.get_value_parser().clone()));
        wrong.extend(
            examples
                .iter()
                .all(|example| alone.clone().try_get_matches_from(["test", example]).is_err())
                .then_some(name),
        );
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn all_but_servers_and_generators_of_files_print_json() {
    let servers = "up, serve, etcd, chaos, service consume, service gateway, service sidecar";
    check_commands("json", false, &format!("{servers}, completions, man, chaos experiment init"));
}

#[test]
fn only_commands_that_work_in_a_keyspace_take_one() {
    check_commands(
        "keyspace",
        true,
        "kv *, redis, saga *, service transaction *, service sidecar, import, bench, audit, role grant, role revoke, \
         snapshot save, snapshot restore",
    );
}

#[test]
fn only_commands_that_connect_take_endpoints() {
    check_commands(
        "endpoints",
        false,
        "up, init, serve, etcd, sim, completions, man, demo *, chaos*, analyze *, service relay, service consume, \
         service gateway, keyspace explain, member move, member fork, backup restore-cluster, snapshot status, \
         snapshot restore, backup promote",
    );
}

#[test]
fn commands_that_can_lose_data_or_change_many_sagas_ask() {
    check_commands(
        "yes",
        true,
        "kv delete, kv txn, kv compact, kv lease revoke, keyspace alter, keyspace apply, keyspace delete, import, \
         keyspace split, backup enable, backup disable, backup restore, member remove, member replace, member recover, \
         member fork, user delete, role delete, saga definition delete, saga service delete, saga cancel, saga done, saga not-done, saga retry, \
         saga upgrade, saga pause, saga resume, snapshot save, user disable, backup leave, backup promote",
    );
}

#[test]
fn each_command_has_an_example_and_all_examples_parse() {
    let program = program();
    let mut wrong = Vec::new();
    for (path, command) in walk(&program) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(
            command.has_subcommands() || help.contains(&format!("quorate {path}")),
            "{path} has no example"
        );
        // Others need a shell.
        let plain = help.lines().filter(|line| {
            line.starts_with("  quorate ")
                && !line.contains(['\'', '"', '\\', '$', '|', '<', '>', '&'])
        });
        for line in plain.filter_map(|line| line.trim().split("  ").next()) {
            wrong.extend(
                program
                    .clone()
                    .try_get_matches_from(line.split(' '))
                    .is_err()
                    .then(|| line.to_owned()),
            );
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn all_fixes_of_findings_parse() {
    let fixes = include_str!("../../../server/health/src/tests/fixes.txt");
    let commands = fixes.lines().flat_map(|line| line.split(" && "));
    let commands = commands.map(|command| command.trim_start_matches("sudo -u quorate "));
    let commands: Vec<&str> = commands.filter(|command| command.starts_with("quorate ")).collect();
    assert!(commands.len() > 30, "{commands:?}");

    for command in commands {
        let words = quorate_resp::split_inline(command.as_bytes()).unwrap();
        let words = words.iter().map(|word| str::from_utf8(word).unwrap().into()).collect();
        if let Err(error) = Cli::from_arguments(words) {
            panic!("{command}: {error}");
        }
    }
}
