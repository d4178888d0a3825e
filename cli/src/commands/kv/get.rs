//! `quorate kv get`.

use quorate_admin::redis_keys::RedisKeys;
use quorate_command::connection::ConnectionArgs;
use serde_json::json;
use std::io::{self, Write};

use clap::ValueEnum;
use quorate_client::mvccpb::KeyValue;
use quorate_client::pb::range_request::{SortOrder, SortTarget};
use quorate_client::{Client, Keys, pb};

use super::json::range_json;
use super::{Data, Database, KeysArgs, plain};
use quorate_command::failure::Failure;
use quorate_command::output::{print_json, text};

/// Read keys
///
/// For a single key, prints only the value. For several keys, prints one line for each: key, tab,
/// value. Redis values other than strings are printed as JSON.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  quorate kv get greeting
  quorate kv get --prefix config/ --long
  quorate kv get --prefix \"\" --keys-only --limit 10
  quorate kv get --prefix jobs/ --count-only
  quorate kv get cart:17 --keyspace redis
  quorate kv get --prefix cart: --keyspace redis --keys-only
  quorate kv get greeting --revision 42 --json")]
pub(crate) struct Args {
    #[command(flatten)]
    keys: KeysArgs,
    /// Return at most this number of keys
    #[arg(long, value_name = "N", default_value = "0", hide_default_value = true)]
    limit: i64,
    /// Read the data of this revision [default: the newest]
    #[arg(long, value_name = "REVISION", default_value = "0", hide_default_value = true)]
    revision: i64,
    /// Print only keys, not values
    #[arg(long, conflicts_with_all = ["count", "long"])]
    keys_only: bool,
    /// Print only the number of keys
    #[arg(long = "count-only")]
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
    #[command(flatten)]
    pub(super) database: Database,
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
    pub(super) async fn run(
        self,
        client: &Client,
        connection: &ConnectionArgs,
        json: bool,
    ) -> Result<(), Failure> {
        let read = async { Ok(client.range(self.request()?).await?) };
        let response = match self.database.try_etcd(connection, read).await? {
            Data::Etcd(response) => response,
            Data::Redis(data) => return self.read_redis(&data, json).await,
        };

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

    async fn read_redis(&self, data: &RedisKeys, json: bool) -> Result<(), Failure> {
        let is_ordered = self.keys.range_end.is_some()
            || self.keys.from_key
            || self.sort_by.is_some()
            || self.descending;
        if self.serializable {
            return Err(Failure::Usage(
                "--serializable is for etcd keys: Redis data is read at its level".to_owned(),
            ));
        } else if is_ordered || self.revision != 0 {
            return Err(Failure::Usage(
                "Redis data has no ranges, order or revisions: give a key or --prefix".to_owned(),
            ));
        }

        let start = self.keys.start()?;
        let limit = usize::try_from(self.limit)
            .ok()
            .filter(|limit| *limit > 0 && !self.count)
            .unwrap_or(usize::MAX);
        let (keys, more) = if self.keys.single().is_some() {
            (vec![json!(start)], false)
        } else {
            data.scan(start, limit).await?
        };
        let entries = data.read(&keys, !self.keys_only && !self.count).await?;

        if entries.is_empty() && self.database.select.is_none() {
            eprintln!(
                "quorate: only the lowest database of the keyspace was read; --select reads another one"
            );
        }

        if json {
            let kvs = if self.count { &[] } else { &entries[..] };
            return Ok(print_json(&json!({ "count": entries.len(), "more": more, "kvs": kvs }))?);
        }

        if self.count {
            println!("{}", entries.len());
        } else if self.keys_only {
            for entry in &entries {
                println!("{}", plain(&entry.key));
            }
        } else if self.keys.single().is_some() && !self.long {
            let entry = entries.first().ok_or_else(|| Failure::NoSuchKey(start.to_owned()))?;
            io::stdout().lock().write_all(&[&entry.value_bytes()[..], b"\n"].concat())?;
        } else {
            for entry in &entries {
                let ttl =
                    entry.ttl_ms.map(|ms| format!(", expires in {ms} ms")).unwrap_or_default();
                let details =
                    if self.long { format!("\t[{}{ttl}]", entry.kind) } else { String::new() };
                println!("{}\t{}{details}", plain(&entry.key), plain(&entry.value));
            }
        }

        if more {
            eprintln!("quorate: there are more keys");
        }
        Ok(())
    }

    pub(super) fn request(&self) -> Result<pb::RangeRequest, Failure> {
        let Keys { key, range_end } = self.keys.keys()?;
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
        Ok(pb::RangeRequest {
            key,
            range_end,
            limit: self.limit,
            revision: self.revision,
            sort_order: order.into(),
            sort_target: target.into(),
            serializable: self.serializable,
            keys_only: self.keys_only,
            count_only: self.count,
            ..Default::default()
        })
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
