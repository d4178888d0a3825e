//! Moments on the command line, as milliseconds since 1970.

use chrono::{DateTime, Local, NaiveDateTime};
use quorate_command::args::duration;

/// A relative moment needs the time of the cluster: the clock of this machine can be wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Moment {
    At(i64),
    Ago(i64),
}

impl Moment {
    pub fn resolve(self, now_ms: i64) -> i64 {
        match self {
            Moment::At(at_ms) => at_ms,
            Moment::Ago(ago_ms) => now_ms - ago_ms,
        }
    }
}

/// By the clock of this machine.
pub(super) fn now() -> i64 {
    Local::now().timestamp_millis()
}

pub(super) fn parse(text: &str) -> Result<Moment, &'static str> {
    if text == "now" {
        return Ok(Moment::Ago(0));
    } else if let Some(ago) = text.strip_suffix(" ago") {
        return Ok(Moment::Ago(duration(ago)?.as_millis() as i64));
    }
    let text = text.replace("UTC", "Z").replace('T', " ");
    for format in ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"] {
        if let Ok(exact) = DateTime::parse_from_str(&text, &format!("{format} %#z")) {
            return Ok(Moment::At(exact.timestamp_millis()));
        } else if let Ok(local) = NaiveDateTime::parse_from_str(&text, format) {
            let exact = local.and_local_timezone(Local).single();
            let exact =
                exact.ok_or("the clocks change at this time: add an offset, such as +01:00")?;
            return Ok(Moment::At(exact.timestamp_millis()));
        }
    }
    Err(
        "use a local time such as '2026-12-26 14:03:10', one with an offset such as 2026-12-26T14:03:10Z, or '10m ago'",
    )
}

/// In local time, with its offset. [`parse`] reads it.
pub(super) fn show(at_ms: i64) -> String {
    DateTime::from_timestamp_millis(at_ms)
        .unwrap_or_default()
        .with_timezone(&Local)
        .format("%Y-%m-%dT%H:%M:%S%.3f%:z")
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::{Moment, parse, show};

    #[test]
    fn moments_have_several_forms() {
        let at_ms = 1_798_293_790_000;
        for text in [
            "2026-12-26T14:03:10Z",
            "2026-12-26 14:03:10 UTC",
            "2026-12-26 15:03:10 +01:00",
            &show(at_ms)[..19],
        ] {
            assert_eq!(parse(text), Ok(Moment::At(at_ms)), "{text}");
        }
        assert_eq!(parse(&show(at_ms + 7)), Ok(Moment::At(at_ms + 7)));
        assert_eq!(parse("1d ago").unwrap().resolve(at_ms), at_ms - 86_400_000);
        assert_eq!(parse("now").unwrap().resolve(at_ms), at_ms);
        assert!(
            ["", "yesterday", "2026-02-30 10:00", "ago"].iter().all(|text| parse(text).is_err())
        );
    }
}
