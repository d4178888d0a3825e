//! `quorate keyspace split`.

use super::change::Alter;
use super::impact::Impact;
use super::{name, refused};
use crate::api::Api;
use quorate_command::args::duration;
use quorate_command::confirmation::Confirmation;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_management::KeyspaceInfo;
use quorate_node::declaration::ChangeRefusal;
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Split a shard in two while it serves clients, and wait until both halves work
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate keyspace split players
  quorate keyspace split players --shard 128
  quorate keyspace split players --shards 8

The keyspace must declare Redis data, and `shards` or `replicas`. A linearizable one with `replicas` also splits by \
itself when it is large. The command asks first if scripts use keys that a split would separate. An eventual one is copied into more shards, as by `quorate keyspace alter --shards`. \
Each shard costs CPU time. With --shards, you can interrupt and repeat the command.")]
pub struct Args {
    /// Name of the keyspace
    #[arg(value_parser = name)]
    name: String,
    /// Number of the shard, as in `quorate keyspace show` [default: the largest one]
    #[arg(long, value_name = "N")]
    shard: Option<u8>,
    /// Split the largest shard until there are this many
    #[arg(long = "shards", value_name = "N", conflicts_with = "shard", value_parser = clap::value_parser!(u16).range(2..=256))]
    to: Option<u16>,
    /// Stop waiting for a split after this time, with exit code 4. That split continues
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2m")]
    wait: Duration,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Args {
    pub(super) async fn run(&self, api: &Api, json: bool) -> Result<(), Failure> {
        let name = &self.name;
        let list = api.list().await?;
        let was = list.named(name).map_err(refused)?;
        let has_enough = self.to.is_some_and(|count| count <= was.declaration.shard_count());
        if !has_enough && was.declaration.is_sharded() && !was.declaration.level.has_leader() {
            return self.convert(api, was, json).await;
        }
        if !has_enough
            && !self.confirmation.yes
            && was.declaration.may_split()
            && let Some(risk) = Impact::fetch(api).await.spanning_scripts(name)
        {
            self.confirmation.ask(&format!("{risk}\nShards never merge."))?;
        }

        let id = was.id;
        let mut now = self.completed(api, id).await?;
        let mut has_split = false;
        while self.to.map_or(!has_split, |count| now.shards.len() < count.into()) {
            let begun =
                api.post(&format!("/{name}/split?id={id}"), &json!({ "shard": self.shard })).await;
            let before = std::mem::replace(&mut now, self.completed(api, id).await?);
            match begun {
                // An automatic split came first.
                Err(_) if self.to.is_some() && now.shards != before.shards => {}
                begun => has_split = begun.map(|_| true)?,
            }
            for pair in
                now.shards.windows(2).filter(|pair| !json && !before.shards.contains(&pair[1]))
            {
                println!("split shard {} into {} and {}", pair[0], pair[0], pair[1]);
            }
        }
        if json {
            return Ok(print_json(&json!(now))?);
        }
        // Members without the newest catalog are not worth a report: they learn of a shard from its
        // parent.
        println!("keyspace {name} has {} shards", now.shards.len());
        Ok(())
    }

    /// Without a leader, no log can mark the moment of a split. So a job copies the keys into more
    /// shards.
    async fn convert(&self, api: &Api, was: &KeyspaceInfo, json: bool) -> Result<(), Failure> {
        if self.shard.is_some() {
            return Err(Failure::Usage(
                "all shards of an eventual keyspace have the same size: use --shards instead of --shard"
                    .to_owned(),
            ));
        }
        let wanted = self.to.unwrap_or(was.declaration.shard_count() + 1);
        Alter::of_shards(&was.name, wanted, self.wait).run(api, json).await
    }

    /// Waits until no shard of the keyspace splits.
    async fn completed(&self, api: &Api, id: u32) -> Result<KeyspaceInfo, Failure> {
        let started = Instant::now();
        loop {
            match api
                .list()
                .await
                .map(|list| list.keyspaces.into_iter().find(|keyspace| keyspace.id == id))
            {
                Ok(Some(now)) if now.splitting.is_none() => return Ok(now),
                Ok(None) => {
                    return Err(refused(ChangeRefusal::NotFound { name: self.name.clone() }));
                }
                Ok(Some(_)) | Err(Failure::Unreachable(_)) => {}
                Err(failure) => return Err(failure),
            }
            if started.elapsed() >= self.wait {
                return Err(Failure::OutcomeUnknown(format!(
                    "a split of keyspace {} is not complete, and continues: `quorate status --check` shows what delays it",
                    self.name
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
