//! Splits commands among the shards of a keyspace, and merges their replies.
//!
//! **Idea:** a command belongs to the shard of its keys. Commands that concern all keys fan out:
//! each shard gets its own command, and their replies are merged. The same applies to the few
//! commands that treat each key independently.
//!
//! **Invariant:** each shard gets its commands in the order in which they arrived.

use crate::context::Context;
use crate::remainder::Remainder;
use crate::shard_map::ShardMap;
use quorate_redis_data::{CURSOR_BUCKET_SHIFT, Command, SESSION_LOST, scan_cursor};
use quorate_resp::{Reply, parse_integer};
use quorate_types::{Bytes, RequestFailure, Rng, ShardSet, bug};
use std::collections::BTreeMap;

/// The default of the `COUNT` option of `SCAN`.
const SCAN_COUNT: usize = 10;
/// The maximum number of shards that one call of `SCAN` reads.
const SCAN_SHARDS_MAX: usize = 16;

/// The outcome of a command.
pub(crate) type Outcome = Result<Reply, RequestFailure>;

/// The shards that a command concerns.
#[derive(PartialEq, Debug)]
pub(crate) enum Scope {
    /// Those of its keys.
    Keys,
    /// It has no keys, and each shard has the same reply.
    AnyShard,
    AllShards(Merge),
    /// It changes all shards, and clients must not see that in only some of them.
    AllShardsAtOnce,
    /// One shard after the other.
    Scan,
}

/// How the replies of several shards become one.
#[derive(PartialEq, Debug)]
pub(crate) enum Merge {
    Sum,
    /// All shards have the same reply.
    Same,
    /// The reply of a shard that has no error.
    AnySuccess,
    /// Arrays of flags: a flag is set if any shard sets it.
    AnyFlag,
    Concatenate,
    AnyKey,
    /// Arrays of values: the position of each one in the result.
    Positions(Vec<Vec<usize>>),
    /// Pages of `SCAN` from these shards are joined until they have `count` keys. The `next` shard
    /// follows them.
    Pages {
        shards: Vec<usize>,
        next: Option<usize>,
        count: usize,
    },
}

impl Scope {
    pub fn of(command: &Command) -> Scope {
        if command.keys().next().is_some() {
            return Scope::Keys;
        }
        let subcommand =
            command.arguments().get(1).map(|name| name.to_ascii_lowercase()).unwrap_or_default();
        match (command.spec().name, &subcommand[..]) {
            ("dbsize", _) => Scope::AllShards(Merge::Sum),
            ("keys", _) => Scope::AllShards(Merge::Concatenate),
            ("randomkey", _) => Scope::AllShards(Merge::AnyKey),
            ("scan", _) => Scope::Scan,
            ("flushdb" | "flushall", _)
            | ("function", b"load" | b"delete" | b"flush" | b"restore") => Scope::AllShardsAtOnce,
            ("script", b"load" | b"flush") => Scope::AllShards(Merge::Same),
            // `EVAL` stores its script only in its own shard.
            ("script", b"exists") => Scope::AllShards(Merge::AnyFlag),
            ("script", b"show") | ("script" | "function", b"kill") => {
                Scope::AllShards(Merge::AnySuccess)
            }
            _ => Scope::AnyShard,
        }
    }

    /// In a transaction, one shard is enough for `SCRIPT LOAD`: the others find the script there.
    pub fn in_transaction(command: &Command) -> Scope {
        if command.script_text().is_some() && !command.runs_script() {
            Scope::AnyShard
        } else {
            Scope::of(command)
        }
    }
}

/// Whether a command does the same with each of its keys, so that it can be split.
pub(crate) fn treats_keys_alone(command: &Command) -> bool {
    match command.spec().name {
        "del" | "exists" | "mget" | "touch" | "unlink" => true,
        "mset" => command.arguments().len() % 2 == 1,
        "msetex" => msetex_parts(command).is_some_and(|(_, options)| {
            !options
                .iter()
                .any(|option| [b"nx", b"xx"].iter().any(|name| option.eq_ignore_ascii_case(*name)))
        }),
        _ => false,
    }
}

/// The keys and values of `MSETEX`, and its options.
fn msetex_parts(command: &Command) -> Option<(&[Bytes], &[Bytes])> {
    let count = usize::try_from(parse_integer(&command.arguments()[1])?).ok()?;
    command.arguments()[2..].split_at_checked(count.checked_mul(2)?)
}

pub(crate) fn cross_slot() -> Reply {
    Reply::error(
        "CROSSSLOT Keys in request don't hash to the same slot: put the same {tag} into the names of all keys \
         (docs/reference/limits.md)",
    )
}

