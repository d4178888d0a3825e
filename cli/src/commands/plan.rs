//! `quorate plan`: what a declaration file guarantees, before you start a node with it.

use quorate_command::connection::DATA_DIR;
use quorate_command::failure::Failure;
use quorate_lab::local_cluster;
use quorate_serve::serving::declarations;
use std::path::{Path, PathBuf};

/// Print the guarantees and costs of each operation on each declared keyspace.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate plan
  quorate plan keyspaces.toml
  quorate plan keyspaces.toml --json

A declaration file:
  [[keyspace]]
  name = \"orders\"
  level = \"linearizable\"

  [[keyspace]]
  name = \"catalog\"
  level = \"sequential\"")]
pub(crate) struct Args {
    /// The file with the `[[keyspace]]` declarations [default: those of `quorate up` in this directory]
    file: Option<PathBuf>,
    /// Print JSON instead of tables
    #[arg(long)]
    json: bool,
}

impl Args {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let file = local_cluster::declaration_file(Path::new(DATA_DIR), self.file.as_deref());
        let plan = quorate_node::plan::Plan::of(&declarations(file.as_deref())?);
        match self.json {
            true => println!("{}", plan.to_json()),
            false => print!("{}", plan.to_table()),
        }
        Ok(())
    }
}
