//! Moments on the command line, as milliseconds since 1970.

use chrono::{DateTime, Local, NaiveDateTime};
use quorate_command::args::duration;

pub(super) fn now() -> i64 {
    Local::now().timestamp_millis()
}

pub(super) fn parse(text: &str) -> Result<i64, &'static str> {
    if text == "now" {
        return Ok(now());
    } else if let Some(ago) = text.strip_suffix(" ago") {
        return Ok(now() - duration(ago)?.as_millis() as i64);
    }
    let text = text.replace("UTC", "Z").replace('T', " ");
    for format in ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"] {
        if let Ok(exact) = DateTime::parse_from_str(&text, &format!("{format} %#z")) {
            return Ok(exact.timestamp_millis());
        } else if let Ok(local) = NaiveDateTime::parse_from_str(&text, format) {
            let exact = local.and_local_timezone(Local).single();
            return Ok(exact
                .ok_or("the clocks change at this time: add an offset, such as +01:00")?
                .timestamp_millis());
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
    use super::{now, parse, show};

    #[test]
    fn moments_have_several_forms() {
        let at_ms = 1_798_293_790_000;
        for text in [
            "2026-12-26T14:03:10Z",
            "2026-12-26 14:03:10 UTC",
            "2026-12-26 15:03:10 +01:00",
            &show(at_ms)[..19],
        ] {
            assert_eq!(parse(text), Ok(at_ms), "{text}");
        }
        assert_eq!(parse(&show(at_ms + 7)), Ok(at_ms + 7));
        assert!(parse("1d ago").unwrap() <= now() - 86_400_000);
        assert!(
            ["", "yesterday", "2026-02-30 10:00", "ago"].iter().all(|text| parse(text).is_err())
        );
    }
}
