//! `quorate saga`: definitions, starts, and everything that an operator does.

mod api;
mod many;
mod print;
mod services;

use api::{Sagas, escaped, path_of};
use http::Method;
use many::{Filter, Target};
use quorate_command::args::duration;
use quorate_command::confirmation::Confirmation;
use quorate_command::connection::{InKeyspace, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_saga::Json;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const DEFINITIONS: &str = "/v1/sagas/definitions";
/// Deleting a definition reads all sagas that have not ended.
const DELETE_TIMEOUT: Duration = Duration::from_secs(300);
/// A server lets a request wait for at most a minute.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Run steps over several services: in the end, all of them are done, or none
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate saga definition apply order.toml
  quorate saga start order '{\"customer\": \"ann\"}' --id order-1 --wait 10s
  quorate saga show order-1
  quorate saga count --needs-operator
  quorate saga retry --needs-operator --definition order --yes

See docs/using/sagas.md for the definitions, and for what the services have to do.")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: InKeyspace,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Apply, list, show and delete the definitions of sagas
    #[command(subcommand)]
    Definition(Definitions),
    /// Apply, list and delete the URLs of the services that definitions name
    #[command(subcommand)]
    Service(services::Command),
    /// Start a saga
    ///
    /// With --wait, the exit code is 1 if the saga was undone, and 4 if it has not ended yet.
    #[command(after_help = "Examples:
  quorate saga start order '{\"customer\": \"ann\"}'
  quorate saga start order '{\"customer\": \"ann\"}' --id order-1 --wait 10s")]
    Start {
        /// The name of the definition
        definition: String,
        /// The input, as JSON
        #[arg(default_value = "{}")]
        input: String,
        /// The id of the saga: starting it again with the same id has no effect [default: a new
        /// one]
        #[arg(long)]
        id: Option<String>,
        /// Wait up to this time until the saga has ended
        #[arg(long, value_name = "TIME", value_parser = duration)]
        wait: Option<Duration>,
    },
    /// List sagas, first those that have not ended
    #[command(after_help = "Examples:
  quorate saga list
  quorate saga list --needs-operator --older-than 1h
  quorate saga list --search ann
  quorate saga list --definition order --status compensated")]
    List {
        /// Maximum number of sagas
        #[arg(long, value_name = "N", default_value = "100")]
        limit: usize,
        #[command(flatten)]
        filter: Filter,
    },
    /// Count sagas, grouped by what is wrong with them
    #[command(after_help = "Examples:
  quorate saga count --needs-operator
  quorate saga count --definition order --status active")]
    Count {
        #[command(flatten)]
        filter: Filter,
    },
    /// Show what happened to a saga
    #[command(after_help = "Example:
  quorate saga show order-1")]
    Show { id: String },
    /// Undo sagas; refused once a step has started that cannot be undone
    #[command(after_help = "Examples:
  quorate saga cancel order-1 --reason 'the customer called'
  quorate saga cancel --definition order --step reserve --reason 'the warehouse burned down' --yes")]
    Cancel {
        #[command(flatten)]
        target: Target,
        /// Why, for the record
        #[arg(long)]
        reason: String,
    },
    /// Call the services of sagas again now
    #[command(after_help = "Examples:
  quorate saga retry order-1
  quorate saga retry --needs-operator --because 'HTTP status 500' --yes")]
    Retry {
        #[command(flatten)]
        target: Target,
    },
    /// Declare a step done that was finished in another way; it is not called again
    ///
    /// The step is the one that the saga is at: say which one with --step.
    #[command(after_help = "Examples:
  quorate saga done order-1 --step confirm --reason 'sent by hand' --result '{\"id\": 7}'
  quorate saga done --step confirm --needs-operator --reason 'all were sent by hand' --yes")]
    Done {
        #[command(flatten)]
        target: Target,
        /// Why, for the record
        #[arg(long)]
        reason: String,
        /// What the service would have responded, as JSON
        #[arg(long, value_name = "JSON", default_value = "null")]
        result: String,
    },
    /// Declare that a step did not happen and never will; the earlier steps are undone
    ///
    /// The step is the one that the saga is at: say which one with --step. First make sure that its
    /// service has not done it.
    #[command(after_help = "Examples:
  quorate saga not-done order-1 --step charge --reason 'the bank has declined it'
  quorate saga not-done order-1 --step confirm --undone charge --reason 'refunded by hand'
  quorate saga not-done --step charge --because 'HTTP status 400' --reason 'all were declined' --yes")]
    NotDone {
        #[command(flatten)]
        target: Target,
        /// Why, for the record
        #[arg(long)]
        reason: String,
        /// Earlier steps that the saga cannot undo, and that somebody has undone by hand;
        /// comma-separated
        #[arg(long, value_name = "STEP,...", value_delimiter = ',')]
        undone: Vec<String>,
    },
    /// Change the input of a saga whose request a service rejects; completed steps are not repeated
    #[command(after_help = "Example:
  quorate saga alter order-1 '{\"customer\": \"ann\", \"amount\": 30}' --reason 'the amount was missing'")]
    Alter {
        id: String,
        /// The whole new input, as JSON
        input: String,
        /// Why, for the record
        #[arg(long)]
        reason: String,
    },
    /// Tell a saga that something has happened for which one of its steps waits
    #[command(after_help = "Examples:
  quorate saga signal order-1 approve '{\"by\": \"eve\"}'
  quorate saga signal order-1 approve --refused 'too expensive'")]
    Signal {
        id: String,
        /// The step that waits
        step: String,
        /// The result of the step, as JSON
        #[arg(default_value = "null")]
        result: String,
        /// Refuse for this reason: the saga is undone
        #[arg(long, value_name = "REASON", conflicts_with = "result")]
        refused: Option<String>,
    },
    /// Continue sagas with the newest version of their definition, which must have the same steps
    #[command(after_help = "Examples:
  quorate saga upgrade order-1
  quorate saga upgrade --definition order --yes")]
    Upgrade {
        #[command(flatten)]
        target: Target,
    },
    /// Call no service until the sagas are resumed
    #[command(after_help = "Examples:
  quorate saga pause order-1
  quorate saga pause --definition order --yes")]
    Pause {
        #[command(flatten)]
        target: Target,
    },
    /// Continue paused sagas
    #[command(after_help = "Example:
  quorate saga resume order-1")]
    Resume {
        #[command(flatten)]
        target: Target,
    },
}

