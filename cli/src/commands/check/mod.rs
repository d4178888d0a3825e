//! `quorate analyze history`: which consistency models a history satisfies.

mod checked_file;

use checked_file::CheckedFile;
use indicatif::{ProgressBar, ProgressState};
use quorate_admin::check_limits::{Meter, Metered, Threads};
use quorate_check::explain;
use quorate_check::format::{self, BadInput, Format, Loaded, Reason};
use quorate_check::history::{History, Outcome, Value};
use quorate_check::judge::{self, BadHistory, Settings};
use quorate_check::level::Level;
use quorate_check::subject::Subject;
use quorate_check::verdict::VerdictKind;
use quorate_command::args;
use quorate_command::failure::Failure;
use quorate_command::output::progress_line;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// Exit code for invalid input and command lines, because 2 means that nothing was decided.
pub(crate) const BAD_INPUT: u8 = 3;
/// Files are read in chunks of this size.
const READ_LEN_BYTES: usize = 1 << 18;
/// A shorter check shows no progress.
const PROGRESS_DELAY: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Find out which consistency models a history satisfies, and explain why it violates the others.
///
/// Reads Jepsen's EDN, elle-cli's JSON, porcupine's logs, and Quorate's own JSON Lines. Format and
/// model are detected automatically.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate analyze history history.edn
  quorate analyze history store/*/history.edn
  quorate analyze history history.jsonl --model queue --level linearizable --html why.html
  quorate analyze history register.edn --initial 0
  quorate analyze history big.edn --timeout 10m --memory-limit 16G --json
  my-test | quorate analyze history -

Exit codes:
  0  every history satisfies the requested level
  1  a history violates it
  2  no history violates it, but one was not decided: a limit was reached, or no operation succeeded
  3  a file or an argument is invalid")]
pub(crate) struct Args {
    /// Files with histories; `-` for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// What the operations are: register, queue, list-append, bank, … [default: detected]
    #[arg(long, short)]
    model: Option<Subject>,
    /// The consistency level to check [default: all levels]
    #[arg(long, short)]
    level: Option<Level>,
    /// Initial value of each register or counter, in EDN: `0`, `"a"` [default: as in the file, else
    /// nil or 0]
    #[arg(long, value_name = "VALUE", value_parser = value)]
    initial: Option<Value>,
    /// File format: edn, jsonl, … [default: detected]
    #[arg(long)]
    format: Option<Format>,
    /// Time limit for each file: `500ms`, `2m`
    #[arg(long = "timeout", value_name = "TIME", default_value = "60s", value_parser = args::duration)]
    time: Duration,
    /// Memory limit for the whole process: `512mb`, `8gb`
    #[arg(long = "memory-limit", value_name = "SIZE", default_value = "4gb", value_parser = args::size)]
    memory: u64,
    /// Number of threads [default: one for each core]
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
    /// Print JSON, one object for each file
    #[arg(long)]
    json: bool,
    /// Write an HTML page that shows the history and its violations; only for a single file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

impl Args {
    pub(super) fn run(&self) -> Result<ExitCode, Failure> {
        // A failure must not have the exit code of a violation.
        self.check_all().map_err(|failure| match failure {
            Failure::Stdio(_) => failure,
            failure => Failure::BadInput(failure.to_string()),
        })
    }

    fn check_all(&self) -> Result<ExitCode, Failure> {
        if self.html.is_some() && self.files.len() > 1 {
            return Err(Failure::BadInput(
                "--html shows a single history: specify one file".to_owned(),
            ));
        }
        let mut worst = ExitReason::Holds;
        for path in &self.files {
            worst = worst.max(self.check(path)?);
        }
        Ok(ExitCode::from(worst.exit_code()))
    }

    /// Checks one file and prints the result.
    fn check(&self, path: &Path) -> Result<ExitReason, Failure> {
        let name =
            if is_stdin(path) { "standard input".to_owned() } else { path.display().to_string() };
        let meter = Arc::new(Meter::start(self.time, self.memory));
        let progress = show_progress(&name, &meter);
        let checked_file = self.judge(path, &name, &meter);
        drop(progress);
        match checked_file {
            Ok(checked_file) => {
                self.print(&checked_file)?;
                Ok(ExitReason::of(checked_file.verdict_kind()))
            }
            Err(check_error) => self.print_error(&name, &check_error),
        }
    }

    fn judge(
        &self,
        path: &Path,
        name: &str,
        meter: &Arc<Meter>,
    ) -> Result<CheckedFile, CheckError> {
        let Loaded { mut history, format } = self.load(path, name, meter)?;
        format::split_keys(&mut history);
        if let Some(initial) = &self.initial {
            history.initial.clone_from(initial);
        }
        let read = meter.progress().1;

        let (subject, chosen) = match self.model {
            Some(subject) => (subject, "as requested".to_owned()),
            None => {
                let inferred = Subject::infer(&history).map_err(|error| {
                    CheckError::Input(format!("{name}: {error}; specify --model"))
                })?;
                (inferred.subject, inferred.because.to_owned())
            }
        };

        let threads = Threads(self.threads.unwrap_or_else(cores));
        let settings = Settings { level: self.level, allowance: &**meter, runner: &threads };
        let demanded = self.level.unwrap_or_else(|| judge::demanded(subject, &history));
        let bad = |bad: BadHistory| CheckError::Input(at_line(name, &history, &bad));
        let mut report = judge::judge(&history, subject, settings).map_err(bad)?;
        // A test of a system that was down shows nothing.
        if !history.ops.iter().any(|op| op.outcome == Outcome::Ok) {
            report.mark_no_success();
        }
        let confirmed = judge::confirm(&history, subject, &report, &**meter).map_err(bad)?;

        let name = name.to_owned();
        let took = meter.progress().1;
        Ok(CheckedFile {
            name,
            format,
            history,
            subject,
            chosen,
            demanded,
            report,
            confirmed,
            read,
            took,
        })
    }

    fn load(&self, path: &Path, name: &str, meter: &Arc<Meter>) -> Result<Loaded, CheckError> {
        meter.begin("reading");
        let input = BufReader::with_capacity(
            READ_LEN_BYTES,
            Metered::new(open(path, name)?, Arc::clone(meter)),
        );
        match format::read_from(name, input, self.format) {
            Err(BadInput { reason: Reason::OutOfOrder { .. }, .. }) if !is_stdin(path) => {
                let mut bytes = Vec::new();
                let read =
                    Metered::new(open(path, name)?, Arc::clone(meter)).read_to_end(&mut bytes);
                read.map_err(|error| CheckError::Input(format!("{name}: {error}")))?;
                format::read_as(name, &bytes, self.format).map_err(CheckError::from)
            }
            loaded => loaded.map_err(CheckError::from),
        }
    }

    fn print(&self, checked_file: &CheckedFile) -> Result<(), Failure> {
        if let Some(path) = &self.html {
            let page =
                explain::html(&checked_file.history, &checked_file.report, &checked_file.name);
            std::fs::write(path, page)
                .map_err(|source| Failure::File { path: path.clone(), source })?;
        }
        let mut out = io::stdout().lock();
        match (self.json, self.files.len()) {
            (true, _) => writeln!(out, "{}", checked_file.json())?,
            (false, 1) => out.write_all(checked_file.text().as_bytes())?,
            (false, _) => writeln!(out, "{}", checked_file.line())?,
        }
        if let (false, Some(path)) = (self.json, &self.html) {
            writeln!(out, "report written to {}", path.display())?;
        }
        Ok(())
    }

    fn print_error(&self, name: &str, check_error: &CheckError) -> Result<ExitReason, Failure> {
        if self.json {
            let verdict_kind = if check_error.exit_reason() == ExitReason::Unknown {
                "unknown"
            } else {
                "invalid input"
            };
            println!(
                "{}",
                serde_json::json!({ "file": name, "verdict": verdict_kind, "why": check_error.to_string() })
            );
        } else {
            eprintln!("quorate: {check_error}");
        }
        io::stdout().flush()?;
        Ok(check_error.exit_reason())
    }
}

/// How a check ended. Of several files, the greatest value counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum ExitReason {
    Holds,
    Unknown,
    Violated,
    BadInput,
}

impl ExitReason {
    fn of(verdict_kind: VerdictKind) -> Self {
        match verdict_kind {
            VerdictKind::Holds => ExitReason::Holds,
            VerdictKind::Violated => ExitReason::Violated,
            VerdictKind::Unknown => ExitReason::Unknown,
        }
    }

    fn exit_code(self) -> u8 {
        match self {
            ExitReason::Holds => 0,
            ExitReason::Violated => 1,
            ExitReason::Unknown => 2,
            ExitReason::BadInput => BAD_INPUT,
        }
    }
}

/// Why a file was not checked.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("{0}")]
    Input(String),
    #[error(
        "{0}: a limit was reached before the end of the file: raise --timeout or --memory-limit"
    )]
    Limit(String),
}

impl CheckError {
    fn exit_reason(&self) -> ExitReason {
        match self {
            CheckError::Input(_) => ExitReason::BadInput,
            CheckError::Limit(_) => ExitReason::Unknown,
        }
    }
}

impl From<BadInput> for CheckError {
    fn from(bad: BadInput) -> Self {
        match &bad.reason {
            Reason::Io(error) if error.kind() == io::ErrorKind::QuotaExceeded => {
                CheckError::Limit(format!("{}: {error}", bad.file))
            }
            _ => CheckError::Input(bad.to_string()),
        }
    }
}

fn value(text: &str) -> Result<Value, &'static str> {
    format::value(text).ok_or(
        "this is not an EDN value: use a number, a quoted string, a keyword such as :free, or nil",
    )
}

/// Explains what does not fit the model, and where it is in the file.
fn at_line(name: &str, history: &History, bad: &BadHistory) -> String {
    match bad.op().map(|id| history.op(id).lines.call) {
        None | Some(0) => format!("{name}: {bad}"),
        Some(line) => format!("{name}:{line}: {bad}"),
    }
}

fn open(path: &Path, name: &str) -> Result<Box<dyn Read>, CheckError> {
    if is_stdin(path) {
        return Ok(Box::new(io::stdin().lock()));
    }
    let file = File::open(path).map_err(|error| CheckError::Input(format!("{name}: {error}")))?;
    Ok(Box::new(file))
}

fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Shows the phase of a long check until the result is dropped.
fn show_progress(name: &str, meter: &Arc<Meter>) -> ProgressBar {
    let name = name.to_owned();
    let meter = meter.clone();
    let write_phase = move |_: &ProgressState, out: &mut dyn std::fmt::Write| {
        let (phase, elapsed) = meter.progress();
        if elapsed >= PROGRESS_DELAY {
            let _ = write!(out, "{name}: {phase}, {} s", elapsed.as_secs());
        }
    };
    let line = progress_line("{phase}");
    line.set_style(line.style().with_key("phase", write_phase));
    if !line.is_hidden() {
        line.enable_steady_tick(PROGRESS_INTERVAL);
    }
    line
}
