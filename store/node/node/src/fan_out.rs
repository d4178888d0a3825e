//! Routes commands to the shards of a keyspace, and merges their replies.
//!
//! **Problem:** each shard executes commands on its own, and a command can concern several of them. **Idea:** as in
//! Redis Cluster, the keys of a command must be together, so it belongs to one shard. Commands that concern all keys
//! fan out: each shard gets its own command, and their replies are merged. The same applies to the few commands that
//! treat each key independently. Shards with leaders execute these in a transaction, so that they take effect
//! atomically (`machine/redis/speculative_replica/cross_shard.rs`).
//!
//! **Invariant:** each shard gets its commands in the order in which they arrived. There is no order between shards.

use crate::declaration::route;
use quorate_redis_data::{Command, Group, Request, slot};
use quorate_resp::{Reply, parse_integer};
use quorate_types::{Bytes, RequestFailure, StateHash};
use std::collections::BTreeMap;

/// How the replies of the shards are merged.
enum Merge {
    /// There is only one reply.
    One,
    Sum,
    /// All shards have the same reply.
    Same,
    /// One shard has done it, and the others had nothing to do.
    AnySuccess,
    /// The position of each element in the result.
    Positions(Vec<Vec<usize>>),
    Concatenate,
    AnyKey,
    /// The cursor of this shard becomes one for all shards.
    Cursor {
        shard: usize,
    },
}

/// The sources of the reply to a command.
struct SplitCommand {
    /// The shard, and the position among its commands.
    places: Vec<(usize, usize)>,
    merge: Merge,
    /// Whether the command cannot have changed anything.
    is_read: bool,
}

/// The outcome of a command.
type Outcome = Result<Reply, RequestFailure>;

/// The shards of a keyspace.
#[derive(Clone, Copy, Debug)]
pub struct ShardMap {
    pub count: usize,
    /// Whether each shard is a Raft group.
    pub have_leaders: bool,
}

/// Commands that arrived together, split by shard.
pub struct FanOut {
    shards: ShardMap,
    /// Whether commands that treat each key independently are split.
    splits_keys: bool,
    commands: BTreeMap<usize, Vec<Command>>,
    /// In the order of the original commands. An error is the reply to a command that is not executed.
    splits: Vec<Result<SplitCommand, Reply>>,
}

impl ShardMap {
    /// The shard of a key.
    #[must_use]
    pub fn of(self, key: &[u8]) -> usize {
        route(key, self.count)
    }

    /// Whether the keys of this command are in several shards, which may execute it in a transaction.
    #[must_use]
    pub fn spans_shards(self, command: &Command) -> bool {
        self.have_leaders && self.crossing(command.keys()).is_some()
    }

    /// Whether the command deletes the keys of all shards, which may execute it in a transaction.
    #[must_use]
    pub fn flushes_all_shards(self, command: &Command) -> bool {
        self.have_leaders && self.count > 1 && matches!(command.spec().name, "flushall" | "flushdb")
    }

    /// Finds the shard that executes a request. In a keyspace with leaders, the keys can be in several shards: the last
    /// of these executes the request together with the others. The same applies to `FLUSHALL` and `FLUSHDB`.
    ///
    /// # Errors
    /// The reply, if the keys cannot be used together.
    pub fn place(self, request: Request) -> Result<(usize, Request), Reply> {
        let refusal = match &request {
            Request::Commands(commands) if matches!(&commands[..], [only] if self.flushes_all_shards(only)) =>
            {
                return Ok((self.count - 1, Request::CrossShard(Box::new(request))));
            }
            Request::Commands(commands) => self.crossing(commands.iter().flat_map(Command::keys)),
            Request::Transaction { watched, commands } => {
                self.transaction_error(watched.iter().map(|watched| &watched.key), commands)
            }
            Request::Watch(keys) => self.crossing(keys.iter().map(|(_, key)| key)),
            _ => None,
        };
        let Some(refusal) = refusal else {
            return Ok((request.key().map_or(0, |key| self.of(key)), request));
        };
        match self.last_of(&request).filter(|_| self.have_leaders) {
            Some(shard) => Ok((shard, Request::CrossShard(Box::new(request)))),
            None => Err(refusal),
        }
    }

