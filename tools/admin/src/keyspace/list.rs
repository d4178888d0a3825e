//! `quorate keyspace list` and `show`.

use super::{name, plain, refused};
use crate::api::Api;
use crate::time_text::rounded;
use quorate_command::failure::Failure;
use quorate_command::output::{print_columns, print_json};
use quorate_management::{KeyspaceInfo, KeyspacePhase};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

/// List the keyspaces, including deleted ones that still have their data
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate keyspace list
  quorate keyspace list --toml > keyspaces.toml")]
pub struct List {
    /// Print the declarations as a file for `quorate keyspace apply`
    #[arg(long, conflicts_with = "json")]
    toml: bool,
}

impl List {
    pub(super) async fn run(&self, api: &Api, json: bool) -> Result<(), Failure> {
        let list = api.list_of_any().await?;
        if json {
            return Ok(print_json(&json!(list))?);
        } else if self.toml {
            let all: Vec<_> = list.keyspaces.iter().map(|keyspace| &keyspace.declaration).collect();
            print!("{}", toml::to_string(&BTreeMap::from([("keyspace", all)])).map_err(refused)?);
            return Ok(());
        }
        let mut rows =
            vec![["NAME", "ID", "LEVEL", "DATA", "STATE", "SETTINGS"].map(str::to_owned)];
        rows.extend(list.iter().map(|keyspace| {
            let is_shown = |word: &&str| {
                !word.starts_with("level=")
                    && !word.starts_with("data=")
                    && *word != "durability=disk"
            };
            let settings = keyspace
                .declaration
                .line()
                .split(' ')
                .skip(1)
                .filter(is_shown)
                .collect::<Vec<_>>()
                .join(" ");
            let level = keyspace.level.to_string();
            let data = plain(&json!(keyspace.data));
            [keyspace.name.clone(), keyspace.id.to_string(), level, data, state(keyspace), settings]
        }));
        print_columns(&rows);
        if let Some(first) = list.keyspaces.first().filter(|first| !first.behind.is_empty()) {
            println!(
                "\nthese members do not have the last change yet: {}",
                first.behind.join(", ")
            );
        }
        Ok(())
    }
}

/// Show the settings and the state of a keyspace
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate keyspace show carts")]
pub struct Show {
    /// Name of the keyspace
    #[arg(value_parser = name)]
    name: String,
}

impl Show {
    pub(super) async fn run(&self, api: &Api, json: bool) -> Result<(), Failure> {
        let list = api.list_of_any().await?;
        let one = list.named(&self.name).map_err(refused)?;
        if json {
            return Ok(print_json(&json!(one))?);
        }
        let row = |name: &str, value: String| [name.to_owned(), value];
        let mut rows = vec![
            row("name", one.name.clone()),
            row("id", one.id.to_string()),
            row("state", state(one)),
        ];
        let line = one.declaration.line();
        rows.extend(
            line.split(' ')
                .filter_map(|word| word.split_once('='))
                .map(|setting| row(setting.0, setting.1.to_owned())),
        );
        let databases: Vec<String> = one.databases.iter().map(u16::to_string).collect();
        rows.extend([
            row("databases", databases.join(", ")),
            row("members behind", one.behind.join(", ")),
        ]);
        rows.push(row("voters", one.voters.join(", ")));
        if one.declaration.is_sharded() {
            let numbers: Vec<String> = one.shards.iter().map(usize::to_string).collect();
            rows.push(row("shard numbers", numbers.join(", ")));
        }
        rows.retain(|[_, value]| !value.is_empty());
        print_columns(&rows);
        Ok(())
    }
}

fn state(keyspace: &KeyspaceInfo) -> String {
    let state = match keyspace.state {
        KeyspacePhase::Deleted => format!("deleted, purged in {}", time_left(keyspace)),
        KeyspacePhase::Serving if keyspace.splitting.is_some() => "serving, splitting".to_owned(),
        state => plain(&json!(state)),
    };
    if keyspace.awaited.is_empty() {
        state
    } else {
        format!("{state}, waits for {}", keyspace.awaited.join(", "))
    }
}

/// How long a deleted keyspace still keeps its data.
pub(super) fn time_left(keyspace: &KeyspaceInfo) -> String {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    rounded(keyspace.until_s.unwrap_or_default().saturating_sub(now_s))
}
