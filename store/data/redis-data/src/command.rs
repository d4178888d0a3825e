//! A client's command that exists and has a valid number of arguments.
//!
//! Other errors are found during the evaluation, because Redis' order of checks decides which error
//! a client gets.

use crate::argument::{is, printed};
use crate::call::{Rehearsal, RemoteCall};
use crate::commands::sort::{reads_computed_keys, reads_other_slots};
use crate::databases::database::DATABASES_DEFAULT;
use crate::databases::slot::has_tag;
use crate::failure::Failure;
use crate::rights::Rights;
use crate::spec::{Group, Keys, Run, Script, Spec};
use crate::table;
use bytes::Bytes;
use quorate_resp::{Reply, parse_integer};
use std::sync::Arc;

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
    pub(crate) mode: Mode,
    /// Whether its reads count as uses of their keys.
    pub(crate) touches: bool,
    /// What its script may access. `None`: everything.
    pub(crate) rights: Option<Arc<Rights>>,
    /// Set if a script in another shard relies on its reply.
    pub(crate) rehearsal: Option<Arc<Rehearsal>>,
}

/// What a router knows about a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    Plain = 0,
    /// `EVALSHA` whose script need not be searched in other shards.
    Searched = 1,
    /// It writes the result of other commands, which have their own keyspace notifications.
    Silent = 2,
    /// A router continues it if its leaderboard has shards.
    Redirectable = 3,
    /// It is the first one of a transaction that a connection has made of several. The encoding has
    /// other flags in the two bits below its value.
    Merged = 16,
    /// A blocking command that takes nothing. It replies with `true` when a key of this shard could
    /// serve it.
    Probe = 17,
    /// `DEL` of a load, which replaces one key. The scores of a leaderboard are loaded separately,
    /// so they stay. It never leaves its node.
    OneKey = 18,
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

    /// The text with which both errors end.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            ResourceLimit::Memory => "OOM command not allowed when used memory > 'maxmemory'.",
            ResourceLimit::Disk => {
                "MISCONF the disk of a replica is almost full, and the command may add data."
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
    #[inline]
    pub fn new(
        spec: &'static Spec,
        arguments: Vec<Bytes>,
        database: u16,
    ) -> Result<Command, Reply> {
        if !spec.takes(arguments.len()) {
            return Err(Failure::wrong_count(spec.name).into());
        }
        Ok(Command {
            spec,
            arguments,
            database,
            resource_limit: None,
            mode: Mode::Plain,
            touches: true,
            rights: None,
            rehearsal: None,
        })
    }

    /// The same command with other arguments, whose number must be valid.
    pub(crate) fn with_arguments(&self, arguments: Vec<Bytes>) -> Command {
        Command { arguments, rights: self.rights.clone(), rehearsal: None, ..*self }
    }

    /// If it runs a script, the commands in it that may add data are refused. Unlike other
    /// commands, a script must run nevertheless: it may delete data or release a lock.
    pub fn note_resource_limit(&mut self, resource_limit: ResourceLimit) {
        self.resource_limit = (self.spec.group == Group::Script).then_some(resource_limit);
    }

    /// If its key is a leaderboard with shards, it gets a reply for
    /// [`Spread::of`](crate::Spread::of), not an error. The caller must not pass that reply to a
    /// client.
    pub fn accept_redirect(&mut self) {
        self.mode = Mode::Redirectable;
    }

    /// Marks the first command of a transaction whose parts can also be sent separately. It is
    /// refused, with nothing done, if it is costly, concerns a blocked client, or meets several
    /// shards. See ADR 53.
    pub fn begin_merged(&mut self) {
        self.mode = Mode::Merged;
    }

    /// Whether these commands are such a transaction.
    #[must_use]
    pub fn are_merged(commands: &[Command]) -> bool {
        commands.first().is_some_and(|first| first.mode == Mode::Merged)
    }

    /// The reply after a failure.
    pub(crate) fn reply_to(&self, failure: Failure) -> Reply {
        match failure {
            // No command has a push as its reply.
            Failure::Spread { shards, is_lowest_best } if self.mode == Mode::Redirectable => {
                Reply::Push(vec![Reply::Integer(shards.into()), Reply::Bool(is_lowest_best)])
            }
            other => other.into(),
        }
    }

    /// Its reads do not count for eviction (`CLIENT NO-TOUCH`), except those of `TOUCH`.
    pub fn leave_untouched(&mut self) {
        self.touches = self.spec.name == "touch";
    }

    /// Whether its reads count for eviction.
    #[must_use]
    pub fn touches(&self) -> bool {
        self.touches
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

    /// Whether it reads keys whose names depend on data, as `SORT` does with `BY` and `GET`. A
    /// script may use any keys.
    #[must_use]
    #[inline]
    pub fn reads_computed_keys(&self) -> bool {
        matches!(self.spec.name, "sort" | "sort_ro") && reads_computed_keys(&self.arguments)
    }

    /// Whether some of those keys can be in another slot than the key that it names.
    #[must_use]
    pub fn computes_keys_of_other_slots(&self) -> bool {
        self.reads_computed_keys() && reads_other_slots(&self.arguments)
    }

    /// Whether it is no script, but can use keys in other slots than those that it names. A renamed
    /// leaderboard can have its players anywhere.
    #[must_use]
    pub fn may_reach_other_slots(&self) -> bool {
        let may_be_spread = || !has_tag(&self.arguments[1]) && !has_tag(&self.arguments[2]);
        self.reads_computed_keys()
            || matches!(self.spec.name, "rename" | "renamenx") && may_be_spread()
    }

    /// Whether it has its reply from [`Dataset::rehearse`](crate::Dataset::rehearse).
    #[must_use]
    pub fn is_rehearsed(&self) -> bool {
        self.rehearsal.is_some()
    }

    pub(crate) fn to_call(&self) -> RemoteCall {
        RemoteCall {
            database: self.database,
            arguments: self.arguments.clone(),
            rehearsal: self.rehearsal.as_deref().cloned(),
        }
    }

    /// The command of a call. `None` if it is invalid.
    #[must_use]
    pub fn of_call(call: RemoteCall) -> Option<Command> {
        let command = Command::parse(call.arguments, call.database).ok()?;
        Some(Command { rehearsal: call.rehearsal.map(Arc::new), ..command })
    }

    /// The database and the first key, which is empty if there is none.
    #[must_use]
    pub fn database_key(&self) -> (u16, Bytes) {
        (self.database, self.first_key().cloned().unwrap_or_default())
    }

    /// Whether it has keys, and a read of them uses no others except the scores of leaderboards.
    #[must_use]
    #[inline]
    pub fn names_its_keys(&self) -> bool {
        self.first_key().is_some() && !self.reads_computed_keys()
    }

    /// The size of its arguments.
    #[must_use]
    #[inline]
    pub fn len_bytes(&self) -> usize {
        self.arguments.iter().map(Bytes::len).sum()
    }

    /// Whether it runs a script or a function.
    #[must_use]
    pub fn runs_script(&self) -> bool {
        matches!(
            self.spec.run,
            Run::Script(Script::Text { .. } | Script::Name { .. } | Script::Function { .. })
        )
    }

    /// Like [`Spec::only_reads`], but also true for the subcommands that only show scripts and
    /// functions.
    #[must_use]
    #[inline]
    pub fn only_reads(&self) -> bool {
        let shows = || {
            ["dump", "exists", "list", "show", "stats"]
                .iter()
                .any(|name| is(&self.arguments[1], name))
        };
        self.spec.only_reads()
            || matches!(self.spec.run, Run::Script(Script::Cache | Script::Libraries)) && shows()
    }

    /// Whether it is `KEYS` or `SCAN`.
    #[must_use]
    pub fn lists_keys(&self) -> bool {
        matches!(self.spec.name, "keys" | "scan")
    }

    /// The script of `EVAL`, `EVAL_RO` or `SCRIPT LOAD`.
    #[must_use]
    pub fn script_text(&self) -> Option<&Bytes> {
        match (self.spec.run, &self.arguments[1..]) {
            (Run::Script(Script::Text { .. }), [text, ..]) => Some(text),
            (Run::Script(Script::Cache), [subcommand, text]) if is(subcommand, "load") => {
                Some(text)
            }
            _ => None,
        }
    }

    /// If this is `EVALSHA` of the script `name`, it becomes `EVAL` of the `text` that a router has
    /// found. Without a text, no shard stops for the script again. Returns whether it has become
    /// `EVAL`.
    pub fn resolve_script(&mut self, name: &[u8], text: Option<&Bytes>) -> bool {
        let Run::Script(Script::Name { only_reads }) = self.spec.run else { return false };
        if self.arguments[1] != name {
            return false;
        }
        let Some(text) = text else {
            self.mode = Mode::Searched;
            return false;
        };
        let eval = Bytes::from_static(if only_reads { b"eval_ro" } else { b"eval" });
        self.spec = table::find(&eval).expect("the command exists");
        (self.arguments[0], self.arguments[1]) = (eval, text.clone());
        true
    }

    /// Whether this is a blocking command that has taken elements, if this is its reply.
    #[must_use]
    pub fn has_taken(&self, reply: &Reply) -> bool {
        let has_elements = matches!(reply, Reply::Bulk(_) | Reply::Array(_) | Reply::Table(_));
        has_elements && self.spec.is_blocking() && !self.spec.only_reads()
    }

    /// Whether it moves or copies a key to another database, which may be in another keyspace.
    pub(crate) fn leaves_database(&self) -> bool {
        let has_option = || self.arguments.iter().skip(3).any(|arg| is(arg, "db"));
        self.spec.name == "move" || (self.spec.name == "copy" && has_option())
    }

    /// The number of the database to which it moves or copies a key, if it names one.
    #[must_use]
    pub fn other_database(&self) -> Option<i64> {
        let number = match self.spec.name {
            "move" => self.arguments.get(2),
            "copy" => self
                .arguments
                .windows(2)
                .skip(3)
                .rfind(|pair| is(&pair[0], "db"))
                .map(|pair| &pair[1]),
            _ => None,
        };
        parse_integer(number?)
    }

    /// Its keys with their databases, including the key that it creates in another database.
    pub fn database_keys(&self) -> impl Iterator<Item = (u16, Bytes)> {
        let other = self.other_database().and_then(|number| u16::try_from(number).ok());
        let target =
            other.filter(|number| *number < DATABASES_DEFAULT).zip(self.keys().last().cloned());
        self.keys().map(|key| (self.database, key.clone())).chain(target)
    }

    /// The same as the first of its [keys](Command::keys), but cheaper.
    #[must_use]
    #[inline]
    pub fn first_key(&self) -> Option<&Bytes> {
        match self.spec.keys {
            Keys::Every { first: 1, last: 1, .. } => self.arguments.get(1),
            _ => self.keys().next(),
        }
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
    text.push(b'\'');
    if arguments.len() > 1 {
        text.extend(b", with args beginning with: ");
    }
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
