//! `quorate kv put`.

use std::io::{self, Read, Write};

use bytes::Bytes;
use quorate_client::{Client, pb};

use super::json::{put_json, revision};
use quorate_command::args::lease_id;
use quorate_command::failure::Failure;
use quorate_command::output::{print_json, text};

/// Write a key
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  quorate kv put greeting hello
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
}

impl Args {
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let request = match self.request() {
            Some(request) => request,
            None => {
                let mut value = Vec::new();
                io::stdin().lock().read_to_end(&mut value)?;
                self.with_value(value.into())
            }
        };
        let response = client.put_with(request).await?;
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
