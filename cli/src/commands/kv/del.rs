//! `quorate kv del`.

use std::io::{self, Write};

use quorate_client::{Client, Keys, pb};

use super::KeysArgs;
use super::json::delete_json;
use quorate_command::failure::Failure;
use quorate_command::output::{print_json, text};

/// Delete keys, and print how many were deleted
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Examples:
  quorate kv del greeting
  quorate kv del --prefix config/
  quorate kv del a m          deletes all keys from a up to, but excluding, m")]
pub(crate) struct Args {
    #[command(flatten)]
    keys: KeysArgs,
    /// Print the deleted keys and values
    #[arg(long)]
    prev: bool,
}

impl Args {
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let response = client.delete_with(self.request()).await?;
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

    pub(super) fn request(&self) -> pb::DeleteRangeRequest {
        let Keys { key, range_end } = self.keys.keys();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.prev }
    }
}
