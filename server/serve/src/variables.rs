//! The environment variables of `quorate serve`: `--listen-client` is `QUORATE_LISTEN_CLIENT`.
//!
//! The names are derived from the flags, so a new flag cannot lack one. `quorate up` reads those of
//! the flags that it passes on to all its nodes. `quorate etcd` has etcd's variables.

use clap::builder::BoolishValueParser;
use clap::{Arg, Command};
use std::any::TypeId;
use std::env;
use std::ffi::OsStr;

/// The start of all variables of this program.
pub const PREFIX: &str = "QUORATE_";

/// Gives a flag its variable. An empty variable counts as not set, as templates often leave one.
pub fn add(flag: Arg) -> Arg {
    let Some(long) = flag.get_long().filter(|_| !flag.is_hide_set()) else { return flag };
    let own: &'static str = name(long).leak();
    // A flag can have a standard variable, too. Clap reads only one.
    let standard =
        flag.get_env().and_then(OsStr::to_str).filter(|name| *name != own).map(str::to_owned);
    let mut flag = flag.env(own).hide_env_values(true);
    if flag.get_value_parser().type_id() == TypeId::of::<bool>() {
        flag = flag.value_parser(BoolishValueParser::new());
    }
    if env::var_os(own).is_some_and(|value| value.is_empty()) {
        flag = flag.env(None);
    }
    let Some(standard) = standard else { return flag };
    let help = format!("{} [also: ${standard}]", flag.get_help().cloned().unwrap_or_default());
    let flag = flag.help(help);
    if value(own).is_none() && value(&standard).is_some() {
        flag.env(&*standard.leak())
    } else {
        flag
    }
}

/// Lines to add to an error. They name the variables that have set the flags or values in its text.
pub fn notes(program: &Command, error: &str) -> String {
    let flags = program.find_subcommand("serve").into_iter().flat_map(Command::get_arguments);
    let is_given =
        |long: &str| env::args_os().any(|given| names_flag(&given.to_string_lossy(), long));
    let note = |long: &str| {
        let value = value(&name(long)).filter(|_| !is_given(long))?;
        // A short value could be any part of the text.
        let is_quoted = value.split(',').any(|item| item.len() > 4 && error.contains(item));
        (is_quoted || names_flag(error, long))
            .then(|| format!("\nnote: --{long} is set by the variable {}", name(long)))
    };
    flags.filter_map(Arg::get_long).filter_map(note).collect()
}

/// The names of the variables with the [`PREFIX`] that no command of `program` reads. They may be
/// misspelled.
pub fn unknown(program: &Command) -> Vec<String> {
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let is_unknown = |name: &String| {
        name.starts_with(PREFIX)
            && value(name).is_some()
            && name != quorate_command::logging::LOG_VARIABLE
            && !is_from_kubernetes(name)
            && !reads(program, name)
    };
    names.filter(is_unknown).collect()
}

/// Whether the command or one of its subcommands reads the variable.
pub fn reads(command: &Command, variable: &str) -> bool {
    command.get_arguments().any(|flag| flag.get_env() == Some(OsStr::new(variable)))
        || command.get_subcommands().any(|command| reads(command, variable))
}

/// Kubernetes describes each Service with variables, such as `QUORATE_PORT` and
/// `QUORATE_PEERS_SERVICE_HOST`.
pub fn is_from_kubernetes(variable: &str) -> bool {
    variable.ends_with("_SERVICE_HOST") || variable.split('_').any(|word| word == "PORT")
}

fn name(long: &str) -> String {
    format!("{PREFIX}{}", long.to_uppercase().replace('-', "_"))
}

fn value(variable: &str) -> Option<String> {
    env::var_os(variable)
        .filter(|value| !value.is_empty())
        .map(|value| value.to_string_lossy().into_owned())
}

fn names_flag(text: &str, long: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    words.any(|word| word.strip_prefix("--") == Some(long))
}
