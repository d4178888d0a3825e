//! `quorate service transaction`: transactions over several databases.

mod print;

use quorate_command::args::duration;
use quorate_command::connection::{InKeyspace, block_on};
use quorate_command::failure::Failure;
use quorate_command::logging::LogArgs;
use quorate_command::output::print_json;
use quorate_serve::serving::StopSignals;
use quorate_tls::TlsOptions;
use quorate_two_phase_commit::{Connections, Outcome, Sweeping, execute};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::Config;

/// Commit changes in several PostgreSQL databases together, or none of them
///
/// The databases prepare the transaction, and the cluster stores the decision. If the program that
/// commits is lost, `quorate service transaction sweep` finishes its transactions. The databases
/// need the setting max_prepared_transactions.
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate service transaction run --on postgres://bank/eur 'UPDATE account SET balance = balance - 30 WHERE id = 1' \\
                  --on postgres://bank/usd 'UPDATE account SET balance = balance + 35 WHERE id = 1'
  quorate service transaction list postgres://bank/eur postgres://bank/usd
  quorate service transaction sweep postgres://bank/eur postgres://bank/usd

See docs/using/distributed-transactions.md for use from programs, and for what is guaranteed.")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: InKeyspace,
}

#[derive(clap::Args, Debug)]
struct Databases {
    /// The databases; with ?sslmode=require, a connection is encrypted and the server's certificate
    /// is verified
    #[arg(
        value_name = "POSTGRES-URL",
        required = true,
        env = "QUORATE_TXN_DATABASES",
        value_delimiter = ' '
    )]
    #[arg(hide_env_values = true)]
    databases: Vec<String>,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Execute SQL in several databases, as one transaction
    #[command(after_help = "Example:
  quorate service transaction run --on postgres://bank/eur 'UPDATE account SET balance = balance - 30 WHERE id = 1' \\
                  --on postgres://bank/usd 'UPDATE account SET balance = balance + 35 WHERE id = 1'")]
    Run {
        /// A database, and what to execute there, without BEGIN, COMMIT and SET TRANSACTION; repeat
        /// this for each database
        #[arg(long, num_args = 2, value_names = ["POSTGRES-URL", "SQL"], required = true)]
        on: Vec<String>,
    },
    /// List transactions that are prepared and not finished, and what waits for them
    #[command(after_help = "Example:
  quorate service transaction list postgres://bank/eur postgres://bank/usd")]
    List(Databases),
    /// Finish transactions whose coordinator was lost
    ///
    /// Run this all the time, on two machines. It commits what was decided, and aborts what has no
    /// decision after a while, but only after the cluster has recorded that.
    #[command(after_help = "Examples:
  quorate service transaction sweep postgres://bank/eur postgres://bank/usd
  quorate service transaction sweep --once --after 1m postgres://bank/eur postgres://bank/usd")]
    Sweep {
        #[command(flatten)]
        databases: Databases,
        /// Abort transactions that have no decision after this time
        #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
        after: Duration,
        /// Finish what can be finished now, and exit
        #[arg(long)]
        once: bool,
        #[command(flatten)]
        logs: LogArgs,
    },
}

fn config(url: &str) -> Result<Config, Failure> {
    url.parse().map_err(|error| Failure::Usage(format!("a PostgreSQL URL is invalid: {error}")))
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        if let Command::Sweep { logs, .. } = &self.command {
            logs.start("info")?;
        }
        block_on(self.go())
    }

    async fn go(&self) -> Result<(), Failure> {
        match &self.command {
            Command::Run { on } => self.execute(on).await,
            Command::List(databases) => self.list(databases).await,
            Command::Sweep { databases, after, once, .. } => {
                self.sweep(databases, *after, *once).await
            }
        }
    }

    fn tls(&self) -> TlsOptions {
        self.connection.tls.options().unwrap_or_default()
    }

    fn connections(&self, Databases { databases }: &Databases) -> Result<Connections, Failure> {
        let configs: Result<Vec<Config>, Failure> =
            databases.iter().map(|url| config(url)).collect();
        Ok(Connections::new(configs?, self.tls()))
    }

    async fn execute(&self, on: &[String]) -> Result<(), Failure> {
        let tls = self.tls();
        let store = Arc::new(self.connection.client()?);
        let statements = on.chunks(2).map(|pair| Ok((config(&pair[0])?, pair[1].as_str())));
        let statements: Vec<_> = statements.collect::<Result<_, Failure>>()?;
        let ended = execute(&store, &statements, &tls).await;
        let ended = ended.map_err(|error| Failure::new(format!("{error}; nothing was changed")))?;
        let reason = ended.reason.unwrap_or_else(|| "no database gave a reason".to_owned());
        match ended.outcome {
            Outcome::Committed if self.json => {
                Ok(print_json(&json!({ "id": ended.id, "outcome": "committed" }))?)
            }
            Outcome::Committed => {
                println!("committed");
                Ok(())
            }
            Outcome::Aborted => Err(Failure::new(format!("no database has changed: {reason}"))),
            Outcome::Unknown => Err(Failure::OutcomeUnknown(format!(
                "the cluster did not confirm the decision: {reason}; `quorate service transaction sweep` finishes the transaction {} \
                 in the same way in all databases",
                ended.id
            ))),
        }
    }

    async fn list(&self, databases: &Databases) -> Result<(), Failure> {
        let store = self.connection.client()?;
        let found = self.connections(databases)?.read(&store).await;
        let found =
            found.map_err(|error| Failure::new(format!("cannot read the decisions: {error}")))?;
        if self.json {
            print_json(&print::json(&found))?;
        } else {
            print::table(&found);
        }
        let silent = found.databases.iter().find_map(|database| database.as_ref().err());
        silent.map_or(Ok(()), |error| Err(Failure::new(format!("the list is incomplete: {error}"))))
    }

    async fn sweep(
        &self,
        databases: &Databases,
        after: Duration,
        once: bool,
    ) -> Result<(), Failure> {
        let mut signals = StopSignals::listen()?;
        let mut sweeping =
            Sweeping::new(self.connection.client()?, self.connections(databases)?, after);
        if once {
            return sweeping.run_once().await.map_err(Failure::new);
        }
        sweeping.run_until(signals.wait(&[])).await
    }
}
