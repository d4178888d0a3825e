//! `quorate backup`: the continuous backup of a cluster, and restores to a moment.

mod archive;
mod enable;
mod keys;
mod log;
mod moment;
mod options;
mod restore;
mod restore_cluster;
mod status;
mod verify;

use clap::Subcommand;
use options::Context;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;

/// Back up the cluster continuously, and restore any moment
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate backup enable s3://backups/production --keep 7d
  quorate backup status
  quorate backup log redis --key cart:17
  quorate backup restore redis --at '2026-12-26 14:03:10' --in-place
  quorate backup verify

These commands need the role root if access control is enabled. With --from, they read a backup without a cluster.")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    /// Print JSON instead of text
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Subcommand, Debug)]
enum Command {
    Enable(enable::Args),
    /// Stop backing up. The objects stay, and nothing deletes them
    #[command(after_help = "Example:\n  quorate backup disable")]
    Disable,
    Status(status::Args),
    Log(log::Args),
    Restore(restore::Args),
    RestoreCluster(restore_cluster::Args),
    Verify(verify::Args),
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        let context = &Context::new(&self.connection, self.json)?;
        match self.command {
            Command::Enable(args) => args.run(context),
            Command::Disable => enable::disable(context),
            Command::Status(args) => args.run(context),
            Command::Log(args) => args.run(context),
            Command::Restore(args) => args.run(context),
            Command::RestoreCluster(args) => args.run(context),
            Command::Verify(args) => args.run(context),
        }
    }
}
