//! A leaderboard, or many of them by key.

use super::ordered::Ordered;
use super::set::truth;
use super::{Interner, Model, UnsupportedOp};
use crate::history::{Op, Outcome, Value};
use std::sync::Arc;

/// Members with integer scores, the highest score first. Of members with equal scores, the one with
/// the larger name comes first, compared byte by byte, as in a Redis sorted set in reverse order.
/// Initially empty.
///
/// | operation | input | output |
/// |---|---|---|
/// | `add` (`set-score`, `zadd`) | `[member score]` | `true` if the member was new, `false` if not; other values are ignored |
/// | `incr` (`increment`, `zincrby`) | `[member delta]` | the new score, if it is a number |
/// | `remove` (`zrem`) | the member | `true` if it was present, `false` if not; other values are ignored |
/// | `score` (`zscore`) | the member | its score; nil if it is missing |
/// | `rank` (`zrevrank`) | the member | the number of members above it; nil if it is missing |
/// | `top` (`top-n`, `zrevrange`) | the maximum number of rows | `[member score]` pairs or members, best first |
#[derive(Clone, Debug, Default)]
pub struct Leaderboard {
    objects: Interner,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BoardCall {
    object: u32,
    what: Function,
}

type Member = Arc<str>;

#[derive(Clone, PartialEq, Eq, Debug)]
enum Function {
    Add { member: Member, score: i64, was_new: Option<bool> },
    Increment { member: Member, delta: i64, after: Option<i64> },
    Remove { member: Member, was_there: Option<bool> },
    Score { member: Member, score: Option<i64> },
    Rank { member: Member, rank: Option<i64> },
    Top { count: usize, returned: Box<[(Member, Option<i64>)]> },
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Standings {
    scores: Ordered<Member, i64>,
    order: Ordered<(i64, Member)>,
}

impl Standings {
    fn score(&self, member: &Member) -> Option<i64> {
        self.scores.get(member).copied()
    }

    fn with(&self, member: &Member, score: i64) -> Standings {
        let Standings { scores, order } = self.without(member);
        let by_member = Arc::clone(member);
        let by_score = Arc::clone(member);
        Standings {
            scores: scores.with(by_member, score),
            order: order.with((score, by_score), ()),
        }
    }

    fn without(&self, member: &Member) -> Standings {
        let Some(score) = self.score(member) else { return self.clone() };
        let order = self.order.without(&(score, Arc::clone(member)));
        Standings { scores: self.scores.without(member), order }
    }

    fn rank(&self, member: &Member) -> Option<i64> {
        let score = self.score(member)?;
        let above = self.order.len() - 1 - self.order.rank(&(score, Arc::clone(member)));
        Some(above as i64)
    }

    fn has_top(&self, count: usize, returned: &[(Member, Option<i64>)]) -> bool {
        let top = self.order.iter_back().take(count).map(|(entry, ())| entry);
        returned.len() == count.min(self.order.len())
            && top.zip(returned).all(|((score, member), (name, returned))| {
                member == name && returned.is_none_or(|returned| returned == *score)
            })
    }
}

const FUNCTIONS: &str = "add, incr, remove, score, rank and top";

fn member(value: &Value) -> Member {
    match value {
        Value::Text(text) | Value::Keyword(text) => Arc::clone(text),
        value => value.to_string().into(),
    }
}

fn scored(op: &Op) -> Result<(Member, i64), UnsupportedOp> {
    match op.input.as_pair() {
        Some((name, Value::Int(score))) => Ok((member(name), *score)),
        _ => Err(UnsupportedOp::value::<Leaderboard>(op, "[member number]", &op.input)),
    }
}

/// A result that is a number or nil.
fn number(op: &Op) -> Result<Option<i64>, UnsupportedOp> {
    match &op.output {
        Value::Int(number) => Ok(Some(*number)),
        Value::Nil => Ok(None),
        _ if op.outcome != Outcome::Ok => Ok(None),
        given => {
            Err(UnsupportedOp::value::<Leaderboard>(op, "a number or nil as its result", given))
        }
    }
}

fn top(op: &Op) -> Result<Function, UnsupportedOp> {
    let wrong_input = || UnsupportedOp::value::<Leaderboard>(op, "how many", &op.input);
    let count =
        op.input.as_int().and_then(|count| usize::try_from(count).ok()).ok_or_else(wrong_input)?;
    let returned: &[Value] = match &op.output {
        Value::List(returned) => returned,
        Value::Nil => &[],
        _ if op.outcome != Outcome::Ok => &[],
        given => {
            return Err(UnsupportedOp::value::<Leaderboard>(op, "a list as its result", given));
        }
    };
    let entries = returned.iter().map(|entry| match entry.as_pair() {
        Some((name, Value::Int(score))) => (member(name), Some(*score)),
        _ => (member(entry), None),
    });
    Ok(Function::Top { count, returned: entries.collect() })
}

impl Model for Leaderboard {
    type State = Standings;
    type Call = BoardCall;

