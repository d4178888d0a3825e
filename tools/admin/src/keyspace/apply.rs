//! `quorate keyspace apply`: makes the cluster match a file.

use super::impact::Impact;
use super::wait::Wait;
use crate::api::Api;
use quorate_command::confirmation::Confirmation;
use quorate_command::failure::Failure;
use quorate_command::output::{counted, print_json};
use quorate_management::{KeyspaceInfo, KeyspaceList};
use quorate_node::declaration::{DeclarationError, Declarations, Difference, Keyspace, Strength};
use quorate_serve::node::NodeFiles;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Create and alter keyspaces to match a file
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate keyspace apply keyspaces.toml --dry-run
  quorate keyspace apply /etc/quorate/quorate.toml --yes

The command checks the whole file, prints what would change and which guarantees get weaker, and asks. A setting that a declaration leaves out returns to its default. A keyspace that the file leaves out stays as it is: the command never deletes one. You can repeat it.")]
pub struct Args {
    /// A TOML file with `[[keyspace]]` declarations. It can have other settings of `quorate serve`
    file: PathBuf,
    /// Only print what would change
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Deserialize)]
struct File {
    #[serde(default)]
    keyspace: Vec<Keyspace>,
}

/// The differences between a file and the cluster.
#[derive(Serialize, Default)]
struct Plan<'a> {
    create: Vec<Keyspace>,
    alter: Vec<Altered<'a>>,
    /// The keyspaces that only the cluster has.
    not_in_file: Vec<&'a str>,
}

#[derive(Serialize)]
struct Altered<'a> {
    name: &'a str,
    #[serde(skip)]
    was: &'a KeyspaceInfo,
    #[serde(skip)]
    now: Keyspace,
    differences: Vec<Difference>,
}

impl Args {
    pub(super) async fn run(&self, api: &Api, json: bool) -> Result<(), Failure> {
        let in_file = |error: &dyn std::fmt::Display| {
            Failure::new(format!("{}: {error}", self.file.display()))
        };
        // This finds misspelled tables, and keyspaces that contradict each other.
        NodeFiles::read(&self.file)?;
        let text = std::fs::read_to_string(&self.file).map_err(|error| in_file(&error))?;
        let file: File = toml::from_str(&text).map_err(|error| in_file(&error))?;

        let list = api.list().await?;
        let plan = Plan::of(&file.keyspace, &list).map_err(|error| in_file(&error))?;
        let changes = plan.create.len() + plan.alter.len();
        let asks = !self.confirmation.yes && !self.dry_run;

        let impact = Impact::fetch(api).await;
        let risks: Vec<String> = plan
            .alter
            .iter()
            .flat_map(|altered| impact.risks(&altered.was.declaration, &altered.now))
            .collect();
        let text = [&[plan.text()], &risks[..]].concat().join("\n");
        if !json {
            println!("{text}");
        } else if asks {
            // Standard output has only JSON, but the operator must see what to confirm.
            eprintln!("{text}");
        }

        if !self.dry_run {
            if asks && changes > 0 {
                self.confirmation
                    .ask(&format!("This makes {}.", counted(changes, "change", "changes")))?;
            }
            plan.carry_out(api).await?;
            // An earlier run may have been interrupted while it waited.
            let now =
                api.list().await.map_err(|failure| Failure::OutcomeUnknown(failure.to_string()))?;
            for keyspace in now.keyspaces {
                if file.keyspace.iter().any(|declared| declared.name == keyspace.name) {
                    self.wait.for_all(api, keyspace).await?;
                }
            }
        }

        if json {
            print_json(&json!({ "plan": plan, "risks": risks, "applied": !self.dry_run }))?;
        } else if changes > 0 && !self.dry_run {
            println!("applied {}", counted(changes, "change", "changes"));
        }
        Ok(())
    }
}

impl<'a> Plan<'a> {
    fn of(file: &[Keyspace], list: &'a KeyspaceList) -> Result<Plan<'a>, DeclarationError> {
        let mut plan = Plan::default();
        let mut all = Vec::new();
        for was in &list.keyspaces {
            let Some(declared) = file.iter().find(|declared| declared.name == was.name) else {
                plan.not_in_file.push(&was.name);
                all.push(was.declaration.clone());
                continue;
            };
            let now = declared.replacing(&was.declaration)?;
            let differences = was.declaration.differences(&now);
            if !differences.is_empty() {
                plan.alter.push(Altered { name: &was.name, was, now: now.clone(), differences });
            }
            all.push(now);
        }
        for new in file
            .iter()
            .filter(|declared| list.keyspaces.iter().all(|was| was.name != declared.name))
        {
            plan.create.push(new.clone());
        }
        // Otherwise, the others would have to take their numbers from it.
        plan.create.sort_by_key(|keyspace| keyspace.other_databases);
        all.extend(plan.create.iter().cloned());
        Declarations::of(all).map(|_| plan)
    }

    fn text(&self) -> String {
        let mut lines: Vec<String> =
            self.create.iter().map(|new| format!("create {}", new.line())).collect();
        let mut weaker = Vec::new();
        for Altered { name, was, now, differences } in &self.alter {
            lines.push(format!("alter {name}{}", super::lines(&was.declaration, now)));
            weaker.extend(
                differences
                    .iter()
                    .any(|difference| difference.strength == Strength::Weaker)
                    .then_some(*name),
            );
        }
        if lines.is_empty() {
            lines.push("nothing to change".to_owned());
        }
        if !self.not_in_file.is_empty() {
            lines.push(format!(
                "not in the file, and left as they are: {}",
                self.not_in_file.join(", ")
            ));
        }
        if !weaker.is_empty() {
            lines.push(format!("warning: guarantees get weaker in {}", weaker.join(", ")));
        }
        lines.join("\n")
    }

    /// New keyspaces come first, because only the nodes know whether their databases are empty.
    async fn carry_out(&self, api: &Api) -> Result<(), Failure> {
        let mut done = Vec::new();
        let stopped = |failure: Failure, done: &[&str]| match done {
            [] => failure,
            _ => Failure::OutcomeUnknown(format!(
                "{failure}. Before that, the changes of {} were made; repeat the command for the others",
                done.join(", ")
            )),
        };
        for new in &self.create {
            api.post("", &json!(new)).await.map_err(|failure| stopped(failure, &done))?;
            done.push(new.name.as_str());
        }
        for Altered { name, was, differences, .. } in &self.alter {
            let settings: BTreeMap<_, _> = differences
                .iter()
                .map(|difference| (&difference.setting, &difference.now))
                .collect();
            api.alter(was, &json!(settings)).await.map_err(|failure| stopped(failure, &done))?;
            done.push(name);
        }
        Ok(())
    }
}