#[derive(clap::Subcommand, Debug)]
enum Definitions {
    /// Save a definition; if it has changed, as a new version
    #[command(after_help = "Example:
  quorate saga definition apply order.toml")]
    Apply {
        /// A TOML or JSON file
        file: PathBuf,
    },
    /// List the definitions
    #[command(after_help = "Example:\n  quorate saga definition list")]
    List,
    /// Print a definition as JSON
    #[command(after_help = "Example:\n  quorate saga definition show order --version 2")]
    Show {
        /// The name of the definition
        name: String,
        /// Print this version [default: the one that new sagas use]
        #[arg(long, value_name = "N")]
        version: Option<u32>,
    },
    /// Delete a definition; no further saga starts with it, and running ones continue
    ///
    /// A version that sagas still use stays until you repeat the command after their end.
    #[command(after_help = "Examples:
  quorate saga definition delete order --version 2
  quorate saga definition delete order")]
    Delete {
        /// The name of the definition
        definition: String,
        /// Delete only this version; new sagas use the highest other one [default: all]
        #[arg(long, value_name = "N")]
        version: Option<u32>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        block_on(self.dispatch())
    }

    async fn dispatch(&self) -> Result<(), Failure> {
        let api = &Sagas::connect(&self.connection).await?;

        match &self.command {
            Command::Definition(Definitions::Apply { file }) => self.define(api, file).await,
            Command::Definition(Definitions::List) if self.json => {
                Ok(print_json(&api.get::<Value>(DEFINITIONS).await?)?)
            }
            Command::Definition(Definitions::List) => {
                api.get(DEFINITIONS).await.map(|list| print::definitions(&list))
            }
            Command::Definition(Definitions::Show { name, version }) => {
                let found: Value = api.get(&definition_path(name, *version)).await?;
                Ok(print_json(if self.json { &found } else { &found["definition"] })?)
            }
            Command::Definition(Definitions::Delete { definition, version, confirmation }) => {
                self.delete(api, definition, *version, *confirmation).await
            }
            Command::Service(command) => command.run(api, self.json).await,

            Command::Start { definition, input, id, wait } => {
                self.start(api, definition, input, id.as_deref(), *wait).await
            }
            Command::List { limit, filter } => self.list(api, *limit, filter).await,
            Command::Count { filter } => self.count(api, filter).await,
            Command::Show { id } => self.show(&api.get(&path_of(id)).await?),

            Command::Cancel { target, reason } => {
                self.operate(api, target, "cancel", [("reason", reason.as_str().into())].into())
                    .await
            }
            Command::Retry { target } => self.operate(api, target, "retry", Fields::new()).await,
            Command::Done { target, reason, result } => {
                let result = parse("--result", result)?;
                self.operate(
                    api,
                    target,
                    "done",
                    [("reason", reason.as_str().into()), ("result", result)].into(),
                )
                .await
            }
            Command::NotDone { target, reason, undone } => {
                self.operate(
                    api,
                    target,
                    "not-done",
                    [("reason", reason.as_str().into()), ("undone", json!(undone).into())].into(),
                )
                .await
            }
            Command::Alter { id, input, reason } => {
                let body = object(
                    [("input", parse("the input", input)?), ("reason", reason.as_str().into())]
                        .into(),
                );
                self.show(&api.post(&format!("{}/edit", path_of(id)), &body).await?)
            }
            Command::Signal { id, step, result, refused } => {
                let refused = refused.as_ref().map(|why| format!("?refused={}", escaped(why)));
                let path = format!(
                    "{}/signal/{}{}",
                    path_of(id),
                    escaped(step),
                    refused.unwrap_or_default()
                );
                self.show(&api.post(&path, &parse("the result", result)?).await?)
            }
            Command::Upgrade { target } => {
                self.operate(api, target, "upgrade", Fields::new()).await
            }
            Command::Pause { target } => self.operate(api, target, "pause", Fields::new()).await,
            Command::Resume { target } => self.operate(api, target, "resume", Fields::new()).await,
        }
    }

