//! `quorate backup`: the continuous backup of a cluster, and restores to a moment.

mod archive;
mod connected;
mod enable;
mod follow;
mod keys;
mod leave;
mod log;
mod moment;
mod options;
mod patience;
mod promote;
mod remote;
mod restore;
mod restore_cluster;
mod selection;
mod status;
mod verify;

use clap::Subcommand;
use options::Context;
use quorate_command::connection::Connected;
use quorate_command::failure::Failure;

/// Back up the cluster continuously, restore any moment, and feed replicas
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate backup enable s3://backups/production --keep 7d
  quorate backup status
  quorate backup log redis cart:17
  quorate backup restore redis --at '2026-12-26 14:03:10' --in-place
  quorate backup verify
  quorate backup follow redis

With access control, these commands need the role root. The owner of a keyspace can use status, log and restore for it. With --from, they read a backup without a cluster.")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Enable(Connected<enable::Args>),
    Disable(Connected<enable::Disable>),
    Status(Connected<status::Args>),
    Log(Connected<log::Args>),
    Restore(Connected<restore::Args>),
    RestoreCluster(restore_cluster::Args),
    Verify(Connected<verify::Args>),
    Follow(Connected<follow::Args>),
    Leave(Connected<leave::Args>),
    Promote(promote::Args),
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        match self.command {
            Command::Enable(call) => {
                call.args.run(&Context::impatient(&call.connection, call.json)?)
            }
            Command::Disable(call) => call.args.run(&Context::new(&call.connection, call.json)?),
            Command::Status(call) => {
                call.args.run(&Context::impatient(&call.connection, call.json)?)
            }
            Command::Log(call) => call.args.run(&Context::new(&call.connection, call.json)?),
            Command::Restore(call) => call.args.run(&Context::new(&call.connection, call.json)?),
            Command::Follow(call) => {
                call.args.run(&Context::impatient(&call.connection, call.json)?)
            }
            Command::Leave(call) => {
                call.args.run(&Context::new(&call.connection, call.json)?, &call.connection)
            }
            Command::Promote(args) => args.run(),
            Command::RestoreCluster(args) => args.run(),
            Command::Verify(call) => call.args.run(&Context::new(&call.connection, call.json)?),
        }
    }
}
