//! `quorate kv watch`.

use std::io::{self, Write};

use quorate_client::mvccpb::Event;
use quorate_client::{Client, WatchOptions};

use super::KeysArgs;
use super::json::{event_json, event_name};
use quorate_command::failure::Failure;
use quorate_command::output::{print_json, text};

/// Print changes of keys as they happen
///
/// The command reconnects when a server restarts, and misses no change. It ends if the requested
/// history has been compacted.
#[derive(clap::Args, Debug)]
#[command(after_help = "\
Examples:
  quorate kv watch --prefix config/
  quorate kv watch --prefix \"\" --revision 1 --json
  quorate kv watch greeting --prev --count 1")]
pub(crate) struct Args {
    #[command(flatten)]
    keys: KeysArgs,
    /// Start with the changes of this revision [default: with new changes]
    #[arg(long, value_name = "REVISION", default_value = "0", hide_default_value = true)]
    revision: i64,
    /// Also print the previous value
    #[arg(long)]
    prev: bool,
    /// Do not print writes
    #[arg(long, conflicts_with = "no_delete")]
    no_put: bool,
    /// Do not print deletions
    #[arg(long)]
    no_delete: bool,
    /// Stop after this number of events
    #[arg(long, value_name = "N")]
    count: Option<u64>,
}

impl Args {
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let options = WatchOptions {
            start_revision: self.revision,
            prev_kv: self.prev,
            without_puts: self.no_put,
            without_deletes: self.no_delete,
            // Otherwise, a watch on quiet keys would reconnect at a compacted revision.
            progress_notify: true,
        };
        let mut watcher = client.watch(self.keys.keys()?, options);
        let mut left = self.count.unwrap_or(u64::MAX);
        while left > 0 {
            for event in watcher.next().await?.events {
                print(&event, json)?;
                left -= 1;
                if left == 0 {
                    break;
                }
            }
        }
        Ok(())
    }
}

fn print(event: &Event, json: bool) -> io::Result<()> {
    if json {
        return print_json(&event_json(event));
    }
    let kv = event.kv.clone().unwrap_or_default();
    let mut out = io::stdout().lock();
    write!(out, "{}\t{}\t{}", kv.mod_revision, event_name(event), text(&kv.key))?;
    if !kv.value.is_empty() {
        write!(out, "\t{}", text(&kv.value))?;
    }
    if let Some(prev) = &event.prev_kv {
        write!(out, "\t[before: {}]", text(&prev.value))?;
    }
    writeln!(out)
}
