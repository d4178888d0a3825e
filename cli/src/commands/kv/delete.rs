//! `quorate kv delete`.

use quorate_command::confirmation::Confirmation;
use std::io::{self, Write};

use quorate_client::{Client, Keys, pb};

use super::json::delete_json;
use super::{Data, Database, KeysArgs};
use quorate_admin::redis_keys::RedisKeys;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::{counted, print_json, text};

/// Delete keys, and print how many were deleted
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Examples:
  quorate kv delete greeting
  quorate kv delete --prefix config/
  quorate kv delete a m          deletes all keys from a up to, but excluding, m")]
pub(crate) struct Args {
    #[command(flatten)]
    keys: KeysArgs,
    /// Print the deleted keys and values
    #[arg(long)]
    prev: bool,
    #[command(flatten)]
    pub(super) database: Database,
    #[command(flatten)]
    pub(super) confirmation: Confirmation,
}

impl Args {
    pub(super) async fn run(
        self,
        client: &Client,
        connection: &ConnectionArgs,
        json: bool,
    ) -> Result<(), Failure> {
        let request = self.request()?;
        let delete = async {
            confirm_ranges(client, &[&request], self.confirmation).await?;
            Ok(client.delete_with(request).await?)
        };
        let response = match self.database.try_etcd(connection, delete).await? {
            Data::Etcd(response) => response,
            Data::Redis(data) => return self.delete_redis(&data, json).await,
        };

        if json {
            return Ok(print_json(&delete_json(&response))?);
        }
        let mut out = io::stdout().lock();
        writeln!(out, "{} deleted", response.deleted)?;
        for prev in response.prev_kvs {
            writeln!(out, "before: {}\t{}", text(&prev.key), text(&prev.value))?;
        }
        Ok(())
    }

    async fn delete_redis(&self, data: &RedisKeys, json: bool) -> Result<(), Failure> {
        let Some(key) = self.keys.single().filter(|_| !self.prev) else {
            let advice = "for Redis data, give one key without --prev; `quorate redis` sends any other command";
            return Err(Failure::Usage(advice.to_owned()));
        };

        let deleted = data.write(&[b"DEL", key.as_bytes()]).await?;
        if json {
            return Ok(print_json(&serde_json::json!({ "deleted": deleted }))?);
        }
        println!("{deleted} deleted");
        Ok(())
    }

    pub(super) fn request(&self) -> Result<pb::DeleteRangeRequest, Failure> {
        let Keys { key, range_end } = self.keys.keys()?;
        Ok(pb::DeleteRangeRequest { key, range_end, prev_kv: self.prev })
    }
}

/// Counts the keys in the ranges of these requests, and asks. Single keys need no question.
pub(super) async fn confirm_ranges(
    client: &Client,
    requests: &[&pb::DeleteRangeRequest],
    confirmation: Confirmation,
) -> Result<(), Failure> {
    let ranges: Vec<_> = requests.iter().filter(|request| !request.range_end.is_empty()).collect();
    if ranges.is_empty() || confirmation.yes {
        return Ok(());
    }
    let mut count = 0;
    for range in ranges {
        let read = pb::RangeRequest {
            key: range.key.clone(),
            range_end: range.range_end.clone(),
            count_only: true,
            ..Default::default()
        };
        count += client.range(read).await?.count;
    }
    confirmation.ask(&format!(
        "This deletes up to {}, and those that are added until you answer.",
        counted(count as usize, "key", "keys")
    ))
}
