//! `quorate keyspace copy`: starts the job that copies a keyspace into a new one.

use super::change::Changes;
use super::impact::Impact;
use super::wait::Wait;
use super::{name, refused};
use crate::api::Api;
use crate::job;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_management::CopyRequest;
use quorate_node::declaration::Keyspace;
use serde_json::json;

/// Create a keyspace with the data that another one has at one moment
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate keyspace copy carts carts-test
  quorate keyspace copy players players-test --shards 2

The copy has the settings of FROM, except those that you give, and no database number. Clients reach it by its name, and only when it is complete and was compared. The cluster runs it as a job: see `quorate job`.

Redis keys keep their databases and their times to live. The requests of FROM wait for a moment at the end. etcd keys keep their revisions, but not their history. Keys with a lease are left behind, so that no lock gets a second holder.

To change a keyspace for its own clients, use `quorate keyspace alter`.")]
pub struct Args {
    /// The keyspace with the data
    #[arg(value_parser = name)]
    from: String,
    /// The name of the new keyspace
    #[arg(value_parser = name)]
    to: String,
    #[command(flatten)]
    changes: Changes,
    /// Create it although homes or permissions still name it, such as those of a deleted keyspace
    #[arg(long)]
    keep_rights: bool,
    #[command(flatten)]
    wait: Wait,
}

impl Args {
    pub(super) async fn run(&self, api: &Api, json: bool) -> Result<(), Failure> {
        let Args { from, to, .. } = self;
        let request = CopyRequest {
            to: to.clone(),
            settings: self.changes.settings()?,
            leave_keys: self.changes.leave_keys,
            keep_rights: self.keep_rights,
        };
        let source = api.list().await?.named(from).map_err(refused)?.clone();
        let id = source.id;
        let select = source.declaration.select.filter(|number| *number > 0);
        // The job refuses other limits that are too small, and invalid settings.
        if let Ok(wanted) =
            request.settings.applied_to(&Keyspace { name: to.clone(), ..source.declaration })
            && wanted.hard_quota().is_none()
            && let Some(overflow) = Impact::fetch(api).await.overflow(from, &wanted)
        {
            eprintln!("warning: {overflow}");
        }
        let started = job::start(
            api.send(&format!("/v1/keyspaces/{from}/copy?id={id}"), Some(&json!(request))),
        )
        .await?;
        let done = job::follow(api, started, self.wait.limit()).await?;
        if json {
            return Ok(print_json(&json!(done))?);
        }
        println!("created keyspace {to} from {from}: {}", job::result(&done));
        if let Some(number) = select {
            println!("Its keys are in database {number}: send KEYSPACE {to}, then SELECT {number}");
        }
        Ok(())
    }
}