    /// The last shard of a request that several shards can execute in a transaction.
    pub(crate) fn last_of(self, request: &Request) -> Option<usize> {
        let is_possible = |command: &Command| {
            let is_alone = command.keys().next().is_some() && !command.reads_computed_keys();
            let is_in_one = || self.crossing(command.keys()).is_none();
            is_alone && command.spec().group != Group::Script && (treats_keys_alone(command) || is_in_one())
        };
        let (watched, commands) = match request {
            Request::Commands(commands) if commands.len() == 1 && treats_keys_alone(&commands[0]) => {
                (&[][..], commands)
            }
            Request::Transaction { watched, commands } if commands.iter().all(is_possible) => {
                (&watched[..], commands)
            }
            _ => return None,
        };
        let keys = watched.iter().map(|watched| &watched.key).chain(commands.iter().flat_map(Command::keys));
        keys.map(|key| self.of(key)).max()
    }

    /// The error if the commands of a transaction cannot be executed together. `watched` are the keys that it watches.
    #[must_use]
    pub fn transaction_error<'a>(
        self,
        watched: impl Iterator<Item = &'a Bytes>,
        commands: &'a [Command],
    ) -> Option<Reply> {
        let of_all = commands.iter().find(|command| command.keys().next().is_none());
        let refuse = |command: &Command| {
            let name = command.spec().name.to_uppercase();
            Reply::error(format!(
                "ERR '{name}' concerns all shards of this keyspace: use it outside of MULTI"
            ))
        };
        let computed = || commands.iter().find_map(computed_keys_error);
        let crossing = || self.crossing(watched.chain(commands.iter().flat_map(Command::keys)));
        of_all.map(refuse).or_else(computed).or_else(crossing)
    }

    /// The error if the keys cannot be used together. Without a leader, they must be in one slot. With one, it is
    /// enough that they are in one shard.
    #[must_use]
    pub fn crossing<'a>(self, mut keys: impl Iterator<Item = &'a Bytes>) -> Option<Reply> {
        let place = |key: &Bytes| if self.have_leaders { self.of(key) } else { slot(key).into() };
        let first = place(keys.next()?);
        let text = "CROSSSLOT Keys in request don't hash to the same slot: put the same {tag} into the names of all keys";
        keys.any(|key| place(key) != first).then(|| Reply::error(text))
    }
}

/// Whether a command does the same with each of its keys, so that it can be split.
fn treats_keys_alone(command: &Command) -> bool {
    match command.spec().name {
        "del" | "exists" | "mget" | "touch" | "unlink" => true,
        "mset" => command.arguments().len() % 2 == 1,
        _ => false,
    }
}

/// The error of a command that would read keys of other shards.
fn computed_keys_error(command: &Command) -> Option<Reply> {
    let text = "ERR BY and GET read keys of other shards of this keyspace: sort in the client instead";
    command.reads_computed_keys().then(|| Reply::error(text))
}

impl FanOut {
    /// Splits commands for a keyspace with these shards.
    #[must_use]
    pub fn new(commands: Vec<Command>, shards: ShardMap) -> FanOut {
        FanOut::with(commands, shards, !shards.have_leaders)
    }

    /// Splits the commands of a transaction among these shards.
    #[must_use]
    pub fn of_transaction(commands: Vec<Command>, shards: ShardMap) -> FanOut {
        FanOut::with(commands, shards, true)
    }

    fn with(commands: Vec<Command>, shards: ShardMap, splits_keys: bool) -> FanOut {
        let mut fan_out = FanOut { shards, splits_keys, commands: BTreeMap::new(), splits: Vec::new() };
        for command in commands {
            let splits = fan_out.split_command(command);
            fan_out.splits.push(splits);
        }
        fan_out
    }

    pub fn take_commands(&mut self) -> BTreeMap<usize, Vec<Command>> {
        std::mem::take(&mut self.commands)
    }

