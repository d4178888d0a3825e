//! The list of commands. A command is here if it only has flags and printing. The others are in the
//! crates that they run: `quorate_serve`, `quorate_admin` and `quorate_lab`.

mod chaos;
mod check;
mod completions;
mod consume;
mod diagnose;
mod experiment;
mod gateway;
mod guidance;
mod keyspace;
mod kv;
mod man;

#[cfg(test)]
mod reference;
mod relay;
#[cfg(test)]
mod rules;
mod sim;
mod txn;

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use quorate_admin::{
    audit, backup, bench, import, init, job, member, redis, role, saga, snapshot, status, user,
};
use quorate_command::failure::{EXIT_CODES, Failure};
use quorate_lab::{demo, up};
use quorate_serve::{etcd, node, sidecar, variables};

/// A replicated key-value store for etcd and Redis clients
#[derive(Parser, Debug)]
#[command(name = "quorate", version, arg_required_else_help = true)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Up(up::Args),
    Demo(demo::Args),
    Init(init::Args),
    #[command(mut_args(variables::add), mut_args(quorate_serve::headings::place))]
    Serve(node::Args),
    Etcd(etcd::Args),
    Status(status::Args),
    Kv(kv::Args),
    Redis(redis::Args),
    Saga(saga::Args),
    Chaos(chaos::Args),
    Keyspace(keyspace::Args),
    Job(job::Args),
    User(user::Args),
    Role(role::Args),
    Audit(audit::Args),
    Member(member::Args),
    Backup(backup::Args),
    Snapshot(snapshot::Args),
    Import(import::Command),
    Bench(bench::Args),
    Sim(sim::Args),
    Completions(completions::Args),
    Man(man::Args),
    /// Run a service beside your application
    #[command(subcommand)]
    Service(Service),
    /// Check a history for anomalies, or find the cause of an incident in traces
    #[command(subcommand)]
    Analyze(Analyze),
}

#[derive(Subcommand, Debug)]
enum Service {
    Relay(relay::Args),
    Consume(consume::Args),
    Gateway(gateway::Args),
    Transaction(txn::Args),
    Sidecar(sidecar::Args),
}

#[derive(Subcommand, Debug)]
enum Analyze {
    History(check::Args),
    Traces(diagnose::Args),
}

impl Cli {
    /// Parses the command line. If it is invalid, prints the error and exits.
    pub(crate) fn read() -> Self {
        let mut arguments: Vec<OsString> = std::env::args_os().collect();
        // Under the name `etcd`, for example through a link, the binary accepts etcd's command
        // line.
        if arguments
            .first()
            .is_some_and(|program| Path::new(program).file_name() == Some(OsStr::new("etcd")))
        {
            arguments.insert(1, "etcd".into());
        }

        Cli::from_arguments(arguments.clone())
            .unwrap_or_else(|error| Cli::exit_with(error, &arguments))
    }

    /// Parses the name of the program and its arguments.
    fn from_arguments(mut arguments: Vec<OsString>) -> Result<Self, clap::Error> {
        let program = Cli::command();
        if arguments.get(1).is_some_and(|name| name == "redis") {
            let definition = program.find_subcommand("redis").expect("a command");
            let sorted = redis::flags_first(definition, arguments.split_off(2));
            let refuse = |advice| clap::Error::raw(clap::error::ErrorKind::UnknownArgument, advice);
            arguments.extend(sorted.map_err(refuse)?);
        }

        Cli::from_arg_matches(&guidance::add(program).try_get_matches_from(&arguments)?)
    }

    /// Prints a usage error with advice, or the help, and exits.
    fn exit_with(mut error: clap::Error, arguments: &[OsString]) -> ! {
        guidance::suggest(&Cli::command(), arguments.get(1), &mut error);

        // These commands use the exit code 2 for something else.
        let codes = [(&["analyze", "history"][..], check::BAD_INPUT), (&["sim"], sim::BAD_INPUT)];
        let own =
            codes.iter().find(|(path, _)| arguments.iter().skip(1).take(path.len()).eq(*path));
        if let Some((_, code)) = own.filter(|_| error.use_stderr()) {
            drop(error.print());
            std::process::exit(i32::from(*code));
        }

        let command = std::env::args_os().nth(1).unwrap_or_default();
        if command == "serve" && error.use_stderr() {
            drop(error.print());
            let notes = variables::notes(&Cli::command(), &error.to_string());
            for note in notes.lines().skip(1) {
                eprintln!("{note}");
            }
            std::process::exit(error.exit_code());
        }
        error.exit()
    }

    /// Runs the selected command.
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
        let done = match self.command {
            Command::Sim(args) => return args.run(),
            Command::Status(args) => return args.run(),
            Command::Up(args) => args.run(),
            Command::Demo(args) => args.run(),
            Command::Init(args) => args.run(),
            Command::Serve(args) => args.run(&Cli::command()),
            Command::Etcd(args) => args.run(),
            Command::Kv(args) => args.run(),
            Command::Redis(args) => args.run(),
            Command::Saga(args) => args.run(),
            Command::Chaos(args) => args.run(),
            Command::Keyspace(args) => args.run(),
            Command::User(args) => args.run(),
            Command::Role(args) => args.run(),
            Command::Audit(args) => args.run(),
            Command::Member(args) => args.run(),
            Command::Job(args) => args.run(),
            Command::Backup(args) => args.run(),
            Command::Snapshot(args) => args.run(),
            Command::Import(args) => args.run(),
            Command::Bench(args) => args.run(),
            Command::Completions(args) => args.run(),
            Command::Man(args) => args.run(),
            Command::Analyze(Analyze::History(args)) => return args.run(),
            Command::Analyze(Analyze::Traces(args)) => args.run(),
            Command::Service(Service::Relay(args)) => args.run(),
            Command::Service(Service::Consume(args)) => args.run(),
            Command::Service(Service::Gateway(args)) => args.run(),
            Command::Service(Service::Transaction(args)) => args.run(),
            Command::Service(Service::Sidecar(args)) => args.run(),
        };
        done.map(|()| ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::{Cli, variables};

    #[test]
    fn each_flag_of_serve_has_a_variable_of_its_own() {
        let program = Cli::command();
        let serve = program.find_subcommand("serve").expect("a command");
        for flag in serve.get_arguments().filter(|flag| !flag.is_hide_set()) {
            let variable = flag.get_env().and_then(|name| name.to_str()).expect("a variable");
            assert!(
                flag.is_hide_env_values_set() && !variables::is_from_kubernetes(variable),
                "{variable}"
            );
            let readers = program
                .get_subcommands()
                .filter(|command| command.get_name() != "up")
                .filter(|command| variables::reads(command, variable));
            assert!(readers.count() == 1 || variable.starts_with("OTEL_"), "{variable}");
        }
    }

    #[test]
    fn up_has_the_variables_of_serve_for_shared_settings() {
        let program = Cli::command();
        let [up, serve] =
            ["up", "serve"].map(|name| program.find_subcommand(name).expect("a command"));
        for variable in up.get_arguments().filter_map(|flag| flag.get_env()?.to_str()) {
            assert!(variables::reads(serve, variable), "{variable}");
        }
        assert!(
            variables::reads(up, "QUORATE_REDIS_FOLLOWERS")
                && !variables::reads(up, "QUORATE_DATA_DIR")
        );
    }

    #[test]
    fn the_definitions_are_sound() {
        Cli::command().debug_assert();
    }
}
