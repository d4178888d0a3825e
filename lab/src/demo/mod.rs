//! `quorate demo`: shows the system at work on a temporary cluster.

mod cascade;
mod chart;
mod clients;
mod commit;
mod lateness;
mod leaderboard;
mod meter;
mod orders;
mod partition;
mod players;
mod verdict;

use meter::Window;
use quorate_command::failure::Failure;
use quorate_command::output::grouped;
use std::fmt;

/// Show a cluster at work, and what happens when a node or the network fails
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate demo partition
  quorate demo orders
  quorate demo cascade
  quorate demo commit
  quorate demo leaderboard")]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(clap::Subcommand, Debug)]
enum What {
    Partition(partition::Args),
    Leaderboard(leaderboard::Args),
    Orders(orders::Args),
    Cascade(cascade::Args),
    Commit(commit::Args),
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        match self.what {
            What::Partition(args) => args.run(),
            What::Leaderboard(args) => args.run(),
            What::Orders(args) => args.run(),
            What::Cascade(args) => args.run(),
            What::Commit(args) => args.run(),
        }
    }
}

impl fmt::Display for Second {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |us: u64| us as f64 / 1000.0;
        write!(
            f,
            "{:>9} updates, p50 {:.1} ms, p99 {:.1} ms; {:>7} reads, p50 {:.1} ms, p99 {:.1} ms",
            grouped(self.updates),
            ms(self.updates_us[0]),
            ms(self.updates_us[1]),
            grouped(self.reads),
            ms(self.reads_us[0]),
            ms(self.reads_us[1]),
        )
    }
}

/// The latency in one second, in microseconds: median and 99th percentile.
#[derive(Clone, Default, Debug)]
struct Second {
    updates: u64,
    updates_us: [u64; 2],
    reads: u64,
    reads_us: [u64; 2],
}

impl Second {
    fn of(window: &Window) -> Second {
        let times =
            |all: &hdrhistogram::Histogram<u64>| [50.0, 99.0].map(|percent| all.value_at_percentile(percent));
        Second {
            updates: window.updates.len(),
            updates_us: times(&window.updates),
            reads: window.reads.len(),
            reads_us: times(&window.reads),
        }
    }
}