    fn add(&mut self, shard: usize, command: Command) -> (usize, usize) {
        let commands = self.commands.entry(shard).or_default();
        commands.push(command);
        (shard, commands.len() - 1)
    }

    fn split_command(&mut self, command: Command) -> Result<SplitCommand, Reply> {
        let (name, is_read) = (command.spec().name, command.spec().is_read());
        let in_all =
            |merge| Ok((merge, (0..self.shards.count).map(|shard| (shard, command.clone())).collect()));
        let subcommand = command.arguments().get(1).map(|arg| arg.to_ascii_lowercase()).unwrap_or_default();
        let (merge, commands): (Merge, Vec<(usize, Command)>) = match (name, &subcommand[..]) {
            ("dbsize", _) => in_all(Merge::Sum),
            ("keys", _) => in_all(Merge::Concatenate),
            ("randomkey", _) => in_all(Merge::AnyKey),
            ("flushdb" | "flushall", _) => in_all(Merge::Same),
            // Every shard has the scripts, because any of them can run one.
            ("script", b"load" | b"flush") => in_all(Merge::Same),
            ("function", b"load" | b"delete" | b"flush" | b"restore") => in_all(Merge::Same),
            ("script" | "function", b"kill") => in_all(Merge::AnySuccess),
            ("scan", _) => self.scan(&command),
            ("mget", _) if self.splits_keys => {
                let (commands, positions) = self.by_key(&command, 1);
                Ok((Merge::Positions(positions), commands))
            }
            ("mset", _) if self.splits_keys && treats_keys_alone(&command) => {
                Ok((Merge::Same, self.by_key(&command, 2).0))
            }
            _ if self.splits_keys && treats_keys_alone(&command) => {
                Ok((Merge::Sum, self.by_key(&command, 1).0))
            }
            _ => match computed_keys_error(&command).or_else(|| self.shards.crossing(command.keys())) {
                Some(refusal) => Err(refusal),
                None => {
                    let shard = command.keys().next().map_or(0, |key| self.shards.of(key));
                    Ok((Merge::One, vec![(shard, command)]))
                }
            },
        }?;
        let places = commands.into_iter().map(|(shard, command)| self.add(shard, command)).collect();
        Ok(SplitCommand { places, merge, is_read })
    }

    /// A command for each shard that has some of the keys, with `width` arguments for each key. Also returns the
    /// positions of its keys.
    fn by_key(&self, command: &Command, width: usize) -> (Vec<(usize, Command)>, Vec<Vec<usize>>) {
        let mut shards: BTreeMap<usize, (Vec<Bytes>, Vec<usize>)> = BTreeMap::new();
        for (position, group) in command.arguments()[1..].chunks(width).enumerate() {
            let (arguments, positions) = shards.entry(self.shards.of(&group[0])).or_default();
            arguments.extend_from_slice(group);
            positions.push(position);
        }
        let command = |(shard, (arguments, positions)): (usize, (Vec<Bytes>, Vec<usize>))| {
            let arguments = command.arguments()[..1].iter().cloned().chain(arguments).collect();
            let command = Command::new(command.spec(), arguments, command.database());
            ((shard, command.expect("it has at least one key")), positions)
        };
        shards.into_iter().map(command).unzip()
    }

    /// A cursor of all shards is the cursor of one shard, times their number, plus the position of the shard. The scan
    /// goes from shard to shard.
    fn scan(&self, command: &Command) -> Result<(Merge, Vec<(usize, Command)>), Reply> {
        let cursor = parse_integer(&command.arguments()[1]).and_then(|cursor| u64::try_from(cursor).ok());
        let cursor = cursor.ok_or_else(|| Reply::error("ERR invalid cursor"))?;
        let (cursor, shard) = (cursor / self.shards.count as u64, cursor as usize % self.shards.count);
        let mut arguments = command.arguments().to_vec();
        arguments[1] = cursor.to_string().into();
        let command = Command::new(command.spec(), arguments, command.database())?;
        Ok((Merge::Cursor { shard }, vec![(shard, command)]))
    }

