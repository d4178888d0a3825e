//! `quorate member recover`: shows the plan of a node, and starts the job that carries it out.

use crate::api::Api;
use crate::job;
use quorate_command::args::duration;
use quorate_command::confirmation::Confirmation;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::{counted, print_columns, print_json};
use quorate_management::{
    AffectedShard, OpenTransaction, RecoveryPlan, RecoveryRequest, ShardOutcome,
};
use quorate_node::declaration::DEFAULT_KEYSPACE;
use serde_json::json;
use std::time::Duration;

const DEFAULT_WARNING: &str = "`default` has lost its majority, too.
- The last changes of users, roles, keyspaces and members may be lost. A revoked right or an old password can work again.
- Revisions and fencing tokens jump ahead. Watchers get a compaction error, and must read again.
- The lost nodes could form a majority of their own. They must be off for good.";

/// Continue shards from their last replica, after most of their nodes are lost
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate member recover n4 n5 --dry-run
  quorate member recover n4 n5
  quorate member recover n4 n5 n6 --allow-empty --yes

This can lose acknowledged writes, and break transactions across shards. If a node still has its disk, start it instead. Turn the lost nodes off first: they are removed, and can never return. All other nodes must respond, and be a majority of the cluster. The command prints what may be lost, and asks before it changes anything. The cluster then runs a job, which continues if you interrupt the command: see `quorate job`. If `default` has lost its majority too, it is recovered before the job starts. If you interrupt that, run the command again.")]
pub(super) struct Args {
    /// The names or ids of all lost nodes
    #[arg(value_name = "NODE", required = true)]
    lost: Vec<String>,
    /// Restart shards that have no copy left, without their keys
    #[arg(long)]
    allow_empty: bool,
    /// Only print the plan
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    /// Stop waiting after this time, with exit code 4. The job continues
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2m")]
    wait: Duration,
    /// Print the plan as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Args {
    /// # Errors
    /// A [`Failure`], also if a shard stays without a copy.
    pub(super) async fn run(&self) -> Result<(), Failure> {
        let api = Api::new(&self.connection)?;
        let plan = self.request(&api, false).await?;
        if self.json {
            print_json(&json!(plan))?;
        } else {
            self.print(&plan);
        }
        if self.dry_run || plan.is_fenced && plan.shards.is_empty() {
            return Ok(());
        }
        let effect = format!(
            "This concerns {}, and cannot be undone. Continue only if the lost nodes are off for \
             good.",
            counted(plan.shards.len(), "shard", "shards")
        );
        self.confirmation.ask_for("recover", &effect)?;
        let may_empty = plan.shards.iter().any(|shard| shard.outcome == ShardOutcome::NoCopy);
        let started = self.request(&api, true).await?.job;
        let started = started
            .ok_or_else(|| Failure::new("the node has started no job: repeat the command"))?;
        job::follow(&api, started, Some(self.wait)).await?;
        if may_empty && self.allow_empty {
            eprintln!(
                "Shards that restarted empty have no functions: load yours with FUNCTION LOAD REPLACE."
            );
        }
        eprintln!(
            "All shards work again. `quorate status` shows when they have all their replicas."
        );
        Ok(())
    }

    async fn request(&self, api: &Api, execute: bool) -> Result<RecoveryPlan, Failure> {
        let request =
            RecoveryRequest { lost: self.lost.clone(), allow_empty: self.allow_empty, execute };
        let body = json!(request);
        let response = api.send("/v1/recovery", Some(&body));
        if execute { job::start(response).await } else { response.await }
    }

    fn print(&self, plan: &RecoveryPlan) {
        if !plan.lost.is_empty() {
            println!(
                "These nodes will be removed, and can never return: {}\n",
                plan.lost.join(", ")
            );
        }
        if plan.shards.is_empty() {
            return println!("No shard needs a recovery.");
        }

        let row = |AffectedShard { keyspace, shard, outcome, node, keys }: &AffectedShard| {
            let node = node.as_deref().unwrap_or_default();
            let (action, loss) = match outcome {
                ShardOutcome::Elects => ("elects a leader".into(), "nothing".into()),
                ShardOutcome::Continues => (
                    format!("continues from {node} (keys: {keys})"),
                    format!("writes that had not reached {node}"),
                ),
                ShardOutcome::Merges => (
                    "continues on its other replicas".into(),
                    "writes that only the lost nodes have".into(),
                ),
                ShardOutcome::NoCopy if self.allow_empty => {
                    ("no copy: restarts empty".into(), "all keys".into())
                }
                ShardOutcome::NoCopy => ("no copy: needs --allow-empty".into(), "all keys".into()),
            };
            [keyspace.clone(), shard.to_string(), action, loss]
        };
        print_table(["KEYSPACE", "SHARD", "PLAN", "MAY BE LOST"], plan.shards.iter().map(row));

        let is_default = |shard: &AffectedShard| {
            shard.keyspace == DEFAULT_KEYSPACE && shard.outcome == ShardOutcome::Continues
        };
        if plan.shards.iter().any(is_default) {
            println!("\n{DEFAULT_WARNING}");
        }

        if !plan.transactions.is_empty() {
            println!(
                "\nThese transactions are open. They abort if their decision is lost, even if a client or another shard saw them commit:\n"
            );
            let row = |OpenTransaction { keyspace, shard, coordinator, keys }: &OpenTransaction| {
                [keyspace.clone(), shard.to_string(), coordinator.to_string(), keys.join(" ")]
            };
            print_table(
                ["KEYSPACE", "SHARD", "COORDINATOR", "FIRST KEYS"],
                plan.transactions.iter().map(row),
            );
        }
    }
}

fn print_table(header: [&str; 4], rows: impl Iterator<Item = [String; 4]>) {
    print_columns(&std::iter::once(header.map(str::to_owned)).chain(rows).collect::<Vec<_>>());
}
