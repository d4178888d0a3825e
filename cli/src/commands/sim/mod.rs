//! `quorate sim`: simulates a whole cluster under faults, in virtual time.

mod built_in;
mod campaign;
mod comparison;
mod drawn;
mod failing;
mod list;
mod single;
mod summary;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use drawn::Drawn;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_sim::Scenario;
use quorate_sim::draw::Feature;
use quorate_sim::lessons::Lesson;
use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// Exit code for invalid input and command lines, because 2 means that nothing was decided.
pub(super) const BAD_INPUT: u8 = 3;
/// Takes about half a minute.
const DEFAULT_SEEDS: Range<u64> = 0..200;
/// A lesson has its own nodes and faults. `Drawn` is the group of all options in that struct.
const NOT_WITH_LESSON: [&str; 9] = [
    "Drawn",
    "duration",
    "scenario",
    "html",
    "save",
    "stats",
    "trace",
    "require_coverage",
    "compare",
];
const NOT_WITH_SCENARIO: [&str; 5] = ["nodes", "new_members", "faults", "workload", "protocol"];

/// Simulate a whole cluster under faults, and check its consistency guarantees.
///
/// A seed determines everything: settings, faults and client requests. If a run violates a
/// guarantee, the simulator repeats and minimizes it, explains what happened, and saves a file that
/// replays it.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate sim
  quorate sim --seeds 0..5000 --threads 8
  quorate sim --duration 10m --faults crash,partition --workload register,locks
  quorate sim --healing --jobs --backup --nodes 7
  quorate sim --seed 17 --html run.html
  quorate sim --seed 17 --trace | less
  quorate sim --scenario quorate-sim-17.toml
  quorate sim --scenario join-before-sync --inject-bug join-before-sync
  quorate sim --scenario stale-time --seeds 0..100 --require-coverage
  quorate sim --protocol paxos --seeds 0..10000
  quorate sim --protocol vr --inject-bug truncate-before-transfer --html bug.html
  quorate sim --protocol pbft --nodes 4 --liars 2
  quorate sim --compare
  quorate sim --lesson three-phase-commit
  quorate sim --list

Exit codes:
  0  all guarantees held, or a lesson was shown
  1  a guarantee was violated, or two runs of a seed differed
  2  no violation was found, but a history was not decided,
     or --require-coverage found that a situation did not occur
  3  a file or an argument is invalid")]
pub(crate) struct Args {
    /// Run a single seed, and show what happened
    #[arg(long, value_name = "N", conflicts_with_all = ["seeds", "duration"])]
    seed: Option<u64>,
    /// Run these seeds, excluding the last one [default: 0..200]
    #[arg(long, value_name = "A..B", value_parser = drawn::seeds)]
    seeds: Option<Range<u64>>,
    /// Run seeds for this time
    #[arg(long, value_name = "TIME", value_parser = quorate_command::args::duration)]
    duration: Option<Duration>,
    /// Run a saved scenario, or a built-in one that --list names; it is minimized only with --save.
    /// Seeds are added to its `timing_seed`, and so vary its delays
    #[arg(long, value_name = "FILE|NAME", conflicts_with_all = NOT_WITH_SCENARIO)]
    #[arg(conflicts_with_all = Feature::ALL.map(Feature::name))]
    scenario: Option<PathBuf>,
    #[command(flatten)]
    drawn: Drawn,
    /// Number of threads [default: one for each core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1024))]
    threads: Option<u64>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Write an HTML page that shows the run of --seed or --scenario, or else the first run with a
    /// violation
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Where to save a scenario with a violation [default: quorate-sim-SEED.toml]
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Do not minimize the scenario
    #[arg(long)]
    no_shrink: bool,
    /// Maximum number of runs to minimize the scenario
    #[arg(long, value_name = "N", default_value_t = 2_000)]
    shrink_runs: u64,
    /// Also print the counters of a single run, and the rare situations that occurred
    #[arg(long, conflicts_with_all = ["seeds", "duration", "json"])]
    stats: bool,
    /// Print every event of the run
    #[arg(long, conflicts_with_all = ["seeds", "duration", "json"])]
    trace: bool,
    /// Exit with code 2 if a rare situation did not occur: any known one, those of the named
    /// features, or the one that a scenario `reaches`
    #[arg(long, value_name = "WHICH", num_args = 0..=1, require_equals = true, default_missing_value = "usual")]
    require_coverage: Option<RequiredCoverage>,
    /// Compare the consensus protocols: messages, delays, failures
    #[arg(long, conflicts_with_all = ["seed", "seeds", "duration", "scenario", "html", "save", "trace", "protocol"])]
    compare: bool,
    /// Show when a protocol from the textbooks keeps its guarantee and when it does not, for
    /// --seeds or one --seed
    #[arg(long, value_name = "NAME", value_parser = lesson(), conflicts_with_all = NOT_WITH_LESSON)]
    lesson: Option<Lesson>,
    /// List all faults, workloads, scenarios, guarantees and bugs
    #[arg(long, conflicts_with_all = NOT_WITH_LESSON, conflicts_with_all = ["seed", "seeds", "lesson"])]
    list: bool,
}

/// Gives the scenario of each seed.
type Scenarios = Box<dyn Fn(u64) -> Scenario + Sync>;

/// The situations that a campaign must reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
enum RequiredCoverage {
    /// Situations that occur at least once in a hundred seeds.
    Usual,
    /// All of these, and the rare ones.
    All,
}