    /// The outcome of each original command. `outcomes` has those of each shard's commands, in order.
    ///
    /// # Panics
    /// If one is missing.
    #[must_use]
    pub fn merge(self, outcomes: &BTreeMap<usize, Vec<Outcome>>) -> Vec<Outcome> {
        let merge_one = |splits: Result<SplitCommand, Reply>| match splits {
            Err(refusal) => Ok(refusal),
            Ok(SplitCommand { places, merge, is_read }) => {
                let outcomes = places.iter().map(|(shard, position)| outcomes[shard][*position].clone());
                match merged(merge, outcomes.collect(), self.shards.count) {
                    Err(RequestFailure::TimedOut) if is_read => Err(RequestFailure::NotApplied),
                    outcome => outcome,
                }
            }
        };
        self.splits.into_iter().map(merge_one).collect()
    }
}

fn merged(merge: Merge, outcomes: Vec<Outcome>, shards: usize) -> Outcome {
    let failures = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    // If some shards have executed a write, its outcome is unknown.
    if let Some(failure) = failures.copied().max_by_key(|failure| failure.may_be_done()) {
        return Err(if outcomes.iter().any(Result::is_ok) { RequestFailure::TimedOut } else { failure });
    }
    let mut replies: Vec<Reply> = outcomes.into_iter().flatten().collect();
    if matches!(merge, Merge::AnySuccess) {
        let success = replies.iter().position(|reply| !reply.is_error()).unwrap_or(0);
        return Ok(replies.swap_remove(success));
    }
    if let Some(error) = replies.iter().position(Reply::is_error) {
        return Ok(replies.swap_remove(error));
    }
    let items = |reply: Reply| if let Reply::Array(items) = reply { items } else { Vec::new() };
    Ok(match merge {
        Merge::One | Merge::Same | Merge::AnySuccess => replies.swap_remove(0),
        Merge::Sum => {
            let count = |reply: &Reply| if let Reply::Integer(count) = reply { *count } else { 0 };
            Reply::Integer(replies.iter().map(count).sum())
        }
        Merge::Concatenate => Reply::Array(replies.into_iter().flat_map(items).collect()),
        Merge::Positions(positions) => {
            let mut all = vec![Reply::Null; positions.iter().map(Vec::len).sum()];
            for (positions, reply) in positions.into_iter().zip(replies) {
                positions.into_iter().zip(items(reply)).for_each(|(position, item)| all[position] = item);
            }
            Reply::Array(all)
        }
        Merge::AnyKey => {
            replies.retain(|reply| *reply != Reply::Null);
            // The keys are random, and so is their hash.
            let mut hash = StateHash::default();
            for reply in &replies {
                if let Reply::Bulk(key) = reply {
                    hash.add_item(key);
                }
            }
            let at = hash.0 % (replies.len() as u128).max(1);
            if replies.is_empty() { Reply::Null } else { replies.swap_remove(at as usize) }
        }
        Merge::Cursor { shard } => {
            let mut reply = items(replies.swap_remove(0));
            if let Some(Reply::Bulk(cursor)) = reply.first_mut() {
                let next = parse_integer(cursor).and_then(|next| u64::try_from(next).ok()).unwrap_or(0);
                let is_last = shard + 1 == shards;
                let next = match next {
                    0 if is_last => 0,
                    0 => shard as u64 + 1,
                    next => next * shards as u64 + shard as u64,
                };
                *cursor = next.to_string().into();
            }
            Reply::Array(reply)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{FanOut, ShardMap};
    use quorate_redis_data::{Command, Request};
    use quorate_resp::Reply;
    use quorate_types::{Bytes, RequestFailure};
    use std::collections::{BTreeMap, BTreeSet};

    fn command(args: &str) -> Command {
        let args = args.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        Command::parse(args, 3).expect("a command")
    }

    const WITHOUT_LEADERS: ShardMap = ShardMap { count: 4, have_leaders: false };
    const WITH_LEADERS: ShardMap = ShardMap { have_leaders: true, ..WITHOUT_LEADERS };

    /// Checks the commands for four shards, and the reply to the client if the shards send `replies`.
    fn check(args: &str, sent: &[(usize, &str)], replies: &[Reply], expect: Reply) {
        check_in(WITHOUT_LEADERS, args, sent, replies, expect);
    }

    fn check_in(shards: ShardMap, args: &str, sent: &[(usize, &str)], replies: &[Reply], expect: Reply) {
        let mut fan_out = FanOut::new(vec![command(args)], shards);
        let commands = fan_out.take_commands();
        let all: Vec<_> =
            commands.iter().flat_map(|(shard, all)| all.iter().map(|command| (*shard, command))).collect();
        assert_eq!(all.len(), sent.len(), "{args}: {all:?}");
        for ((shard, got), (expected, args)) in all.into_iter().zip(sent) {
            assert_eq!((shard, got), (*expected, &command(args)));
        }
        let outcomes = sent.iter().zip(replies).map(|((shard, _), reply)| (*shard, vec![Ok(reply.clone())]));
        assert_eq!(fan_out.merge(&outcomes.collect()), [Ok(expect)], "{args}");
    }

    fn text(text: &str) -> Reply {
        Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()))
    }

    fn texts(all: &[&str]) -> Reply {
        Reply::Array(all.iter().copied().map(text).collect())
    }

    #[test]
    fn commands_are_split_and_their_replies_merged() {
        let number = Reply::Integer;
        check("get foo", &[(2, "get foo")], &[Reply::text("a")], Reply::text("a"));
        check(
            "del foo bar {bar}2",
            &[(1, "del bar {bar}2"), (2, "del foo")],
            &[number(2), number(1)],
            number(3),
        );
        check(
            "mget foo bar {bar}2",
            &[(1, "mget bar {bar}2"), (2, "mget foo")],
            &[texts(&["b", "h"]), texts(&["f"])],
            texts(&["f", "b", "h"]),
        );
        check(
            "mset foo 1 bar 2",
            &[(1, "mset bar 2"), (2, "mset foo 1")],
            &[Reply::OK, Reply::OK],
            Reply::OK,
        );
        let all = |args| [0, 1, 2, 3].map(|shard| (shard, args));
        check("dbsize", &all("dbsize"), &[1, 2, 3, 4].map(number), number(10));
        let some = [texts(&["a"]), texts(&[]), texts(&["b", "c"]), texts(&[])];
        check("keys *", &all("keys *"), &some, texts(&["a", "b", "c"]));
        let one = [Reply::Null, Reply::text("a"), Reply::Null, Reply::Null];
        check("randomkey", &all("randomkey"), &one, Reply::text("a"));
        let error = Reply::error("ERR no");
        check("touch foo bar", &[(1, "touch bar"), (2, "touch foo")], &[number(1), error.clone()], error);
    }

    #[test]
    fn a_scan_goes_from_shard_to_shard() {
        let page = |cursor: &str| Reply::Array(vec![text(cursor), texts(&["a"])]);
        let check = |cursor: &str, sent: (usize, &str), next: &str, expect: &str| {
            let (args, sent) = (format!("scan {cursor}"), [(sent.0, &*format!("scan {}", sent.1))]);
            check(&args, &sent, &[page(next)], page(expect));
        };
        check("0", (0, "0"), "7", "28");
        check("28", (0, "7"), "0", "1");
        check("1", (1, "0"), "9", "37");
        check("37", (1, "9"), "0", "2");
        check("3", (3, "0"), "0", "0");
    }

    #[test]
    fn keys_that_are_used_together_must_be_in_one_slot() {
        let sent = |args: &[&str], shards| {
            let mut fan_out = FanOut::new(args.iter().copied().map(command).collect(), shards);
            fan_out.take_commands().values().map(Vec::len).sum::<usize>()
        };
        assert_eq!(sent(&["sunion foo bar", "sunion {x}foo {x}bar", "sort foo by a_*"], WITHOUT_LEADERS), 1);
        let error = |watched: &[&'static str], args: [&str; 2], shards: ShardMap| {
            let watched: Vec<Bytes> = watched.iter().copied().map(Bytes::from).collect();
            shards.transaction_error(watched.iter(), &args.map(command)).is_some()
        };
        for shards in [WITHOUT_LEADERS, WITH_LEADERS] {
            assert!(error(&[], ["incr foo", "incr bar"], shards));
            assert!(error(&[], ["incr foo", "dbsize"], shards));
            assert!(error(&["bar"], ["incr foo", "incr foo"], shards));
            assert!(!error(&["{foo}"], ["incr foo", "incr x{foo}"], shards));
        }
    }

    /// The slots of `foo` and `b` are 12,182 and 3,300, those of `bar` and `{bar}2` 5,061.
    #[test]
    fn with_leaders_a_command_takes_effect_in_one_shard() {
        let check = |args: &str, sent: &[(usize, &str)], replies: &[Reply], expect: Reply| {
            check_in(WITH_LEADERS, args, sent, replies, expect);
        };
        let number = Reply::Integer;
        check("del bar {bar}2", &[(1, "del bar {bar}2")], &[number(2)], number(2));
        let place = |lines: &[&str], have_leaders| {
            let commands: Vec<Command> = lines.iter().copied().map(command).collect();
            let request = match &commands[..] {
                [_] => Request::Commands(commands),
                _ => Request::Transaction { watched: Vec::new(), commands },
            };
            let placed = ShardMap { have_leaders, ..WITH_LEADERS }.place(request);
            placed.ok().map(|(shard, request)| (shard, matches!(request, Request::CrossShard(_))))
        };
        assert_eq!(place(&["mset foo 1 bar 2"], true), Some((2, true)));
        assert_eq!(place(&["mset foo 1 bar 2"], false), None);
        assert_eq!(place(&["incr foo", "del bar foo"], true), Some((2, true)));
        assert_eq!(place(&["incr bar", "get {bar}2"], true), Some((1, false)));
        for lines in [&["rename foo bar"][..], &["incr foo", "dbsize"], &["incr foo", "eval x 1 bar"]] {
            assert_eq!(place(lines, true), None, "{lines:?}");
        }
        for args in ["del foo bar", "mget foo bar", "mset foo 1 bar 2", "exists foo bar", "rename foo bar"] {
            let mut fan_out = FanOut::new(vec![command(args)], WITH_LEADERS);
            assert!(fan_out.take_commands().is_empty());
            let Ok(Reply::Error(text)) = fan_out.merge(&BTreeMap::new()).remove(0) else { panic!("{args}") };
            assert!(text.starts_with(b"CROSSSLOT Keys in request don't hash to the same slot"), "{args}");
        }
        let all = |args| [0, 1, 2, 3].map(|shard| (shard, args));
        check("flushall", &all("flushall"), &[0; 4].map(|_| Reply::OK), Reply::OK);
        check("script load x", &all("script load x"), &[0; 4].map(|_| text("sha")), text("sha"));
        let idle = || Reply::error("NOTBUSY");
        check("script kill", &all("script kill"), &[idle(), idle(), Reply::OK, idle()], Reply::OK);
    }

    #[test]
    fn a_write_that_some_shards_have_done_has_an_unknown_outcome() {
        let outcome = |failures: &[Option<RequestFailure>]| {
            let mut fan_out = FanOut::new(vec![command("del foo bar")], WITHOUT_LEADERS);
            let shards: BTreeSet<usize> = fan_out.take_commands().into_keys().collect();
            let done = |failure: &Option<RequestFailure>| vec![failure.map_or(Ok(Reply::Integer(1)), Err)];
            let outcomes: BTreeMap<_, _> = shards.into_iter().zip(failures.iter().map(done)).collect();
            fan_out.merge(&outcomes).remove(0)
        };
        let refused = Some(RequestFailure::TooFewReplicas);
        assert_eq!(outcome(&[None, refused]), Err(RequestFailure::TimedOut));
        assert_eq!(outcome(&[refused, refused]), Err(RequestFailure::TooFewReplicas));
        assert_eq!(outcome(&[Some(RequestFailure::TimedOut), refused]), Err(RequestFailure::TimedOut));
    }
}
