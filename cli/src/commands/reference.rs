//! Generates the reference of commands, settings and metrics in `docs/reference/`, and tests that
//! it is current.

use super::Cli;
use clap::{Arg, Command, CommandFactory};
use quorate_serve::node::NodeFiles;
use quorate_serve::relay_metrics;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

const UPDATE: &str = "UPDATE=1 cargo test -p quorate-cli --bin quorate reference";
/// A test of `quorate-api` compares this list with what a node serves.
const NODE_METRICS: &str = include_str!("../../../server/management/src/metrics/list.txt");

const COMMANDS_INTRODUCTION: &str = "# Commands

Quorate is one program. `quorate COMMAND --help` prints the text of these pages.
";
const SETTINGS_INTRODUCTION: &str = "# Settings

These are the settings of [`quorate serve`](commands/serve.md). A flag overrides the environment variable, and the
variable overrides the key in the configuration file. See [Configuration](../operating/configuration.md) for examples.
";
const METRICS_INTRODUCTION: &str = "# Metrics

A node serves its metrics at `/metrics`, in the text format of Prometheus. Some other commands serve their own.
[Logs, metrics and traces](../operating/observability.md#metrics) explains ports, alerts and dashboards.
";
/// The headings for the metrics of a node. A metric goes under the first heading whose prefix it
/// has.
const METRIC_GROUPS: [(&str, &str); 8] = [
    ("Keyspaces", "quorate_keyspace_"),
    ("Redis data", "quorate_redis_"),
    ("Sagas", "quorate_sagas_"),
    ("Client connections", "quorate_client_"),
    ("Node and cluster", "quorate_"),
    ("Metrics with etcd's names", "etcd_"),
    ("gRPC calls", "grpc_"),
    ("Process", ""),
];

#[test]
fn the_reference_is_current() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference");
    let pages = pages();
    let notice = format!("\n<!-- Generated from the code. To update it: {UPDATE} -->\n");
    if std::env::var_os("UPDATE").is_some() {
        // The directory may be missing.
        let _ = fs::remove_dir_all(dir.join("commands"));
        fs::create_dir_all(dir.join("commands")).unwrap();
        pages
            .iter()
            .for_each(|(path, text)| fs::write(dir.join(path), format!("{text}{notice}")).unwrap());
    }
    for (path, text) in &pages {
        let is_current =
            fs::read_to_string(dir.join(path)).is_ok_and(|old| old == format!("{text}{notice}"));
        assert!(is_current, "docs/reference/{path} is out of date; run: {UPDATE}");
    }
    for file in fs::read_dir(dir.join("commands")).unwrap() {
        let path = format!("commands/{}", file.unwrap().file_name().display());
        assert!(pages.contains_key(&path), "docs/reference/{path} has no command; run: {UPDATE}");
    }
}

/// The chart refuses other names in its value `settings`.
#[test]
fn the_helm_chart_knows_all_settings() {
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/helm/quorate/files/settings.txt");
    let program = Cli::command();
    let names = program.find_subcommand("serve").unwrap().get_arguments().filter_map(Arg::get_long);
    let text = names.filter(|name| is_key_of_file(name)).collect::<Vec<_>>().join("\n") + "\n";
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, &text).unwrap();
    }
    assert!(
        fs::read_to_string(&path).is_ok_and(|old| old == text),
        "{} is out of date; run: {UPDATE}",
        path.display()
    );
}

#[test]
fn help_texts_are_escaped_outside_code() {
    assert_eq!(markdown("<a> *\n`<a> *` [b]"), r"\<a> \* `<a> *` \[b]");
    assert_eq!(row(&["`a|b`", "c"]), "| `a\\|b` | c |\n");
}

