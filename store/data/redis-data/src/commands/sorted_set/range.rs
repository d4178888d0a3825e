//! Ranges of members: by rank, by score or by name.
//!
//! Every range is converted to ranks, so that all commands can use the same code.

use super::{copied, listed, store};
use crate::argument::{integer, is, range as resolve_range};
use crate::context::{Edit, View};
use crate::failure::Failure;
use crate::number::parse_bound;
use crate::spec::CommandResult;
use crate::value::{LexBound, RankQuery, SortedSet};
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::Reply;
use std::ops::Range;

/// The type of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RangeKind {
    Rank,
    Score,
    Lex,
}

/// An end of a score range: before or after all members with this score.
#[derive(Clone, Copy)]
struct Edge {
    score: Score,
    is_behind: bool,
}

/// The ends of a range, the lower one first.
enum Ends<'a> {
    Ranks(i64, i64),
    Scores(Edge, Edge),
    Lex(LexBound<'a>, LexBound<'a>),
}

fn edge(text: &[u8], is_upper: bool) -> Result<Edge, Failure> {
    let (is_exclusive, number) = text.strip_prefix(b"(").map_or((false, text), |rest| (true, rest));
    let score = parse_bound(number).ok_or(Failure::fixed("ERR min or max is not a float"))?;
    Ok(Edge { score, is_behind: is_upper != is_exclusive })
}

fn lex_bound(text: &[u8], is_upper: bool) -> Result<LexBound<'_>, Failure> {
    match text {
        [b'-', rest @ ..] if rest.first().is_none_or(|byte| *byte == 0) => Ok(LexBound::Lowest),
        [b'+', rest @ ..] if rest.first().is_none_or(|byte| *byte == 0) => Ok(LexBound::Highest),
        [b'[', bytes @ ..] if is_upper => Ok(LexBound::After(bytes)),
        [b'(', bytes @ ..] if !is_upper => Ok(LexBound::After(bytes)),
        [b'[' | b'(', bytes @ ..] => Ok(LexBound::Before(bytes)),
        _ => Err(Failure::fixed("ERR min or max not valid string range item")),
    }
}

impl<'a> Ends<'a> {
    fn parse(by: RangeKind, low: &'a [u8], high: &'a [u8]) -> Result<Ends<'a>, Failure> {
        Ok(match by {
            RangeKind::Rank => Ends::Ranks(integer(low)?, integer(high)?),
            RangeKind::Score => Ends::Scores(edge(low, false)?, edge(high, true)?),
            RangeKind::Lex => Ends::Lex(lex_bound(low, false)?, lex_bound(high, true)?),
        })
    }

    /// The ranks in this range, without the first `skipped` ones and at most `limit`. With
    /// `from_end`, both count from the last member, as do ranks in the arguments.
    fn ranks(
        &self,
        set: SortedSet<'_>,
        from_end: bool,
        skipped: usize,
        limit: usize,
    ) -> Range<usize> {
        let (steps, count) = match *self {
            Ends::Ranks(start, end) => resolve_range(start, end, set.len()),
            Ends::Scores(low, high) => {
                let rank = |edge: Edge| set.count_below(edge.score, edge.is_behind);
                let start = rank(low);
                let end = rank(high);
                let steps = if from_end { set.len() - end } else { start };
                (steps.saturating_add(skipped), end.saturating_sub(start).saturating_sub(skipped))
            }
            Ends::Lex(low, high) => set.between(low, high, from_end, skipped),
        };
        let count = count.min(limit);
        if count == 0 {
            return 0..0;
        }
        let start = if from_end { set.len() - steps - count } else { steps };
        start..start + count
    }

    fn all(&self, set: Option<SortedSet<'_>>) -> Range<usize> {
        set.map_or(0..0, |set| self.ranks(set, false, 0, usize::MAX))
    }
}

/// The arguments of `ZRANGE` and similar commands after the key.
struct RangeArgs<'a> {
    ends: Ends<'a>,
    from_end: bool,
    skipped: usize,
    limit: usize,
    with_scores: bool,
}

/// The options that the command's name implies.
#[derive(Clone, Copy)]
struct ImpliedOptions {
    by: Option<RangeKind>,
    from_end: Option<bool>,
    stores: bool,
}

