//! `quorate keyspace`: the commands for a running cluster, and `explain`, which reads a file.

use quorate_command::connection::DATA_DIR;
use quorate_command::failure::Failure;
use quorate_lab::local_cluster;
use quorate_serve::serving::declarations;
use std::path::{Path, PathBuf};

/// Create, list, alter and delete the keyspaces of a running cluster
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate keyspace create carts --level causal --data redis --select 2
  quorate keyspace list
  quorate keyspace alter catalog --level linearizable
  quorate keyspace split players
  quorate keyspace apply keyspaces.toml
  quorate keyspace copy carts carts-test
  quorate keyspace delete carts

No node needs a restart. A change needs a majority of the members, and the role root if access control is enabled. A stronger guarantee needs all members.")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    #[command(flatten)]
    Cluster(Box<quorate_admin::keyspace::Command>),
    Explain(Explain),
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        match self.command {
            Command::Cluster(command) => command.run(),
            Command::Explain(args) => args.run(),
        }
    }
}

/// Print the guarantees and costs of each operation on each declared keyspace.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate keyspace explain
  quorate keyspace explain keyspaces.toml
  quorate keyspace explain keyspaces.toml --json
  quorate keyspace list --toml > cluster.toml && quorate keyspace explain cluster.toml

A declaration file:
  [[keyspace]]
  name = \"orders\"
  level = \"linearizable\"

  [[keyspace]]
  name = \"catalog\"
  level = \"sequential\"")]
pub(crate) struct Explain {
    /// The file with the `[[keyspace]]` declarations [default: those of `quorate up` in this
    /// directory]
    file: Option<PathBuf>,
    /// Print JSON instead of tables
    #[arg(long)]
    json: bool,
}

impl Explain {
    fn run(&self) -> Result<(), Failure> {
        let file = local_cluster::declaration_file(Path::new(DATA_DIR), self.file.as_deref());
        if self.file.is_none() {
            eprintln!(
                "This reads no cluster. For a running one, explain the output of `quorate keyspace list --toml`."
            );
        }
        let plan = quorate_node::plan::Plan::of(&declarations(file.as_deref())?);
        match self.json {
            true => println!("{}", plan.to_json()),
            false => print!("{}", plan.to_table()),
        }
        Ok(())
    }
}
