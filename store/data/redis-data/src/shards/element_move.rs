//! Commands that take a few elements from a collection, with keys in several shards: `LMOVE`,
//! `RPOPLPUSH`, `SMOVE`, `LMPOP` and `ZMPOP`.
//!
//! **Problem:** a dry run copies whole values, so a long queue could not be drained. **Idea:** a
//! few small reads decide what such a command does. Its effect is then a command for each key. The
//! cost does not depend on the size of the collections.

use crate::command::Command;
use crate::commands::pop::timeout;
use quorate_resp::Reply;
use quorate_types::Bytes;

/// What a command does, given the replies to its reads.
#[derive(Debug)]
pub enum MoveDecision {
    /// It changes nothing.
    Reply(Reply),
    /// These commands make its changes. Its reply is that of the first one.
    Write(Vec<Command>),
}

/// A command that moves or pops elements.
#[derive(Debug)]
pub struct ElementMove {
    command: Command,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    /// From one end of a list to one end of another.
    List {
        from: End,
        to: End,
    },
    Set,
    /// From the first of these many keys that exists.
    Pop {
        keys: usize,
    },
}

#[derive(Clone, Copy, Debug)]
enum End {
    Left,
    Right,
}

impl End {
    fn parse(word: &[u8]) -> Option<End> {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        is("left").then_some(End::Left).or(is("right").then_some(End::Right))
    }

    fn choose(self, left: &'static str, right: &'static str) -> &'static str {
        match self {
            End::Left => left,
            End::Right => right,
        }
    }
}

impl ElementMove {
    /// `None` unless `commands` is one such command.
    #[must_use]
    pub fn of(commands: &[Command]) -> Option<ElementMove> {
        let [command] = commands else { return None };
        let keys = command.keys().count();
        let kind = match (command.spec().name, command.arguments()) {
            ("rpoplpush", _) => Kind::List { from: End::Right, to: End::Left },
            ("lmove", [.., from, to]) => {
                Kind::List { from: End::parse(from)?, to: End::parse(to)? }
            }
            ("brpoplpush", [.., seconds]) if timeout(seconds).is_ok() => {
                Kind::List { from: End::Right, to: End::Left }
            }
            ("blmove", [.., from, to, seconds]) if timeout(seconds).is_ok() => {
                Kind::List { from: End::parse(from)?, to: End::parse(to)? }
            }
            ("smove", _) => Kind::Set,
            ("lmpop" | "zmpop", _) if command.arguments().len() > 2 + keys => Kind::Pop { keys },
            _ => return None,
        };
        let is_across = command.keys().any(|key| Some(key) != command.keys().next());
        is_across.then(|| ElementMove { command: command.clone(), kind })
    }

    /// The reads that decide what the command does.
    #[must_use]
    pub fn reads(&self) -> Vec<Command> {
        let arguments = self.command.arguments();
        let source = &arguments[1];
        let target = &arguments[2];
        match self.kind {
            Kind::List { from, .. } => vec![
                self.build("LINDEX", [source, &from.choose("0", "-1").into()]),
                self.build("LLEN", [target]),
            ],
            Kind::Set => vec![
                self.build("SCARD", [source]),
                self.build("SCARD", [target]),
                self.build("SISMEMBER", [source, &arguments[3]]),
            ],
            Kind::Pop { .. } => {
                self.command.keys().map(|key| self.build("EXISTS", [key])).collect()
            }
        }
    }

    /// Decides with the replies to [`ElementMove::reads`]. Like Redis, it ignores the target if the
    /// source is missing.
    #[must_use]
    pub fn decide(&self, replies: &[Reply]) -> MoveDecision {
        let arguments = self.command.arguments();
        let source = &arguments[1];
        let target = &arguments[2];
        let error = replies.iter().find(|reply| reply.is_error());
        match (&self.kind, &replies[0], error) {
            (Kind::List { .. }, Reply::Null, _) | (Kind::Set, Reply::Integer(0), _) => {
                MoveDecision::Reply(replies[0].clone())
            }
            (_, _, Some(error)) => MoveDecision::Reply(error.clone()),
            (Kind::List { from, to }, Reply::Bulk(element), _) => MoveDecision::Write(vec![
                self.build(from.choose("LPOP", "RPOP"), [source]),
                self.build(to.choose("LPUSH", "RPUSH"), [target, element]),
            ]),
            (Kind::List { .. }, other, _) => MoveDecision::Reply(other.clone()),
            (Kind::Set, ..) if replies[2] == Reply::Integer(0) => {
                MoveDecision::Reply(Reply::Integer(0))
            }
            (Kind::Set, ..) => MoveDecision::Write(vec![
                self.build("SREM", [source, &arguments[3]]),
                self.build("SADD", [target, &arguments[3]]),
            ]),
            (Kind::Pop { keys }, ..) => {
                // If no key exists, the first one checks the options.
                let first =
                    replies.iter().position(|exists| *exists != Reply::Integer(0)).unwrap_or(0);
                let one = Bytes::from("1");
                let options = &arguments[2 + keys..];
                let own = [&one, &arguments[2 + first]].into_iter().chain(options);
                MoveDecision::Write(vec![self.build(self.command.spec().name, own)])
            }
        }
    }

    fn build<'a>(
        &self,
        name: &'static str,
        arguments: impl IntoIterator<Item = &'a Bytes>,
    ) -> Command {
        let words = std::iter::once(name.into()).chain(arguments.into_iter().cloned()).collect();
        Command::parse(words, self.command.database())
            .expect("the command exists, and has these arguments")
    }
}