/// All pages by their paths below `docs/reference/`.
fn pages() -> BTreeMap<String, String> {
    let mut program = Cli::command();
    program.build();
    let mut pages = BTreeMap::from([("metrics.md".to_owned(), metrics())]);
    let mut index = format!("{COMMANDS_INTRODUCTION}\n| Command | Description |\n|---|---|\n");
    for command in subcommands(&program) {
        let name = command.get_name();
        index += &row(&[
            &format!("[`{name}`](commands/{name}.md)"),
            &markdown(&text(command.get_about())),
        ]);
        pages.insert(format!("commands/{name}.md"), command_section(command, &program, "#"));
    }
    pages.insert("commands.md".to_owned(), index + &after_help(&program));
    pages.insert("settings.md".to_owned(), settings(program.find_subcommand("serve").unwrap()));
    pages
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command
        .get_subcommands()
        .filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

/// The arguments by their headings, in the order of the help.
fn argument_groups(command: &Command) -> Vec<(Option<&str>, Vec<&Arg>)> {
    let mut groups = vec![(None, Vec::new())];
    let is_shown =
        |arg: &&Arg| !arg.is_hide_set() && !matches!(arg.get_long(), Some("help" | "version"));
    for arg in command.get_arguments().filter(is_shown) {
        match groups.iter_mut().find(|(heading, _)| *heading == arg.get_help_heading()) {
            Some((_, args)) => args.push(arg),
            None => groups.push((arg.get_help_heading(), vec![arg])),
        }
    }
    groups
}

/// A command with all its subcommands.
fn command_section(command: &Command, parent: &Command, level: &str) -> String {
    let name = command.get_bin_name().unwrap();
    let about = paragraphs(&text(command.get_long_about().or(command.get_about())));
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    let mut page =
        format!("{level} {name}\n\n{}\n\n```text\n{}\n```\n", about.join("\n\n"), usage.join("\n"));
    if name == "quorate serve" {
        return page + "\n[Settings](../settings.md) lists all options.\n" + &after_help(command);
    }
    let is_inherited = |arg: &Arg| {
        parent.get_arguments().any(|other| other.is_global_set() && other.get_id() == arg.get_id())
    };
    for (heading, args) in argument_groups(command) {
        let own = args.into_iter().filter(|arg| !is_inherited(arg));
        let rows: String =
            own.map(|arg| row(&[&format!("`{}`", syntax(arg)), &option_text(arg)])).collect();
        if !rows.is_empty() {
            page += &format!(
                "\n| {} | Description |\n|---|---|\n{rows}",
                heading.unwrap_or("Argument")
            );
        }
    }
    if command.has_subcommands() && command.get_arguments().any(Arg::is_global_set) {
        page += "\nThe subcommands take these options, too.\n";
    }
    page += &after_help(command);
    for subcommand in subcommands(command) {
        page += &format!("\n{}", command_section(subcommand, command, "##"));
    }
    page
}

fn after_help(command: &Command) -> String {
    let help = command.get_after_long_help().or(command.get_after_help());
    help.map_or(String::new(), |help| format!("\n```text\n{}\n```\n", help.to_string().trim()))
}

/// How an argument is written, such as `-m, --model <MODEL>`.
fn syntax(arg: &Arg) -> String {
    match arg.get_short().filter(|_| arg.get_long().is_some()) {
        Some(short) => format!("-{short}, {arg}"),
        None => arg.to_string(),
    }
}

fn option_text(arg: &Arg) -> String {
    let (description, default) = describe(arg);
    let default = default.map(|default| format!("Default: {default}."));
    let variable = arg.get_env().map(|name| format!("Variable: `{}`.", name.display()));
    [Some(description), default, variable].into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// The description and the default of an argument. Help texts state a default if clap does not know
/// it.
fn describe(arg: &Arg) -> (String, Option<String>) {
    let help = text(arg.get_long_help().or(arg.get_help()));
    let (help, other_variable) = help.split_once(" [also: $").unwrap_or((&help, ""));
    let stated = help
        .split_once(" [default: ")
        .and_then(|(start, rest)| Some((start, rest.rsplit_once(']')?)));
    let (help, mut default) = match stated {
        Some((start, (default, end))) => (format!("{start}{end}"), Some(markdown(default))),
        None => (help.to_owned(), None),
    };
    let mut description = paragraphs(&help).join(" ");
    if let Some(variable) = other_variable.strip_suffix(']') {
        description += &format!(" It also reads the variable `{variable}`.");
    }
    if arg.get_action().takes_values() {
        let known = arg.get_default_values().first().filter(|value| !value.is_empty());
        default = default.or(known.map(|value| format!("`{}`", value.display())));
        let values = arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
        let values = values.map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({})", value.get_name(), markdown(&help.to_string())),
            None => format!("`{}`", value.get_name()),
        });
        let values: Vec<String> = values.collect();
        if !values.is_empty() && !arg.is_hide_possible_values_set() {
            description += &format!(" Values: {}.", values.join(", "));
        }
    }
    (description, default)
}

