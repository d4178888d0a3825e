//! `quorate kv get`.

use std::io::{self, Write};

use clap::ValueEnum;
use quorate_client::mvccpb::KeyValue;
use quorate_client::pb::range_request::{SortOrder, SortTarget};
use quorate_client::{Client, Keys, pb};

use super::KeysArgs;
use super::json::range_json;
use quorate_command::failure::Failure;
use quorate_command::output::{print_json, text};

/// Read keys
///
/// For a single key, prints only the value. For several keys, prints one line for each: key, tab, value.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  quorate kv get greeting
  quorate kv get --prefix config/ --long
  quorate kv get --prefix \"\" --keys-only --limit 10
  quorate kv get --prefix jobs/ --count
  quorate kv get greeting --rev 42 --json")]
pub(crate) struct Args {
    #[command(flatten)]
    keys: KeysArgs,
    /// Return at most this number of keys
    #[arg(long, value_name = "N", default_value = "0", hide_default_value = true)]
    limit: i64,
    /// Read the data of this revision [default: the newest]
    #[arg(long, value_name = "REVISION", default_value = "0", hide_default_value = true)]
    rev: i64,
    /// Print only keys, not values
    #[arg(long, conflicts_with_all = ["count", "long"])]
    keys_only: bool,
    /// Print only the number of keys
    #[arg(long)]
    count: bool,
    /// Also print revisions, version and lease
    #[arg(long, short)]
    long: bool,
    /// Allow stale data: faster, because only one server is involved
    #[arg(long)]
    serializable: bool,
    /// Sort by this field
    #[arg(long, value_name = "FIELD")]
    sort_by: Option<Field>,
    /// Sort in descending order
    #[arg(long)]
    descending: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Field {
    Key,
    Version,
    Create,
    Mod,
    Value,
}

impl Args {
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let response = client.range(self.request()).await?;
        if json {
            return Ok(print_json(&range_json(&response))?);
        }
        let mut out = io::BufWriter::new(io::stdout().lock());
        if self.count {
            writeln!(out, "{}", response.count)?;
        } else if let Some(key) = self.keys.single()
            && !self.keys_only
            && !self.long
        {
            let kv = response.kvs.first().ok_or_else(|| Failure::NoSuchKey(key.to_owned()))?;
            out.write_all(&kv.value)?;
            writeln!(out)?;
        } else {
            for kv in &response.kvs {
                writeln!(out, "{}", self.line(kv))?;
            }
        }
        out.flush()?;
        if response.more {
            eprintln!("quorate: printed {} of {} keys", response.kvs.len(), response.count);
        }
        Ok(())
    }

    pub(super) fn request(&self) -> pb::RangeRequest {
        let Keys { key, range_end } = self.keys.keys();
        let target = match self.sort_by {
            None | Some(Field::Key) => SortTarget::Key,
            Some(Field::Version) => SortTarget::Version,
            Some(Field::Create) => SortTarget::Create,
            Some(Field::Mod) => SortTarget::Mod,
            Some(Field::Value) => SortTarget::Value,
        };
        let order = match (self.sort_by, self.descending) {
            (_, true) => SortOrder::Descend,
            (Some(_), false) => SortOrder::Ascend,
            (None, false) => SortOrder::None,
        };
        pb::RangeRequest {
            key,
            range_end,
            limit: self.limit,
            revision: self.rev,
            sort_order: order.into(),
            sort_target: target.into(),
            serializable: self.serializable,
            keys_only: self.keys_only,
            count_only: self.count,
            ..Default::default()
        }
    }

    fn line(&self, kv: &KeyValue) -> String {
        let key = text(&kv.key);
        if self.keys_only {
            return key.into_owned();
        }
        let value = text(&kv.value);
        if !self.long {
            return format!("{key}\t{value}");
        }
        let KeyValue { create_revision, mod_revision, version, lease, .. } = kv;
        let lease = if *lease == 0 { String::new() } else { format!(" lease {lease:x}") };
        format!(
            "{key}\t{value}\t[created {create_revision}, changed {mod_revision}, version {version}{lease}]"
        )
    }
}
