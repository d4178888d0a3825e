//! The rules in `LB.CREATE`. They are stored as the options of this command.

use super::season::Period;
use crate::databases::slot::{PLACES, can_be_tag};
use crate::failure::Failure;
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::parse_integer;
use std::fmt::{self, Display, Formatter};

/// The maximum number of past seasons.
const KEEP_MAX: u16 = 1000;
const KEEP_DEFAULT: u16 = 4;
/// The number of shards of a leaderboard, unless `SHARDS` says otherwise. Each rank query needs a
/// response from all of them.
const SHARDS_DEFAULT: u16 = 16;

const NOT_A_NUMBER: Failure = Failure::fixed("ERR resulting score is not a number (NaN)");

/// How a new score is combined with the existing one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Merge {
    Max,
    Min,
    Sum,
    Last,
}

/// Which scores are better.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ScoreOrder {
    Highest,
    Lowest,
}

/// The order of equal scores.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ties {
    /// As in sorted sets.
    Member,
    /// The player who has had the score for longer is first.
    Time,
}

const MERGES: [(&str, Merge); 4] =
    [("max", Merge::Max), ("min", Merge::Min), ("sum", Merge::Sum), ("last", Merge::Last)];
const BESTS: [(&str, ScoreOrder); 2] =
    [("highest", ScoreOrder::Highest), ("lowest", ScoreOrder::Lowest)];
const TIES: [(&str, Ties); 2] = [("member", Ties::Member), ("time", Ties::Time)];

/// A leaderboard's rules.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Rules {
    pub(super) merge: Merge,
    pub(super) best: ScoreOrder,
    pub(super) ties: Ties,
    pub(super) period: Period,
    /// The number of past seasons that are kept.
    pub(super) keep: u16,
    /// The number of shards that hold the players. `None`: all are under the name of the
    /// leaderboard.
    pub(super) shards: Option<u16>,
}

/// Finds a value by its name.
fn named<T: Copy>(table: &[(&str, T)], text: &[u8], refusal: &'static str) -> Result<T, Failure> {
    let found = table.iter().find(|(name, _)| text.eq_ignore_ascii_case(name.as_bytes()));
    found.map(|(_, value)| *value).ok_or(Failure::fixed(refusal))
}

pub(super) fn name_of<T: PartialEq>(table: &[(&'static str, T)], value: &T) -> &'static str {
    table.iter().find(|(_, known)| known == value).map_or("", |(name, _)| name)
}

impl Merge {
    pub(super) fn name(self) -> &'static str {
        name_of(&MERGES, &self)
    }

    /// The player's resulting score.
    pub(super) fn next(self, current: Option<Score>, given: Score) -> Result<Score, Failure> {
        let Some(current) = current else { return Ok(given) };
        match self {
            Merge::Max => Ok(current.max(given)),
            Merge::Min => Ok(current.min(given)),
            Merge::Sum => given.plus(current).ok_or(NOT_A_NUMBER),
            Merge::Last => Ok(given),
        }
    }
}

impl ScoreOrder {
    pub(super) fn name(self) -> &'static str {
        name_of(&BESTS, &self)
    }
}

impl Ties {
    pub(super) fn name(self) -> &'static str {
        name_of(&TIES, &self)
    }
}