/// The error of a command that would read keys of other shards.
pub(crate) fn computed_keys_refusal(shards: ShardMap, command: &Command) -> Option<Reply> {
    (!shards.have_leaders && command.computes_keys_of_other_slots()).then(cross_slot)
}

/// The error if one shard cannot execute a command by itself.
pub(crate) fn refusal(shards: ShardMap, command: &Command) -> Option<Reply> {
    if !shards.is_sharded {
        return None;
    }
    computed_keys_refusal(shards, command)
        .or_else(|| (!shards.are_together(command.keys())).then(cross_slot))
}

/// The commands for one shard.
#[derive(Default)]
pub(crate) struct ShardCommands {
    pub commands: Vec<Command>,
    /// For each of them, the position of the original command.
    pub positions: Vec<usize>,
}

/// Where the reply to an original command comes from.
enum Source {
    /// No shard executes the command.
    Known(Reply),
    One(usize),
    Several {
        shards: Vec<usize>,
        merge: Merge,
        is_read: bool,
        command: Box<Command>,
    },
}

/// Merges the outcomes of the shards into those of the original commands.
pub(crate) struct FanOut {
    sources: Vec<Source>,
    shards: ShardMap,
    rng: Rng,
    /// After the merge: what a fence has left of the commands at these positions.
    pub remainders: Vec<(usize, Remainder)>,
}

impl FanOut {
    /// Splits commands, and returns those of each shard.
    pub fn split(
        context: &Context<'_>,
        commands: Vec<Command>,
        scope_of: fn(&Command) -> Scope,
    ) -> (FanOut, BTreeMap<usize, ShardCommands>) {
        let shards = context.shards();
        let only_shards = context.session.only_shards.as_deref();
        let mut split = BTreeMap::<usize, ShardCommands>::new();
        let mut sources = Vec::with_capacity(commands.len());

        for (position, command) in commands.into_iter().enumerate() {
            let mut add = |shard: usize, command: Command| {
                let own = split.entry(shard).or_default();
                own.commands.push(command);
                own.positions.push(position);
                shard
            };
            let is_read = command.spec().is_read();
            // The shards for a command without keys. After a split, only the new parts of the old
            // shard still need it. A client can restrict only reads.
            let chosen = || {
                let is_chosen = |shard: &usize| match &context.round.within {
                    Some(buckets) => buckets.contains(&(*shard as u16)),
                    None => !is_read || only_shards.is_none_or(|only| only.contains(shard)),
                };
                shards.numbers.iter().filter(is_chosen).collect::<Vec<usize>>()
            };
            let to_all = |merge| {
                Ok((merge, chosen().into_iter().map(|shard| (shard, command.clone())).collect()))
            };

            // A script that only some shards have stored changes no result.
            let is_harmless = is_read || loads_script(&command);
            let scope = if shards.is_sharded { scope_of(&command) } else { Scope::AnyShard };
            let several: Result<(Merge, Vec<(usize, Command)>), Reply> = match scope {
                Scope::AllShards(merge) => to_all(merge),
                Scope::AllShardsAtOnce => to_all(Merge::Same),
                Scope::Scan => scan(&command, shards.numbers, &chosen()),
                Scope::Keys
                    if treats_keys_alone(&command) && !shards.are_together(command.keys()) =>
                {
                    Ok(by_key(&command, shards))
                }
                Scope::Keys | Scope::AnyShard => {
                    let shard = command.keys().next().map_or(0, |key| shards.of(key));
                    sources.push(match refusal(shards, &command) {
                        Some(refusal) => Source::Known(refusal),
                        None => Source::One(add(shard, command)),
                    });
                    continue;
                }
            };

            sources.push(match several {
                Ok((merge, commands)) => {
                    let mut shards = Vec::with_capacity(commands.len());
                    for (shard, command) in commands {
                        shards.push(add(shard, command));
                    }
                    Source::Several {
                        shards,
                        merge,
                        is_read: is_harmless,
                        command: Box::new(command),
                    }
                }
                Err(reply) => Source::Known(reply),
            });
        }

        (FanOut { sources, shards, rng: Rng::new(context.random()), remainders: Vec::new() }, split)
    }

