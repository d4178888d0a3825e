//! `quorate demo cascade`: one slow query takes down a whole shop, and policies prevent it.

mod chart;
mod query;
mod server;
mod shop;
mod traces;
mod users;
mod verdict;

use crate::pace::Slowdown;
use query::Queries;
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, print_json};
use quorate_serve::serving::{self, StopSignals};
use serde_json::json;
use shop::{Setup, Shop};
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use users::Log;
use verdict::Goodput;

/// When the query becomes slow, when it is repaired, and when the demo ends, in seconds from the
/// start.
#[derive(Clone, Copy, Debug)]
struct Phases {
    slow: u64,
    repaired: u64,
    end: u64,
}

const PHASES: Phases = Phases { slow: 5, repaired: 12, end: 26 };

/// What happened in one second.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, serde::Serialize)]
struct Second {
    requests: u64,
    /// Requests of this second that got a response in time.
    served: u64,
    queries: u64,
    /// Queries whose result came too late for anybody.
    wasted: u64,
}

/// See how one slow query takes down six services, and how policies prevent it
///
/// Two identical shops get the same requests: a gateway, six services, and a database. The query of
/// one service becomes slow for a while. One shop has timeouts and retries. The other one also has
/// deadlines, a budget for retries, circuit breakers and limits, as in `quorate service gateway`.
/// All queues, timeouts and retries are real. Only the work of a query is a pause, in this process
/// or in a PostgreSQL database.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate demo cascade
  quorate demo cascade --traces traces.jsonl
  quorate demo cascade --postgres postgres://postgres@127.0.0.1/postgres
  quorate demo cascade --json")]
pub(super) struct Args {
    /// SVG file for a chart of both shops
    #[arg(long, value_name = "FILE", default_value = "quorate-cascade.svg")]
    chart: PathBuf,
    /// Run the queries in this database. It needs 32 free connections
    #[arg(long, value_name = "URL")]
    postgres: Option<String>,
    /// File for the traces of the shop without policies, as JSON of OpenTelemetry [default: not
    /// saved]
    #[arg(long, value_name = "FILE")]
    traces: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        serving::run(self.go())
    }

    async fn go(self) -> Result<(), Failure> {
        let mut stop = StopSignals::listen()?;
        let slowdown = Slowdown::measure();
        slowdown.announce("the seconds of this demo");

        let url = self.postgres.as_deref();
        let shops = [
            Shop::open(&Setup::usual(), Queries::open(url).await?, slowdown),
            Shop::open(&Setup::protected(), Queries::open(url).await?, slowdown),
        ];
        let seconds = tokio::select! {
            seconds = compare(&shops, PHASES, !self.json) => seconds,
            stopped = stop.wait(&[]) => return stopped.and(Err(Failure::new("stopped early: nothing was checked"))),
        };

        let [usual, protected] = &seconds;
        let goodput = [usual, protected].map(|seconds| Goodput::of(seconds, &PHASES));
        let svg = chart::draw([usual, protected], &PHASES);
        std::fs::write(&self.chart, svg)
            .map_err(|source| Failure::File { path: self.chart.clone(), source })?;
        if let Some(path) = &self.traces {
            let written = std::fs::write(path, shops[0].traces.json_lines());
            written.map_err(|source| Failure::File { path: path.clone(), source })?;
        }

        let verdict = verdict::check(goodput[0], goodput[1]);
        if self.json {
            let shop = |position: usize| json!({ "served_percent": goodput[position], "seconds": seconds[position] });
            print_json(&json!({
                "without_policies": shop(0),
                "with_policies": shop(1),
                "holds": verdict.is_ok(),
                "slowdown": slowdown.0,
            }))?;
        } else {
            println!("{}", summary(&seconds, goodput, verdict.is_ok()));
            println!("{} shows both shops.", self.chart.display());
        }

        verdict.map_err(|error| {
            Failure::new(format!(
                "{error}; if this machine became busy meanwhile, run the demo again"
            ))
        })
    }
}

