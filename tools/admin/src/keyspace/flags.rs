//! One flag for each setting of a declaration, generated from its schema. The node checks whether
//! they fit together.

use clap::builder::{PossibleValuesParser, StringValueParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use quorate_command::args::{duration, size};
use quorate_node::declaration::Settings;
use serde_json::Value;
use std::sync::LazyLock;

/// The name of each flag and of its value, in the order of [`Settings::all`].
static NAMES: LazyLock<Vec<[String; 2]>> = LazyLock::new(|| {
    Settings::all().map(|(name, _)| [name.replace('_', "-"), name.to_uppercase()]).collect()
});

/// The settings whose flags were given.
#[derive(Default, Debug)]
pub(super) struct SettingFlags(pub Settings);

fn flag(setting: &'static str, [name, value]: &'static [String; 2], schema: &'static Value) -> Arg {
    let about = schema["description"].as_str().expect("each field has a comment");
    let flag = Arg::new(setting)
        .long(name.as_str())
        .value_name(value.as_str())
        .help(about.trim_end_matches('.').replace('\n', " "))
        .visible_aliases((setting == "quota_bytes").then_some("maxmemory"))
        .help_heading("Settings");
    let types = &schema["type"];
    let can_be = |kind: &str| {
        types == kind || types.as_array().into_iter().flatten().any(|other| other == kind)
    };
    let text = StringValueParser::new().map(Value::from);
    if let Some(names) = schema["enum"].as_array() {
        let names = PossibleValuesParser::new(names.iter().filter_map(Value::as_str));
        flag.value_parser(names.map(Value::from))
    } else if can_be("boolean") {
        flag.value_name(None)
            .action(ArgAction::SetTrue)
            .value_parser(clap::builder::BoolValueParser::new().map(Value::from))
    } else if can_be("integer") && can_be("string") {
        flag.value_name("SIZE").value_parser(|text: &str| size(text).map(Value::from))
    } else if schema["pattern"].is_string() {
        flag.value_name("TIME").value_parser(|text: &str| duration(text).map(|_| Value::from(text)))
    } else if can_be("integer") {
        let min = schema["minimum"].as_u64().unwrap_or(0);
        let max = schema["maximum"].as_u64().unwrap_or(u32::MAX.into());
        flag.value_name("N").value_parser(value_parser!(u64).range(min..=max).map(Value::from))
    } else {
        flag.value_parser(text)
    }
}

impl clap::Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        command.args(
            Settings::all()
                .zip(&*NAMES)
                .map(|((setting, schema), name)| flag(setting, name, schema)),
        )
    }

    fn augment_args_for_update(command: Command) -> Command {
        SettingFlags::augment_args(command)
    }
}

impl clap::FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<SettingFlags, clap::Error> {
        let mut flags = SettingFlags::default();
        flags.update_from_arg_matches(matches).map(|()| flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let Settings(given) = &mut self.0;
        for (setting, _) in Settings::all() {
            // A switch that was not given is false.
            if let Some(value) =
                matches.get_one::<Value>(setting).filter(|value| **value != Value::Bool(false))
            {
                given.insert(setting.to_owned(), value.clone());
            }
        }
        Ok(())
    }
}