impl Rules {
    /// Parses options with their values.
    pub(super) fn parse<'a>(mut args: impl Iterator<Item = &'a [u8]>) -> Result<Rules, Failure> {
        let merge = Merge::Last;
        let ties = Ties::Member;
        let period = Period::Ever;
        let mut rules = Rules {
            merge,
            best: ScoreOrder::Highest,
            ties,
            period,
            keep: KEEP_DEFAULT,
            shards: None,
        };
        let mut best = None;

        while let Some(option) = args.next() {
            let value = args.next().ok_or(Failure::SYNTAX)?;
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            match () {
                () if is("merge") => {
                    rules.merge = named(&MERGES, value, "ERR MERGE must be max, min, sum or last")?;
                }
                () if is("best") => {
                    best = Some(named(&BESTS, value, "ERR BEST must be highest or lowest")?);
                }
                () if is("ties") => {
                    rules.ties = named(&TIES, value, "ERR TIES must be member or time")?;
                }
                () if is("season") => rules.period = Period::parse(value)?,
                () if is("keep") => {
                    let keep = parse_integer(value).and_then(|keep| u16::try_from(keep).ok());
                    let refusal =
                        Failure::fixed("ERR KEEP must be a number of seasons from 0 to 1000");
                    rules.keep = keep.filter(|keep| *keep <= KEEP_MAX).ok_or(refusal)?;
                }
                () if is("shards") => {
                    let shards = parse_integer(value).and_then(|shards| u16::try_from(shards).ok());
                    let refusal = Failure::fixed("ERR SHARDS must be a number from 2 to 128");
                    rules.shards =
                        Some(shards.filter(|shards| (2..=PLACES).contains(shards)).ok_or(refusal)?);
                }
                () => return Err(Failure::SYNTAX),
            }
        }

        if rules.shards.is_some() && rules.ties == Ties::Time {
            return Err(Failure::fixed(
                "ERR a leaderboard with SHARDS must have TIES member (docs/reference/limits.md)",
            ));
        }
        if rules.period == Period::Ever {
            rules.keep = 0;
        }
        rules.best = best.unwrap_or(if rules.merge == Merge::Min {
            ScoreOrder::Lowest
        } else {
            ScoreOrder::Highest
        });
        Ok(rules)
    }

    /// The rules in `LB.CREATE name`. `may_scatter`: the keyspace has shards, and keys that begin
    /// with this name can be in any of them.
    pub(super) fn declared(
        name: &[u8],
        options: &[Bytes],
        may_scatter: bool,
    ) -> Result<Rules, Failure> {
        let rules = Rules::parse(options.iter().map(|arg| &arg[..]))?;
        match (rules.shards, may_scatter) {
            (None, true) if rules.ties == Ties::Member && !name.contains(&b'{') => {
                Ok(Rules { shards: Some(SHARDS_DEFAULT), ..rules })
            }
            (None, true) if !can_be_tag(name) => Err(Failure::made(format!(
                "ERR this keyspace has shards, and with braces in its name, a leaderboard must be in one of \
                 them: call it '{{{}}}'",
                String::from_utf8_lossy(name).replace(['{', '}'], "")
            ))),
            (Some(_), _) if name.contains(&b'{') => {
                Err(Failure::fixed("ERR a leaderboard with SHARDS needs a name without {"))
            }
            _ => Ok(rules),
        }
    }
}

/// The format that [`Rules::parse`] reads, without default options.
impl Display for Rules {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let merge = self.merge.name();
        let best = self.best.name();
        let ties = self.ties.name();
        write!(f, "MERGE {merge} BEST {best} TIES {ties}")?;
        if self.period != Period::Ever {
            write!(f, " SEASON {} KEEP {}", self.period.text(), self.keep)?;
        }
        self.shards.map_or(Ok(()), |count| write!(f, " SHARDS {count}"))
    }
}

#[cfg(test)]
mod tests {
    use super::Rules;

    fn parse(text: &str) -> Result<Rules, super::Failure> {
        Rules::parse(text.split(' ').filter(|arg| !arg.is_empty()).map(str::as_bytes))
    }

    #[test]
    fn rules_are_read_as_they_are_written() {
        let check = |text: &str, expect: &str| {
            let rules = parse(text).expect("rules");
            assert_eq!(rules.to_string(), expect);
            assert_eq!(parse(expect), Ok(rules));
        };
        check("", "MERGE last BEST highest TIES member");
        check("merge min", "MERGE min BEST lowest TIES member");
        check("BEST highest MERGE min", "MERGE min BEST highest TIES member");
        check(
            "SEASON week TIES time MERGE max",
            "MERGE max BEST highest TIES time SEASON week KEEP 4",
        );
        check("KEEP 3", "MERGE last BEST highest TIES member");
        check("SHARDS 128", "MERGE last BEST highest TIES member SHARDS 128");
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for text in [
            "MERGE",
            "MERGE avg",
            "BEST first",
            "TIES coin",
            "SEASON year",
            "KEEP 1001",
            "KEEP -1",
            "OVER 1,2",
            "SHARDS 1",
            "SHARDS 129",
            "SHARDS 2 TIES time",
            "COLOUR red",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
