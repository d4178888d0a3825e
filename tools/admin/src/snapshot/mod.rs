//! `quorate snapshot`: saves backups of a running cluster, and creates new clusters from backups.

pub(crate) mod restore;
mod retention;
pub(crate) mod save;
mod status;

use clap::Subcommand;
use quorate_command::failure::Failure;
use quorate_node::declaration::Data;

/// The declarations of all keyspaces, in the same directory as their backups.
pub(super) const KEYSPACES_FILE: &str = "keyspaces.toml";

/// Save, inspect and restore files in the formats of etcd and Redis
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate snapshot save backup.db
  quorate snapshot save --all backup
  quorate snapshot status backup.db
  quorate import dump.rdb --to 127.0.0.1:6379")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Save(save::Args),
    Status(status::Args),
    Restore(restore::Args),
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        match self.command {
            Command::Save(args) => args.run(),
            Command::Status(args) => args.run(),
            Command::Restore(args) => args.run(),
        }
    }
}

/// The name of a keyspace's backup in a directory from `quorate snapshot save --all`.
pub(crate) fn file_name(keyspace: &str, data: Data) -> String {
    match data {
        Data::Keys => format!("{keyspace}.db"),
        Data::Redis => format!("{keyspace}.rdb"),
    }
}

/// Prints a warning on standard error if the backup's checksum was not verified.
fn say_origin(backup: &quorate_backup::Backup) {
    match backup.origin() {
        quorate_backup::Origin::Snapshot => {}
        quorate_backup::Origin::Unchecked => {
            eprintln!("quorate: the file's checksum was not verified");
        }
        quorate_backup::Origin::DataDir => {
            eprintln!(
                "quorate: reading the database in this directory; writes that are only in its write-ahead log are missing"
            );
        }
    }
}
