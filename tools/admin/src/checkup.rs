//! `quorate status --check`: looks for what causes trouble later, and says how to fix it.
//!
//! It prints the findings of the cluster. On the machine of a node, further checks read its
//! configuration file.

mod machine;
mod report;

use crate::findings::EXIT_UNKNOWN;
use crate::survey::{Survey, is_cluster_known};
use machine::Machine;
use quorate_command::connection::{ConnectionArgs, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use report::Report;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
pub(crate) struct Checkup {
    /// Configuration of the node on this machine [default: /etc/quorate/quorate.toml, if it exists]
    #[arg(long, requires = "check", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Where this machine keeps backups [default: /var/backups/quorate, if it exists]
    #[arg(long, requires = "check", value_name = "DIR")]
    backups: Option<PathBuf>,
}

impl Checkup {
    pub(crate) fn run(
        &self,
        mut connection: ConnectionArgs,
        json: bool,
    ) -> Result<ExitCode, Failure> {
        let mut report = Report::default();
        let machine = Machine::read(self.config.as_deref(), self.backups.as_deref());
        machine.check(&mut report);
        let is_elsewhere = is_cluster_known(&connection);
        if connection.endpoints.is_empty() && (self.config.is_some() || !is_elsewhere) {
            connection.endpoints.extend(machine.endpoint());
        }
        let survey = block_on(async {
            Ok(Survey::take(&connection).await.with_redis_ports(&connection).await)
        })?;
        survey.check_login()?;
        // The findings say whether a continuous backup works.
        if survey.health.keyspaces.iter().all(|keyspace| keyspace.restorable.is_none()) {
            report.add("backups", machine.backups());
        }
        match json {
            true => print_json(&report.to_json(&survey.health))?,
            false => report.print(&survey.health),
        }
        let has_problems = report.severity(&survey.health).is_some();
        Ok(ExitCode::from(if survey.is_known() { u8::from(has_problems) } else { EXIT_UNKNOWN }))
    }
}
