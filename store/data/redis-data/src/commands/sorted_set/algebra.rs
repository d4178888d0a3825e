//! Intersection, union and difference of sorted sets and sets. Members of sets have the score 1,
//! and missing keys are empty.

use super::{copied, listed, store};
use crate::argument::{at_least, integer, is};
use crate::collections::hash_seed::HashSeed;
use crate::context::{Edit, View};
use crate::failure::Failure;
use crate::limits::request_budget::RequestBudget;
use crate::number::parse_score;
use crate::spec::CommandResult;
use crate::value::{Set, SortedSet, Value};
use bytes::Bytes;
use indexmap::IndexMap;
use quorate_ranking::Score;
use quorate_resp::Reply;
use std::borrow::Cow;

/// An input of the combination.
#[derive(Clone, Copy)]
enum Source<'a> {
    Missing,
    Set(Set<'a>),
    SortedSet(SortedSet<'a>),
}

/// Members that are copied only if they are in the result.
type Members<'a> = Box<dyn Iterator<Item = (Cow<'a, [u8]>, Score)> + 'a>;

fn whole(number: i32) -> Score {
    Score::new(number.into()).expect("a whole number is one")
}

impl<'a> Source<'a> {
    fn of(view: &View<'a>, key: &[u8]) -> Result<Source<'a>, Failure> {
        match view.entry(key).map(|entry| entry.value) {
            None => Ok(Source::Missing),
            Some(Value::Set(set)) => Ok(Source::Set(set)),
            Some(Value::SortedSet(set)) => Ok(Source::SortedSet(set)),
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    fn len(self) -> usize {
        match self {
            Source::Missing => 0,
            Source::Set(set) => set.len(),
            Source::SortedSet(set) => set.len(),
        }
    }

    fn score(self, member: &[u8]) -> Option<Score> {
        match self {
            Source::Missing => None,
            Source::Set(set) => set.contains(member).then(|| whole(1)),
            Source::SortedSet(set) => set.score(member),
        }
    }

    fn members(self) -> Members<'a> {
        match self {
            Source::Missing => Box::new(std::iter::empty()),
            Source::Set(set) => Box::new(set.lend().map(|member| (member, whole(1)))),
            Source::SortedSet(set) => {
                Box::new(set.iter().map(|(member, score)| (Cow::Borrowed(member), score)))
            }
        }
    }
}

/// How to combine the scores of a member.
#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

impl Aggregate {
    /// `other` is `None` if it is not a number. Then a sum is zero, and minimum and maximum keep
    /// the current score.
    fn combine(self, score: Score, other: Option<Score>) -> Score {
        match self {
            Aggregate::Sum => other.and_then(|other| score.plus(other)).unwrap_or(whole(0)),
            Aggregate::Min => other.filter(|other| *other < score).unwrap_or(score),
            Aggregate::Max => other.filter(|other| *other > score).unwrap_or(score),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Inter,
    Union,
    Diff,
}

/// The arguments from the number of keys on.
struct Combination<'a> {
    budget: &'a RequestBudget,
    hash_seed: HashSeed,
    sources: Vec<(Source<'a>, Score)>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: usize,
}

/// The options that a command supports.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Variant {
    Read,
    Store,
    Count,
}

impl<'a> Combination<'a> {
    fn parse(
        view: &View<'a>,
        arguments: &'a [Bytes],
        operation: Operation,
        usage: Variant,
    ) -> Result<Combination<'a>, Failure> {
        let name = view.argument(0).to_ascii_lowercase();
        let parts = [b"ERR at least 1 input key is needed for '", &name[..], b"' command"];
        let number = usize::try_from(integer(&arguments[0])?).ok().filter(|number| *number > 0);
        let number = number.ok_or_else(|| Failure::made(parts.concat()))?;
        if number > arguments.len() - 1 {
            return Err(Failure::SYNTAX);
        }

        let (keys, mut rest) = arguments[1..].split_at(number);
        let sources = keys.iter().map(|key| Ok((Source::of(view, key)?, whole(1))));
        let sources = sources.collect::<Result<Vec<_>, Failure>>()?;
        let budget = view.budget();
        let limit = usize::MAX;
        let mut found = Combination {
            budget,
            hash_seed: view.dataset.hash_seed(),
            sources,
            aggregate: Aggregate::Sum,
            with_scores: false,
            limit,
        };

        let takes_weights = operation != Operation::Diff && usage != Variant::Count;
        while let [arg, behind @ ..] = rest {
            rest = match behind {
                _ if takes_weights && behind.len() >= number && is(arg, "weights") => {
                    let (weights, behind) = behind.split_at(number);
                    found.weigh(weights)?;
                    behind
                }
                [kind, behind @ ..] if takes_weights && is(arg, "aggregate") => {
                    found.aggregate = aggregate(kind)?;
                    behind
                }
                _ if usage == Variant::Read && is(arg, "withscores") => {
                    found.with_scores = true;
                    behind
                }
                [limit, behind @ ..] if usage == Variant::Count && is(arg, "limit") => {
                    let limit = at_least(limit, 0, Failure::fixed("ERR LIMIT can't be negative"))?;
                    found.limit = if limit == 0 { usize::MAX } else { limit };
                    behind
                }
                _ => return Err(Failure::SYNTAX),
            };
        }

        if operation != Operation::Diff {
            // The order of additions matters for the last digits.
            found.sources.sort_by_key(|(source, _)| source.len());
        }
        Ok(found)
    }

    fn weigh(&mut self, weights: &[Bytes]) -> Result<(), Failure> {
        for ((_, weight), text) in self.sources.iter_mut().zip(weights) {
            *weight = parse_score(text).ok_or(Failure::fixed("ERR weight value is not a float"))?;
        }
        Ok(())
    }

    /// Members that are in all inputs. Stops early if the request runs out of steps.
    fn common(&self) -> Members<'_> {
        let ((smallest, weight), others) = self.sources.split_first().expect("there is a key");
        Box::new(self.budget.metered(smallest.members(), |_| 2).filter_map(
            move |(member, score)| {
                let first = score.times(*weight).unwrap_or(whole(0));
                let add = |sum, (source, weight): &(Source<'_>, Score)| {
                    let score =
                        self.budget.may_look_up(&member).then(|| source.score(&member))??;
                    Some(self.aggregate.combine(sum, score.times(*weight)))
                };
                let score = others.iter().try_fold(first, add)?;
                Some((member, score))
            },
        ))
    }

    /// Members that are in any input.
    fn any(&self) -> Result<Members<'_>, Failure> {
        let mut all: IndexMap<_, Score, _> = IndexMap::with_hasher(self.hash_seed);
        for (source, weight) in &self.sources {
            for (member, score) in
                source.members().take_while(|(member, _)| self.budget.may_look_up(member))
            {
                let score = score.times(*weight).unwrap_or(whole(0));
                let combine = |sum: &mut Score| *sum = self.aggregate.combine(*sum, Some(score));
                let count = all.len();
                all.entry(member).and_modify(combine).or_insert(score);
                self.budget.allocate_elements(all.len() - count)?;
            }
        }
        Ok(Box::new(all.into_iter()))
    }