    /// The outcome of each original command. `outcomes` has those of each shard's commands, in
    /// order.
    ///
    /// # Panics
    /// If one is missing.
    pub fn merge(
        &mut self,
        outcomes: impl IntoIterator<Item = (usize, Vec<Outcome>)>,
    ) -> Vec<Outcome> {
        let mut outcomes: BTreeMap<usize, _> =
            outcomes.into_iter().map(|(shard, outcomes)| (shard, outcomes.into_iter())).collect();
        let mut next = |shard: usize| {
            outcomes.get_mut(&shard).and_then(Iterator::next).expect("each one has an outcome")
        };

        let merge_one = |(position, source)| match source {
            Source::Known(reply) => Ok(reply),
            Source::One(shard) => next(shard),
            Source::Several { shards, merge, is_read, command } => {
                let parts: Vec<Outcome> = shards.iter().copied().map(&mut next).collect();
                // A fence has refused some of the keys. The outcome is unknown until a `Retry` has
                // sent them again.
                if !is_read && treats_keys_alone(&command) && Remainder::is_left(&parts) {
                    let command = refused_keys(&command, self.shards, &shards, &parts);
                    let partial = merge.apply(parts.into_iter().flatten().collect(), &mut self.rng);
                    self.remainders.push((position, Remainder { command, partial }));
                    return Err(RequestFailure::TimedOut);
                }
                all_replies(parts, is_read).map(|all| merge.apply(all, &mut self.rng))
            }
        };
        self.sources.drain(..).enumerate().map(merge_one).collect()
    }
}

fn loads_script(command: &Command) -> bool {
    command.spec().name == "script" && command.arguments()[1].eq_ignore_ascii_case(b"load")
}

/// The replies of all shards to one command.
///
/// # Errors
/// If one has failed. A write that other shards have executed has an unknown outcome.
pub(crate) fn all_replies(
    outcomes: Vec<Outcome>,
    is_read: bool,
) -> Result<Vec<Reply>, RequestFailure> {
    // A shard reports this only once, so no other error may hide it.
    if outcomes.contains(&Ok(SESSION_LOST)) {
        return Ok(vec![SESSION_LOST; outcomes.len()]);
    }
    let failures = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    match failures.copied().max_by_key(|failure| failure.may_be_done()) {
        None => Ok(outcomes.into_iter().flatten().collect()),
        Some(RequestFailure::TimedOut) if is_read => Err(RequestFailure::NotApplied),
        Some(_) if !is_read && outcomes.iter().any(Result::is_ok) => Err(RequestFailure::TimedOut),
        Some(failure) => Err(failure),
    }
}

/// Each key of a command that [treats them alone](treats_keys_alone), with its value if it has one.
fn key_groups(command: &Command) -> impl Iterator<Item = &[Bytes]> {
    let name = command.spec().name;
    let parts = (name == "msetex").then(|| msetex_parts(command)).flatten();
    let groups = parts.map_or(&command.arguments()[1..], |(groups, _)| groups);
    groups.chunks(if name.starts_with("mset") { 2 } else { 1 })
}

/// The same command for some of its [`key_groups`].
fn with_groups(command: &Command, groups: &[&[Bytes]]) -> Command {
    let parts = (command.spec().name == "msetex").then(|| msetex_parts(command)).flatten();
    let count = parts.map(|_| Bytes::from(groups.len().to_string()));
    let options = parts.map(|(_, options)| options).unwrap_or_default();
    let start = command.arguments()[..1].iter().chain(&count);
    let arguments = start.chain(groups.iter().copied().flatten()).chain(options).cloned().collect();
    Command::new(command.spec(), arguments, command.database()).expect("it has at least one key")
}

/// The same command for the keys of those `asked` shards whose outcome is a failure.
fn refused_keys(
    command: &Command,
    shards: ShardMap,
    asked: &[usize],
    outcomes: &[Outcome],
) -> Command {
    let failed = asked.iter().zip(outcomes).filter(|(_, outcome)| outcome.is_err());
    let failed: ShardSet = failed.map(|(shard, _)| *shard).collect();
    let groups = key_groups(command).filter(|group| failed.contains(shards.of(&group[0])));
    with_groups(command, &groups.collect::<Vec<_>>())
}

/// A command for each shard that has some of the keys.
fn by_key(command: &Command, shards: ShardMap) -> (Merge, Vec<(usize, Command)>) {
    let name = command.spec().name;
    let groups = key_groups(command).enumerate();
    let own = |(shard, groups): (usize, Vec<(usize, &[Bytes])>)| {
        let (positions, groups): (Vec<usize>, Vec<&[Bytes]>) = groups.into_iter().unzip();
        ((shard, with_groups(command, &groups)), positions)
    };
    let (commands, positions) =
        shards.group(groups, |(_, group)| &group[0]).into_iter().map(own).unzip();
    let merge = match name {
        "mget" => {
            bug!(VALUES_IN_SHARD_ORDER, return (Merge::Concatenate, commands));
            Merge::Positions(positions)
        }
        "mset" | "msetex" => Merge::Same,
        _ => Merge::Sum,
    };
    (merge, commands)
}

