//! A client's command that exists and has a valid number of arguments.
//!
//! Other errors are found during the evaluation, because Redis' order of checks decides which error a client gets.

use crate::argument::{is, printed};
use crate::commands::sort::reads_computed_keys;
use crate::failure::Failure;
use crate::spec::{Group, Spec};
use crate::table;
use bytes::Bytes;
use quorate_resp::Reply;

/// How much of an unknown command's name and arguments is repeated in the error.
const REPEATED_LEN_MAX_BYTES: usize = 128;

/// A command to evaluate.
#[derive(Clone, Debug)]
pub struct Command {
    pub(crate) spec: &'static Spec,
    pub(crate) arguments: Vec<Bytes>,
    pub(crate) database: u16,
    /// Why its script may not add data, if so.
    pub(crate) resource_limit: Option<ResourceLimit>,
}

/// The resource that a node lacks to store more data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResourceLimit {
    Memory = 1,
    Disk = 2,
}

impl ResourceLimit {
    /// The error of a command that may add data.
    #[must_use]
    pub fn refusal(self) -> Reply {
        Reply::error(self.reason())
    }

    /// The error of a transaction with such a command.
    #[must_use]
    pub fn transaction_refusal(self) -> Reply {
        Reply::error(format!("EXECABORT Transaction discarded because of: {}", self.reason()))
    }

    pub(crate) const fn reason(self) -> &'static str {
        match self {
            ResourceLimit::Memory => "OOM command not allowed when used memory > 'maxmemory'.",
            ResourceLimit::Disk => {
                "MISCONF the disk of this node is almost full, and the command may add data."
            }
        }
    }
}

/// Equal if the client sent the same.
impl PartialEq for Command {
    fn eq(&self, other: &Command) -> bool {
        self.database == other.database && self.arguments == other.arguments
    }
}

impl Command {
    /// Looks up a client's command, for the database that its connection has selected.
    ///
    /// # Errors
    /// The error reply, if the command does not exist or has a wrong number of arguments.
    pub fn parse(arguments: Vec<Bytes>, database: u16) -> Result<Command, Reply> {
        let name = arguments.first().map_or(&b""[..], |name| name);
        let Some(spec) = table::find(name) else { return Err(unknown(&arguments)) };
        Command::new(spec, arguments, database)
    }

    /// A client's command that [`crate::find`] has already found.
    ///
    /// # Errors
    /// The error reply, if the number of arguments is wrong.
    pub fn new(spec: &'static Spec, arguments: Vec<Bytes>, database: u16) -> Result<Command, Reply> {
        if !spec.takes(arguments.len()) {
            return Err(Failure::wrong_count(spec.name).into());
        }
        Ok(Command { spec, arguments, database, resource_limit: None })
    }

    /// If it runs a script, the commands in it that may add data are refused. Unlike other commands, a script must run
    /// nevertheless: it may delete data or release a lock.
    pub fn note_resource_limit(&mut self, resource_limit: ResourceLimit) {
        self.resource_limit = (self.spec.group == Group::Script).then_some(resource_limit);
    }

    /// The command's entry in the table.
    #[must_use]
    pub fn spec(&self) -> &'static Spec {
        self.spec
    }

    #[must_use]
    pub fn database(&self) -> u16 {
        self.database
    }

    /// The arguments, starting with the name.
    #[must_use]
    pub fn arguments(&self) -> &[Bytes] {
        &self.arguments
    }

    /// Whether it reads keys whose names depend on data, as `SORT` does with `BY` and `GET`. A script may use any keys.
    #[must_use]
    pub fn reads_computed_keys(&self) -> bool {
        matches!(self.spec.name, "sort" | "sort_ro") && reads_computed_keys(&self.arguments)
    }

    /// Whether it moves or copies a key to another database, which may be in another keyspace.
    pub(crate) fn leaves_database(&self) -> bool {
        let has_option = || self.arguments.iter().skip(3).any(|arg| is(arg, "db"));
        self.spec.name == "move" || (self.spec.name == "copy" && has_option())
    }

    /// Whether it names all keys that it uses, and stays in its client's database. A script that does not is refused
    /// later.
    #[must_use]
    pub fn names_its_keys(&self) -> bool {
        self.keys().next().is_some() && !self.reads_computed_keys() && !self.leaves_database()
    }

    /// The keys in the arguments.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.spec.keys(&self.arguments)
    }
}

/// The error for an unknown command, with a part of the arguments.
fn unknown(arguments: &[Bytes]) -> Reply {
    let name = arguments.first().map_or(&b""[..], |name| name);
    let mut text = b"ERR unknown command '".to_vec();
    text.extend(printed(name, REPEATED_LEN_MAX_BYTES));
    text.extend(b"', with args beginning with: ");
    let start = text.len();
    for argument in arguments.iter().skip(1) {
        let repeated = text.len() - start;
        if repeated >= REPEATED_LEN_MAX_BYTES {
            break;
        }
        text.push(b'\'');
        text.extend(printed(argument, REPEATED_LEN_MAX_BYTES - repeated));
        text.extend(b"' ");
    }
    Reply::error(text)
}
