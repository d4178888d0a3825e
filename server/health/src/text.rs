//! Numbers and lists in sentences.

use quorate_types::units::grouped;
use std::fmt::Display;

/// Further items of a list are only counted.
const LISTED_MAX: usize = 6;

/// `a`, `a and b`, `a, b and c`.
pub(crate) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let mut items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.len() > LISTED_MAX {
        let more = items.split_off(LISTED_MAX - 1).len();
        items.push(format!("{more} more"));
    }
    match &items[..] {
        [] => String::new(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// `1 node`, `2 nodes`.
pub(crate) fn counted(count: impl TryInto<u64>, noun: &str) -> String {
    match count.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {noun}"),
        count => format!("{} {noun}s", grouped(count)),
    }
}

/// `99.9 %`. Only all is 100 %, and only none is 0 %.
#[must_use]
pub fn percent(part: u64, all: u64) -> String {
    match (part * 1000).checked_div(all).unwrap_or(0) {
        0 if part > 0 => "below 0.1 %".to_owned(),
        permille if permille % 10 == 0 => format!("{} %", permille / 10),
        permille => format!("{}.{} %", permille / 10, permille % 10),
    }
}

/// `0.3 ms`, `4 ms`, `1.5 s`.
#[must_use]
pub fn latency(us: u64) -> String {
    match us {
        0..950 => format!("0.{} ms", ((us + 50) / 100).max(1)),
        950..999_500 => format!("{} ms", (us + 500) / 1000),
        _ => {
            let tenths = (us + 50_000) / 100_000;
            format!("{}.{} s", tenths / 10, tenths % 10)
        }
    }
}

/// A duration in one unit.
#[must_use]
pub fn time(ms: u64) -> String {
    match ms / 1000 {
        0 => format!("{ms} ms"),
        seconds @ 1..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} minutes", seconds / 60),
        seconds @ 7200..172_800 => format!("{} hours", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[must_use]
pub fn bytes(count: u64) -> String {
    match count {
        0..10_000 => format!("{count} B"),
        10_000..10_000_000 => format!("{} kB", count / 1000),
        10_000_000..10_000_000_000 => format!("{} MB", count / 1_000_000),
        _ => format!("{} GB", count / 1_000_000_000),
    }
}

/// The host and port of a URL.
#[must_use]
pub fn address(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address).trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use super::{latency, list, percent, time};

    #[test]
    fn lists_and_times_read_well() {
        let lists = [0, 1, 2, 3, 30].map(|count| list(0..count));
        assert_eq!(lists, ["", "0", "0 and 1", "0, 1 and 2", "0, 1, 2, 3, 4 and 25 more"]);
        let times = [40, 1500, 120_000, 7_200_000, 259_200_000].map(time);
        assert_eq!(times, ["40 ms", "1 s", "2 minutes", "2 hours", "3 days"]);
    }

    #[test]
    fn measurements_are_never_rounded_to_all_or_none() {
        let shares = [0, 1, 50_000, 99_999, 100_000].map(|part| percent(part, 100_000));
        assert_eq!(shares, ["0 %", "below 0.1 %", "50 %", "99.9 %", "100 %"]);
        let latencies = [3, 319, 959, 4095, 1_572_863].map(latency);
        assert_eq!(latencies, ["0.1 ms", "0.3 ms", "1 ms", "4 ms", "1.6 s"]);
    }
}