/// Runs both shops at the same time. Returns their seconds.
async fn compare(shops: &[Arc<Shop>; 2], phases: Phases, is_shown: bool) -> [Vec<Second>; 2] {
    let logs = [Log::new(&phases), Log::new(&phases)];
    let mut tasks = JoinSet::new();
    for (shop, log) in shops.iter().zip(&logs) {
        tasks.spawn(users::visit(shop.clone(), log.clone(), phases));
    }
    if is_shown {
        tasks.spawn(show(logs.clone(), shops[0].slowdown));
    }
    while tasks.join_next().await.is_some() {}
    logs.map(|log| log.seconds())
}

/// Prints a line for each second.
async fn show(logs: [Arc<Log>; 2], slowdown: Slowdown) {
    println!("Two shops with a gateway, six services and a database get the same requests.\n");
    println!("{:>20}{:^26}{:^26}", "", "without policies", "with policies");
    for second in 0..PHASES.end {
        // Users wait for up to a second, so the result of a second is known after the next one.
        sleep(slowdown.stretch(Duration::from_secs(if second == 0 { 2 } else { 1 }))).await;
        let event = match second {
            0 => "all is well",
            second if second == PHASES.slow => "one query is slow",
            second if second == PHASES.repaired => "it is fast again",
            _ => "",
        };
        let bars = logs.each_ref().map(|log| bar(&log.seconds()[second as usize]));
        println!("{event:<17} {second:>2} {}  {}", bars[0], bars[1]);
        // Closed outputs are found by the next `println`.
        drop(std::io::stdout().flush());
    }
}

/// The share of requests with a timely response, as a bar of 20 characters and as a number.
fn bar(second: &Second) -> String {
    let percent = 100 * second.served / second.requests.max(1);
    let filled = "█".repeat((percent / 5) as usize);
    let color = match percent {
        _ if !std::io::stdout().is_terminal() || std::env::var_os("NO_COLOR").is_some() => "",
        80.. => "\x1b[32m",
        30.. => "\x1b[33m",
        _ => "\x1b[31m",
    };
    let end = if color.is_empty() { "" } else { "\x1b[0m" };
    format!("{color}{filled:·<20}{end} {percent:>3}%")
}

fn summary(seconds: &[Vec<Second>; 2], goodput: [Goodput; 2], is_as_expected: bool) -> String {
    let mut text = format!("\n{:<42}{:>18}{:>16}\n", "", "without policies", "with policies");
    let mut row = |name: &str, cell: &dyn Fn(usize) -> String| {
        text += &format!("{name:<42}{:>18}{:>16}\n", cell(0), cell(1));
    };
    row("served before the failure", &|shop| format!("{} %", goodput[shop].before));
    row("served while one query was slow", &|shop| format!("{} %", goodput[shop].slow));
    row("served after it was repaired", &|shop| format!("{} %", goodput[shop].after));
    let after = |shop: usize, metric: fn(&Second) -> u64| -> u64 {
        seconds[shop][PHASES.repaired as usize..].iter().map(metric).sum()
    };
    row("queries after the repair", &|shop| grouped(after(shop, |second| second.queries)));
    row("  whose caller had already given up", &|shop| {
        grouped(after(shop, |second| second.wasted))
    });
    if !is_as_expected {
        return text;
    }
    text + "\nWithout policies, the failure keeps itself alive: requests time out and are\n\
            sent again, and the database works on queries that nobody waits for. With\n\
            policies, only the service with the slow query fails, and its requests return\n\
            step by step.\n"
}

#[cfg(test)]
mod tests {
    use super::{Goodput, Phases, Queries, Setup, Shop, Slowdown, compare, verdict};

    /// In virtual time. The queues, timeouts and retries are the same.
    #[tokio::test(start_paused = true)]
    async fn the_shop_collapses_only_without_policies() {
        let phases = Phases { slow: 2, repaired: 6, end: 14 };
        for slowdown in [Slowdown::NONE, Slowdown(4)] {
            let shops = [Setup::usual(), Setup::protected()]
                .map(|setup| Shop::open(&setup, Queries::Simulated, slowdown));
            let seconds = compare(&shops, phases, false).await;
            let [usual, protected] = seconds.map(|seconds| Goodput::of(&seconds, &phases));
            assert_eq!(verdict::check(usual, protected), Ok(()), "{usual:?} {protected:?}");
        }
    }
}
