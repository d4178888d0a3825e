//! `ZADD` and similar commands, and `ZREM`.

use super::{FULL, score_reply};
use crate::argument::is;
use crate::context::Edit;
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::number::parse_score;
use crate::spec::CommandResult;
use crate::value::SortedSet;
use bytes::Bytes;
use indexmap::IndexMap;
use quorate_ranking::Score;
use quorate_resp::Reply;

const NOT_A_NUMBER: Failure = Failure::fixed("ERR resulting score is not a number (NaN)");

/// Conditions for new scores, and the type of the reply.
#[derive(Clone, Copy, Default)]
struct Options {
    if_absent: bool,
    if_present: bool,
    if_greater: bool,
    if_less: bool,
    increments: bool,
    counts_changes: bool,
}

impl Options {
    /// Parses the options before the scores. Also returns their number.
    fn parse(arguments: &[Bytes]) -> (Options, usize) {
        let mut options = Options::default();
        for (at, arg) in arguments.iter().enumerate() {
            match () {
                // Most commands have no options, so the first argument starts with a digit.
                () if !arg.first().is_some_and(u8::is_ascii_alphabetic) => return (options, at),
                () if is(arg, "nx") => options.if_absent = true,
                () if is(arg, "xx") => options.if_present = true,
                () if is(arg, "ch") => options.counts_changes = true,
                () if is(arg, "incr") => options.increments = true,
                () if is(arg, "gt") => options.if_greater = true,
                () if is(arg, "lt") => options.if_less = true,
                () => return (options, at),
            }
        }
        (options, arguments.len())
    }

    /// Whether the result depends on the member's current score.
    fn is_conditional(self) -> bool {
        self.increments || self.if_absent || self.if_present || self.if_greater || self.if_less
    }

    /// Rejects invalid combinations of options.
    fn check(self, members: usize) -> Result<(), Failure> {
        if self.if_absent && self.if_present {
            return Err(Failure::fixed(
                "ERR XX and NX options at the same time are not compatible",
            ));
        }
        if [self.if_absent, self.if_greater, self.if_less].iter().filter(|is_set| **is_set).count()
            > 1
        {
            return Err(Failure::fixed(
                "ERR GT, LT, and/or NX options at the same time are not compatible",
            ));
        }
        if self.increments && members > 1 {
            return Err(Failure::fixed("ERR INCR option supports a single increment-element pair"));
        }
        Ok(())
    }

    /// The member's new score; `None` if a condition forbids it.
    fn next(self, current: Option<Score>, given: Score) -> Result<Option<Score>, Failure> {
        let Some(current) = current else { return Ok((!self.if_present).then_some(given)) };
        if self.if_absent {
            return Ok(None);
        }
        let next = if self.increments { given.plus(current).ok_or(NOT_A_NUMBER)? } else { given };
        let is_blocked = (self.if_less && next >= current) || (self.if_greater && next <= current);
        Ok((!is_blocked).then_some(next))
    }
}

/// Sets one member's score. Returns the resulting score, and whether the member is new or changed.
fn put_one(edit: &mut Edit<'_>, options: Options, given: Score, member: &Bytes) -> CommandResult {
    let key = edit.argument(1);
    let set = edit.view().sorted_set(key)?;
    // Without conditions, the change finds the member itself.
    let current = set.filter(|_| options.is_conditional()).and_then(|set| set.score(member));
    let Some(score) = options.next(current, given)? else {
        return Ok(if options.increments { Reply::Null } else { Reply::Integer(0) });
    };
    if !has_capacity(set, std::iter::once(member))
        && set.and_then(|set| set.score(member)).is_none()
    {
        return Err(FULL);
    }
    let applied = edit.make(Change::PutScore { key: key.clone(), member: member.clone(), score });
    Ok(match options {
        Options { increments: true, .. } => score_reply(score),
        Options { counts_changes: true, .. } => Reply::flag(applied.changed),
        _ => Reply::count(applied.count),
    })
}

/// Whether these members fit into a sorted set, or into a new one.
pub(crate) fn has_capacity<'a>(
    set: Option<SortedSet<'_>>,
    members: impl Iterator<Item = &'a Bytes>,
) -> bool {
    let lens = members.map(Bytes::len);
    match set {
        Some(set) => set.has_capacity_for(lens),
        None => SortedSet::EMPTY.has_capacity_for(lens),
    }
}

/// Sets the scores of several members. If a member occurs twice, its second score is combined with
/// the first.
fn put_several(edit: &mut Edit<'_>, options: Options, given: &[(&Bytes, Score)]) -> CommandResult {
    let key = edit.argument(1);
    let set = edit.view().sorted_set(key)?;
    let members: Vec<&[u8]> = given.iter().map(|(member, _)| &member[..]).collect();
    let before = set.map_or(vec![None; given.len()], |set| set.scores(&members));
    let new = given.iter().zip(&before).filter(|(_, before)| before.is_none());
    if !has_capacity(set, new.map(|((member, _), _)| *member)) {
        return Err(FULL);
    }
    let mut latest: IndexMap<&Bytes, Score, _> = IndexMap::with_hasher(edit.dataset.hash_seed());
    let mut added = 0;
    let mut updated = 0;
    for ((member, given), before) in given.iter().zip(before) {
        let current = latest.get(member).copied().or(before);
        let Some(next) = options.next(current, *given)?.filter(|next| Some(*next) != current)
        else {
            continue;
        };
        latest.insert(member, next);
        added += usize::from(current.is_none());
        updated += usize::from(current.is_some());
    }
    if !latest.is_empty() {
        let scores = latest.into_iter().map(|(member, score)| (member.clone(), score)).collect();
        edit.make(Change::PutScores { key: key.clone(), scores });
    }
    Ok(Reply::count(if options.counts_changes { added + updated } else { added }))
}

pub(crate) fn zadd(edit: &mut Edit<'_>) -> CommandResult {
    let (options, count) = Options::parse(&edit.arguments[2..]);
    let pairs = &edit.arguments[2 + count..];
    if pairs.is_empty() || pairs.len() % 2 == 1 {
        return Err(Failure::SYNTAX);
    }
    options.check(pairs.len() / 2)?;
    let score = |text: &Bytes| parse_score(text).ok_or(Failure::NOT_FLOAT);
    if let [given, member] = pairs {
        return put_one(edit, options, score(given)?, member);
    }
    let given = pairs.as_chunks().0.iter().map(|[text, member]| Ok((member, score(text)?)));
    let given = given.collect::<Result<Vec<_>, Failure>>()?;
    put_several(edit, options, &given)
}

pub(crate) fn zincrby(edit: &mut Edit<'_>) -> CommandResult {
    let amount = parse_score(edit.argument(2)).ok_or(Failure::NOT_FLOAT)?;
    let options = Options { increments: true, ..Options::default() };
    put_one(edit, options, amount, edit.argument(3))
}

pub(crate) fn zrem(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    edit.view().sorted_set(&key)?;
    let members = edit.arguments[2..].to_vec();
    Ok(Reply::count(edit.make(Change::RemoveScores { key, members }).count))
}