/// A cursor begins with a bucket, so it stays valid after a split. The scan visits the `chosen`
/// shards in turn. At the start of a shard, it also reads the next ones, so that few keys need one
/// call.
///
/// # Errors
/// The reply, if the cursor is invalid or no shard is left.
fn scan(
    command: &Command,
    shards: ShardSet,
    chosen: &[usize],
) -> Result<(Merge, Vec<(usize, Command)>), Reply> {
    let arguments = command.arguments();
    let cursor = scan_cursor(&arguments[1])?;
    let current = shards.owner((cursor >> CURSOR_BUCKET_SHIFT) as u8);
    let is_begun = cursor != start_of(current);
    let mut later =
        chosen.iter().copied().filter(|shard| *shard > current || *shard == current && !is_begun);
    // A shard that was begun is finished, even if it is no longer chosen.
    let shards: Vec<usize> =
        if is_begun { vec![current] } else { later.by_ref().take(SCAN_SHARDS_MAX).collect() };
    if shards.is_empty() {
        return Err(page(0, Vec::new()));
    }
    let count =
        arguments[2..].as_chunks().0.iter().rfind(|[name, _]| name.eq_ignore_ascii_case(b"count"));
    let count = count
        .and_then(|[_, count]| usize::try_from(parse_integer(count)?).ok())
        .unwrap_or(SCAN_COUNT);

    let commands = shards.iter().map(|shard| (*shard, command.clone())).collect();
    Ok((Merge::Pages { shards, next: later.next(), count }, commands))
}

/// The cursor of the first key of a shard.
fn start_of(shard: usize) -> u64 {
    (shard as u64) << CURSOR_BUCKET_SHIFT
}

fn page(cursor: u64, keys: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::Bulk(cursor.to_string().into()), Reply::Array(keys)])
}

/// The elements of an array.
pub(crate) fn items(reply: Reply) -> Vec<Reply> {
    if let Reply::Array(items) = reply.plain() { items } else { Vec::new() }
}

impl Merge {
    /// Merges the replies of shards.
    fn apply(self, mut replies: Vec<Reply>, rng: &mut Rng) -> Reply {
        // The error of one shard is the reply to the whole command.
        let error = replies.iter().position(Reply::is_error);
        if let Some(error) = error.filter(|_| self != Merge::AnySuccess) {
            return replies.swap_remove(error);
        }

        match self {
            Merge::Same => replies.swap_remove(0),
            Merge::AnySuccess => {
                replies.swap_remove(replies.iter().position(|reply| !reply.is_error()).unwrap_or(0))
            }
            Merge::AnyFlag => {
                let either = |merged: Vec<Reply>, flags: Vec<Reply>| {
                    let set = Reply::flag(true);
                    merged
                        .into_iter()
                        .zip(flags)
                        .map(|(left, right)| if left == set { left } else { right })
                        .collect()
                };
                Reply::Array(replies.into_iter().map(items).reduce(either).unwrap_or_default())
            }
            Merge::Sum => {
                let count =
                    |reply: &Reply| if let Reply::Integer(count) = reply { *count } else { 0 };
                Reply::Integer(replies.iter().map(count).sum())
            }
            Merge::Concatenate => Reply::Array(replies.into_iter().flat_map(items).collect()),
            Merge::Positions(positions) => {
                let mut all = vec![Reply::Null; positions.iter().map(Vec::len).sum()];
                for (positions, reply) in positions.into_iter().zip(replies) {
                    for (position, item) in positions.into_iter().zip(items(reply)) {
                        all[position] = item;
                    }
                }
                Reply::Array(all)
            }
            Merge::AnyKey => {
                replies.retain(|reply| *reply != Reply::Null);
                let at = rng.below(replies.len().max(1) as u64) as usize;
                if replies.is_empty() { Reply::Null } else { replies.swap_remove(at) }
            }
            Merge::Pages { shards, next, count } => {
                let mut keys = Vec::new();
                for (shard, reply) in shards.into_iter().zip(replies) {
                    // The page is full. The next call reads this shard again.
                    if keys.len() >= count {
                        return page(start_of(shard), keys);
                    }

                    let Ok([Reply::Bulk(cursor), found]) = <[Reply; 2]>::try_from(items(reply))
                    else {
                        continue;
                    };
                    keys.append(&mut items(found));

                    // This shard has more keys, so the pages of later shards must not be used yet.
                    if let Ok(cursor @ 1..) = scan_cursor(&cursor) {
                        return page(cursor, keys);
                    }
                }
                page(next.map_or(0, start_of), keys)
            }
        }
    }
}
