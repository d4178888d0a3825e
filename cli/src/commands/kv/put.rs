//! `quorate kv put`.

use std::io::{self, Read, Write};

use bytes::Bytes;
use quorate_client::{Client, pb};

use super::json::{put_json, revision};
use super::{Data, Database, plain};
use quorate_admin::redis_keys::RedisKeys;
use quorate_command::args::lease_id;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::{print_json, text};

/// Write a key
///
/// In a keyspace with Redis data, this is SET: a string replaces any value and its time to live. It
/// can have about 1.5 MiB; `quorate redis set` takes longer ones.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  quorate kv put greeting hello
  quorate kv put visits 1 --keyspace redis
  quorate kv put config/app < app.toml
  quorate kv put service/a up --lease 12c8a209cc3ae709")]
pub(crate) struct Args {
    /// The key
    key: String,
    /// The value [default: read from standard input]
    #[arg(conflicts_with = "ignore_value", allow_hyphen_values = true)]
    value: Option<String>,
    /// Attach the key to this lease, which deletes the key when it expires
    #[arg(long, value_name = "ID", value_parser = lease_id, conflicts_with = "ignore_lease")]
    lease: Option<i64>,
    /// Print the previous value
    #[arg(long)]
    prev: bool,
    /// Keep the value, and change only the lease
    #[arg(long)]
    ignore_value: bool,
    /// Keep the lease, and change only the value
    #[arg(long)]
    ignore_lease: bool,
    #[command(flatten)]
    pub(super) database: Database,
}

impl Args {
    pub(super) async fn run(
        self,
        client: &Client,
        connection: &ConnectionArgs,
        json: bool,
    ) -> Result<(), Failure> {
        let request = match self.request() {
            Some(request) => request,
            None => {
                let mut value = Vec::new();
                io::stdin().lock().read_to_end(&mut value)?;
                self.with_value(value.into())
            }
        };

        let write = async { Ok(client.put_with(request.clone()).await?) };
        let response = match self.database.try_etcd(connection, write).await? {
            Data::Etcd(response) => response,
            Data::Redis(data) => return self.write_redis(&data, &request.value, json).await,
        };

        if json {
            return Ok(print_json(&put_json(&response))?);
        }
        let mut out = io::stdout().lock();
        writeln!(out, "OK, revision {}", revision(response.header.as_ref()))?;
        if let Some(prev) = response.prev_kv {
            writeln!(out, "before: {}", text(&prev.value))?;
        }
        Ok(())
    }

    async fn write_redis(&self, data: &RedisKeys, value: &[u8], json: bool) -> Result<(), Failure> {
        if self.lease.is_some() || self.ignore_lease || self.ignore_value {
            let advice = "Redis data has no leases: use `quorate redis set KEY VALUE ex SECONDS`";
            return Err(Failure::Usage(advice.to_owned()));
        }

        let mut command: Vec<&[u8]> = vec![b"SET", self.key.as_bytes(), value];
        if self.prev {
            command.push(b"GET");
        }
        let result = data.write(&command).await?;
        let prev = Some(result).filter(|result| self.prev && !result.is_null());

        if json {
            return Ok(print_json(&serde_json::json!({ "key": self.key, "prev_value": prev }))?);
        }
        println!("OK");
        if let Some(prev) = prev {
            println!("before: {}", plain(&prev));
        }
        Ok(())
    }

    /// The request, unless the value comes from standard input.
    pub(super) fn request(&self) -> Option<pb::PutRequest> {
        match &self.value {
            Some(value) => Some(self.with_value(value.clone().into())),
            None if self.ignore_value => Some(self.with_value(Bytes::new())),
            None => None,
        }
    }

    fn with_value(&self, value: Bytes) -> pb::PutRequest {
        pb::PutRequest {
            key: self.key.clone().into(),
            value,
            lease: self.lease.unwrap_or(0),
            prev_kv: self.prev,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        }
    }
}
