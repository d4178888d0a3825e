//! What a session keeps of a request until its response is counted. The shards take the request
//! itself.

use quorate_redis_data::{Command, Request, Spec};
use quorate_redis_server::SLOW_ARGUMENTS_MAX;
use quorate_types::Bytes;
use std::time::Duration;

/// A longer list of commands is not kept for the next request.
const KEPT_MAX: usize = 32;

/// The kind of a request, for counters.
#[derive(Clone, Copy)]
pub(super) struct Label {
    pub command: &'static str,
    pub database: u16,
    pub is_read: bool,
    pub runs_script: bool,
    /// Whether it has failed, and was recorded before its failure became a reply.
    pub is_recorded: bool,
}

#[derive(Default)]
pub(super) struct RequestSummary {
    /// One for each reply.
    pub labels: Vec<Label>,
    /// The command that most likely needs the most time, with its first arguments, and the number
    /// of all.
    pub main: Option<&'static Spec>,
    pub arguments: Vec<Bytes>,
    pub argument_count: usize,
    /// The number of the other commands.
    pub others: usize,
    pub key: Option<Bytes>,
    pub len_bytes: usize,
    /// `None` for a blocking command.
    pub took: Option<Duration>,
    pub executed: Duration,
    /// The position in `labels` of the commands that are being executed. A pipeline can consist of
    /// several parts.
    pub part_start: usize,
}

impl Label {
    /// A request that is no data command.
    pub fn named(command: &'static str, database: u16) -> Label {
        Label { command, database, is_read: true, runs_script: false, is_recorded: false }
    }

    #[inline]
    pub fn of(command: &Command) -> Label {
        Label {
            command: command.spec().name,
            database: command.database(),
            is_read: command.spec().is_read(),
            runs_script: command.runs_script(),
            is_recorded: false,
        }
    }
}

impl RequestSummary {
    pub fn begin(&mut self, request: &Request) {
        self.clear();
        let commands = request.commands();
        let main = match commands {
            [only] => Some(only),
            _ => commands
                .iter()
                .find(|command| command.runs_script() || command.spec().may_be_costly())
                .or(commands.first()),
        };
        match request {
            Request::Commands(_) => self.labels.extend(commands.iter().map(Label::of)),
            Request::Transaction { .. } => self.labels.extend(main.map(|main| Label {
                command: "exec",
                is_read: request.is_read(),
                ..Label::of(main)
            })),
            Request::Watch(keys) => {
                if let Some((database, key)) = keys.first() {
                    self.labels.push(Label::named("watch", *database));
                    self.key = Some(key.clone());
                }
            }
            Request::Requeue { .. } => {}
        }
        if let Some(main) = main {
            self.main = Some(main.spec());
            self.others = commands.len() - 1;
            self.arguments.extend(main.arguments().iter().take(SLOW_ARGUMENTS_MAX).cloned());
            self.argument_count = main.arguments().len();
            self.key = main.first_key().cloned();
            self.len_bytes = main.len_bytes();
        }
    }

    /// Releases the input buffer, which the arguments are a part of.
    pub fn clear(&mut self) {
        self.labels.clear();
        self.labels.shrink_to(KEPT_MAX);
        self.arguments.clear();
        self.part_start = 0;
        self.main = None;
        self.key = None;
        self.took = None;
        self.executed = Duration::ZERO;
    }

    /// The label of a reply whose failure is recorded now. `None` if it was recorded before.
    pub fn take_label(&mut self, position: usize) -> Option<Label> {
        let label = self.labels.get_mut(position).filter(|label| !label.is_recorded)?;
        label.is_recorded = true;
        Some(*label)
    }
}