impl<'a> RangeArgs<'a> {
    fn parse(arguments: &'a [Bytes], given: ImpliedOptions) -> Result<RangeArgs<'a>, Failure> {
        let mut by = given.by;
        let mut from_end = given.from_end;
        let mut with_scores = false;
        let mut offset = 0;
        let mut limit = -1;
        let mut at = 2;

        while let Some(arg) = arguments.get(at) {
            match () {
                () if is(arg, "withscores") && !given.stores => with_scores = true,
                () if is(arg, "limit") && at + 2 < arguments.len() => {
                    (offset, limit) = (integer(&arguments[at + 1])?, integer(&arguments[at + 2])?);
                    at += 2;
                }
                () if is(arg, "rev") && from_end.is_none() => from_end = Some(true),
                () if is(arg, "bylex") && by.is_none() => by = Some(RangeKind::Lex),
                () if is(arg, "byscore") && by.is_none() => by = Some(RangeKind::Score),
                () => return Err(Failure::SYNTAX),
            }
            at += 1;
        }

        let by = by.unwrap_or(RangeKind::Rank);
        let from_end = from_end.unwrap_or(false);
        if limit != -1 && by == RangeKind::Rank {
            return Err(Failure::fixed(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if with_scores && by == RangeKind::Lex {
            return Err(Failure::fixed(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }

        let first = &arguments[0];
        let second = &arguments[1];
        // With `REV`, a range of scores or names is given from high to low.
        let is_turned = from_end && by != RangeKind::Rank;
        let (low, high) = if is_turned { (second, first) } else { (first, second) };
        Ok(RangeArgs {
            ends: Ends::parse(by, low, high)?,
            from_end,
            // A negative offset is beyond the end, and a negative limit means no limit.
            skipped: usize::try_from(offset).unwrap_or(usize::MAX),
            limit: usize::try_from(limit).unwrap_or(usize::MAX),
            with_scores,
        })
    }

    /// The same as ranks from the end that is read first; `None` if they depend on the other end or
    /// on scores.
    fn query(&self) -> Option<RankQuery> {
        let Ends::Ranks(start, end) = self.ends else { return None };
        let skipped = usize::try_from(start).ok()?;
        let last = usize::try_from(end).ok()?;
        let count = last.checked_sub(skipped)?.checked_add(1)?;
        let reply_format = u8::from(self.with_scores);
        Some(RankQuery { skipped, count, from_end: self.from_end, reply_format })
    }

    fn ranks(&self, set: SortedSet<'_>) -> Range<usize> {
        self.ends.ranks(set, self.from_end, self.skipped, self.limit)
    }
}

pub(crate) fn read(
    view: &View<'_>,
    by: Option<RangeKind>,
    from_end: Option<bool>,
) -> CommandResult {
    let wanted =
        RangeArgs::parse(&view.arguments[2..], ImpliedOptions { by, from_end, stores: false })?;
    let set = view.sorted_set(view.argument(1))?;
    let Some(set) = set else { return Ok(Reply::Array(Vec::new())) };
    let build = |ranks| {
        let members = set.range(ranks);
        Ok(if wanted.from_end {
            listed(copied(view.budget(), members.rev())?, wanted.with_scores)
        } else {
            listed(copied(view.budget(), members)?, wanted.with_scores)
        })
    };
    let ranks = wanted.ranks(set);
    match wanted.query() {
        Some(query) => set.reply_to(ranks, query, build),
        None => build(ranks),
    }
}

pub(crate) fn zrangestore(edit: &mut Edit<'_>) -> CommandResult {
    let wanted = RangeArgs::parse(
        &edit.arguments[3..],
        ImpliedOptions { by: None, from_end: None, stores: true },
    )?;
    let set = edit.view().sorted_set(edit.argument(2))?;
    let members =
        set.map(|set| copied(edit.budget(), set.range(wanted.ranks(set))).map(Vec::from_iter));
    let members = members.transpose()?.unwrap_or_default();
    store(edit, edit.argument(1), members).map(Reply::count)
}

pub(crate) fn count(view: &View<'_>, by: RangeKind) -> CommandResult {
    let ends = Ends::parse(by, view.argument(2), view.argument(3))?;
    Ok(Reply::count(ends.all(view.sorted_set(view.argument(1))?).len()))
}

pub(crate) fn remove(edit: &mut Edit<'_>, by: RangeKind) -> CommandResult {
    let key = edit.argument(1);
    let ends = Ends::parse(by, edit.argument(2), edit.argument(3))?;
    let ranks = ends.all(edit.view().sorted_set(key)?);
    super::remove(edit, key, ranks.clone())?;
    Ok(Reply::count(ranks.len()))
}
