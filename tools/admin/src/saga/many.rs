//! Counts the sagas that have something in common, and changes them.

use super::api::{Sagas, escaped};
use super::print;
use quorate_command::args::duration;
use quorate_command::confirmation::Confirmation;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_saga::Json;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How many requests change the sagas of a second, if there are enough.
const REQUESTS_PER_SECOND: u32 = 4;
/// How many refused sagas are listed by name.
const EXAMPLES: usize = 5;

/// Options that select sagas.
#[derive(clap::Args, Clone, PartialEq, Default, Debug)]
#[command(next_help_heading = "Which sagas")]
pub(super) struct Filter {
    /// Only sagas that make no progress by themselves
    #[arg(long)]
    needs_operator: bool,
    /// Only sagas with this definition
    #[arg(long, value_name = "NAME")]
    definition: Option<String>,
    /// Only sagas that are at this step
    #[arg(long, value_name = "NAME")]
    pub(super) step: Option<String>,
    /// Only sagas with this text in the column REMARK of `quorate saga list`
    #[arg(long, value_name = "TEXT")]
    because: Option<String>,
    /// Only sagas that were started before this time ago, such as 2h
    #[arg(long, value_name = "TIME", value_parser = duration)]
    older_than: Option<Duration>,
    /// Only sagas with this text in their id, in a lock, or in a value of their input
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only sagas with this status; `active` means running or compensating
    #[arg(long, value_parser = ["active", "running", "compensating", "completed", "compensated"])]
    status: Option<String>,
}

impl Filter {
    /// As parameters of a URL, each with an `&` before it.
    pub(super) fn query(&self) -> String {
        let age = self.older_than.map(|age| age.as_secs().to_string());
        let values = [
            ("definition", &self.definition),
            ("step", &self.step),
            ("because", &self.because),
            ("older_than_s", &age),
            ("search", &self.search),
            ("status", &self.status),
        ];
        let values = values.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        let query =
            values.map(|(name, value)| format!("&{name}={}", escaped(value))).collect::<String>();
        if self.needs_operator { query + "&needs_operator" } else { query }
    }
}

/// The sagas that an operation changes.
#[derive(clap::Args, Debug)]
pub(super) struct Target {
    /// The id of a saga; without it, the options below select sagas
    id: Option<String>,
    #[command(flatten)]
    pub(super) filter: Filter,
    #[command(flatten)]
    pub(super) confirmation: Confirmation,
    /// How many sagas to change per second
    #[arg(long, value_name = "N", default_value = "100", value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
}

impl Target {
    /// The id, if a single saga is meant.
    ///
    /// # Errors
    /// If it is unclear which sagas are meant. `has_step` says that `--step` belongs to the
    /// operation.
    pub(super) fn single(&self, has_step: bool) -> Result<Option<&str>, Failure> {
        let step = self.filter.step.clone().filter(|_| has_step);
        let has_filter = self.filter != Filter { step, ..Filter::default() };
        match &self.id {
            Some(_) if has_filter => Err(Failure::Usage(
                "give either the id of a saga, or options that select sagas".to_owned(),
            )),
            None if self.filter == Filter::default() => Err(Failure::Usage(
                "which saga? Give its id, or options that select several, such as --needs-operator"
                    .to_owned(),
            )),
            id => Ok(id.as_deref()),
        }
    }
}

/// Counts the selected sagas, grouped by what is wrong with them.
pub(super) async fn count(api: &Sagas, filter: &str) -> Result<Value, Failure> {
    let mut counts = BTreeMap::<String, (u64, Value)>::new();
    let mut after = String::new();
    loop {
        let page: Value =
            api.get(&format!("/v1/sagas?count{filter}&after={}", escaped(&after))).await?;
        for group in page["groups"].as_array().into_iter().flatten() {
            let mut kind = group.clone();
            let count = kind["count"].take().as_u64().unwrap_or_default();
            counts.entry(kind.to_string()).or_insert((0, kind)).0 += count;
        }
        match page["next"].as_str() {
            Some(next) => next.clone_into(&mut after),
            None => break,
        }
    }
    let mut groups: Vec<(u64, Value)> = counts.into_values().collect();
    groups.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
    let total: u64 = groups.iter().map(|(count, _)| count).sum();
    let group = |(count, mut kind): (u64, Value)| {
        kind["count"] = count.into();
        kind
    };
    Ok(json!({ "count": total, "groups": groups.into_iter().map(group).collect::<Vec<_>>() }))
}

/// Carries out an operation for all selected sagas, after it has shown which ones they are.
pub(super) async fn change(
    api: &Sagas,
    target: &Target,
    operation: &str,
    body: &Json,
    json: bool,
) -> Result<(), Failure> {
    let mut filter = target.filter.query();
    if target.filter.status.is_none() {
        filter += "&status=active";
    }

    if !target.confirmation.yes {
        let summary = count(api, &filter).await?;
        if !json {
            print::summary(&summary);
        }
        if summary["count"] == 0 {
            if json {
                print_json(&json!({ "changed": 0, "refused": [] }))?;
            }
            return Ok(());
        }
        let sagas = print::sagas(summary["count"].as_u64().unwrap_or_default());
        target.confirmation.ask(&format!("The operation `{operation}` changes {sagas}."))?;
    }

    let mut changed = 0;
    let mut refused = Vec::new();
    let mut after = String::new();
    let limit = (target.rate / REQUESTS_PER_SECOND).max(1);
    loop {
        let started = Instant::now();
        let cursor = escaped(&after);
        let path = format!("/v1/sagas?operation={operation}&limit={limit}{filter}&after={cursor}");
        let page: Value = api.post(&path, body).await.map_err(|error| {
            Failure::new(format!(
                "changed {}. Then: {error}; run the command again",
                print::sagas(changed)
            ))
        })?;

        let count = page["changed"].as_u64().unwrap_or_default();
        changed += count;
        let failed = page["refused"].as_array().map_or(0, Vec::len);
        refused.extend(page["refused"].as_array().into_iter().flatten().cloned());
        let Some(next) = page["next"].as_str() else { break };
        next.clone_into(&mut after);

        // The pause limits the rate. Sagas that have refused the operation count, too.
        let handled = u32::try_from(count).unwrap_or(u32::MAX).saturating_add(failed as u32);
        tokio::time::sleep_until((started + Duration::from_secs(1) * handled / target.rate).into())
            .await;
    }

    if json {
        print_json(&json!({ "changed": changed, "refused": refused }))?;
    } else {
        println!("changed {}", print::sagas(changed));
    }

    if refused.is_empty() {
        return Ok(());
    }
    for saga in refused.iter().take(EXAMPLES) {
        eprintln!(
            "{}: {}",
            saga["id"].as_str().unwrap_or_default(),
            saga["detail"].as_str().unwrap_or_default()
        );
    }
    Err(Failure::new(format!("{} not changed", print::sagas(refused.len() as u64))))
}
