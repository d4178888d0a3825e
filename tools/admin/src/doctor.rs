//! `quorate doctor`: looks for what causes trouble later, and says how to fix it.
//!
//! The nodes describe themselves: each check reads `/v1/status` and `/metrics` of all members. On the machine of a
//! node, further checks read its configuration file.

mod cluster;
mod machine;
mod metrics;
mod report;

use cluster::Cluster;
use machine::Machine;
use quorate_command::connection::{ConnectionArgs, DATA_DIR, block_on, local_endpoints};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use report::Report;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The exit code if the cluster could not be checked. Other commands use it if they reach no server.
const UNKNOWN: u8 = 3;

/// Look for problems of a cluster and of this machine, and print the commands that fix them
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate doctor
  quorate doctor --endpoints 10.0.0.1:2379 --cacert ca.pem --user root:PASSWORD
  quorate doctor --config /etc/quorate/quorate.toml --json

Each problem comes with its consequences and a command that fixes it. With one endpoint, the command finds all other members. On the machine of a node, it also checks the configuration, the disk and the certificates.

Exits with 0 if there is no problem, with 1 if there are some, and with 3 if no node has said how the cluster is.")]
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
        let cluster = block_on(async { Ok(Cluster::read(&self.connection).await) })?;
        let is_known = cluster.has_responded();
        if is_known {
            cluster.check(&mut report);
            report.add("backups", machine.backups(cluster.backups_sent()));
        } else {
            report.add("members", cluster.silence());
        }
        match self.json {
            true => print_json(&report.to_json())?,
            false => report.print(),
        }
        Ok(if is_known { report.exit_code() } else { ExitCode::from(UNKNOWN) })
    }
}
