//! `quorate demo commit`: what happens to databases if the coordinator of their transaction is lost.

use quorate_command::failure::Failure;
use quorate_two_phase_commit::blocking;

/// See why the coordinator of a distributed transaction needs a replicated store
///
/// Simulates a transaction over three databases. Its coordinator is lost at different moments, and returns a minute
/// later. If nobody else knows the decision, the databases keep their locks until then. If the decision is in a
/// cluster, `quorate txn sweep` finishes the transaction after a few seconds.
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate demo commit")]
pub(super) struct Args {}

/// The width of one minute, in characters.
const WIDTH: f64 = 40.0;

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        println!(
            "The coordinator is down for a minute (simulated). How long the databases hold their locks:\n"
        );
        for found in blocking() {
            println!("{}", found.moment);
            for (name, time) in [("textbook", found.textbook), ("with a cluster", found.replicated)] {
                let seconds = time.as_secs_f64();
                let bar = "█".repeat((seconds / 60.0 * WIDTH).round().max(1.0) as usize);
                println!("  {name:<16}{bar} {seconds:.1} s");
            }
        }
        Ok(())
    }
}