    /// Members that are only in the first input.
    fn rest(&self) -> Members<'_> {
        let ((first, _), others) = self.sources.split_first().expect("there is a key");
        let is_in_none = move |(member, _): &(Cow<'_, [u8]>, _)| {
            others
                .iter()
                .all(|(other, _)| self.budget.may_look_up(member) && other.score(member).is_none())
        };
        Box::new(self.budget.metered(first.members(), |_| 2).filter(is_in_none))
    }

    /// The result, sorted.
    fn members(&self, operation: Operation) -> Result<Vec<(Bytes, Score)>, Failure> {
        let mut members = self.budget.collect(match operation {
            Operation::Inter => self.common(),
            Operation::Union => self.any()?,
            Operation::Diff => self.rest(),
        })?;
        self.budget.sort(members.len(), members.iter().map(|(member, _)| member.len()).sum())?;
        members.sort_unstable_by(|(left, left_score), (right, right_score)| {
            (left_score, left).cmp(&(right_score, right))
        });
        copied(self.budget, members.into_iter()).map(Vec::from_iter)
    }
}

fn aggregate(arg: &Bytes) -> Result<Aggregate, Failure> {
    match () {
        () if is(arg, "sum") => Ok(Aggregate::Sum),
        () if is(arg, "min") => Ok(Aggregate::Min),
        () if is(arg, "max") => Ok(Aggregate::Max),
        () => Err(Failure::SYNTAX),
    }
}

pub(crate) fn read(view: &View<'_>, operation: Operation) -> CommandResult {
    let found = Combination::parse(view, &view.arguments[1..], operation, Variant::Read)?;
    Ok(listed(found.members(operation)?.into_iter(), found.with_scores))
}

pub(crate) fn keep(edit: &mut Edit<'_>, operation: Operation) -> CommandResult {
    let found = Combination::parse(&edit.view(), &edit.arguments[2..], operation, Variant::Store)?;
    let members = found.members(operation)?;
    store(edit, edit.argument(1), members).map(Reply::count)
}

pub(crate) fn zintercard(view: &View<'_>) -> CommandResult {
    let found = Combination::parse(view, &view.arguments[1..], Operation::Inter, Variant::Count)?;
    let count = found.common().take(found.limit).count();
    view.budget().check().map(|()| Reply::count(count))
}