    async fn define(&self, api: &Sagas, file: &Path) -> Result<(), Failure> {
        let in_file =
            |error: &dyn std::fmt::Display| Failure::new(format!("{}: {error}", file.display()));
        let text = std::fs::read_to_string(file).map_err(|error| in_file(&error))?;
        let definition = quorate_saga::Definition::parse(&text).map_err(|error| in_file(&error))?;
        let path = definition_path(definition.name(), None);
        let saved: Value = api.send(Method::PUT, &path, &text, Duration::ZERO).await?;
        if self.json {
            return Ok(print_json(&saved)?);
        }
        println!("{} version {}", definition.name(), saved["version"]);
        Ok(())
    }

    async fn delete(
        &self,
        api: &Sagas,
        name: &str,
        version: Option<u32>,
        confirmation: Confirmation,
    ) -> Result<(), Failure> {
        let versions =
            version.map_or("all versions".to_owned(), |version| format!("version {version}"));
        confirmation.ask(&format!(
            "This deletes {versions} of definition {name}. Running sagas continue."
        ))?;
        let deleted: Value =
            api.send(Method::DELETE, &definition_path(name, version), "", DELETE_TIMEOUT).await?;
        if self.json {
            return Ok(print_json(&deleted)?);
        }
        for (field, what) in
            [("removed", "removed"), ("in_use", "closed for new sagas, but running ones use it")]
        {
            let versions =
                Some(print::versions(&deleted[field])).filter(|versions| !versions.is_empty());
            versions.into_iter().for_each(|versions| println!("{name} version {versions}: {what}"));
        }
        Ok(())
    }

    async fn count(&self, api: &Sagas, filter: &Filter) -> Result<(), Failure> {
        let summary = many::count(api, &filter.query()).await?;
        if self.json {
            return Ok(print_json(&summary)?);
        }
        print::summary(&summary);
        Ok(())
    }

    async fn list(&self, api: &Sagas, limit: usize, filter: &Filter) -> Result<(), Failure> {
        let filter = filter.query();
        let mut sagas = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next.take_if(|_| sagas.len() < limit) {
            let path = format!(
                "/v1/sagas?limit={}{filter}&after={}",
                limit - sagas.len(),
                escaped(&after)
            );
            let mut page: Value = api.get(&path).await?;
            next = page["next"].as_str().map(str::to_owned);
            if let Value::Array(found) = page["sagas"].take() {
                sagas.extend(found);
            }
        }
        if self.json {
            return Ok(print_json(&json!({ "sagas": sagas, "next": next }))?);
        }
        print::list(&sagas);
        if next.is_some() {
            eprintln!(
                "There are more: use --limit, or `quorate saga count` with the same options."
            );
        }
        Ok(())
    }

