//! `quorate doctor`: looks for what causes trouble later, and says how to fix it.
//!
//! It prints the findings of the cluster. On the machine of a node, further checks read its configuration file.

mod machine;
mod report;

use crate::findings::EXIT_UNKNOWN;
use crate::survey::Survey;
use machine::Machine;
use quorate_command::connection::{ConnectionArgs, DATA_DIR, block_on, local_endpoints};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use report::Report;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Look for problems of a cluster and of this machine, and print the commands that fix them
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate doctor
  quorate doctor --endpoints 10.0.0.1:2379 --cacert ca.pem --user root:PASSWORD
  quorate doctor --config /etc/quorate/quorate.toml --json

Each finding says what is wrong, since when, which clients notice it, and which command fixes it. One endpoint is enough, and the command needs no majority. On the machine of a node, it also checks the configuration, the secrets, the disk and the backups.

Exits with 0 if there are at most notes, with 1 if there is a warning or a critical finding, and with 3 if no node has said how the cluster is.")]
pub struct Args {
    /// Configuration of the node on this machine [default: /etc/quorate/quorate.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Where this machine keeps backups [default: /var/backups/quorate, if it exists]
    #[arg(long, value_name = "DIR")]
    backups: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Args {
    pub fn run(mut self) -> Result<ExitCode, Failure> {
        let mut report = Report::default();
        let machine = Machine::read(self.config.as_deref(), self.backups.as_deref());
        machine.check(&mut report);
        let is_elsewhere = self.config.is_none() && !local_endpoints(Path::new(DATA_DIR)).is_empty();
        if self.connection.endpoints.is_empty() && !is_elsewhere {
            self.connection.endpoints.extend(machine.endpoint());
        }
        let survey = block_on(async {
            Ok(Survey::take(&self.connection).await.with_redis_ports(&self.connection).await)
        })?;
        // The findings say whether a continuous backup works.
        if survey.health.keyspaces.iter().all(|keyspace| keyspace.restorable.is_none()) {
            report.add("backups", machine.backups());
        }
        match self.json {
            true => print_json(&report.to_json(&survey.health))?,
            false => report.print(&survey.health),
        }
        let has_problems = report.severity(&survey.health).is_some();
        Ok(ExitCode::from(if survey.is_known() { u8::from(has_problems) } else { EXIT_UNKNOWN }))
    }
}