    const NAME: &'static str = "leaderboard";

    fn parse(&mut self, op: &Op) -> Result<BoardCall, UnsupportedOp> {
        let what = match &*op.f {
            "add" | "set-score" | "zadd" => {
                let (member, score) = scored(op)?;
                Function::Add { member, score, was_new: truth(op) }
            }
            "incr" | "increment" | "zincrby" => {
                let (member, delta) = scored(op)?;
                Function::Increment { member, delta, after: op.output.as_int() }
            }
            "remove" | "zrem" => {
                Function::Remove { member: member(&op.input), was_there: truth(op) }
            }
            "score" | "zscore" => Function::Score { member: member(&op.input), score: number(op)? },
            "rank" | "zrevrank" => Function::Rank { member: member(&op.input), rank: number(op)? },
            "top" | "top-n" | "zrevrange" => top(op)?,
            _ => return Err(UnsupportedOp::function::<Self>(op, FUNCTIONS)),
        };
        Ok(BoardCall { object: self.objects.id(&op.key), what })
    }

    fn object(&self, call: &BoardCall) -> Option<u32> {
        Some(call.object)
    }

    fn object_name(&self, object: u32) -> String {
        self.objects.name(object)
    }

    fn initial(&self) -> Standings {
        Standings::default()
    }

    fn step(&self, state: &Standings, call: &BoardCall, seen: bool) -> Option<Standings> {
        let fits = |returned: Option<bool>, is: bool| {
            !seen || returned.is_none_or(|returned| returned == is)
        };
        match &call.what {
            Function::Add { member, score, was_new } => {
                fits(*was_new, state.score(member).is_none()).then(|| state.with(member, *score))
            }
            Function::Increment { member, delta, after } => {
                let score = state.score(member).unwrap_or(0).wrapping_add(*delta);
                (!seen || after.is_none_or(|after| after == score))
                    .then(|| state.with(member, score))
            }
            Function::Remove { member, was_there } => {
                fits(*was_there, state.score(member).is_some()).then(|| state.without(member))
            }
            Function::Score { member, score } => {
                (!seen || state.score(member) == *score).then(|| state.clone())
            }
            Function::Rank { member, rank } => {
                (!seen || state.rank(member) == *rank).then(|| state.clone())
            }
            Function::Top { count, returned } => {
                (!seen || state.has_top(*count, returned)).then(|| state.clone())
            }
        }
    }

    fn reads_only(&self, call: &BoardCall, _: bool) -> bool {
        matches!(call.what, Function::Score { .. } | Function::Rank { .. } | Function::Top { .. })
    }

    fn show_state(&self, state: &Standings) -> String {
        let entries = state.order.iter_back();
        let entries = entries
            .map(|((score, member), ())| Value::list([Value::text(member), Value::Int(*score)]));
        Value::list(entries).to_string()
    }
}
