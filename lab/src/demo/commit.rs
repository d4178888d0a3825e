//! `quorate demo commit`: what happens to databases if the coordinator of their transaction is
//! lost.

use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_two_phase_commit::blocking;
use serde_json::json;

/// See why the coordinator of a distributed transaction needs a replicated store
///
/// Simulates a transaction over three databases. Its coordinator is lost at different moments, and
/// returns a minute later. If nobody else knows the decision, the databases keep their locks until
/// then. If the decision is in a cluster, `quorate service transaction sweep` finishes the
/// transaction after a few seconds.
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate demo commit")]
pub(super) struct Args {
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The width of one minute, in characters.
const WIDTH: f64 = 40.0;

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        if self.json {
            let mut moments = Vec::new();
            for found in blocking() {
                let [textbook_s, cluster_s] =
                    [found.textbook, found.replicated].map(|time| time.as_secs_f64());
                moments.push(
                    json!({ "moment": found.moment, "textbook_s": textbook_s, "cluster_s": cluster_s }),
                );
            }
            return Ok(print_json(&json!({ "moments": moments }))?);
        }
        println!(
            "The coordinator is down for a minute (simulated). How long the databases hold their locks:\n"
        );
        for found in blocking() {
            println!("{}", found.moment);
            for (name, time) in [("textbook", found.textbook), ("with a cluster", found.replicated)]
            {
                let seconds = time.as_secs_f64();
                let bar = "█".repeat((seconds / 60.0 * WIDTH).round().max(1.0) as usize);
                println!("  {name:<16}{bar} {seconds:.1} s");
            }
        }
        println!(
            "\nA cluster keeps the decision, so another process can finish without the coordinator."
        );
        Ok(())
    }
}