impl Args {
    pub(super) fn run(&self) -> Result<ExitCode, Failure> {
        // A failure must not have the exit code of a violation.
        self.exit_reason().map(|exit_reason| ExitCode::from(exit_reason.exit_code())).map_err(
            |failure| match failure {
                Failure::Stdio(_) => failure,
                failure => Failure::BadInput(failure.to_string()),
            },
        )
    }

    fn exit_reason(&self) -> Result<ExitReason, Failure> {
        if self.list {
            if self.json {
                print_json(&list::json())?;
            } else {
                list::print()?;
            }
            return Ok(ExitReason::Held);
        }

        if self.compare {
            comparison::print(self.json)?;
            return Ok(ExitReason::Held);
        }

        if let Some(lesson) = self.lesson {
            let seeds = self.seed.map_or_else(|| self.range(), |seed| seed..seed.saturating_add(1));
            if self.json {
                print_json(&serde_json::json!(lesson.results(&seeds)))?;
            } else {
                write!(io::stdout(), "{}", lesson.report(&seeds))?;
            }
            return Ok(ExitReason::Held);
        }

        let is_single_scenario =
            self.scenario.is_some() && self.seeds.is_none() && self.duration.is_none();
        let single_seed = self.seed.or(is_single_scenario.then_some(0));
        if self.trace && single_seed.is_none() {
            return Err(Failure::BadInput(
                "--trace prints a single run: use it with --seed or --scenario".to_owned(),
            ));
        }

        if self.require_coverage.is_some() && single_seed.is_some() {
            return Err(Failure::BadInput(
                "--require-coverage judges several runs: use it with --seeds".to_owned(),
            ));
        }

        let scenarios = self.scenarios()?;
        let exit_reason = match single_seed {
            Some(seed) => single::run(self, &scenarios(seed), &self.again(seed))?,
            None => campaign::run(self, &scenarios)?,
        };
        if exit_reason == ExitReason::Held && !self.json && self.scenario.is_none() {
            self.explain_missed_bug()?;
        }
        Ok(exit_reason)
    }

    fn scenarios(&self) -> Result<Scenarios, Failure> {
        let Some(path) = &self.scenario else { return Ok(Box::new(self.drawn.scenarios()?)) };
        let scenario = self.drawn.with_bug(read(path)?)?;
        if self.require_coverage.is_some() && scenario.reaches.is_none() {
            let advice =
                "--require-coverage needs a scenario that names a coverage point in `reaches`";
            return Err(Failure::BadInput(advice.to_owned()));
        }
        Ok(Box::new(move |seed| scenario.variant(seed)))
    }

    /// The arguments that run this seed again.
    fn again(&self, seed: u64) -> String {
        match &self.scenario {
            None => self.drawn.again(seed),
            Some(path) if seed == 0 => format!("--scenario {}", path.display()),
            Some(path) => format!("--scenario {} --seed {seed}", path.display()),
        }
    }

    /// Says how to find the injected bug that random runs have missed.
    fn explain_missed_bug(&self) -> Result<(), Failure> {
        let Some(bug) = self.drawn.bug() else { return Ok(()) };
        let advice = match built_in::text(bug) {
            Some(text) => {
                let scenario =
                    self.drawn.with_bug(Scenario::from_toml(text).expect("a test runs it"))?;
                format!(
                    "This scenario shows it: {}",
                    drawn::command(&format!("--scenario {bug}"), &scenario)
                )
            }
            None => "Run more seeds, with --seeds or --duration.".to_owned(),
        };
        Ok(writeln!(io::stdout(), "The injected bug was not found. {advice}")?)
    }

    fn range(&self) -> Range<u64> {
        match (&self.seeds, self.duration) {
            (Some(seeds), _) => seeds.clone(),
            (None, Some(_)) => 0..u64::MAX,
            (None, None) => DEFAULT_SEEDS,
        }
    }

    fn thread_count(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        self.threads.map_or_else(cores, |threads| usize::try_from(threads).unwrap_or(usize::MAX))
    }
}

fn lesson() -> impl TypedValueParser<Value = Lesson> {
    let named = |name: String| Lesson::ALL.into_iter().find(|lesson| lesson.name == name);
    PossibleValuesParser::new(Lesson::ALL.map(|lesson| lesson.name))
        .map(move |name| named(name).expect("only these names are possible"))
}

/// The scenario in a file, or else the built-in one with this name.
fn read(path: &Path) -> Result<Scenario, Failure> {
    let bad = |why: String| Failure::BadInput(format!("{}: {why}", path.display()));
    let text = match path.to_str().and_then(built_in::text).filter(|_| !path.is_file()) {
        Some(text) => text.to_owned(),
        None => std::fs::read_to_string(path).map_err(|error| {
            bad(format!("{error}; `quorate sim --list` names the built-in scenarios"))
        })?,
    };
    Scenario::from_toml(&text).map_err(|error| bad(error.to_string().trim_end().to_owned()))
}

/// How a command ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ExitReason {
    Held,
    Violated,
    Inconclusive,
}

impl ExitReason {
    fn exit_code(self) -> u8 {
        match self {
            ExitReason::Held => 0,
            ExitReason::Violated => 1,
            ExitReason::Inconclusive => 2,
        }
    }

    fn name(self) -> &'static str {
        match self {
            ExitReason::Held => "held",
            ExitReason::Violated => "violated",
            ExitReason::Inconclusive => "inconclusive",
        }
    }
}
