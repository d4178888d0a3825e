//! `quorate kv compact`.

use quorate_client::Client;
use quorate_command::confirmation::Confirmation;
use quorate_command::failure::Failure;
use quorate_command::output::{counted, print_json};

/// Discard the history before a revision; this cannot be undone
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  quorate kv compact 1200 --keyspace shop")]
pub(super) struct Args {
    /// The oldest revision that stays readable; `quorate kv status` shows the current one
    #[arg(value_parser = clap::value_parser!(i64).range(1..))]
    revision: i64,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Args {
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        self.confirmation.ask(&format!(
            "This discards the old values of up to {}. Watches that need them end.",
            counted(self.revision as usize - 1, "revision", "revisions")
        ))?;
        client.compact(self.revision, true).await?;
        if json {
            return Ok(print_json(&serde_json::json!({ "compacted_revision": self.revision }))?);
        }
        println!("discarded the history before revision {}", self.revision);
        Ok(())
    }
}