    async fn start(
        &self,
        api: &Sagas,
        definition: &str,
        input: &str,
        id: Option<&str>,
        wait: Option<Duration>,
    ) -> Result<(), Failure> {
        let input = parse("the input", input)?;
        // With an id, the request can be sent again to another node.
        let random = getrandom::u64().map_err(|error| Failure::new(error.to_string()))?;
        let id = id.map_or_else(|| format!("{random:016x}"), str::to_owned);
        let path = format!("/v1/sagas/{}?id={}", escaped(definition), escaped(&id));
        let input = input.to_string();
        if let Some(wait) = wait {
            let until = Instant::now() + wait;
            loop {
                let left = until
                    .saturating_duration_since(Instant::now())
                    .clamp(Duration::from_secs(1), WAIT_MAX);
                let path = format!("{path}&wait={}", left.as_secs());
                let saga: Json = api.send(Method::POST, &path, &input, left).await?;
                if !matches!(outcome(&saga), Err(Failure::OutcomeUnknown(_)))
                    || Instant::now() >= until
                {
                    self.show(&saga)?;
                    return outcome(&saga);
                }
            }
        }
        let saga: Json = api.send(Method::POST, &path, &input, Duration::ZERO).await?;
        if self.json {
            return Ok(print_json(&saga)?);
        }
        println!("{id}");
        Ok(())
    }

    /// Carries out an operation for one saga, or for all that options select.
    async fn operate(
        &self,
        api: &Sagas,
        target: &Target,
        operation: &str,
        mut body: Fields,
    ) -> Result<(), Failure> {
        let has_step = matches!(operation, "done" | "not-done");
        if has_step {
            let step = target.filter.step.as_ref();
            let missing = || Failure::Usage("which step? Name it with --step".to_owned());
            body.push(("step", step.ok_or_else(missing)?.as_str().into()));
        }
        let body = object(body);
        match target.single(has_step)? {
            Some(id) => {
                if has_step || operation == "cancel" {
                    target.confirmation.ask(&format!(
                        "The operation `{operation}` changes saga {id}, and cannot be undone."
                    ))?;
                }
                self.show(&api.post(&format!("{}/{operation}", path_of(id)), &body).await?)
            }
            None => many::change(api, target, operation, &body, self.json).await,
        }
    }

    fn show(&self, saga: &Json) -> Result<(), Failure> {
        if saga.get("id").is_none() {
            // The API has other resources in the place of some ids, such as `definitions`.
            return Err(Failure::new("there is no saga with this id".to_owned()));
        }
        if self.json { Ok(print_json(saga)?) } else { Ok(print::saga(saga)?) }
    }
}

/// Fails unless a saga that somebody waited for is completed.
fn outcome(saga: &Json) -> Result<(), Failure> {
    let text = |name| saga.get(name).and_then(Json::as_str);
    match text("status") {
        Some("completed") => Ok(()),
        Some("compensated") => {
            let reason = text("reason").unwrap_or_default();
            Err(Failure::new(format!("the saga was undone: {reason}")))
        }
        _ => Err(Failure::OutcomeUnknown("the saga has not ended yet; it continues".to_owned())),
    }
}

fn definition_path(name: &str, version: Option<u32>) -> String {
    format!(
        "{DEFINITIONS}/{}{}",
        escaped(name),
        version.map(|version| format!("?version={version}")).unwrap_or_default()
    )
}

type Fields = Vec<(&'static str, Json)>;

fn object(fields: Fields) -> Json {
    Json::Object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

fn parse(what: &str, text: &str) -> Result<Json, Failure> {
    serde_json::from_str(text)
        .map_err(|error| Failure::Usage(format!("{what} is not JSON: {error}")))
}

#[cfg(test)]
mod tests {
    use super::outcome;
    use quorate_command::failure::Failure;
    use serde_json::json;

    /// Otherwise, `quorate saga start --wait 10s && ship` would ship too early.
    #[test]
    fn only_a_completed_saga_is_a_success() {
        let outcome = |status: &str| outcome(&json!({ "status": status }).into());
        assert!(outcome("completed").is_ok());
        assert!(matches!(outcome("compensated"), Err(Failure::Stopped(_))));
        for status in ["running", "compensating"] {
            assert!(matches!(outcome(status), Err(Failure::OutcomeUnknown(_))), "{status}");
        }
    }
}
