//! `quorate keyspace swap`: exchanges two keyspaces.
//!
//! **Invariant:** the command swaps back only if it is given the id of the old keyspace. A swap leaves the other
//! keyspace read-only, and without an id, the command refuses such a keyspace.

use super::pair::Pair;
use super::wait::Wait;
use super::{line, name, refused, report};
use crate::api::{Api, repeated};
use crate::survey::Survey;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::counted;
use quorate_management::{CompareMode, CompareResponse, KeyspaceInfo};
use quorate_node::declaration::{ChangeRefusal, DEFAULT_KEYSPACE, Keyspace, Strength};
use serde_json::{Value, json};
use std::time::Instant;

/// Replace a keyspace by a restored one: exchange their names and database numbers
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate keyspace swap orders orders-restored --different-data

The command makes both keyspaces read-only on all members, and checks that they have the same data. Then it exchanges them, and makes NAME writable again. Afterwards, the clients of NAME use the data and the settings that OTHER had, but NAME keeps the quotas and the audit setting that OTHER lacks. OTHER has the old data, and stays read-only.

If the command is interrupted, NAME can stay read-only, with the old or the new data. Repeat the command with the --id that it has printed: it continues, and never swaps back.")]
pub(crate) struct Args {
    /// The keyspace that clients use
    #[arg(value_parser = name)]
    name: String,
    /// The keyspace that replaces it
    #[arg(value_parser = name)]
    other: String,
    /// Id of the keyspace that has NAME afterwards. It is required if OTHER is read-only, as it is after a swap
    #[arg(long)]
    id: Option<u32>,
    /// Swap without comparing the data
    #[arg(long)]
    different_data: bool,
    #[command(flatten)]
    wait: Wait,
}

/// Checks that the two can be swapped.
fn check(Pair { from, to, .. }: &Pair<'_>) -> Result<(), Failure> {
    let name = from.name.clone();
    let other = to.name.clone();
    if name == DEFAULT_KEYSPACE || other == DEFAULT_KEYSPACE {
        Err(refused(ChangeRefusal::Default))
    } else if from.data != to.data || name == other {
        Err(refused(ChangeRefusal::Unlike { name, other }))
    } else if to.declaration.has_numbers() {
        Err(refused(ChangeRefusal::Numbered { other }))
    } else {
        Ok(())
    }
}

impl Args {
    pub(super) async fn run(
        &self,
        api: &Api,
        connection: &ConnectionArgs,
        json: bool,
    ) -> Result<(), Failure> {
        let Args { name, other, .. } = self;
        let pair = Pair::find(api, &api.list().await?, name, other)?;
        check(&pair)?;
        let id = self.wanted_id(&pair.from, &pair.to)?;
        let is_swapped = pair.from.id == id;
        if !is_swapped {
            check_all_respond(connection).await?;
        }
        let again = format!("quorate keyspace swap {name} {other} --id {id}");
        eprintln!("if this is interrupted, {name} can stay read-only; finish with: {again}");
        let unfinished = |failure| {
            Failure::OutcomeUnknown(format!(
                "{failure}. Keyspace {name} may be read-only; finish with: {again}"
            ))
        };
        let mut named = pair.from.clone();
        let started = Instant::now();
        if !is_swapped {
            self.set_read_only(api, &pair.from, true).await.map_err(unfinished)?;
            if let Err(failure) = self.freeze_equal(&pair).await {
                for keyspace in [&pair.from, &pair.to] {
                    self.set_read_only(api, keyspace, keyspace.declaration.read_only)
                        .await
                        .map_err(unfinished)?;
                }
                return Err(Failure::new(format!("{failure}. The two were not swapped")));
            }
            let path = format!("/{name}/swap?id={id}");
            let body = json!({ "other": other });
            named = repeated(async || api.post(&path, &body).await).await.map_err(unfinished)?;
        }
        let named = self.wait.for_all(api, named).await.map_err(unfinished)?;
        let old = if is_swapped { &pair.to.declaration } else { &pair.from.declaration };
        let now = self.alter(api, &named, &last_step(old, &named.declaration)).await.map_err(unfinished)?;
        let differences = old.differences(&now.declaration);
        let of_guarantees = differences
            .iter()
            .filter(|difference| difference.strength != Strength::Same && difference.setting != "read_only");
        let changed: String = of_guarantees.map(line).collect();
        let done = match is_swapped {
            true => "were already swapped".to_owned(),
            false => format!("are swapped, after {:.1} s without writes", started.elapsed().as_secs_f64()),
        };
        report(&format!("keyspaces {name} and {other} {done}; {other} has the old data{changed}"), &now, json)
    }