fn settings(serve: &Command) -> String {
    let mut page = SETTINGS_INTRODUCTION.to_owned();
    for (heading, args) in argument_groups(serve) {
        page += &format!("\n## {}\n", heading.unwrap_or("General"));
        for arg in args {
            let name = arg.get_long().unwrap();
            let (description, default) = describe(arg);
            page += &format!("\n### {name}\n\n{description}\n\n- Flag: `{arg}`\n");
            page.extend(
                arg.get_env().map(|variable| format!("- Variable: `{}`\n", variable.display())),
            );
            page.extend(is_key_of_file(name).then(|| format!("- Key in the file: `{name}`\n")));
            page.extend(default.map(|default| format!("- Default: {default}\n")));
        }
    }
    page
}

/// Whether the configuration file has this key. Its parser then accepts the value, or objects only
/// to the value.
fn is_key_of_file(name: &str) -> bool {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), format!("{name} = 0.5")).unwrap();
    !NodeFiles::read(file.path())
        .is_err_and(|failure| failure.to_string().contains("unknown field"))
}

fn metrics() -> String {
    let mut page = METRICS_INTRODUCTION.to_owned();
    let mut section = |heading: &str, metrics: Vec<[&str; 3]>| {
        page += &format!("\n## {heading}\n\n| Metric | Type | Description |\n|---|---|---|\n");
        page.extend(
            metrics
                .iter()
                .map(|[name, kind, help]| row(&[&format!("`{name}`"), kind, &markdown(help)])),
        );
    };
    let mut rest = families(NODE_METRICS);
    for (heading, prefix) in METRIC_GROUPS {
        section(heading, rest.extract_if(.., |[name, ..]| name.starts_with(prefix)).collect());
    }
    section("quorate service relay", families(&relay_metrics::initial_text()));
    section("quorate service consume", families(&relay_metrics::initial_consumer_text()));
    section("quorate service gateway", families(&quorate_gateway::initial_metrics()));
    section("quorate chaos", families(&quorate_chaos::initial_metrics()));
    page
}

/// The name, type and description of each metric in a text for Prometheus.
fn families(metrics: &str) -> Vec<[&str; 3]> {
    let fields = |start| {
        metrics.lines().filter_map(move |line| line.strip_prefix::<&str>(start)?.split_once(' '))
    };
    fields("# HELP ")
        .zip(fields("# TYPE "))
        .map(|((name, help), (_, kind))| [name, kind, help])
        .collect()
}

fn text(help: Option<&clap::builder::StyledStr>) -> String {
    help.map(ToString::to_string).unwrap_or_default()
}

/// The paragraphs of a help text in Markdown. clap removes the period at the end of the first one.
fn paragraphs(text: &str) -> Vec<String> {
    let end = |text: String| if text.ends_with(['.', '?', '…']) { text } else { text + "." };
    text.split("\n\n").map(markdown).filter(|text| !text.is_empty()).map(end).collect()
}

fn row(cells: &[&str]) -> String {
    format!(
        "| {} |\n",
        cells.iter().map(|cell| cell.replace('|', r"\|")).collect::<Vec<_>>().join(" | ")
    )
}

/// A help text as one line of Markdown.
fn markdown(text: &str) -> String {
    let mut line = String::new();
    let mut in_code = false;
    for character in text.split_whitespace().collect::<Vec<_>>().join(" ").chars() {
        in_code ^= character == '`';
        if !in_code && "<*[~\\".contains(character) {
            line.push('\\');
        }
        line.push(character);
    }
    line
}
