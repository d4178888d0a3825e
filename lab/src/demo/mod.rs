//! `quorate demo`: shows the system at work on a temporary cluster.

mod cascade;
mod commit;
mod leaderboard;
mod orders;

use quorate_command::failure::Failure;

/// Show a cluster at work, and what happens when a node or the network fails
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate demo orders
  quorate demo cascade
  quorate demo commit
  quorate demo leaderboard")]
pub struct Args {
    #[command(subcommand)]
    what: Demo,
}

#[derive(clap::Subcommand, Debug)]
enum Demo {
    Leaderboard(leaderboard::Args),
    Orders(orders::Args),
    Cascade(cascade::Args),
    Commit(commit::Args),
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        match self.what {
            Demo::Leaderboard(args) => args.run(),
            Demo::Orders(args) => args.run(),
            Demo::Cascade(args) => args.run(),
            Demo::Commit(args) => args.run(),
        }
    }
}