    /// The id of the keyspace that has the name afterwards.
    fn wanted_id(&self, first: &KeyspaceInfo, second: &KeyspaceInfo) -> Result<u32, Failure> {
        let Args { name, other, .. } = self;
        match self.id {
            Some(id) if id == first.id || id == second.id => Ok(id),
            Some(id) => {
                Err(Failure::new(format!("neither {name} nor {other} has the id {id}; nothing was changed")))
            }
            None if second.declaration.read_only => Err(Failure::new(format!(
                "keyspace {other} is read-only, so the two may be swapped already; nothing was changed. To finish \
                 that swap, add --id {}. To give {name} the data that {other} has now, add --id {}",
                first.id, second.id
            ))),
            None => Ok(second.id),
        }
    }

    /// Waits for all members if the keyspace becomes read-only.
    async fn set_read_only(
        &self,
        api: &Api,
        keyspace: &KeyspaceInfo,
        read_only: bool,
    ) -> Result<KeyspaceInfo, Failure> {
        self.alter(api, keyspace, &json!({ "read_only": read_only })).await
    }

    async fn alter(
        &self,
        api: &Api,
        keyspace: &KeyspaceInfo,
        settings: &Value,
    ) -> Result<KeyspaceInfo, Failure> {
        self.wait.for_all(api, repeated(async || api.alter(keyspace, settings).await).await?).await
    }

    /// Makes the other keyspace read-only, and checks that it has the data of the first, read-only one.
    async fn freeze_equal(&self, pair: &Pair<'_>) -> Result<(), Failure> {
        self.set_read_only(pair.api, &pair.to, false).await?;
        pair.pass(CompareMode::Prepare).await?;
        self.set_read_only(pair.api, &pair.to, true).await?;
        if self.different_data {
            return Ok(());
        }
        let CompareResponse { differences, example, .. } = pair.pass(CompareMode::Compare).await?;
        if differences == 0 {
            return Ok(());
        }
        let Args { name, other, .. } = self;
        Err(Failure::new(format!(
            "{other} differs from {name} in {}, such as {:?}: use --different-data if that is intended. To change the \
             level or the shards of {name}, use `quorate keyspace alter`",
            counted(differences as usize, "key", "keys"),
            example.unwrap_or_default()
        )))
    }
}

/// The settings that make the new keyspace writable, without lifting a quota or ending the audit of the old one.
fn last_step(old: &Keyspace, new: &Keyspace) -> Value {
    if !new.read_only {
        return json!({});
    }
    json!({
        "read_only": false,
        "audit": new.audit.or(old.audit),
        "quota_bytes": new.quota_bytes.or(old.quota_bytes.filter(|_| new.maxmemory.is_none())),
        "quota_connections": new.quota_connections.or(old.quota_connections),
        "quota_requests_per_s": new.quota_requests_per_s.or(old.quota_requests_per_s),
    })
}

/// Without one member, the keyspace would stay read-only until it is back.
async fn check_all_respond(connection: &ConnectionArgs) -> Result<(), Failure> {
    let nodes = Survey::take(connection).await.health.nodes;
    let silent: Vec<&str> =
        nodes.iter().filter(|node| !node.responds).map(|node| node.name.as_str()).collect();
    if silent.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "a swap needs all members, but these do not respond: {}. Nothing was changed: start or remove them first",
        silent.join(", ")
    )))
}
