//! Commands between `MULTI` and `EXEC`.
//!
//! They are checked when they arrive, so that errors are reported immediately and abort the
//! transaction. `EXEC` executes all with a single request to the store.

use crate::server_command::ServerCommand;
use bytes::Bytes;
use quorate_redis_data::Command;

/// The maximum number of commands in a transaction.
const QUEUED_MAX: usize = 1 << 20;

/// A command that waits for `EXEC`.
pub(crate) enum Queued {
    Data(Command),
    ServerCommand(&'static ServerCommand, Vec<Bytes>),
}

/// The server command at one position of a transaction. `None` stands for the next data command.
pub(crate) type Place = Option<(&'static ServerCommand, Vec<Bytes>)>;

/// The commands since `MULTI`.
pub(crate) struct Transaction {
    /// The database of the next command, after queued `SELECT` commands.
    pub(crate) database: u16,
    pub(crate) queued: Vec<Queued>,
    /// The size of all arguments.
    len_bytes: usize,
    /// The memory of the commands without their arguments.
    other_bytes: usize,
    /// How many commands have copies of their arguments.
    detached: usize,
    /// Whether a command was rejected. `EXEC` then does nothing.
    pub(crate) is_aborted: bool,
    /// Whether a command with a key was queued.
    pub(crate) has_keys: bool,
}

impl Transaction {
    pub(crate) fn new(database: u16) -> Transaction {
        Transaction {
            database,
            queued: Vec::new(),
            len_bytes: 0,
            other_bytes: 0,
            detached: 0,
            is_aborted: false,
            has_keys: false,
        }
    }

    /// Separates the data commands from the others.
    pub(crate) fn into_commands(self) -> (Vec<Command>, Vec<Place>) {
        let mut commands = Vec::new();
        let mut places = Vec::with_capacity(self.queued.len());
        for queued in self.queued {
            places.push(match queued {
                Queued::Data(command) => {
                    commands.push(command);
                    None
                }
                Queued::ServerCommand(command, arguments) => Some((command, arguments)),
            });
        }
        (commands, places)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.len_bytes + self.other_bytes
    }

    /// Queues a command; false if there are too many, or if their arguments are longer than
    /// `max_len_bytes`.
    pub(crate) fn push(&mut self, queued: Queued, max_len_bytes: usize) -> bool {
        let arguments = match &queued {
            Queued::Data(command) => command.arguments(),
            Queued::ServerCommand(_, arguments) => arguments,
        };
        self.len_bytes += arguments.iter().map(Bytes::len).sum::<usize>();
        self.other_bytes += size_of::<Queued>() + size_of_val(arguments);
        let is_taken = self.queued.len() < QUEUED_MAX && self.len_bytes <= max_len_bytes;
        if is_taken {
            self.queued.push(queued);
        } else {
            self.is_aborted = true;
        }
        is_taken
    }

    /// Copies the arguments out of the read buffers. A transaction can stay open for a long time,
    /// and each argument would keep its whole buffer.
    pub(crate) fn detach(&mut self) {
        let copied = |arguments: &[Bytes]| {
            arguments.iter().map(|argument| Bytes::copy_from_slice(argument)).collect()
        };
        for queued in &mut self.queued[self.detached..] {
            match queued {
                Queued::Data(command) => {
                    let again = Command::new(
                        command.spec(),
                        copied(command.arguments()),
                        command.database(),
                    );
                    *command = again.expect("the number of arguments was right before");
                }
                Queued::ServerCommand(_, arguments) => *arguments = copied(arguments),
            }
        }
        self.detached = self.queued.len();
    }
}
