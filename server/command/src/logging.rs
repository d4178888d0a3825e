//! Log settings: level, format and output.

use crate::failure::Failure;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// The variable with the log level of all commands.
pub const LOG_VARIABLE: &str = "QUORATE_LOG";

/// On the command line or in the file.
#[derive(clap::Args, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case")]
#[command(next_help_heading = "Logs and traces")]
pub struct LogArgs {
    /// Format of log lines [default: text]
    #[arg(long, value_name = "text|json", value_parser = ["text", "json"])]
    log_format: Option<String>,
    /// Log level: error, warn, info, debug or trace, or a level for each module, such as
    /// warn,quorate_driver=debug [default: $QUORATE_LOG]
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Where to write log lines: stderr, stdout, or files to append to; comma-separated [default:
    /// stderr]
    #[arg(long, value_name = "OUTPUT,…")]
    log_output: Option<String>,
}

impl LogArgs {
    /// Whether the user has said where log lines go.
    pub fn has_output(&self) -> bool {
        self.log_output.is_some()
    }

    /// Starts logging. The level is the one set here, or else `QUORATE_LOG`, or else `usual`.
    ///
    /// # Errors
    /// A [`Failure`] if an option is invalid or a file cannot be opened.
    pub fn start(&self, usual: &str) -> Result<(), Failure> {
        let levels: Targets = match &self.log_level {
            Some(levels) => levels
                .parse()
                .map_err(|error| Failure::Usage(format!("--log-level {levels:?}: {error}")))?,
            None => {
                let requested =
                    std::env::var(LOG_VARIABLE).ok().and_then(|levels| levels.parse().ok());
                requested.unwrap_or_else(|| usual.parse().expect("a level"))
            }
        };
        let outputs = Outputs::open(self.log_output.as_deref().unwrap_or("stderr"))?;
        let is_seen = outputs.is_terminal();
        let lines = tracing_subscriber::fmt::layer().with_writer(outputs);
        let lines = match self.log_format.as_deref() {
            None | Some("text") => lines.with_ansi(is_seen).boxed(),
            // One object for each line, with the fields beside the message, as log collectors
            // expect.
            Some("json") => lines.json().flatten_event(true).with_ansi(false).boxed(),
            Some(other) => {
                return Err(Failure::Usage(format!(
                    "--log-format: \"{other}\" must be text or json"
                )));
            }
        };
        tracing_subscriber::registry().with(lines.with_filter(levels)).init();
        Ok(())
    }
}

#[derive(Clone, Debug)]
enum Output {
    Stderr,
    Stdout,
    File(Arc<File>),
}

/// Writes each line to all outputs.
#[derive(Clone, Debug)]
struct Outputs(Arc<[Output]>);

impl Outputs {
    fn open(text: &str) -> Result<Self, Failure> {
        let open = |name: &str| match name {
            "" => Err(Failure::Usage(format!("--log-output: {text:?} contains an empty name"))),
            "stderr" => Ok(Output::Stderr),
            "stdout" => Ok(Output::Stdout),
            path => match File::options().create(true).append(true).open(path) {
                Ok(file) => Ok(Output::File(Arc::new(file))),
                Err(error) => {
                    Err(Failure::new(format!("--log-output: cannot write to {path}: {error}")))
                }
            },
        };
        Ok(Outputs(text.split(',').map(|name| open(name.trim())).collect::<Result<_, _>>()?))
    }

    fn is_terminal(&self) -> bool {
        self.0.iter().all(|output| match output {
            Output::Stderr => io::stderr().is_terminal(),
            Output::Stdout => io::stdout().is_terminal(),
            Output::File(_) => false,
        })
    }
}

impl<'a> MakeWriter<'a> for Outputs {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

impl Write for Outputs {
    /// If one output fails, the others still get the line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut outcome = Ok(line.len());
        for output in self.0.iter() {
            let written = match output {
                Output::Stderr => io::stderr().write_all(line),
                Output::Stdout => io::stdout().write_all(line),
                Output::File(file) => (&**file).write_all(line),
            };
            outcome = written.and(outcome);
        }
        outcome
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::Outputs;
    use std::io::Write;

    #[test]
    fn a_line_goes_to_every_file_at_its_end() {
        let dir = tempfile::tempdir().expect("a directory");
        let first = dir.path().join("a");
        let second = dir.path().join("b");
        std::fs::write(&first, "old\n").expect("written");
        let names = format!("{},{}", first.display(), second.display());
        Outputs::open(&names).expect("both can be made").write_all(b"new\n").expect("written");
        assert_eq!(std::fs::read_to_string(&first).expect("there"), "old\nnew\n");
        assert_eq!(std::fs::read_to_string(&second).expect("there"), "new\n");
        assert!(Outputs::open("stderr,").is_err());
        let missing = dir.path().join("none").join("c");
        assert!(Outputs::open(missing.to_str().expect("text")).is_err());
    }
}
