//! Reads of single members, and random members.

use super::{copied, listed, score_reply};
use crate::argument::{is, negatable};
use crate::commands::draw::random_positions;
use crate::context::View;
use crate::failure::Failure;
use crate::spec::CommandResult;
use crate::value::SortedSet;
use quorate_resp::Reply;

pub(crate) fn zcard(view: &View<'_>) -> CommandResult {
    Ok(Reply::count(view.sorted_set(view.argument(1))?.map_or(0, SortedSet::len)))
}

pub(crate) fn zscore(view: &View<'_>) -> CommandResult {
    let set = view.sorted_set(view.argument(1))?;
    Ok(set.and_then(|set| set.score(view.argument(2))).map_or(Reply::Null, score_reply))
}

pub(crate) fn zmscore(view: &View<'_>) -> CommandResult {
    let members: Vec<&[u8]> = view.arguments[2..].iter().map(|member| &member[..]).collect();
    let set = view.sorted_set(view.argument(1))?;
    let scores = set.map_or(vec![None; members.len()], |set| set.scores(&members));
    Ok(Reply::Array(
        scores.into_iter().map(|score| score.map_or(Reply::Null, score_reply)).collect(),
    ))
}

/// `ZRANK`, or `ZREVRANK`.
pub(crate) fn rank(view: &View<'_>, is_reversed: bool) -> CommandResult {
    let with_score = match &view.arguments[3..] {
        [] => false,
        [option] if is(option, "withscore") => true,
        [_] => return Err(Failure::SYNTAX),
        _ => return Err(Failure::wrong_count(if is_reversed { "zrevrank" } else { "zrank" })),
    };
    let set = view.sorted_set(view.argument(1))?;
    let member = view.argument(2);
    let Some((set, rank)) = set.and_then(|set| Some((set, set.rank(member)?))) else {
        return Ok(if with_score { Reply::NullArray } else { Reply::Null });
    };
    let rank = Reply::count(if is_reversed { set.len() - 1 - rank } else { rank });
    let score = with_score.then(|| set.score(member)).flatten();
    Ok(match score {
        Some(score) => Reply::Array(vec![rank, score_reply(score)]),
        None => rank,
    })
}

pub(crate) fn zrandmember(view: &View<'_>) -> CommandResult {
    let key = view.argument(1);
    if view.count() == 2 {
        let Some(set) = view.sorted_set(key)? else { return Ok(Reply::Null) };
        let rank = view.rng().below(set.len() as u64) as usize;
        let drawn = set.range(rank..rank + 1).next().map(|(member, _)| view.budget().copy(member));
        return Ok(drawn.transpose()?.into());
    }
    let wanted = negatable(view.argument(2))?;
    let with_scores = view.count() == 4 && is(view.argument(3), "withscores");
    if view.count() > 3 && !with_scores {
        return Err(Failure::SYNTAX);
    }
    if with_scores && wanted.unsigned_abs() > i64::MAX.unsigned_abs() / 2 {
        return Err(Failure::OUT_OF_RANGE);
    }
    let Some(set) = view.sorted_set(key)? else { return Ok(Reply::Array(Vec::new())) };
    let positions = random_positions(view, wanted, set.len())?;
    let member =
        |rank| set.range(rank..rank + 1).next().expect("ranks that are there have members");
    Ok(listed(copied(view.budget(), positions.into_iter().map(member))?, with_scores))
}
