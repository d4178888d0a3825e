//! `quorate keyspace swap`: exchanges two keyspaces.
//!
//! **Invariant:** the command swaps back only if it is given the id of the old keyspace. A swap leaves the other
//! keyspace read-only, and without an id, the command refuses such a keyspace.

use super::api::{Api, Wait};
use super::{name, refused, report};
use crate::survey::Survey;
use quorate_api::KeyspaceInfo;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_node::declaration::{ChangeRefusal, DEFAULT_KEYSPACE};
use serde_json::json;

/// Exchange the names of two keyspaces with etcd keys
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate keyspace swap orders orders-new

The command makes NAME read-only, exchanges the two, and makes NAME writable again. It waits for all members after each of the first two steps. Afterwards, the clients of NAME use the data and the level that OTHER had. OTHER has the old data, and stays read-only. No data is copied.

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
    #[command(flatten)]
    wait: Wait,
}

impl Args {
    pub(super) async fn run(
        &self,
        api: &Api,
        connection: &ConnectionArgs,
        json: bool,
    ) -> Result<(), Failure> {
        let (list, Args { name, other, .. }) = (api.list().await?, self);
        let serving = |name: &String| {
            let found = list.keyspaces.iter().find(|one| one.name == *name);
            found.ok_or_else(|| refused(ChangeRefusal::NotFound { name: name.clone() }))
        };
        let (first, second) = (serving(name)?, serving(other)?);
        let id = self.wanted_id(first, second)?;
        if !first.declaration.read_only && first.id != id {
            check_all_respond(connection).await?;
        }
        let again = format!("quorate keyspace swap {name} {other} --id {id}");
        eprintln!("if this is interrupted, {name} can stay read-only; finish with: {again}");
        let now = self.steps(api, first.clone(), id).await.map_err(|failure| {
            Failure::OutcomeUnknown(format!(
                "{failure}. Keyspace {name} may be read-only; finish with: {again}"
            ))
        })?;
        let done = if first.id == id { "were already swapped" } else { "are swapped" };
        report(&format!("keyspaces {name} and {other} {done}; {other} has the old data"), &now, json)
    }

    /// Checks that the two can be swapped, and returns the id of the one that has the name afterwards.
    fn wanted_id(&self, first: &KeyspaceInfo, second: &KeyspaceInfo) -> Result<u32, Failure> {
        let Args { name, other, .. } = self;
        if name == DEFAULT_KEYSPACE || other == DEFAULT_KEYSPACE {
            return Err(refused(ChangeRefusal::Default));
        } else if first.data != second.data || name == other {
            return Err(refused(ChangeRefusal::Unlike { name: name.clone(), other: other.clone() }));
        }
        first.check_swappable().map_err(Failure::new)?;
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

    async fn steps(&self, api: &Api, mut named: KeyspaceInfo, id: u32) -> Result<KeyspaceInfo, Failure> {
        if named.id != id {
            self.wait.for_all(api, api.alter(&named, &json!({ "read_only": true })).await?).await?;
            named =
                api.post(&format!("/{}/swap?id={id}", self.name), &json!({ "other": self.other })).await?;
        }
        let named = self.wait.for_all(api, named).await?;
        api.alter(&named, &json!({ "read_only": false })).await
    }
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
