//! The start and end of seasons in UTC.

use crate::databases::entry::UnixMs;
use crate::failure::Failure;
use time::{Date, Month, OffsetDateTime};

const DAY_S: i64 = 86_400;
const WEEK_S: i64 = 7 * DAY_S;
/// The first Monday of 1970.
const FIRST_MONDAY_S: i64 = 4 * DAY_S;
const LENGTH_MIN_S: i64 = 60;
const LENGTH_MAX_S: i64 = 10 * 366 * DAY_S;
const MS: i64 = 1000;

const WRONG_PERIOD: Failure = Failure::fixed(
    "ERR SEASON must be none, hour, day, week, month, or a number of seconds from 60 to 316224000",
);
const TOO_FAR: Failure = Failure::fixed("ERR the date of the season is out of range");

/// The length of a season.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Period {
    /// Seasons never end.
    Ever,
    /// A number of seconds, counted from 1970.
    Seconds(i64),
    /// From Monday to Monday.
    Week,
    /// A calendar month.
    Month,
}

const NAMED: [(&str, Period); 5] = [
    ("none", Period::Ever),
    ("hour", Period::Seconds(3600)),
    ("day", Period::Seconds(DAY_S)),
    ("week", Period::Week),
    ("month", Period::Month),
];

/// A season, in seconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Season {
    pub(super) starts_s: i64,
    /// `None` if it never ends.
    pub(super) ends_s: Option<i64>,
}

impl Period {
    pub(super) fn parse(text: &[u8]) -> Result<Period, Failure> {
        let named = NAMED.into_iter().find(|(name, _)| text.eq_ignore_ascii_case(name.as_bytes()));
        let length = || {
            quorate_resp::parse_integer(text).filter(|s| (LENGTH_MIN_S..=LENGTH_MAX_S).contains(s))
        };
        named
            .map(|(_, period)| period)
            .or_else(|| length().map(Period::Seconds))
            .ok_or(WRONG_PERIOD)
    }

    /// The format that [`Period::parse`] reads.
    pub(super) fn text(self) -> String {
        let named = NAMED.into_iter().find(|(_, period)| *period == self);
        match (named, self) {
            (Some((name, _)), _) => name.to_owned(),
            (None, Period::Seconds(length_s)) => length_s.to_string(),
            (None, other) => unreachable!("{other:?} has a name"),
        }
    }

    /// The season at `now`, or `back` seasons before it (after it, if negative).
    pub(super) fn season(self, now: UnixMs, back: i64) -> Result<Season, Failure> {
        if self == Period::Ever {
            return if back == 0 {
                Ok(Season { starts_s: 0, ends_s: None })
            } else {
                Err(Failure::OUT_OF_RANGE)
            };
        }
        let start_s = |back| self.start_s(now.0.div_euclid(MS), back).ok_or(TOO_FAR);
        Ok(Season { starts_s: start_s(back)?, ends_s: Some(start_s(back - 1)?) })
    }

    fn start_s(self, now_s: i64, back: i64) -> Option<i64> {
        match self {
            Period::Ever => Some(0),
            Period::Seconds(length_s) => Some((now_s.div_euclid(length_s) - back) * length_s),
            Period::Week => {
                Some(((now_s - FIRST_MONDAY_S).div_euclid(WEEK_S) - back) * WEEK_S + FIRST_MONDAY_S)
            }
            Period::Month => {
                let today = OffsetDateTime::from_unix_timestamp(now_s).ok()?.date();
                let months =
                    i64::from(today.year()) * 12 + i64::from(u8::from(today.month())) - 1 - back;
                let month = Month::try_from(u8::try_from(months.rem_euclid(12)).ok()? + 1).ok()?;
                let first =
                    Date::from_calendar_date(i32::try_from(months.div_euclid(12)).ok()?, month, 1);
                Some(first.ok()?.midnight().assume_utc().unix_timestamp())
            }
        }
    }
}

impl Season {
    /// The suffix of the season's key: the day when it begins, with the time unless that is
    /// midnight.
    pub(super) fn label(self) -> Result<String, Failure> {
        if self.ends_s.is_none() {
            return Ok("all".to_owned());
        }
        let start = OffsetDateTime::from_unix_timestamp(self.starts_s).map_err(|_| TOO_FAR)?;
        let date = start.date();
        let time = start.time();
        let day = format!("{:04}-{:02}-{:02}", date.year(), u8::from(date.month()), date.day());
        Ok(match time.as_hms() {
            (0, 0, 0) => day,
            (hour, minute, second) => format!("{day}T{hour:02}:{minute:02}:{second:02}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Period, UnixMs};

    /// 2026-12-19 13:14:15 UTC, a Saturday.
    const NOW: UnixMs = UnixMs(1_797_686_055_000);

    fn check(period: &str, back: i64, expect: &str) {
        let season = Period::parse(period.as_bytes())
            .expect("a period")
            .season(NOW, back)
            .expect("a season");
        assert_eq!(season.label().expect("a date"), expect, "{period} {back}");
    }

    #[test]
    fn seasons_follow_the_calendar() {
        check("none", 0, "all");
        check("hour", 0, "2026-12-19T13:00:00");
        check("day", 0, "2026-12-19");
        check("day", 19, "2026-11-30");
        check("week", 0, "2026-12-14");
        check("WEEK", 1, "2026-12-07");
        check("month", 0, "2026-12-01");
        check("month", 12, "2025-12-01");
        check("month", -1, "2027-01-01");
        check("90", 0, "2026-12-19T13:13:30");
    }

    #[test]
    fn one_season_ends_where_the_next_begins() {
        for period in ["hour", "day", "week", "month", "61"] {
            let period = Period::parse(period.as_bytes()).expect("a period");
            let season = |back| period.season(NOW, back).expect("a season");
            assert!(
                (-20..20).all(|back| season(back).ends_s == Some(season(back - 1).starts_s)),
                "{period:?}"
            );
            assert!(
                season(0).starts_s * 1000 <= NOW.0 && season(-1).starts_s * 1000 > NOW.0,
                "{period:?}"
            );
            assert_eq!(Period::parse(period.text().as_bytes()), Ok(period));
        }
    }

    #[test]
    fn what_is_no_period_is_refused() {
        for text in ["", "year", "59", "-3600", "1e9", "316224001"] {
            assert!(Period::parse(text.as_bytes()).is_err(), "{text}");
        }
    }
}
